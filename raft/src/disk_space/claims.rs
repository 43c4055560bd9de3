//! Room for the writes in progress, on a store whose every write needs some.
//!
//! The files of `sql:` and `dbm:` need room for a journal or a copy, even to remove a name. Writes that are in progress
//! together may become one batch, so each is admitted only if all of them fit.

use std::sync::atomic::{AtomicU64, Ordering};

use hearth_storage::{Command, WriteCost};

/// The number of names that a command counts for if it may remove any number.
const ANY_COUNT: u64 = u32::MAX as u64;

/// Bytes that a new value takes at least: a block of `dbm.dumb`.
const VALUE_LEN_MIN: u64 = 512;

/// The sums over the writes in progress.
#[derive(Debug, Default)]
pub(super) struct Claims {
    name_count: AtomicU64,
    added_len: AtomicU64,
}

/// The share of some commands in [`Claims`]. It ends when it is dropped.
#[derive(Debug)]
pub(crate) struct Claim<'a> {
    all: &'a Claims,
    name_count: u64,
    added_len: u64,
}

impl Claims {
    /// Returns a claim for no command yet.
    pub(super) fn begin(&self) -> Claim<'_> {
        Claim {
            all: self,
            name_count: 0,
            added_len: 0,
        }
    }
}

impl Claim<'_> {
    /// Returns true if no command that changes a name was added.
    pub(super) fn is_empty(&self) -> bool {
        self.name_count == 0
    }

    /// Adds a command, if it fits into `free` bytes with all other writes in progress.
    ///
    /// # Errors
    /// The number of bytes that they may need.
    pub(super) fn add(
        &mut self,
        command: &Command,
        cost: &WriteCost,
        free: u64,
    ) -> Result<(), u64> {
        let name_count = match command {
            Command::RemovePrefix { .. }
            | Command::RemoveRegex { .. }
            | Command::RemovePacked { .. } => ANY_COUNT,
            Command::RemoveListed { names, .. } | Command::RemoveOwn { names, .. } => {
                names.len() as u64
            }
            _ => 1,
        };
        let added_len = if command.is_removal() {
            0
        } else {
            2 * len_of(command) + VALUE_LEN_MIN
        };
        let all = self.all;
        let all_count = all.name_count.fetch_add(name_count, Ordering::Relaxed) + name_count;
        let all_len = all.added_len.fetch_add(added_len, Ordering::Relaxed) + added_len;
        let needed = cost.len_for(all_count).saturating_add(all_len);
        // A refused command gives its share back here.
        let mut share = Claim {
            all,
            name_count,
            added_len,
        };
        if needed > free {
            return Err(needed);
        }
        self.name_count += std::mem::take(&mut share.name_count);
        self.added_len += std::mem::take(&mut share.added_len);
        Ok(())
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        if self.name_count > 0 {
            let all = self.all;
            all.name_count.fetch_sub(self.name_count, Ordering::Relaxed);
            all.added_len.fetch_sub(self.added_len, Ordering::Relaxed);
        }
    }
}

/// Returns the number of bytes that a command takes on disk, approximately.
pub(super) fn len_of(command: &Command) -> u64 {
    let (name, uri, tags) = match (command, command.registration()) {
        (_, Some((name, uri, tags))) => (name, uri, Some(tags)),
        (
            Command::SetMetadata { name, tags } | Command::SetOwnMetadata { name, tags, .. },
            None,
        ) => (name.as_str(), "", Some(tags)),
        _ => ("", "", None),
    };
    let len = name.len() + uri.len() + tags.into_iter().flatten().map(String::len).sum::<usize>();
    // A command takes room in the log, the state and the index.
    3 * len as u64 + 256
}
