//! The parts of a replica that the trials behind the verdict of `hearthd` use.

use std::time::Duration;

use super::Replica;
use crate::rpc::LinkState;

#[doc(hidden)]
impl Replica {
    /// Returns the time for which writes to the log have waited without any of them becoming durable.
    pub fn sync_standstill(&self) -> Duration {
        self.shared.services.syncs.standstill()
    }

    /// Returns true while this node refuses writes, because there is a second registry.
    pub fn is_fenced(&self) -> bool {
        self.shared.services.fence.check().is_err()
    }

    /// Returns the id of the leader that this node knows, without a look at the disk.
    pub fn known_leader(&self) -> Option<u64> {
        self.shared.open()?.reporter.node.leader()
    }

    /// Returns true if this node has an open connection to another member.
    pub fn is_connected_to(&self, node_id: u64) -> bool {
        let link = self
            .shared
            .open()
            .and_then(|it| it.reporter.node.link(node_id));
        link == Some(LinkState::Up)
    }

    /// Opens a new connection to another member with the whole handshake, and closes it. Each step has `timeout`.
    ///
    /// # Errors
    /// The reason, for operators.
    pub async fn try_connection(&self, node_id: u64, timeout: Duration) -> Result<(), String> {
        let peers = self.shared.open().map(|it| it.reporter.node.peers.clone());
        let peers = peers.ok_or("this node was shut down")?;
        peers.try_connection(node_id, timeout).await
    }
}
