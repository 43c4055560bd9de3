//! Scans of many entries from the cache.
//!
//! The cache has exactly the entries of a view if nothing was written since that was taken, and if both have the same
//! number. That is checked for each shard. After a write, RocksDB supplies the entries of the remaining shards.

use std::ops::ControlFlow;

use super::{EntryCache, Kept, Record, SHARD_COUNT, parts_of, shard_number};
use crate::error::StoreError;
use crate::removal::has_prefix;
use crate::store::rocks::generation::name_in;
use crate::store::{EntryVisitor, StoredEntry, View};

/// Number of entries from which a scan of all shards is quicker than RocksDB's.
const COUNT_MIN: u64 = 1000;

/// Names are common if at least so many of a sample are among them.
const SAMPLE_COUNT: usize = 64;
const HIT_COUNT_MIN: usize = 16;

impl EntryCache {
    /// Implements [`View::entries_in_any_order`] for a view that was taken after [`Self::write_count`] returned `writes`.
    pub(in super::super) fn scan(
        &self,
        view: &dyn View,
        writes: u64,
        prefix: &str,
        visit: &mut EntryVisitor<'_>,
    ) -> Result<(), StoreError> {
        let count = view.summary()?.entry_count;
        let is_worth = match prefix {
            "" => count >= COUNT_MIN,
            _ => self.is_common(count, &|name, _| has_prefix(name, prefix)),
        };
        if !is_worth || !writes.is_multiple_of(2) {
            return view.entries(prefix, "", visit);
        }
        let counts = Vec::from_iter((0..SHARD_COUNT).map(|at| self.shard_at(at).records.len()));
        if counts.iter().sum::<usize>() as u64 != count {
            return self.fill(view, writes, prefix, visit);
        }
        // The visitor may be slow, so it gets copies.
        let (mut bytes, mut ends) = (Vec::new(), Vec::new());
        for (number, count) in counts.into_iter().enumerate() {
            bytes.clear();
            ends.clear();
            for record in &self.shard_at(number).records {
                bytes.extend_from_slice(&record.0);
                ends.push(bytes.len());
            }
            if ends.len() != count || self.write_count() != writes {
                return view.entries(prefix, "", &mut |name, entry| match shard_number(
                    self.hash(name.as_bytes()),
                ) < number
                {
                    true => Ok(ControlFlow::Continue(())),
                    false => visit(name, entry),
                });
            }
            let mut start = 0;
            for &end in &ends {
                let record = &bytes[std::mem::replace(&mut start, end)..end];
                let (name, payload) = parts_of(record);
                if has_prefix(name, prefix)
                    && visit(name_in(name)?, StoredEntry::valid(record[1], payload))?.is_break()
                {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Returns true if many of a registry's `count` entries pass a test, and the cache has most of them. The first
    /// shards serve as a random sample.
    pub(in super::super) fn is_common(
        &self,
        count: u64,
        is_wanted: &dyn Fn(&[u8], StoredEntry<'_>) -> bool,
    ) -> bool {
        let (mut seen_count, mut hit_count, mut kept_count, mut shard_count) = (0, 0, 0, 0);
        while count >= COUNT_MIN && seen_count < SAMPLE_COUNT && shard_count < SHARD_COUNT / 8 {
            let shard = self.shard_at(shard_count);
            for record in shard.records.iter().take(SAMPLE_COUNT - seen_count) {
                let (name, payload) = record.parts();
                seen_count += 1;
                hit_count += usize::from(is_wanted(name, StoredEntry::valid(record.0[1], payload)));
            }
            (kept_count, shard_count) = (kept_count + shard.records.len(), shard_count + 1);
        }
        hit_count >= HIT_COUNT_MIN && (2 * kept_count * SHARD_COUNT / shard_count) as u64 >= count
    }

    /// Scans RocksDB, and keeps the entries for the next scan until the cache is full or something is written.
    fn fill(
        &self,
        view: &dyn View,
        writes: u64,
        prefix: &str,
        visit: &mut EntryVisitor<'_>,
    ) -> Result<(), StoreError> {
        let mut keeps = self.len() < self.shard_len_max * SHARD_COUNT / 4 * 3;
        view.entries(prefix, "", &mut |name, mut entry| {
            if keeps && let Some((version, payload)) = entry.payload()? {
                let record = Record::with_payload(name, version, payload.len(), |it| {
                    it.extend_from_slice(payload)
                });
                keeps =
                    record.is_some_and(|record| self.keep_record(writes, record) == Kept::WithRoom);
                entry = StoredEntry::valid(version, payload);
            }
            visit(name, entry)
        })
    }
}
