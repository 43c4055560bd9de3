//! The access rules in force, and the file that they are read from.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;

use hearth_raft::StorageLocation;
use hearth_wire::access::{Access, FILE_LEN_MAX};
use parking_lot::RwLock;

/// The access rules of a node. Clones share them: [`Self::set`] takes effect on all clones.
#[derive(Debug, Clone, Default)]
pub struct AccessRules(Arc<RwLock<Access>>);

impl AccessRules {
    /// Creates rules that can be replaced later.
    pub fn new(access: Access) -> Self {
        Self(Arc::new(RwLock::new(access)))
    }

    /// Replaces the rules. They hold from the next call of each client on.
    pub fn set(&self, access: Access) {
        *self.0.write() = access;
    }

    /// Calls `decide` with the rules in force.
    pub(crate) fn with<T>(&self, decide: impl FnOnce(&Access) -> T) -> T {
        decide(&self.0.read())
    }
}

/// Reads the access file of a server with this storage.
///
/// # Errors
/// A text for operators for each mistake: the file cannot be read, other users can change it, the line is not valid, or
/// the storage does not keep what a rule depends on.
pub(crate) fn read(file: &str, storage: &StorageLocation) -> Result<Access, Vec<String>> {
    let text = text(file).map_err(|reason| vec![reason])?;
    let access = Access::parse(&text).map_err(|mistakes| {
        let named = mistakes.iter().map(|mistake| format!("{file}: {mistake}"));
        named.collect::<Vec<_>>()
    })?;
    if access.needs_owners() && !storage.has_owners() {
        return Err(vec![format!(
            "{file}: write:own depends on who registered a name, which the storages sql:FILE and dbm:FILE do not keep; \
             use rocksdb:DIR, or write:PREFIX"
        )]);
    }
    Ok(access)
}

fn text(file: &str) -> Result<String, String> {
    let unreadable = |error: io::Error| format!("cannot read {file}: {error}");
    let opened = File::open(file).map_err(unreadable)?;
    let metadata = opened.metadata().map_err(unreadable)?;
    let mode = metadata.mode() & 0o7777;
    // The mode of a pipe, or of a file that a service manager passes, says nothing.
    if metadata.is_file() && mode & 0o022 != 0 {
        return Err(format!(
            "{file} has mode {mode:04o}, so other users of this machine can change the rules; run chmod go-w {file}"
        ));
    }
    let mut text = String::new();
    // One byte more shows that the file is too long.
    opened
        .take(FILE_LEN_MAX as u64 + 1)
        .read_to_string(&mut text)
        .map_err(unreadable)?;
    Ok(text)
}
