//! Compaction after many removals.
//!
//! A removed name leaves a tombstone, which each scan steps over until a compaction drops it. RocksDB compacts when
//! tables grow, which they may not do for a long time after a registry was emptied.

use std::sync::atomic::{AtomicU64, Ordering};

use rocksdb::{BottommostLevelCompaction, CompactOptions, LiveFile};

use super::database::{Database, generation_families};
use super::generation::Generation;
use super::options::RocksOptions;
use crate::space::DiskSpace;

/// Number of removed names that are not worth a compaction.
const COUNT_MIN: u64 = 10_000;

/// Bytes of tables that may be written again for each removed name.
const LEN_PER_NAME: u64 = 512;

/// Maximum number of bytes of tables that are compacted here. A compaction cannot be interrupted, and a stop waits for
/// it. Larger tables are left to RocksDB.
const TABLES_LEN_MAX: u64 = 128 << 20;

/// The number of names that were removed since the last compaction.
pub(super) struct Tombstones {
    count: AtomicU64,
    compacts: bool,
    /// Bytes that must stay free on the disk beside the new tables.
    spare_len: u64,
}

impl Tombstones {
    pub(super) fn new(options: &RocksOptions) -> Self {
        Self {
            count: AtomicU64::new(0),
            compacts: options.compacts,
            spare_len: 4 * options.write_buffer_len as u64,
        }
    }

    /// Counts removed names. Returns true now and then, when a compaction may have become due.
    pub(super) fn add(&self, count: u64) -> bool {
        let before = self.count.fetch_add(count, Ordering::Relaxed);
        before / COUNT_MIN != (before + count) / COUNT_MIN
    }

    /// Counts the names that were removed before this start.
    pub(super) fn recover(&self, database: &Database, generation: &Generation) {
        let [state, ..] = generation_families(generation.number());
        let of_state = tables(database, generation).filter(|file| file.column_family_name == state);
        self.add(of_state.map(|file| file.num_deletions).sum());
    }

    /// Returns true if a compaction is worth its cost, and the disk has room for it.
    pub(super) fn are_due(&self, database: &Database, generation: &Generation) -> bool {
        let count = self.count.load(Ordering::Relaxed);
        if !self.compacts || count < COUNT_MIN {
            return false;
        }
        let len: u64 = tables(database, generation)
            .map(|file| file.size as u64)
            .sum();
        let has_room = |space: DiskSpace| space.free >= 2 * len + self.spare_len;
        len <= TABLES_LEN_MAX.min(count.saturating_mul(LEN_PER_NAME))
            && (database.in_memory() || DiskSpace::of(&database.path).is_ok_and(has_room))
    }

    /// Compacts the entries and their indexes. Blocks. A failure is reported by the next write.
    pub(super) fn compact(&self, database: &Database, generation: &Generation) {
        self.count.store(0, Ordering::Relaxed);
        let mut options = CompactOptions::default();
        options.set_exclusive_manual_compaction(false);
        // Otherwise a table may be moved to the last level as it is.
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        let families = generation.families();
        for family in [&families.state, &families.index, &families.created] {
            let all = None::<&[u8]>;
            database.db.compact_range_cf_opt(family, all, all, &options);
        }
    }
}

/// Returns the tables of a generation.
fn tables(database: &Database, generation: &Generation) -> impl Iterator<Item = LiveFile> {
    let names = generation_families(generation.number());
    let files = database.db.live_files().unwrap_or_default().into_iter();
    files.filter(move |file| names.contains(&file.column_family_name))
}
