//! The settings and certificates that the members run with, for `nsctl cluster verify`.

use hearth_settings::running::Running;

use crate::config::{NodeConfig, Tls};
use crate::service::Service;

impl Service {
    /// Records the sources of this node's settings, and its certificates.
    pub(crate) fn set_sources(&self, config: &NodeConfig) {
        let _ = self.provenance.set(config.provenance.clone());
        let _ = self.metrics.certificates.set(config.certificates());
    }

    pub(super) fn certificates(&self) -> &[Tls] {
        self.metrics.certificates.get().map_or(&[], Vec::as_slice)
    }

    /// Returns what this node runs with. Reads the file of settings.
    pub(super) async fn running(&self) -> Running {
        let provenance = self.provenance.get().cloned().unwrap_or_default();
        provenance.running(self.certificates()).await
    }
}
