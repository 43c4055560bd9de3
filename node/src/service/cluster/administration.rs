//! The operations that need the right to administer: changes of the cluster, and snapshots of the whole registry. The log
//! records who asks for them. A client that has a key of the cluster gets that right by answering a challenge.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hearth_admin::access::Who;
use hearth_raft::{ClusterChange, ClusterReply};
use serde_json::{Map, Value};

use crate::service::access::caller::ProofError;
use crate::service::{AuditRecord, Caller, Service, ServiceError};

/// The longest time that a change may take before its client gets an error.
const CHANGE_DEADLINE: Duration = Duration::from_secs(10);

impl Service {
    /// Returns a nonce for [`Self::authorize`], and the cluster id: the caller may have no right to read it yet.
    pub(crate) fn challenge(&self, caller: &mut Caller) -> Result<(String, String), ServiceError> {
        if self.config.cluster_keys.is_empty() {
            let reason = "this node has no cluster key (--cluster-key-file) to prove; connect to localhost on its own machine";
            return Err(ServiceError::Denied(reason.to_owned()));
        }
        let nonce = caller.challenge().map(str::to_owned);
        let nonce = nonce.ok_or_else(|| ServiceError::Denied(ProofError::TooMany.to_string()))?;
        Ok((nonce, self.replica.cluster_id()?))
    }

    /// Checks the proof of a cluster key for the caller's open challenge.
    pub(crate) fn authorize(&self, caller: &mut Caller, proof: &str) -> Result<(), ServiceError> {
        let cluster_id = self.replica.cluster_id()?;
        let proved = caller.authorize(&self.config.cluster_keys, &cluster_id, proof);
        proved.map_err(|error| {
            self.gate
                .denials
                .note_denial(&caller.peer(), "authorize", None);
            ServiceError::Denied(error.to_string())
        })
    }

    /// Changes the members or the leader. Returns the id that was reserved, or that of the new leader.
    pub(crate) async fn change_cluster(
        &self,
        caller: &Caller,
        change: ClusterChange,
    ) -> Result<Option<u64>, ServiceError> {
        let ChangeSummary { method, node, .. } = ChangeSummary::of(&change);
        let node = node.map(|id| id.to_string());
        let call = format!("{method}({})", node.unwrap_or_default());
        let mut audited = self.audited(caller, || AuditRecord::of_cluster(&change));
        let changing = async {
            let deadline = Instant::now() + CHANGE_DEADLINE;
            let right = self.permit_administrator(caller, &call, "changing the cluster")?;
            audited.by(&right);
            tracing::warn!(peer = %caller.peer(), %right, %call, "an administrator changes the cluster");
            Ok(match self.replica.change_cluster(change, deadline).await? {
                ClusterReply::Reserved(id) | ClusterReply::LeaderIs(id) => Some(id),
                ClusterReply::Done => None,
            })
        };
        let result = changing.await;
        audited.end(&result);
        result
    }

    /// Starts the download of a snapshot. Returns its description, with the `id` for its pieces.
    pub(crate) async fn begin_snapshot(
        &self,
        caller: &Caller,
    ) -> Result<Map<String, Value>, ServiceError> {
        let mut audited = self.audited(caller, || AuditRecord::new("save_snapshot"));
        let beginning = async {
            let right = self.check_snapshots(caller)?;
            audited.by(&right);
            tracing::info!(peer = %caller.peer(), %right, "an administrator saves a snapshot");
            self.snapshots.begin(&self.replica).await
        };
        let result = beginning.await;
        audited.end(&result);
        result
    }

    /// Returns the piece with this number, which must be the last one again or the next one. Numbers start at 0. A piece
    /// after the end is empty.
    pub(crate) async fn snapshot_piece(
        &self,
        caller: &Caller,
        id: String,
        number: u64,
    ) -> Result<Vec<u8>, ServiceError> {
        self.check_snapshots(caller)?;
        let snapshots = Arc::clone(&self.snapshots);
        let read = move |_: &_| snapshots.piece(&id, number);
        self.long_work.run(caller.presence(), read).await
    }

    /// Ends a download, complete or not.
    pub(crate) fn end_snapshot(&self, caller: &Caller, id: &str) -> Result<(), ServiceError> {
        self.check_snapshots(caller)?;
        self.snapshots.end(id);
        Ok(())
    }

    fn check_snapshots(&self, caller: &Caller) -> Result<Who, ServiceError> {
        self.permit_administrator(caller, "snapshot", "saving a snapshot")
    }
}

impl AuditRecord {
    /// Returns a change of the cluster as the audit log shows it.
    pub(crate) fn of_cluster(change: &ClusterChange) -> Self {
        let summary = ChangeSummary::of(change);
        let record = Self::new(summary.audit_action);
        match summary.node {
            Some(id) => record.name(&id.to_string()),
            None => record,
        }
    }
}

/// A change of the cluster, as the logs name it.
struct ChangeSummary {
    /// Its name in the audit log.
    audit_action: &'static str,
    /// Its name in the node's log.
    method: &'static str,
    /// The node that it is about.
    node: Option<u64>,
}

impl ChangeSummary {
    const fn of(change: &ClusterChange) -> Self {
        match *change {
            ClusterChange::Reserve { id } => Self {
                audit_action: "add_node",
                method: "add",
                node: id,
            },
            ClusterChange::Promote { id } => Self {
                audit_action: "promote_node",
                method: "promote",
                node: Some(id),
            },
            ClusterChange::Remove { id } => Self {
                audit_action: "remove_node",
                method: "remove",
                node: Some(id),
            },
            ClusterChange::TransferLeader { to } => Self {
                audit_action: "transfer_leader",
                method: "transfer_leader",
                node: to,
            },
        }
    }
}
