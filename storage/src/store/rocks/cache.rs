//! The entries that were read or written lately, so that a lookup or a change need not search RocksDB.
//!
//! The cache is exact: whatever it holds is what the database has at that moment. Three rules keep it so.
//!
//! 1. The one writer takes the names of a batch out before it writes, and puts their new entries in afterwards.
//! 2. A reader puts in what it has read only if no write was under way at any time since it began to read.
//! 3. A write that changes more than the names in its batch empties the cache first.
//!
//! Until the cache is full, each miss also reads the next few entries of the registry. After a restart it thus
//! fills long before each name was asked for, and a store that nobody asks takes no memory.
//!
//! While it has all entries, it also serves [scans](scan), several times as fast as RocksDB.
//!
//! An entry takes one allocation: whether it was used lately, its layout, the length of its name (u16), the name, and
//! the payload of its record.

mod scan;

use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use hashbrown::HashTable;
use parking_lot::{Mutex, MutexGuard};

use crate::format::{self, EntryRef, Reader};
use crate::model::{Entry, Name};

/// Number of parts with a lock each. Making room or growing takes time in proportion to one part. With this number, the
/// tables for a million entries are three quarters full.
const SHARD_COUNT: usize = 320;

/// Bytes of the largest record that is kept.
const RECORD_LEN_MAX: usize = 8 << 10;

/// Bytes before the name in a record.
const HEAD_LEN: usize = 4;

/// Of so many entries that were not used since the last sweep, a sweep drops one, or more if that is not enough.
const SWEEP_DIVISOR: usize = 8;

pub(super) struct EntryCache {
    shards: Box<[Mutex<Shard>]>,
    shard_len_max: usize,
    hasher: RandomState,
    /// Counts the beginnings and the ends of writes, so it is odd during one.
    writes: AtomicU64,
    /// Counts how often the cache was emptied. A shard follows at its next use, which spreads the work over many calls.
    era: AtomicU64,
    /// An era, and the name from which to read ahead in it; `None` once all were read, or the cache was full.
    ahead: Mutex<(u64, Option<Name>)>,
}

/// Consecutive entries of the database.
#[derive(Default)]
pub(super) struct Ahead {
    pub(super) entries: Vec<(Name, Entry)>,
    /// The name at which to go on; `None` at the end.
    pub(super) next: Option<Name>,
}

#[derive(Default)]
struct Shard {
    records: HashTable<Record>,
    /// Bytes that the records take.
    records_len: usize,
    era: u64,
}

struct Record(Box<[u8]>);

impl Record {
    /// Returns `None` for an entry that is too large.
    fn new(name: &str, entry: &Entry) -> Option<Self> {
        let (version, len) = (format::entry_version(entry), format::entry_len(entry));
        Self::with_payload(name, version, len, |bytes| {
            format::write_entry(bytes, entry)
        })
    }

    fn with_payload(
        name: &str,
        version: u8,
        len: usize,
        write: impl FnOnce(&mut Vec<u8>),
    ) -> Option<Self> {
        let len = HEAD_LEN + name.len() + len;
        let name_len = u16::try_from(name.len()).ok()?;
        (len <= RECORD_LEN_MAX).then(|| {
            let mut bytes = Vec::with_capacity(len);
            bytes.extend_from_slice(&[0, version]);
            bytes.extend_from_slice(&name_len.to_ne_bytes());
            bytes.extend_from_slice(name.as_bytes());
            write(&mut bytes);
            Self(bytes.into())
        })
    }

    /// Returns the name and the payload.
    fn parts(&self) -> (&[u8], &[u8]) {
        parts_of(&self.0)
    }

    fn name(&self) -> &[u8] {
        self.parts().0
    }

    fn entry(&self) -> Option<Entry> {
        let entry = EntryRef::read(self.0[1], &mut Reader(self.parts().1));
        entry.ok().map(EntryRef::into_owned)
    }

    fn is_used(&self) -> bool {
        self.0[0] != 0
    }

    fn set_used(&mut self, is_used: bool) {
        self.0[0] = is_used.into();
    }

