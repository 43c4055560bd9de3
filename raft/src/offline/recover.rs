//! After a majority was lost for good: one survivor's state becomes a cluster of one.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use hearth_storage::{
    FolderCopy, Home, Location, Registry, RocksOptions, RocksStore, Store, StoreError,
};

use super::alone::{INTERRUPTED, last_membership, log_end, stand_alone};
use super::{NewCluster, OfflineError, counted, describe_end, index};
use crate::codec::{self, Identity, OwnerRecord};
use crate::store::snapshot::Position;
use crate::types::{LogId, Membership};

/// A data directory whose node is to go on alone. Nothing is changed before [`Self::carry_out`].
///
/// **Which state?** All that is in the log is kept. An entry that was not applied here may have been acknowledged
/// to a client, by a leader that is gone, so it must not be dropped; and one that never was is a call whose
/// outcome its client does not know, which may come to have happened. What is lost is what this node never had.
#[derive(Debug)]
pub struct Recovery {
    place: Place,
    survivor: Survivor,
}

/// The place of the survivor's log and state.
enum Place {
    /// A data directory that is not open yet. Its copy keeps it locked.
    Directory(PathBuf, FolderCopy),
    Open(Arc<dyn Home>),
}

impl fmt::Debug for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(path, _) => path.fmt(f),
            Self::Open(_) => f.write_str("Open"),
        }
    }
}

impl Recovery {
    /// Locks the data directory, and looks at a copy of it below the directory for temporary files.
    ///
    /// # Errors
    /// [`OfflineError`]: in use, damaged, of no node, or in no need of this.
    pub fn open(data_dir: &Path) -> Result<Self, OfflineError> {
        check_exists(data_dir)?;
        let copy = FolderCopy::of(data_dir)?;
        let store = copy.open().map_err(|error| match error {
            // The caller may know a way without a copy.
            StoreError::Io { .. } => OfflineError::Store(error),
            _ => OfflineError::Refused(copy.tell(&error)),
        })?;
        let survivor = Survivor::read(&store, &data_dir.display())?;
        drop(store);
        Ok(Self {
            place: Place::Directory(data_dir.to_owned(), copy),
            survivor,
        })
    }

    /// Opens the data directory itself, as a start would. That needs no room for a copy, but changes its files even if
    /// the recovery is not carried out.
    ///
    /// # Errors
    /// Those of [`Self::open`].
    pub fn open_in_place(data_dir: &Path) -> Result<Self, OfflineError> {
        check_exists(data_dir)?;
        let location = Location::Directory(data_dir.to_owned());
        let store = RocksStore::open(&location, &RocksOptions::default())?;
        Ok(Self {
            survivor: Survivor::read(&store, &data_dir.display())?,
            place: Place::Open(Arc::new(store)),
        })
    }

    /// Takes the log and the state from `home`, such as the one of a simulation. [`Self::carry_out`] closes it.
    ///
    /// # Errors
    /// Those of [`Self::open`].
    pub fn on(home: Arc<dyn Home>) -> Result<Self, OfflineError> {
        Ok(Self {
            survivor: Survivor::read(&*home, &"the store")?,
            place: Place::Open(home),
        })
    }

    /// The data that is kept and the data that may be lost, as sentences for the operator who decides.
    ///
    /// # Errors
    /// [`OfflineError`].
    pub fn consequences(&self) -> Result<Vec<String>, OfflineError> {
        let survivor = &self.survivor;
        let me = survivor.identity.node_id;
        let voters: Vec<u64> = survivor.membership.voter_ids().collect();
        let mut others: Vec<u64> = survivor.membership.nodes().map(|(&id, _)| id).collect();
        others.retain(|&id| id != me);
        let mut lines = vec![
            format!(
                "This is node {me} of the cluster {:?} with the voters {voters:?}. It holds {}, \
                 as of entry {} of the log.",
                survivor.identity.cluster_name,
                counted(survivor.name_count, "name"),
                survivor.applied
            ),
            match survivor.last.index.saturating_sub(survivor.applied) {
                0 => "All entries of its log are applied.".to_owned(),
                1 => "1 later entry of its log is kept as well: it may have been acknowledged to \
                      clients, or its outcome is unknown to them."
                    .to_owned(),
                more => format!(
                    "{more} later entries of its log are kept as well: they may have been \
                     acknowledged to clients, or their outcome is unknown to them."
                ),
            },
        ];
        if survivor.was_interrupted {
            lines.push("An earlier recovery did not finish; this one completes it.".to_owned());
        } else if !voters.contains(&me) {
            lines.push("This learner may lack acknowledged writes.".to_owned());
        }
        lines.push(format!(
            "Writes that the other voters acknowledged without this node are lost; this node \
             cannot tell whether there are any. Its last entry has {}. If another data directory \
             of this cluster is left, run hearthd verify on it, and recover the one whose last \
             entry has the higher term; with equal terms, the higher leader; with equal leaders, \
             the higher index (the longer log).",
            describe_end(survivor.last)
        ));
        let others = match others.as_slice() {
            [] => "other nodes".to_owned(),
            others => format!("nodes {others:?}"),
        };
        lines.push(format!(
            "It becomes the only node of a new cluster of the same name. Recover no other node. \
             The {others} must never run on their old data directories again, because clients \
             would find two registries; empty the directories, and start them with --join."
        ));
        Ok(lines)
    }

