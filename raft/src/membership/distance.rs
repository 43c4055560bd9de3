//! Takes the leadership from a node that is far from a majority whose members are near each other.
//!
//! Each majority of that leader includes one of them, so each write crosses the slow link, and most do so twice.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep};

use super::Admin;
use crate::status::ClusterChange;

const INTERVAL: Duration = Duration::from_secs(1);

/// The round trip from which a leader is distant.
const FAR: Duration = Duration::from_millis(20);

/// A voter is near if the round trip to the leader is this many times as long.
const FACTOR: u32 = 4;

/// The number of measurements in a row that must agree, so that a busy moment moves nothing.
const STREAK_MIN: u32 = 10;

/// The pause after an attempt. If leading itself makes a node slow, the leadership moves no more often than this.
const PAUSE: Duration = Duration::from_secs(60);

impl Admin {
    /// Asks for the leadership whenever this node would be much faster, and `can_lead`. Never returns.
    pub(crate) async fn replace_distant_leaders(self: Arc<Self>, can_lead: impl Fn() -> bool) {
        let (mut last, mut streak) = (None, 0);
        loop {
            sleep(INTERVAL).await;
            let distant = self.distant_leader().await.filter(|_| can_lead());
            streak = if distant == last {
                STREAK_MIN.min(streak + 1)
            } else {
                1
            };
            last = distant;
            if let Some(leader) = distant.filter(|_| streak == STREAK_MIN) {
                tracing::warn!(
                    leader,
                    "the leader is far from a majority of the voters; asking it to hand over to this node"
                );
                let change = ClusterChange::TransferLeader {
                    to: Some(self.node.id()),
                };
                // Only of this leader: another voter may have been quicker.
                if let Err(reason) = self
                    .forward_change(leader, &change, Instant::now() + 5 * INTERVAL)
                    .await
                {
                    tracing::info!(?reason, "the distant leader has not handed over");
                }
                last = None;
                sleep(PAUSE).await;
            }
        }
    }

    async fn distant_leader(&self) -> Option<u64> {
        let (node, began) = (&self.node, Instant::now());
        let leader = node
            .leader()
            .filter(|id| *id != node.id() && node.is_voter())?;
        let is_answered = node.peers.ping(leader, INTERVAL).await;
        let round_trip = Some(began.elapsed()).filter(|it| is_answered && *it >= FAR)?;
        let voters: Vec<u64> = node.raft.voter_ids().collect();
        let others = voters.iter().filter(|id| ![leader, node.id()].contains(id));
        let answers = join_all(others.map(|id| node.peers.ping(*id, round_trip / FACTOR))).await;
        let near_count = 1 + answers.into_iter().filter(|it| *it).count();
        (near_count > voters.len() / 2).then_some(leader)
    }
}
