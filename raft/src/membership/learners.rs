//! Learners in memory come and go. Such a learner is a new member at each start, so it leaves when it stops, and the
//! leader removes one that stays away. A learner with a disk returns as the same member, and stays one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{Admin, BUSY, FORWARDED_DURATION_MAX, RETRY_DELAY};
use crate::rpc::LinkState;
use crate::status::{ClusterChange, ClusterError};

/// Interval at which a node looks which learners are away.
const INTERVAL: Duration = Duration::from_secs(1);

/// The longest time for which a learner that stops tries to leave.
const LEAVE_DURATION_MAX: Duration = Duration::from_secs(2);

impl Admin {
    /// Removes this node from its cluster. If that takes long, it is left to [`Self::forget_learners`].
    pub(crate) async fn leave(&self) {
        let deadline = Instant::now() + LEAVE_DURATION_MAX;
        let id = self.node.id();
        loop {
            match self.change(ClusterChange::Remove { id }, deadline).await {
                Err(ClusterError::Refused(reason))
                    if reason == BUSY && Instant::now() < deadline =>
                {
                    sleep(RETRY_DELAY).await;
                }
                // The leader may close the connection of a former member before it answers.
                result => return tracing::info!(?result, "this learner leaves its cluster"),
            }
        }
    }

    /// Removes the learners in memory that have been away for `absence_max`, while this node leads. Each voter keeps the
    /// times, so that a change of leader does not begin them anew. Never returns.
    pub(super) async fn forget_learners(self: Arc<Self>, absence_max: Duration) {
        let mut away: BTreeMap<u64, Instant> = BTreeMap::new();
        loop {
            sleep(INTERVAL).await;
            let metrics = self.node.metrics();
            let membership = metrics.membership_config.membership();
            let is_away = |&id: &u64| {
                membership.get_node(&id).is_some_and(|it| it.is_in_memory())
                    && self.node.is_voter()
                    && self.node.link(id) != Some(LinkState::Up)
                    && self.node.peers.callers().connection_count(id) == 0
            };
            let since = |id| (id, away.get(&id).copied().unwrap_or_else(Instant::now));
            away = membership
                .non_write_voter_ids()
                .filter(is_away)
                .map(since)
                .collect();
            for (&id, since) in &away {
                if since.elapsed() < absence_max || !self.node.leads() {
                    continue;
                }
                let deadline = Instant::now() + FORWARDED_DURATION_MAX;
                if self
                    .lead(&ClusterChange::Remove { id }, deadline)
                    .await
                    .is_ok()
                {
                    tracing::warn!(
                        node = id,
                        "removed a learner in memory that was away for {absence_max:?}"
                    );
                }
            }
        }
    }
}
