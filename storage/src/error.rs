//! Errors of the storage layer.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// An error of a store that cannot do what was asked. It is never the client's fault and is never
/// retried: a node that gets one from a write stops.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    /// RocksDB reports an error.
    #[error("rocksdb at {}: {source}", path.display())]
    Rocks {
        /// The data directory.
        path: PathBuf,
        /// The error of RocksDB.
        source: rocksdb::Error,
    },
    /// The operating system reports an error.
    #[error("{}: {source}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// A file in the format of another program cannot be opened, read or written.
    #[error("{}: {reason}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The problem.
        reason: String,
    },
    /// Another program uses a file that one program at a time can use.
    #[error(
        "{} is locked by another program, perhaps pyro4-ns, pyro5-ns or another hearthd; stop it first, because two \
         servers cannot share the file",
        path.display()
    )]
    Locked {
        /// The file.
        path: PathBuf,
    },
    /// The bytes were not written by any version of Hearth, or were altered since.
    #[error("{what} is corrupt: {reason}")]
    Corrupt {
        /// The data that was read.
        what: String,
        /// The problem.
        reason: String,
    },
    /// The data directory does not open because something in it was altered or lost since it was
    /// written.
    #[error(
        "{} is damaged: {reason}. Nothing was changed. In a cluster, remove this node from the cluster, move \
         its data directory aside and let it join as a new node. For a single node, hearthd restore loads its \
         last snapshot (nsctl snapshot save) into an empty data directory, and hearthd dump prints the names \
         that can still be read. docs/guides/lost-nodes.md has the steps",
        path.display()
    )]
    Damaged {
        /// The damaged file if it is known, otherwise the data directory.
        path: PathBuf,
        /// The problem.
        reason: String,
    },
    /// Another process, or another store in this process, has the data directory open.
    #[error("{} is in use by {holder}; two servers cannot share a data directory", path.display())]
    InUse {
        /// The data directory.
        path: PathBuf,
        /// The process that has it open, if it is known.
        holder: String,
    },
    /// The data directory was written by a later version of Hearth.
    #[error(
        "{} has format {found}, but this version supports only formats up to {known}; start the version that wrote it",
        path.display()
    )]
    NewerFormat {
        /// The data directory.
        path: PathBuf,
        /// The format of the data directory.
        found: u32,
        /// The newest format that this version reads.
        known: u32,
    },
    /// The log was written by a later version of Hearth.
    #[error(
        "the log requires rules {found}, but this version supports only rules up to {known}; start the version \
         that wrote it"
    )]
    NewerRules {
        /// The rules that the log requires.
        found: u32,
        /// The latest rules that this version knows.
        known: u32,
    },
    /// An earlier write or sync failed, or the store was closed. Every later operation fails.
    #[error("storage has stopped: {reason}")]
    Stopped {
        /// The first failure, or the close.
        reason: Arc<str>,
    },
    /// The log entries do not follow the last one.
    #[error("log entry {found} does not follow; the next index is {expected}")]
    Gap {
        /// The index that must come next.
        expected: u64,
        /// The index of the entry that was given.
        found: u64,
    },
    /// Something else was committed since the change began; the change is not written.
    #[error("the registry was changed by another writer since this change began")]
    Overtaken,
    /// A scan of a [brief view](crate::Store::brief_view) has used up its steps. The store is sound.
    #[error("the scan takes more steps than a brief view allows")]
    NotBrief,
    /// A snapshot to install is incomplete or altered. The state is unchanged.
    #[error("snapshot refused: {reason}")]
    Snapshot {
        /// The problem.
        reason: String,
    },
    /// A store outside this crate reports an error.
    #[error(transparent)]
    Other(Box<dyn std::error::Error + Send + Sync>),
}

impl StoreError {
    /// Returns a [`StoreError::Corrupt`].
    pub fn corrupt(what: impl Into<String>, reason: impl Into<String>) -> Self {
        Self::Corrupt {
            what: what.into(),
            reason: reason.into(),
        }
    }

    /// Returns a [`StoreError::File`].
    pub(crate) fn file(path: &Path, reason: impl ToString) -> Self {
        Self::File {
            path: path.to_owned(),
            reason: reason.to_string(),
        }
    }

    /// Returns a [`StoreError::Snapshot`].
    pub fn snapshot(reason: impl Into<String>) -> Self {
        Self::Snapshot {
            reason: reason.into(),
        }
    }
}
