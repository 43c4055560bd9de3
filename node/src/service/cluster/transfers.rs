//! The progress of members that catch up. It comes from the leader, because a member whose link is full may not answer.

use std::collections::BTreeMap;
use std::time::Duration;

use hearth_raft::Conditions;

use super::health_status::{Survey, serves_linearizable_reads};
use super::messages::Request;
use crate::service::Service;

/// The timeout of the leader's response.
const TIMEOUT: Duration = Duration::from_millis(500);

/// The time for which progress counts. A status waits as long for a silent member, so a member that has just died is not shown
/// as catching up.
const AGE_MAX: Duration = Duration::from_secs(2);

/// The bytes that each member has received, by its id.
pub(crate) type Transfers = BTreeMap<u64, u64>;

impl Service {
    /// Returns the long transfers from this node that make progress.
    pub(crate) fn own_transfers(&self) -> Transfers {
        let mut transfers = Transfers::new();
        for member in self.replica.members().unwrap_or_default() {
            if let Some(received_len) = self.replica.received_len(member.id, AGE_MAX) {
                transfers.insert(member.id, received_len);
            }
        }
        transfers
    }

    /// Asks the leader for the transfers to the members that may be catching up: they lag, are silent or not ready, and need
    /// no repair. Usually there are none, and no request is sent.
    pub(super) async fn transfers(&self, survey: &Survey) -> Option<Transfers> {
        let is_ready_or_broken = |conditions: &Conditions| {
            serves_linearizable_reads(conditions) || conditions.needs_repair()
        };
        let lagging_ids: Vec<u64> = survey
            .status
            .members
            .iter()
            .filter(|status| status.lag != Some(0))
            .filter(|status| !survey.conditions_match(&status.member, is_ready_or_broken))
            .map(|status| status.member.id)
            .collect();
        if lagging_ids.is_empty() {
            return None;
        }
        let leader = survey.status.leader?;
        let response = self.ask(leader, &Request::Transfers, TIMEOUT).await;
        let mut transfers: Transfers = response.ok().flatten()?;
        transfers.retain(|id, _| lagging_ids.contains(id));
        Some(transfers)
    }
}
