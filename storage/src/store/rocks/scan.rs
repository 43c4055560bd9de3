//! An iterator that counts the tombstones and old values that it steps over, and reports them to `compactions.rs`.

use std::ops::Deref;
use std::time::Instant;

use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};
use rocksdb::{DBRawIteratorWithThreadMode, ReadOptions};

use super::compactions::{Keys, clock};
use super::database::{Database, Db, Family};
use super::generation::Kind;

/// Number of records that a scan may skip, and that it may skip for each move, before it counts as wasteful.
const SKIPPED_COUNT_FREE: u64 = 64;
const SKIPPED_PER_MOVE: u64 = 3;

type Iter<'a> = DBRawIteratorWithThreadMode<'a, Db>;

/// An iterator over a range of keys.
pub(super) struct Scan<'a> {
    database: &'a Database,
    /// `None` outside of a generation.
    kind: Option<Kind>,
    iterator: Iter<'a>,
    keys: Keys,
    began: Instant,
    /// RocksDB's counters of this thread.
    counters: PerfContext,
    move_count: u64,
    skipped_count: u64,
    last_skipped_count: u64,
}

impl<'a> Scan<'a> {
    /// Returns a scan of these keys, without the last. It stands at none of them.
    pub(super) fn new(
        database: &'a Database,
        (family, kind): (&Family<'_>, Option<Kind>),
        mut options: ReadOptions,
        Keys { first, last }: Keys,
    ) -> Self {
        options.set_iterate_lower_bound(first.clone());
        if let Some(end) = last.clone() {
            options.set_iterate_upper_bound(end);
        }
        set_perf_stats(PerfStatsLevel::EnableCount);
        Self {
            database,
            kind,
            began: clock(),
            iterator: database.db.raw_iterator_cf_opt(family, options),
            keys: Keys { first, last },
            counters: PerfContext::default(),
            move_count: 0,
            skipped_count: 0,
            last_skipped_count: 0,
        }
    }

    pub(super) fn has_within_bounds(&self, key: &[u8]) -> bool {
        *self.keys.first <= *key && self.keys.last.as_deref().is_none_or(|last| key < last)
    }

    pub(super) fn seek_to_first(&mut self) {
        self.count(Iter::seek_to_first);
    }

    pub(super) fn seek(&mut self, key: &[u8]) {
        self.count(|iterator| iterator.seek(key));
    }

    pub(super) fn next(&mut self) {
        self.count(Iter::next);
    }

    /// Returns the number of records that the last move has skipped.
    pub(super) fn last_skipped_count(&self) -> u64 {
        self.last_skipped_count
    }

    /// Each move is counted by itself, because several scans may take turns on one thread.
    fn count(&mut self, motion: impl FnOnce(&mut Iter<'a>)) {
        let skipped = || {
            self.counters.metric(PerfMetric::InternalKeySkippedCount)
                + self.counters.metric(PerfMetric::InternalDeleteSkippedCount)
        };
        let before = skipped();
        motion(&mut self.iterator);
        self.last_skipped_count = skipped().saturating_sub(before);
        self.skipped_count += self.last_skipped_count;
        self.move_count += 1;
    }
}

impl<'a> Deref for Scan<'a> {
    type Target = Iter<'a>;

    fn deref(&self) -> &Iter<'a> {
        &self.iterator
    }
}

impl Drop for Scan<'_> {
    fn drop(&mut self) {
        if let Some(kind) = self.kind
            && self.skipped_count > SKIPPED_COUNT_FREE + SKIPPED_PER_MOVE * self.move_count
            // A brief scan that gave up is repeated in full.
            && self.iterator.status().is_ok()
        {
            let mut keys = std::mem::take(&mut self.keys);
            keys.last = self.iterator.key().map(<[u8]>::to_vec).or(keys.last);
            let compactions = &self.database.compactions;
            compactions.note_waste(kind, keys, self.skipped_count, self.began);
        }
    }
}
