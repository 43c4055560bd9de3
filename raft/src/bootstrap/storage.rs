//! Opens the storage of a replica, and refuses one that does not fit its settings.

use super::data_dir;
use crate::codec;
use crate::config::{Bootstrap, ReplicaConfig, StorageLocation, Tuning};
use crate::error::StartError;
use crate::offline::{last_membership, stand_alone};
use crate::store::log_store::LogStore;
use crate::store::snapshot::Position;
use crate::types::Membership;
use hearth_storage::{
    EntryFile, FileStore, Home, Location, Registry, RocksOptions, RocksStore, SqliteFile, Store,
    StoreError, StoreWithLog, open_dbm,
};
use std::path::Path;
use std::sync::Arc;

pub(super) async fn open_store(
    config: &ReplicaConfig,
    tuning: &Tuning,
) -> Result<Arc<dyn Home>, StartError> {
    let new_path = config.storage.new_path().map(Path::to_owned);
    let config = config.clone();
    let keeps_events = tuning.keeps_events;
    let options = RocksOptions {
        keeps_events,
        // On a node alone, the Raft thread has no other node to hear or to answer during a sync, and no entry to
        // propose before its end.
        syncs_on_caller: config.cluster.is_none(),
        ..tuning.rocks.clone()
    };
    let open = move || -> Result<Arc<dyn Home>, StoreError> {
        let rocks =
            |location| Ok(Arc::new(RocksStore::open(&location, &options)?) as Arc<dyn Home>);
        let of_copy = RocksOptions {
            keeps_events,
            ..RocksOptions::default()
        };
        let of_file = |file: Box<dyn EntryFile>| {
            Ok::<_, StoreError>(Arc::new(FileStore::open_with(file, &of_copy)?))
        };
        let store: Arc<dyn Store> = match &config.storage {
            StorageLocation::Memory => return rocks(Location::Memory),
            StorageLocation::Rocks(path) => return rocks(Location::Directory(path.clone())),
            StorageLocation::Sql(path) => of_file(Box::new(SqliteFile::open(path)?))?,
            StorageLocation::Dbm(path) => of_file(open_dbm(path)?)?,
            StorageLocation::Custom(store) => Arc::clone(&store.0),
        };
        let home = Arc::new(StoreWithLog::new(store)?);
        continue_alone(&home, &config)?;
        Ok(home)
    };
    let opened = tokio::task::spawn_blocking(open)
        .await
        .map_err(|error| StartError::Raft(format!("opening the storage failed: {error}")))?;
    if let (Ok(_), Some(path)) = (&opened, new_path) {
        // A mistake in the path of an old store looks the same, so `hearthd` shows this target by default.
        let path = std::path::absolute(&path).unwrap_or(path);
        tracing::info!(target: "hearth_raft::notice", "created a new store in {}", path.display());
    }
    opened.map_err(StartError::Store)
}

/// Begins the new log of a store behind the state that an earlier process has left in it.
fn continue_alone(home: &Arc<StoreWithLog>, config: &ReplicaConfig) -> Result<(), StoreError> {
    let position = Position::read(|key| home.meta(key))?;
    if position.last_applied.is_none() {
        return Ok(());
    }
    let registry = Registry::new(Arc::clone(home) as Arc<dyn Store>);
    let identity = data_dir::new_identity(config);
    stand_alone(&home.log(), &registry, &identity, "")
}

/// Returns this node's peer address according to the membership in its own storage.
pub(super) fn known_address(store: &dyn Home) -> Result<String, StartError> {
    let log = store.log();
    let unknown = || {
        StartError::Identity(
            "the peer address of this node is not known; give it with --peer-addr".to_owned(),
        )
    };
    let record = log.identity()?.ok_or_else(unknown)?;
    let record = codec::decode_owner(&record).map_err(StoreError::from)?;
    let position = Position::read(|key| store.meta(key))?;
    let membership = last_membership(&log, &position)?;
    let member = record
        .identity()
        .and_then(|me| membership.get_node(&me.node_id));
    let addr = member.map(|member| member.peer_addr.clone());
    addr.filter(|addr| !addr.is_empty()).ok_or_else(unknown)
}

/// Refuses a node that would vote in a cluster of several with its state in memory only: when its process ends,
/// it forgets the votes that it has given, and it can never return under its id.
pub(super) fn check_voter(config: &ReplicaConfig, tuning: &Tuning) -> Result<(), StartError> {
    if config.cluster.is_some() && config.storage.is_for_one_node() {
        return Err(StartError::Identity(
            "this storage is only for a single node; a node of a cluster keeps its state in a data directory"
                .to_owned(),
        ));
    }
    let votes_among_others = match config.cluster.as_ref().map(|cluster| &cluster.bootstrap) {
        Some(Bootstrap::Found { founders }) => founders.len() > 1,
        Some(Bootstrap::Join { learner, .. }) => !learner,
        Some(Bootstrap::Done) | None => false,
    };
    let is_in_memory = matches!(config.storage, StorageLocation::Memory);
    if votes_among_others && is_in_memory && !tuning.memory_may_vote {
        return Err(StartError::Identity(
            "a voter of a cluster must keep its state on a disk; in memory it can be a learner"
                .to_owned(),
        ));
    }
    Ok(())
}

/// Refuses a log that ends before the state does. openraft would take the gap for the rest of an interrupted
/// snapshot install, and continue as if nothing were lost. That explanation holds only if nothing was applied
/// since the install.
pub(super) fn check_log(
    log_store: &LogStore,
    position: &Position,
    storage: &StorageLocation,
) -> Result<(), StartError> {
    let (_, last) = log_store.bounds()?;
    if last >= position.last_applied || position.last_applied == position.installed {
        return Ok(());
    }
    let path = storage.data_dir().unwrap_or(Path::new("/memory"));
    Err(StartError::Store(StoreError::Damaged {
        path: path.to_owned(),
        reason: format!(
            "its log ends at {last:?}, but its state has applied {:?}",
            position.last_applied
        ),
    }))
}

/// Refuses to run a member of a larger cluster without connections to the other members.
pub(super) fn check_alone(membership: &Membership, node_id: u64) -> Result<(), StartError> {
    let voters: Vec<u64> = membership.voter_ids().collect();
    if voters.is_empty() || voters == [node_id] {
        return Ok(());
    }
    Err(StartError::Identity(format!(
        "the data directory belongs to node {node_id} of a cluster with the voters {voters:?}; \
         give --peer-addr"
    )))
}