    /// Returns the bytes that an allocator gives for it: four sizes for each doubling.
    fn len(&self) -> usize {
        let len = self.0.len();
        len.next_multiple_of((len.next_power_of_two() / 8).max(16))
    }
}

/// Returns the name and the payload in the bytes of a [`Record`].
fn parts_of(record: &[u8]) -> (&[u8], &[u8]) {
    let name_len = u16::from_ne_bytes([record[2], record[3]]);
    record[HEAD_LEN..].split_at(name_len.into())
}

/// Returns the number of the shard for a hash. Its table uses the lowest and the highest bits.
fn shard_number(hash: u64) -> usize {
    (hash >> 24) as usize % SHARD_COUNT
}

impl Shard {
    fn len(&self) -> usize {
        self.records_len + self.records.allocation_size()
    }

    fn remove(&mut self, hash: u64, name: &[u8]) {
        if let Ok(found) = self.records.find_entry(hash, |kept| kept.name() == name) {
            self.records_len -= found.remove().0.len();
        }
    }

    fn forget_uses(&mut self) {
        self.records
            .iter_mut()
            .for_each(|record| record.set_used(false));
    }

    /// Drops one in `divisor` of the records that were not used lately, evenly over the table.
    fn sweep(&mut self, divisor: usize) {
        let mut unused_count = 0;
        self.records.retain(|record| {
            if record.is_used() {
                return true;
            }
            let stays = unused_count % divisor != 0;
            unused_count += 1;
            if !stays {
                self.records_len -= record.len();
            }
            stays
        });
    }
}

impl EntryCache {
    /// Creates a cache that takes at most `len_max` bytes.
    pub(super) fn new(len_max: usize) -> Self {
        Self {
            shards: (0..SHARD_COUNT).map(|_| Mutex::default()).collect(),
            shard_len_max: len_max / SHARD_COUNT,
            hasher: RandomState::new(),
            writes: AtomicU64::new(0),
            era: AtomicU64::new(0),
            ahead: Mutex::new((0, Some(Name::new()))),
        }
    }

    /// Returns the entry of `name`, from the cache or else from `read`. `scan` returns a few entries from a name on.
    pub(super) fn get_or_read<E>(
        &self,
        name: &str,
        read: impl FnOnce() -> Result<Option<Entry>, E>,
        scan: impl FnOnce(&str) -> Ahead,
    ) -> Result<Option<Entry>, E> {
        let hash = self.hash(name.as_bytes());
        let is_named = |kept: &Record| kept.name() == name.as_bytes();
        if let Some(record) = self.shard(hash).records.find_mut(hash, is_named)
            && let Some(entry) = record.entry()
        {
            record.set_used(true);
            return Ok(Some(entry));
        }
        let writes = self.writes.load(SeqCst);
        let entry = read()?;
        if let Some(entry) = &entry
            && writes.is_multiple_of(2)
            && self.keep(writes, name, entry) == Kept::WithRoom
        {
            self.read_ahead(writes, scan);
        }
        Ok(entry)
    }

    fn read_ahead(&self, writes: u64, scan: impl FnOnce(&str) -> Ahead) {
        // No reader waits for another.
        let Some(mut ahead) = self.ahead.try_lock() else {
            return;
        };
        let era = self.era.load(SeqCst);
        if ahead.0 != era {
            *ahead = (era, Some(Name::new()));
        }
        let Some(from) = ahead.1.take() else {
            return;
        };
        let Ahead { entries, next } = scan(&from);
        for (name, entry) in entries {
            match self.keep(writes, &name, &entry) {
                Kept::WithRoom => {}
                Kept::AfterSweep => return,
                Kept::Overtaken => return ahead.1 = Some(name),
            }
        }
        ahead.1 = next;
    }

    /// Keeps an entry that was read after [`Self::writes`] had this value.
    fn keep(&self, writes: u64, name: &str, entry: &Entry) -> Kept {
        Record::new(name, entry).map_or(Kept::WithRoom, |record| self.keep_record(writes, record))
    }

