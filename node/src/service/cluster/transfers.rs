//! The progress of members that catch up. It comes from the leader, because a member whose link is full may not answer.

use std::collections::BTreeMap;
use std::time::Duration;

use hearth_raft::Conditions;

use super::health_status::Survey;
use super::messages::Request;
use crate::service::Service;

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

    /// Returns the transfers to the members that are only behind, or silent. Usually there are none, and nobody is asked.
    pub(super) async fn transfers(&self, survey: &Survey) -> Option<Transfers> {
        let is_explained = |it: &Conditions| it.serves_clients(false) || it.needs_repair();
        let members = survey.status.members.iter();
        let lagging =
            members.filter(|it| it.lag != Some(0) && !survey.is(&it.member, is_explained));
        let lagging = Vec::from_iter(lagging.map(|it| it.member.id));
        let leader = survey.status.leader.filter(|_| !lagging.is_empty())?;
        let response = self.ask(leader, &Request::Transfers, TIMEOUT).await;
        let mut transfers: Transfers = response.ok()??;
        transfers.retain(|id, _| lagging.contains(id));
        Some(transfers)
    }
}
