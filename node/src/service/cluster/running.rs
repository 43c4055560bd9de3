//! The settings and certificates that the members run with, for `nsctl cluster verify`.
//!
//! A node answers [`QUESTION`] with [`Running`] in JSON. Nodes of earlier releases give an empty answer, or none.

use std::collections::BTreeMap;
use std::time::Duration;

use hearth_settings::running::Running;

use crate::config::{NodeConfig, Tls};
use crate::service::Service;

pub(crate) const QUESTION: &[u8] = b"running";

impl Service {
    /// Records the sources of this node's settings, and its certificates.
    pub(crate) fn set_sources(&self, config: &NodeConfig) {
        let _ = self.provenance.set(config.provenance.clone());
        let _ = self.metrics.certificates.set(config.certificates());
    }

    pub(super) fn certificates(&self) -> &[Tls] {
        self.metrics.certificates.get().map_or(&[], Vec::as_slice)
    }

    /// Returns the answer to [`QUESTION`]. Reads the file of settings.
    pub(crate) async fn running_answer(&self) -> Vec<u8> {
        let provenance = self.provenance.get().cloned().unwrap_or_default();
        serde_json::to_vec(&provenance.running(self.certificates()).await).unwrap_or_default()
    }

    /// Asks all members what they run with. Returns the answers by node id.
    pub(super) async fn running(&self, timeout: Duration) -> BTreeMap<u64, Running> {
        let own = async || {
            let answer = tokio::time::timeout(timeout, self.running_answer());
            answer.await.unwrap_or_default()
        };
        let members = self.replica.members().unwrap_or_default();
        let answers = self.ask_each(members, QUESTION, own, timeout).await;
        answers
            .into_iter()
            .map(|(it, told)| (it.id, told))
            .collect()
    }
}
