//! The compactions that RocksDB would not make by itself, because it reacts only to tables that grow.
//!
//! A removed key leaves a tombstone, and an overwritten one its old value. Each scan steps over both until a compaction
//! drops them. So a range of keys is compacted when a scan has met many of them (`scan.rs`), and the whole state when a
//! good part of it was removed. Besides, each start leaves small tables that overlap no other, which are merged here.
//!
//! The time that a compaction took is a debt. The next one of that column family waits until wasted steps or the
//! passing time have paid it. So a large registry, a slow disk or a registry that nobody scans gets few compactions.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rocksdb::{BottommostLevelCompaction, CompactOptions, LiveFile};

use super::database::{Database, generation_families};
use super::erase::Signal;
use super::generation::{Generation, Kind};
use super::options::RocksOptions;
use crate::space::DiskSpace;

/// Number of removed names and tags that are worth a compaction before a scan meets them.
const REMOVED_COUNT_MIN: u64 = 2000;

/// Bytes of tables that may be written again for each of them.
const LEN_PER_REMOVAL: u64 = 256;

/// The part of the debt that one wasted step pays. It is a few times the step's own cost, because a client waits for
/// the step.
const STEP_WORTH: Duration = Duration::from_micros(1);

/// The shortest and the longest pause after a compaction, as multiples of its duration.
const PAUSE_FACTORS: (u32, u32) = (4, 200);

/// The limit of that pause, because a stall of the disk counts in the duration.
const PAUSE_MAX: Duration = Duration::from_secs(300);

/// A compaction begins a new write-ahead log, which delays one write by about five syncs. Where a sync takes longer
/// than this, wasted steps must first be worth this many syncs.
const SLOW_SYNC: Duration = Duration::from_millis(100);
const SLOW_SYNC_COUNT: u32 = 10;

/// A column family may keep this many tables of fewer bytes than this.
const SMALL_COUNT_MAX: usize = 8;
const SMALL_LEN: usize = 256 << 10;

/// Returns the present time.
#[expect(
    clippy::disallowed_methods,
    reason = "no answer depends on when a compaction or a sync runs"
)]
pub(super) fn clock() -> Instant {
    Instant::now()
}

/// A range of keys, with both its ends.
#[derive(Debug, Clone, Default)]
pub(super) struct Keys {
    pub(super) first: Vec<u8>,
    /// `None` if it has no end.
    pub(super) last: Option<Vec<u8>>,
}

impl Keys {
    fn of(table: &LiveFile) -> Self {
        Self {
            first: table.start_key.clone().unwrap_or_default(),
            last: table.end_key.clone(),
        }
    }

    /// Lets the range end at `key`, unless it ends earlier.
    pub(super) fn end_before(&mut self, key: Vec<u8>) {
        self.last = self.last.take().into_iter().chain([key]).min();
    }

    fn joined(self, other: Self) -> Self {
        Self {
            first: self.first.min(other.first),
            last: self.last.zip(other.last).map(|(one, two)| one.max(two)),
        }
    }
}

/// What one column family of the state needs, and what it may have.
#[derive(Default)]
struct Account {
    wanted: Option<Keys>,
    /// Steps that were wasted since the last compaction.
    step_count: u32,
    /// The end and the duration of that compaction.
    last: Option<(Instant, Duration)>,
}

impl Account {
    /// Returns the time until the next compaction; `None` if none is wanted, or not enough for syncs that take `sync`.
    fn pause(&self, now: Instant, sync: Duration) -> Option<Duration> {
        let paid = STEP_WORTH * self.step_count;
        if self.wanted.is_none() || sync > SLOW_SYNC && paid < sync * SLOW_SYNC_COUNT {
            return None;
        }
        let (end, took) = self.last.unwrap_or((now, Duration::ZERO));
        let debt = took.saturating_sub(paid);
        let pause = (took * PAUSE_FACTORS.0).max(debt * PAUSE_FACTORS.1);
        Some((end + pause.min(PAUSE_MAX)).saturating_duration_since(now))
    }
}

/// The compactions that are wanted. The eraser's thread makes them.
pub(super) struct Compactions {
    /// In the order of [`Kind`].
    accounts: Mutex<[Account; 4]>,
    removed_count: AtomicU64,
    /// The durations of the last two syncs.
    syncs: Mutex<[Duration; 2]>,
    is_on: bool,
    /// Bytes that must stay free on the disk beside the new tables.
    spare_len: u64,
    pub(super) signal: Arc<Signal>,
}

impl Compactions {
    pub(super) fn new(options: &RocksOptions) -> Self {
        Self {
            accounts: Mutex::default(),
            removed_count: AtomicU64::new(0),
            syncs: Mutex::default(),
            is_on: options.compacts,
            spare_len: 4 * options.write_buffer_len as u64,
            signal: Arc::default(),
        }
    }

    pub(super) fn note_sync(&self, duration: Duration) {
        let mut syncs = self.syncs.lock();
        *syncs = [syncs[1], duration];
    }

