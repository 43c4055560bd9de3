//! The parts of a replica that the readiness and the health status of `hearthd` use.

use std::time::Duration;

use super::Replica;
use crate::conditions::{Condition, Conditions};
use crate::report::Survey;
use crate::rpc::LinkState;
use crate::status::{ClusterError, NodeReport};

impl Replica {
    /// Returns the conditions of this node. Cheap, and never waits for the disk.
    pub fn conditions(&self) -> Conditions {
        let services = &self.shared.services;
        let runs = services.failure.borrow().is_none() && services.removed.borrow().is_none();
        match self.shared.open().filter(|_| runs) {
            Some(open) => open.reporter.conditions(),
            None => Conditions(vec![Condition::Stopping, Condition::CutOff]),
        }
    }

    /// Returns the reason for [`Condition::Diverged`].
    pub fn divergence(&self) -> Option<String> {
        self.shared.services.divergence.check().err()
    }

    /// Sets or clears [`Condition::Stopping`] or [`Condition::DiskHung`], which only the program around the replica can find.
    pub fn set_condition(&self, condition: Condition, holds: bool) {
        if let Some(open) = self.shared.open() {
            open.reporter.set_condition(condition, holds);
        }
    }

    /// Returns [`Self::cluster_status`], and the conditions of the members that have answered.
    ///
    /// # Errors
    /// Those of [`Self::cluster_status`].
    pub async fn survey(&self, timeout: Duration) -> Result<Survey, ClusterError> {
        let open = self.shared.open().ok_or_else(super::shut_down)?;
        Ok(open.reporter.cluster_status(timeout).await)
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
        Some(open.reporter.report_of(node_id, timeout).await.ok()?.0)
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
