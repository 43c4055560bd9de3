//! Keeps a node whose list of founders has only itself from founding a second registry.
//!
//! One of several founders asks the others before it founds a cluster. A sole founder has nobody to ask, and an empty data
//! directory knows nothing. So its cluster gets no second voter while it runs with that list (`membership/promotion.rs`).
//!
//! Releases before 0.9.0 let such a cluster grow, and an operator may bring the list back. That node must still start. It
//! leaves a note beside its data directory, and founds nothing while the note is there.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use crate::config::{Bootstrap, ClusterConfig, ReplicaConfig};
use crate::error::StartError;
use crate::types::Membership;

const NOTE: &str = "The data directory beside this file belongs to a cluster with several voters. While this file exists, \
                    hearthd founds no new cluster there.\n";

/// Returns true if the node would found a cluster without asking anyone, were its data directory empty.
pub(super) fn founds_alone(cluster: &ClusterConfig) -> bool {
    matches!(&cluster.bootstrap, Bootstrap::Found { founders } if founders.len() == 1)
}

/// Returns true if the data directory is missing or empty.
pub(super) fn lacks_data(config: &ReplicaConfig) -> bool {
    config.storage.new_path().is_some()
}

/// Checks that a node without a cluster may do as its settings say.
///
/// # Errors
/// [`StartError::Identity`] if it would found a registry beside that of other voters.
pub(super) fn check_may_found(config: &ReplicaConfig) -> Result<(), StartError> {
    let would_found = config.cluster.as_ref().is_some_and(founds_alone);
    match note_path(config) {
        Some(note) if would_found && note.exists() => Err(StartError::Identity(format!(
            "the data directory is empty, but its cluster had other voters, and --initial-cluster would found a second \
             registry beside theirs. If a disk is not mounted, mount it. If the data is lost, remove this node from the \
             cluster, and start it with --join in place of --initial-cluster. If that cluster is gone, delete {}",
            note.display()
        ))),
        _ => Ok(()),
    }
}

/// Writes the note if a sole founder has other voters, and deletes it otherwise.
pub(super) fn keep_note(config: &ReplicaConfig, membership: &Membership, node_id: u64) {
    let Some(note) = note_path(config) else {
        return;
    };
    let others: Vec<&str> = membership
        .voter_ids()
        .filter(|id| *id != node_id)
        .filter_map(|id| membership.get_node(&id))
        .map(|voter| voter.peer_addr.as_str())
        .collect();
    let cluster = config.cluster.as_ref();
    let Some(cluster) = cluster.filter(|it| founds_alone(it) && !others.is_empty()) else {
        // A note that stays only makes a later founder ask for its deletion.
        let _ = fs::remove_file(&note);
        return;
    };
    let danger = match write_note(&note) {
        Ok(()) => format!("together with {}", note.display()),
        Err(error) => format!("({} cannot be written: {error})", note.display()),
    };
    tracing::warn!(
        "replace --initial-cluster by --peer-addr {} --join {}: this node would found a second registry if it lost its data \
         directory {danger}",
        cluster.peer_addr,
        others.join(",")
    );
}

fn note_path(config: &ReplicaConfig) -> Option<PathBuf> {
    let dir = std::path::absolute(config.storage.data_dir()?).ok()?;
    let mut name = dir.file_name()?.to_owned();
    name.push(".has-voters");
    Some(dir.with_file_name(name))
}

fn write_note(path: &Path) -> io::Result<()> {
    match File::create_new(path) {
        Ok(mut file) => {
            file.write_all(NOTE.as_bytes())?;
            file.sync_all()
        }
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        Err(error) => Err(error),
    }
}
