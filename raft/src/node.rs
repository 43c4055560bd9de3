//! This node as its services see it: its identity, its Raft, and its connections to the other members.

use std::sync::Arc;
use std::time::Duration;

use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver;

use crate::codec::Identity;
use crate::rpc::{LinkState, Peers};
use crate::store::Raft;
use crate::types::{TypeConfig, is_in_memory};

/// This node in its cluster. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Node {
    pub(crate) me: Arc<Identity>,
    pub(crate) raft: Raft,
    pub(crate) peers: Peers,
    /// True if this process began the registry, so that no earlier version has ever served it.
    pub(crate) began_registry: bool,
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

    /// Returns the state of the link to another member. `None` if there is no such member.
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

    /// Tells `successor` to take over from this node, which leads in `term`. Returns the leader of a later term as
    /// soon as this node knows one, or `None` if Raft stopped before anyone was told. The caller limits the wait.
    ///
    /// openraft asks only once, and the successor refuses unless it has synced the whole log within
    /// `election_timeout_min`, which can be little more than two heartbeats. So this repeats the request.
    pub(crate) async fn hand_over_to(&self, successor: u64, term: u64) -> Option<u64> {
        let interval = 2 * Duration::from_millis(self.raft.config().heartbeat_interval);
        let is_over =
            |now: &RaftMetrics<TypeConfig>| now.current_leader.is_some() && now.current_term > term;
        let (trigger, wait) = (self.raft.trigger(), self.raft.wait(None));
        trigger.transfer_leader(successor).await.ok()?;
        let repeat = async {
            loop {
                tokio::time::sleep(interval).await;
                // A node that no longer leads ignores this. If Raft has stopped, an earlier request can still succeed.
                let _ = trigger.transfer_leader(successor).await;
            }
        };
        tokio::select! {
            biased;
            Ok(now) = wait.metrics(is_over, "the next leader") => now.current_leader,
            never = repeat => never,
        }
    }
}
