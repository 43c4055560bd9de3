//! The data directory of a server that has run alone, when its node is told to bootstrap or join a cluster.
//!
//! Such a directory is a cluster of its own. If it never held a name, it becomes blank again, and its node does as it
//! is told. Otherwise the node does not start: it would serve a second registry beside the one that it was told of.

use std::sync::Arc;

use hearth_storage::{Command, Home, LogHome, Registry, SnapshotHeader, Store, StoreError};

use crate::bootstrap::named;
use crate::codec::{self, Identity, OwnerRecord};
use crate::config::{Bootstrap, ClusterConfig, ReplicaConfig};
use crate::error::StartError;
use crate::store::snapshot::Position;
use crate::types::{LogEntry, Payload, Proposal, Vote};

/// Bytes of log entries that are in memory at once while the log is read.
const READ_LEN_MAX: u64 = 1 << 20;

/// Makes the data directory blank, refuses it, or leaves it as it is; see the module's documentation.
///
/// # Errors
/// [`StartError::Identity`], [`StartError::Store`].
pub(super) fn make_way(store: &Arc<dyn Home>, config: &ReplicaConfig) -> Result<(), StartError> {
    let log = store.log();
    let Some(record) = log.identity()? else {
        return Ok(());
    };
    let identity = match codec::decode_owner(&record).map_err(StoreError::from)? {
        // The last start ended in the middle of `make_blank`.
        OwnerRecord::Blank { .. } if log.last_index().is_some() && is_unused(&log, None)? => {
            return Ok(make_blank(store)?);
        }
        OwnerRecord::Founder { identity, founders } if founders.len() == 1 => identity,
        // A node with an empty log has joined, and has not been sent anything yet.
        OwnerRecord::Member(identity) if log.last_index().is_some() => identity,
        _ => return Ok(()),
    };
    let Some(cluster) = &config.cluster else {
        return Ok(());
    };
    if !is_told_of_another(&identity, config, cluster) {
        return Ok(());
    }
    if is_unused(&log, Some(identity.node_id))? {
        tracing::warn!(
            "the data directory belongs to a single node that never held a name; it begins anew, for {}",
            named::option(&cluster.bootstrap)
        );
        return Ok(make_blank(store)?);
    }
    // One list of addresses on all machines: the others may join this node.
    let is_a_seed = matches!(&cluster.bootstrap, Bootstrap::Join { seeds, .. } if seeds.contains(&cluster.peer_addr));
    if is_a_seed || named::others(cluster).is_empty() || !has_run_alone(store, identity.node_id)? {
        return Ok(());
    }
    let option = named::option(&cluster.bootstrap);
    Err(StartError::Identity(format!(
        "the data directory holds the registry of a server that ran alone, and {option} asks for another \
         one; nothing was changed. To let this server grow into the cluster, start it as node {} with --peer-addr and \
         without {option}, and the others with --join. To take its names to the other cluster, save them with hearthd \
         dump, empty the directory, start again, and load them with nsctl import",
        identity.node_id
    )))
}

/// Returns true if the settings describe another cluster than that of `identity` alone.
fn is_told_of_another(
    identity: &Identity,
    config: &ReplicaConfig,
    cluster: &ClusterConfig,
) -> bool {
    let is_another_node = config.node_id.is_some_and(|id| id != identity.node_id)
        || config.cluster_name != identity.cluster_name;
    cluster.bootstrap != Bootstrap::Done && (is_another_node || !named::others(cluster).is_empty())
}

/// Returns true if the log is whole, and shows neither a name nor another member than `node_id`.
fn is_unused(log: &LogHome, node_id: Option<u64>) -> Result<bool, StoreError> {
    if log.last_purged()?.is_some() {
        return Ok(false);
    }
    all_entries(log, 0, |entry| match &entry.payload {
        Payload::Membership(membership) => {
            let mut ids = membership.nodes().map(|(&id, _)| id);
            let first = ids.next();
            ids.next().is_none() && (node_id.is_none() || first == node_id)
        }
        Payload::Normal(Proposal::Commands(list)) => list.iter().all(|numbered| {
            let command = &numbered.command;
            command.is_removal() || matches!(command, Command::UseRules { .. })
        }),
        Payload::Normal(_) | Payload::Blank => true,
    })
}

/// Returns true if the membership is still the first one, with `node_id` alone. A restore and a recovery write another.
fn has_run_alone(store: &Arc<dyn Home>, node_id: u64) -> Result<bool, StoreError> {
    let position = Position::read(|key| store.meta(key))?;
    let is_first = |index: u64, membership: &crate::types::Membership| {
        index == 0 && membership.nodes().all(|(&id, _)| id == node_id)
    };
    let applied = &position.membership;
    if !is_first(
        applied.log_id().map_or(0, |id| id.index),
        applied.membership(),
    ) {
        return Ok(false);
    }
    let next = position.last_applied.map_or(0, |id| id.index + 1);
    all_entries(&store.log(), next, |entry| match &entry.payload {
        Payload::Membership(membership) => is_first(entry.log_id.index, membership),
        _ => true,
    })
}

/// Returns true if all entries from the index `next` on pass the test.
fn all_entries(
    log: &LogHome,
    mut next: u64,
    passes: impl Fn(&LogEntry) -> bool,
) -> Result<bool, StoreError> {
    loop {
        let entries = log.read_limited(next.., READ_LEN_MAX)?;
        if entries.is_empty() {
            return Ok(true);
        }
        for (index, bytes) in entries {
            if !passes(&codec::decode_log_entry(index, &bytes)?) {
                return Ok(false);
            }
            next = index + 1;
        }
    }
}

/// Forgets identity, state, vote and log. The log goes last: beside a blank identity, it shows that this is unfinished.
fn make_blank(store: &Arc<dyn Home>) -> Result<(), StoreError> {
    let log = store.log();
    log.save_identity(&codec::encode_owner(&OwnerRecord::Blank { incarnation: 0 }))?;
    let registry = Registry::new(Arc::clone(store) as Arc<dyn Store>);
    let empty = registry.begin_install(SnapshotHeader::default())?;
    empty.finish()?;
    log.save_vote(&codec::encode_vote(&Vote::new(0, 0)))?;
    log.truncate_after(None)?;
    log.sync()
}