    /// Makes this node the only voter of a new cluster. This cannot be undone.
    ///
    /// # Errors
    /// [`OfflineError`]; the data directory can be recovered again then.
    pub fn carry_out(self) -> Result<NewCluster, OfflineError> {
        let home = match self.place {
            Place::Open(home) => home,
            Place::Directory(path, copy) => {
                drop(copy);
                return Self::open_in_place(&path)?.carry_out();
            }
        };
        let (predecessor, last) = (self.survivor.identity.cluster_id, self.survivor.last);
        let identity = Identity {
            cluster_id: crate::cluster_id::succeeding(predecessor, last.index),
            ..self.survivor.identity
        };
        let member = self.survivor.membership.get_node(&identity.node_id);
        let peer_addr = member.map_or("", |member| member.peer_addr.as_str());
        let registry = Registry::new(Arc::clone(&home) as Arc<dyn Store>);
        stand_alone(&home.log(), &registry, &identity, peer_addr)?;
        let summary = registry.summary()?;
        drop(registry);
        home.close()?;
        Ok(NewCluster::of(&identity, summary))
    }
}

fn check_exists(data_dir: &Path) -> Result<(), OfflineError> {
    if data_dir.join("rocksdb").is_dir() {
        return Ok(());
    }
    Err(OfflineError::Refused(format!(
        "{}: not a Hearth data directory",
        data_dir.display()
    )))
}

/// The facts about a node that can be recovered.
#[derive(Debug)]
struct Survivor {
    identity: Identity,
    membership: Membership,
    /// The last entry in its log or its state.
    last: LogId,
    /// The index of the last applied entry.
    applied: u64,
    name_count: u64,
    was_interrupted: bool,
}

impl Survivor {
    /// Reads the facts from `home`, which operators know as `name`.
    fn read(home: &dyn Home, name: &dyn fmt::Display) -> Result<Self, OfflineError> {
        let refused = |reason: &str| Err(OfflineError::Refused(format!("{name}: {reason}")));
        let log = home.log();
        let record = match log.identity()? {
            Some(bytes) => codec::decode_owner(&bytes).map_err(StoreError::from)?,
            None => return refused("it has no owner record"),
        };
        let (identity, barred_for) = match record {
            OwnerRecord::Blank { .. } => {
                return refused("its node never belonged to a cluster; start it normally");
            }
            OwnerRecord::Removed { identity, reason } => (identity, Some(reason)),
            OwnerRecord::Founder { identity, .. } | OwnerRecord::Member(identity) => {
                (identity, None)
            }
        };
        let position = Position::read(|key| home.meta(key))?;
        let Some(last) = log_end(&log)?.max(position.last_applied) else {
            return refused("it has no state; empty it, and bootstrap or join a cluster");
        };
        let membership = last_membership(&log, &position)?;
        if membership.voter_ids().eq([identity.node_id]) && barred_for.is_none() {
            return refused(&format!(
                "node {} is the only voter of its cluster, so it can start without a recovery",
                identity.node_id
            ));
        }
        Ok(Self {
            identity,
            membership,
            last,
            applied: index(position.last_applied),
            name_count: home.summary()?.entry_count,
            was_interrupted: barred_for.as_deref() == Some(INTERRUPTED),
        })
    }
}
