//! The location of a database, and the options for opening it.

use std::path::PathBuf;
use std::time::Duration;

use crate::history::{EVENT_COUNT_MIN, EVENT_LEN_MAX};

/// The location of a database.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Location {
    /// In memory: lost when the store is dropped.
    Memory,
    /// In this directory, which is created if it does not exist. One store at a time can have it open.
    Directory(PathBuf),
}

/// Options for opening a database.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RocksOptions {
    /// Bytes of the caches: five sixths for entries, and the rest for blocks, indexes and filters.
    pub block_cache_len: usize,
    /// Bytes that are kept in memory before they are written to a table, over all column families.
    pub write_buffer_len: usize,
    /// Maximum number of bytes of write-ahead log that a restart may have to read.
    pub wal_len_max: u64,
    /// The pause before each batch that erases a part of a large removal. No client waits for these batches,
    /// and other writers have the database to themselves meanwhile.
    pub erase_pause: Duration,
    /// True if an append may sync on the thread of its caller, and block it meanwhile. It does so while no other write
    /// waits for a sync. For a caller that has nothing to do until the append is durable.
    pub syncs_on_caller: bool,
    /// File that lists, after each sync, the write-ahead logs and the number of their durable bytes. For tests
    /// of lost writes, see [`super::lost_writes`].
    pub sync_record: Option<PathBuf>,
    /// True to keep the latest changes as events, see [`crate::History`]. Otherwise those that were kept before are
    /// deleted.
    pub keeps_events: bool,
    /// Number of the latest events that are kept at least, unless they exceed `event_len_max`.
    pub event_count_min: u64,
    /// Maximum number of bytes of the events that are kept, approximately. In memory, it is
    /// [`EVENT_LEN_MAX_IN_MEMORY`](crate::history::EVENT_LEN_MAX_IN_MEMORY) at most.
    pub event_len_max: u64,
    /// True if tables are compacted in the background.
    pub compacts: bool,
    /// True to open as much of a damaged database as can be opened, whatever is lost. Only for a copy.
    pub salvages: bool,
}

impl RocksOptions {
    /// Returns the part of [`Self::block_cache_len`] that is for entries.
    pub(super) fn entry_cache_len(&self) -> usize {
        self.block_cache_len / 6 * 5
    }
}

impl Default for RocksOptions {
    /// Settings for a registry of up to a few million names on a small machine.
    ///
    /// The cache fills as it is used and then holds a million short entries; the others come from the
    /// system's page cache, at the price of decompressing 4 kB. 16 MiB of write buffer hold about ten
    /// seconds of registrations at full speed. Most log entries are then purged before they reach a table, and
    /// the buffer is still small enough for a small node. 32 MiB of WAL are read back in a fraction of a
    /// second.
    fn default() -> Self {
        Self {
            block_cache_len: 144 << 20,
            write_buffer_len: 16 << 20,
            wal_len_max: 32 << 20,
            erase_pause: Duration::from_millis(2),
            syncs_on_caller: false,
            sync_record: None,
            keeps_events: false,
            event_count_min: EVENT_COUNT_MIN,
            event_len_max: EVENT_LEN_MAX,
            compacts: true,
            salvages: false,
        }
    }
}
