//! This node as its services see it: its identity, its Raft, and its connections to the other members.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::codec::Identity;
use crate::roles::Roles;
use crate::rpc::message::{ConditionsAsk, Report};
use crate::rpc::{CallError, LinkState, Peers};
use crate::store::Raft;
use crate::types::{TypeConfig, is_in_memory};

/// The time that a successor has to ask for votes. It may need four syncs of 2 s: up to three until it has the last
/// entries, and one for its vote.
pub(crate) const SUCCESSOR_PATIENCE: Duration = Duration::from_millis(8500);

/// This node in its cluster. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Node {
    pub(crate) me: Arc<Identity>,
    pub(crate) raft: Raft,
    pub(crate) roles: watch::Receiver<Roles>,
    pub(crate) peers: Peers,
    /// The number of [`TimerPause`]s.
    pub(crate) timer_pause_count: Arc<Mutex<usize>>,
}

impl Node {
    /// Returns the id of this node.
    pub(crate) fn id(&self) -> u64 {
        self.me.node_id
    }

    /// Returns the present state of Raft.
    pub(crate) fn metrics(&self) -> RaftMetrics<TypeConfig> {
        self.raft.metrics().borrow_watched().clone()
    }

    /// Returns the id of the leader that Raft knows, if any.
    pub(crate) fn leader(&self) -> Option<u64> {
        self.raft.metrics().borrow_watched().current_leader
    }

    /// Returns the state of the link to another member. `None` if there is none, as between learners.
    pub(crate) fn link(&self, id: u64) -> Option<LinkState> {
        Some(self.peers.link_state(id)?.borrow().clone())
    }

    /// Returns true if this node has a vote.
    pub(crate) fn is_voter(&self) -> bool {
        self.raft.voter_ids().any(|id| id == self.id())
    }

    /// Returns true if this node has no vote and no disk, and so nothing to lose.
    pub(crate) fn is_learner_in_memory(&self) -> bool {
        is_in_memory(self.me.incarnation) && !self.is_voter()
    }

    /// Returns true if this node leads, as far as it knows.
    pub(crate) fn leads(&self) -> bool {
        self.leader() == Some(self.id())
    }

    /// Asks another member for its report.
    pub(crate) async fn report_of(&self, id: u64, timeout: Duration) -> Result<Report, CallError> {
        Ok(*self.peers.call(id, ConditionsAsk, timeout).await?)
    }

    /// Chooses the next leader among `voters`: the one with the most of the log that can take writes. If none can, one
    /// that can answer lookups and renew leases is better than no leader, even with a full disk.
    pub(crate) async fn successor(&self, mut voters: Vec<u64>, timeout: Duration) -> Option<u64> {
        let (matched, mut weak, mut full) = (self.metrics().replication?, None, None);
        voters.sort_by_key(|id| Reverse(matched.get(id)));
        for id in voters.into_iter().filter(|id| *id != self.id()) {
            match self.report_of(id, timeout).await {
                Ok((_, it)) if it.can_take_writes() => return Some(id),
                Ok((_, it)) if !it.needs_repair() => weak = weak.or(Some(id)),
                Ok((_, it)) if it.serves_clients(false) => full = full.or(Some(id)),
                _ => {}
            }
        }
        weak.or(full)
    }

    /// Switches openraft's own election timer off while the result, or another like it, lives.
    pub(crate) fn pause_election_timer(&self) -> TimerPause<'_> {
        let mut count = self.timer_pause_count.lock();
        *count += 1;
        self.raft.runtime_config().elect(false);
        TimerPause(self)
    }

    /// Tells `successor` to take over from this node, which leads in `term`. Returns the leader of a later term as
    /// soon as this node knows one, or `None` if Raft stopped before anyone was told. If the successor fails, that
    /// leader may be this node again. The caller limits the wait.
    ///
    /// openraft asks only once, and the successor refuses unless it has synced the whole log within
    /// `election_timeout_min`, which can be little more than two heartbeats. After about that time openraft's leader also
    /// campaigns itself. So this repeats the request, and keeps the timer off, while the successor answers pings.
    pub(crate) async fn hand_over_to(&self, successor: u64, term: u64) -> Option<u64> {
        let interval = 2 * Duration::from_millis(self.raft.config().heartbeat_interval);
        let is_over =
            |now: &RaftMetrics<TypeConfig>| now.current_leader.is_some() && now.current_term > term;
        let (trigger, wait) = (self.raft.trigger(), self.raft.wait(None));
        let pause = self.pause_election_timer();
        trigger.transfer_leader(successor).await.ok()?;
        let repeat = async move {
            let _pause = pause;
            loop {
                let ping = self.peers.ping(successor, 2 * self.peers.round_trip_max());
                if !tokio::join!(biased; ping, tokio::time::sleep(interval)).0 {
                    return;
                }
                // A node that no longer leads ignores this. If Raft has stopped, an earlier request can still succeed.
                let _ = trigger.transfer_leader(successor).await;
            }
        };
        let insist = async {
            let _ = tokio::time::timeout(SUCCESSOR_PATIENCE, repeat).await;
            std::future::pending().await
        };
        tokio::select! {
            biased;
            Ok(now) = wait.metrics(is_over, "the next leader") => now.current_leader,
            never = insist => never,
        }
    }
}

/// See [`Node::pause_election_timer`].
pub(crate) struct TimerPause<'a>(&'a Node);

impl Drop for TimerPause<'_> {
    fn drop(&mut self) {
        let mut count = self.0.timer_pause_count.lock();
        *count -= 1;
        self.0.raft.runtime_config().elect(*count == 0);
    }
}