    fn keep_record(&self, writes: u64, record: Record) -> Kept {
        let hash = self.hash(record.name());
        // A write that begins after this check waits for the lock before it takes the name out.
        let mut shard = self.shard(hash);
        if self.writes.load(SeqCst) != writes {
            return Kept::Overtaken;
        }
        self.insert(&mut shard, hash, record)
    }

    /// Runs `write`, which gives these names these entries and changes no others. There must be one writer at a time.
    pub(super) fn write<'a, E>(
        &self,
        entries: impl Iterator<Item = (&'a str, Option<&'a Entry>)>,
        write: impl FnOnce() -> Result<(), E>,
    ) -> Result<(), E> {
        let _writing = Writing::begin(&self.writes);
        let mut new = Vec::with_capacity(entries.size_hint().0);
        for (name, entry) in entries {
            let hash = self.hash(name.as_bytes());
            self.shard(hash).remove(hash, name.as_bytes());
            new.extend(entry.map(|entry| (hash, name, entry)));
        }
        write()?;
        for (hash, name, entry) in new {
            if let Some(record) = Record::new(name, entry) {
                self.insert(&mut self.shard(hash), hash, record);
            }
        }
        Ok(())
    }

    /// Runs `write`, which may change any entry. There must be one writer at a time.
    pub(super) fn write_any<T>(&self, write: impl FnOnce() -> T) -> T {
        let _writing = Writing::begin(&self.writes);
        self.era.fetch_add(1, SeqCst);
        write()
    }

    /// Returns a number that differs after each write.
    pub(super) fn write_count(&self) -> u64 {
        self.writes.load(SeqCst)
    }

    /// Returns the bytes in use.
    pub(super) fn len(&self) -> usize {
        self.shards.iter().map(|shard| shard.lock().len()).sum()
    }

    fn hash(&self, name: &[u8]) -> u64 {
        self.hasher.hash_one(name)
    }

    fn shard(&self, hash: u64) -> MutexGuard<'_, Shard> {
        self.shard_at(shard_number(hash))
    }

    fn shard_at(&self, number: usize) -> MutexGuard<'_, Shard> {
        let mut shard = self.shards[number].lock();
        let era = self.era.load(SeqCst);
        if shard.era != era {
            *shard = Shard {
                era,
                ..Shard::default()
            };
        }
        shard
    }

    fn insert(&self, shard: &mut Shard, hash: u64, record: Record) -> Kept {
        shard.remove(hash, record.name());
        shard.records_len += record.len();
        let rehash = |kept: &Record| self.hash(kept.name());
        shard.records.insert_unique(hash, record, rehash);
        if shard.len() <= self.shard_len_max {
            return Kept::WithRoom;
        }
        // Enough room that the next sweep is far away.
        let len_max = self.shard_len_max - self.shard_len_max / (2 * SWEEP_DIVISOR);
        let mut divisor = SWEEP_DIVISOR;
        while shard.len() > len_max {
            if divisor == 0 {
                // Only records in use are left.
                shard.forget_uses();
                divisor = SWEEP_DIVISOR;
            }
            shard.sweep(divisor);
            divisor /= 2;
            if shard.records.len() <= shard.records.capacity() / 4 {
                shard.records.shrink_to_fit(rehash);
            }
        }
        shard.forget_uses();
        Kept::AfterSweep
    }
}

/// The outcome of putting an entry in.
#[derive(PartialEq, Eq)]
enum Kept {
    /// No other entry had to go.
    WithRoom,
    AfterSweep,
    /// It was left out, because a write may have changed it.
    Overtaken,
}

/// A write that is under way.
struct Writing<'a>(&'a AtomicU64);

impl<'a> Writing<'a> {
    fn begin(writes: &'a AtomicU64) -> Self {
        writes.fetch_add(1, SeqCst);
        Self(writes)
    }
}

impl Drop for Writing<'_> {
    fn drop(&mut self) {
        self.0.fetch_add(1, SeqCst);
    }
}

#[cfg(test)]
#[path = "cache_test.rs"]
mod tests;