    /// Counts names and tags whose removal was written.
    pub(super) fn note_removed(&self, count: usize) {
        let count = count as u64;
        let before = self.removed_count.fetch_add(count, Ordering::Relaxed);
        if before / REMOVED_COUNT_MIN != (before + count) / REMOVED_COUNT_MIN {
            self.signal.wake();
        }
    }

    /// Records that a scan which began at `began` has wasted steps among these keys.
    pub(super) fn note_waste(&self, kind: Kind, keys: Keys, step_count: u64, began: Instant) {
        let account = &mut self.accounts.lock()[kind as usize];
        if !self.is_on || account.last.is_some_and(|(end, _)| began < end) {
            return;
        }
        let step_count = u32::try_from(step_count).unwrap_or(u32::MAX);
        account.step_count = account.step_count.saturating_add(step_count);
        account.wanted = Some(account.wanted.take().into_iter().fold(keys, Keys::joined));
        self.signal.wake();
    }

    /// Makes the compactions that are due, and returns the time until the next one that is wanted. Blocks.
    pub(super) fn make_due(&self, database: &Database, of: &Generation) -> Option<Duration> {
        let names = generation_families(of.number());
        self.weigh_removals(database, &names);
        // One slow sync makes no slow disk.
        let [one, two] = *self.syncs.lock();
        let sync = one.min(two);
        for (at, name) in names.iter().enumerate() {
            let began = clock();
            let wanted = {
                let account = &mut self.accounts.lock()[at];
                let is_due = account.pause(began, sync) == Some(Duration::ZERO);
                account.wanted.take_if(|_| is_due)
            };
            if let Some(keys) = wanted {
                self.compact(database, name, &keys);
                // The scans meanwhile have seen the old tables.
                self.accounts.lock()[at] = Account {
                    last: Some((clock(), began.elapsed())),
                    ..Account::default()
                };
            }
        }
        let (accounts, now) = (self.accounts.lock(), clock());
        accounts.iter().filter_map(|it| it.pause(now, sync)).min()
    }

    fn weigh_removals(&self, database: &Database, names: &[String]) {
        let count = self.removed_count.load(Ordering::Relaxed);
        if count >= REMOVED_COUNT_MIN && count * LEN_PER_REMOVAL >= len_of(database, names) {
            self.removed_count.store(0, Ordering::Relaxed);
            for account in &mut *self.accounts.lock() {
                account.wanted = Some(Keys::default());
            }
        }
    }

    /// Merges the small tables of each column family that has many. Blocks.
    pub(super) fn merge_small_tables(&self, database: &Database) {
        let mut small = database.db.live_files().unwrap_or_default();
        small.retain(|table| table.size < SMALL_LEN);
        for name in &database.opened {
            let tables = small.iter().filter(|it| it.column_family_name == *name);
            if tables.clone().count() > SMALL_COUNT_MAX
                && let Some(keys) = tables.map(Keys::of).reduce(Keys::joined)
            {
                self.compact(database, name, &keys);
            }
        }
    }

    /// Compacts a range if the disk has room. Closing the store interrupts it. A failure is reported by the next write.
    fn compact(&self, database: &Database, name: &String, keys: &Keys) {
        let needed_len = || 2 * len_of(database, std::slice::from_ref(name)) + self.spare_len;
        let has_room = || DiskSpace::of(&database.path).is_ok_and(|it| it.free >= needed_len());
        if self.is_on
            && !self.signal.is_stopped()
            && database.health.check().is_ok()
            && (database.in_memory() || has_room())
            && let Ok(family) = database.family(name)
        {
            let mut options = CompactOptions::default();
            options.set_exclusive_manual_compaction(false);
            // Otherwise a table may be moved to the last level as it is.
            options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
            let (first, last) = (Some(&keys.first), keys.last.as_ref());
            database
                .db
                .compact_range_cf_opt(&family, first, last, &options);
        }
    }
}

/// Returns the bytes of the tables of these column families.
fn len_of(database: &Database, names: &[String]) -> u64 {
    let tables = database.db.live_files().unwrap_or_default().into_iter();
    let own = tables.filter(|table| names.contains(&table.column_family_name));
    own.map(|table| table.size as u64).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wasted_steps_shorten_the_pause_down_to_a_limit() {
        let now = clock();
        for (step_count, millis) in [(0, 2000), (5000, 1000), (u32::MAX, 40)] {
            let account = Account {
                wanted: Some(Keys::default()),
                step_count,
                last: Some((now, Duration::from_millis(10))),
            };
            assert_eq!(
                account.pause(now, SLOW_SYNC),
                Some(Duration::from_millis(millis))
            );
            let on_slow_disk = account.pause(now, Duration::from_secs(1));
            assert_eq!(on_slow_disk.is_some(), step_count == u32::MAX);
        }
        assert_eq!(Account::default().pause(now, Duration::ZERO), None);
    }

    #[test]
    fn a_stalled_disk_does_not_end_compactions_for_hours() {
        let now = clock();
        let account = Account {
            wanted: Some(Keys::default()),
            step_count: 0,
            last: Some((now, Duration::from_secs(600))),
        };
        assert_eq!(account.pause(now, SLOW_SYNC), Some(PAUSE_MAX));
    }
}
