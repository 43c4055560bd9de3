//! The progress of members that catch up. It comes from the leader, because a member whose link is full may not answer.

use std::collections::BTreeMap;
use std::time::Duration;

use hearth_raft::{ClusterStatus, MemberStatus};

use crate::service::Service;

/// The question to the leader. The answer is [`Transfers`].
pub(crate) const QUESTION: &[u8] = b"transfers";

const TIMEOUT: Duration = Duration::from_millis(500);

/// The time for which progress counts. A status waits as long for a silent member, so one that has just died has none.
const AGE_MAX: Duration = Duration::from_secs(2);

/// The bytes that each member has received, by its id.
pub(crate) type Transfers = BTreeMap<u64, u64>;

impl Service {
    /// Returns the long transfers from this node that make progress.
    pub(crate) fn own_transfers(&self) -> Transfers {
        let members = self.replica.members().unwrap_or_default().into_iter();
        let received = |id| Some((id, self.replica.received_len(id, AGE_MAX)?));
        members.filter_map(|it| received(it.id)).collect()
    }

    /// Returns the transfers to the members that are not ready. Usually there are none, and nobody is asked.
    pub(super) async fn transfers(&self, status: &ClusterStatus) -> Transfers {
        let lags =
            |it: &&MemberStatus| it.lag != Some(0) && it.report.as_ref().is_none_or(|it| !it.ready);
        let lagging: Vec<u64> = status
            .members
            .iter()
            .filter(lags)
            .map(|it| it.member.id)
            .collect();
        let mut transfers = match status.leader.filter(|_| !lagging.is_empty()) {
            None => Transfers::new(),
            Some(leader) if leader == status.answered_by => self.own_transfers(),
            Some(leader) => {
                let answer = self
                    .replica
                    .ask_member(leader, QUESTION.into(), TIMEOUT)
                    .await;
                serde_json::from_slice(&answer.unwrap_or_default()).unwrap_or_default()
            }
        };
        transfers.retain(|id, _| lagging.contains(id));
        transfers
    }
}
