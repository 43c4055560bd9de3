//! The parts of a replica that the probes behind the health status of `hearthd` use.

use std::time::Duration;

use super::Replica;
use crate::rpc::LinkState;
use crate::status::NodeReport;

#[doc(hidden)]
impl Replica {
    /// Returns the time for which writes to the log have waited without any of them becoming durable.
    pub fn sync_standstill(&self) -> Duration {
        self.shared.services.syncs.stall()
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

    /// Returns the report of one member, if it answers within `timeout`.
    pub async fn member_report(&self, node_id: u64, timeout: Duration) -> Option<NodeReport> {
        let open = self.shared.open()?;
        open.reporter.report_of(node_id, timeout).await.ok()
    }

    /// Returns the bytes that a member has received of a long transfer from this node, if some arrived within `age`.
    pub fn received_len(&self, node_id: u64, age: Duration) -> Option<u64> {
        let open = self.shared.open()?;
        open.reporter.node.peers.received_len(node_id, age)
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
