//! A watch that changes only with roles and members.
//!
//! openraft's server metrics also hold the time of the leader's last message, so they change with each append. One task
//! reads them, and wakes the others only for what those care about.

use std::sync::Arc;

use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use openraft::type_config::alias::StoredMembershipOf;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::store::Raft;
use crate::types::{TypeConfig, Vote};

/// The leader and the members, as this node knows them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Roles {
    pub(crate) leader: Option<u64>,
    /// The durable vote. It shows a new term of the same leader.
    vote: Vote,
    pub(crate) members: Arc<StoredMembershipOf<TypeConfig>>,
}

impl Roles {
    /// Returns a watch that ends with openraft's core. It may lag behind openraft's metrics for a moment, so a task that waits
    /// for a change must read the present value here too.
    pub(crate) fn watch(raft: &Raft, tasks: &mut JoinSet<()>) -> watch::Receiver<Self> {
        let mut server = raft.server_metrics();
        let (sender, roles) = watch::channel(Self::of(&server.borrow_and_update()));
        tasks.spawn(async move {
            while server.changed().await.is_ok() {
                let now = Self::of(&server.borrow_and_update());
                if *sender.borrow() != now {
                    sender.send_replace(now);
                }
            }
        });
        roles
    }

    fn of(server: &RaftServerMetrics<TypeConfig>) -> Self {
        Self {
            leader: server.current_leader,
            vote: server.vote,
            members: Arc::clone(&server.membership_config),
        }
    }
}
