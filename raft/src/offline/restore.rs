//! A snapshot, of whatever cluster, becomes a cluster of one.

use std::path::Path;
use std::sync::Arc;

use hearth_storage::{
    DataFiles, Home, Location, Registry, RocksOptions, RocksStore, SnapshotHeader, Store,
    StoreError,
};

use super::{NewCluster, OfflineError, alone};
use crate::codec::{self, Identity};
use crate::store::snapshot::{INSTALLED, MEMBERSHIP, Position};
use crate::types::StoredMembership;

/// The identity of the restored node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreAs {
    /// Its number.
    pub node_id: u64,
    /// The name of its cluster.
    pub cluster_name: String,
}

const INTERRUPTED: &str =
    "a restore into this data directory did not finish; empty the directory, and restore again";

/// Brings the state with this header and these chunks, in their order, into `data_dir`, which is missing or has no
/// files of Hearth. Whatever else it has, such as the `lost+found` of a volume, is left alone.
///
/// `predecessor` is the id of the cluster that the state is from. The new revisions are above that cluster's even if the
/// clock of this machine is wrong.
///
/// # Errors
/// [`OfflineError`]: a data directory with files of Hearth is left alone; one that had none has none again.
pub fn restore(
    predecessor: u128,
    data_dir: &Path,
    who: RestoreAs,
    header: &[u8],
    chunks: &mut dyn Iterator<Item = Result<Vec<u8>, OfflineError>>,
) -> Result<NewCluster, OfflineError> {
    let files = DataFiles::of(data_dir);
    let present = files.present()?;
    if !present.is_empty() {
        return Err(OfflineError::Refused(format!(
            "{} is not empty: it has a data directory's {}; move them aside, or restore into \
             another directory",
            data_dir.display(),
            present.join(", ")
        )));
    }
    let location = Location::Directory(data_dir.to_owned());
    let restored = match RocksStore::open(&location, &RocksOptions::default()) {
        // Another process came first, and the files are its own.
        Err(error @ StoreError::InUse { .. }) => return Err(error.into()),
        Err(error) => Err(error.into()),
        Ok(store) => {
            check_unused(&store)?;
            fill(Arc::new(store), predecessor, who, header, chunks)
        }
    };
    if restored.is_err()
        && let Err(error) = files.remove()
    {
        tracing::warn!(%error, "cannot empty the data directory again");
    }
    restored
}

/// Does what [`restore`] does in the empty `home`, such as the one of a simulation, and closes it.
///
/// # Errors
/// [`OfflineError`].
pub fn restore_on(
    home: Arc<dyn Home>,
    who: RestoreAs,
    header: &[u8],
    chunks: &mut dyn Iterator<Item = Result<Vec<u8>, OfflineError>>,
) -> Result<NewCluster, OfflineError> {
    fill(home, 0, who, header, chunks)
}

fn fill(
    home: Arc<dyn Home>,
    predecessor: u128,
    who: RestoreAs,
    header: &[u8],
    chunks: &mut dyn Iterator<Item = Result<Vec<u8>, OfflineError>>,
) -> Result<NewCluster, OfflineError> {
    check_unused(&*home)?;
    let mut header = SnapshotHeader::decode(header)?;
    let position = Position::read(|key| Ok(header.meta.get(key).cloned()))?;
    let Some(applied) = position.last_applied else {
        return Err(OfflineError::Refused(
            "the snapshot is not of a node's state: it names no entry of a log".to_owned(),
        ));
    };
    let identity = Identity {
        cluster_id: crate::cluster_id::succeeding(predecessor, applied.index),
        cluster_name: who.cluster_name,
        node_id: who.node_id,
        incarnation: rand::random_range(1..=u128::MAX),
    };
    let log = home.log();
    // A start on half of it must not take it for an empty registry.
    alone::bar(&log, &identity, INTERRUPTED)?;
    // This is the first state of the new cluster, so it has that cluster's members. No log leads to it: all entries
    // come after it, and each node that joins gets a snapshot.
    let membership = alone::sole_membership(&identity, "")?;
    let stored = StoredMembership::new(*position.membership.log_id(), membership.clone());
    header.meta.extend([
        (MEMBERSHIP.to_vec(), codec::encode_membership(&stored)),
        (INSTALLED.to_vec(), codec::encode_log_id(&applied)),
    ]);
    let registry = Registry::new(Arc::clone(&home) as Arc<dyn Store>);
    let mut installation = registry.begin_install(header)?;
    for chunk in chunks {
        installation.chunk(&chunk?)?;
    }
    installation.finish()?;
    // They describe the daemons at the time of the snapshot.
    let mut change = registry.begin()?;
    change.clear_marks();
    registry.commit(change)?;
    alone::begin_behind(&log, Some(applied))?;
    alone::append(&log, &identity, membership)?;
    alone::admit(&log, &identity)?;
    let summary = registry.summary()?;
    drop(registry);
    home.close()?;
    Ok(NewCluster::of(&identity, summary))
}

fn check_unused(home: &dyn Home) -> Result<(), OfflineError> {
    match home.log().identity()? {
        None => Ok(()),
        Some(_) => Err(OfflineError::Refused(
            "the store belongs to a node; restore a snapshot into an empty one".to_owned(),
        )),
    }
}
