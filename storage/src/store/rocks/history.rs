//! The events of the latest changes, in a column family of their own.
//!
//! | key | value (each a sealed record, see [`crate::format`]) |
//! |---|---|
//! | `R`, revision | what the removal at that revision took, as [`crate::removed`] encodes it. Releases before 0.6.0 never read these keys |
//! | `begin` | id of the event behind which all events are kept, then `count` and `len` of that event |
//! | `e`, id of the last event in the value | hash u128 of the state after the batch, `count`, `len`, then events as [`crate::history`] encodes them |
//! | `state` | hash u128 of the state after the last batch that had no events |
//!
//! An id is a revision (index u64, position u32) and a part u32. `count` and `len`, both u64, are the number and the
//! bytes of all events and records of removals since the history began, up to this one. They show what can be deleted, so that nothing else
//! needs to know where the history has which length. All integers are big-endian.
//!
//! The hashes tie the events to the state. An earlier build that runs on the data directory changes the state and
//! leaves the events alone; then no hash matches any more, and the history begins anew.
//!
//! Each change is written once more for this. Larger write buffers, larger blocks and later compaction do not make
//! that cheaper.

mod search;

use std::ops::RangeInclusive;

use parking_lot::Mutex;
use rocksdb::WriteBatch;

use self::search::Search;
use super::database::{Database, Family, Fixed, record_name};
use super::options::RocksOptions;
use super::state::SUMMARY;
use super::{Location, RocksStore, Shared};
use crate::error::StoreError;
use crate::format::{self, Reader};
use crate::history::{Answering, EVENT_LEN_MAX_IN_MEMORY, Event, EventId, Events, History};
use crate::model::Revision;
use crate::removed::Removed;
use crate::store::{Batch, Store};
use crate::summary::Summary;

const BEGIN: &[u8] = b"begin";
const STATE: &[u8] = b"state";
const EVENT: u8 = b'e';
/// It sorts first, so that a reader at the end of the events does not step over deleted records.
const REMOVAL: u8 = b'R';

/// Bytes before the events in their record.
const HEAD_LEN: usize = 16 + 8 + 8;

/// The share of the events that is deleted at once: one in so many. Each deletion leaves a tombstone.
const STEP_DIVISOR: u64 = 8;

/// The ends of the history, and its limits.
pub(super) struct Kept {
    /// `None` until the history begins.
    ends: Mutex<Option<Ends>>,
    count_min: u64,
    len_max: u64,
}

/// The ends of the history: all events after `begin` and up to `last` are kept.
#[derive(Debug, Clone, Copy)]
pub(super) struct Ends {
    begin: Mark,
    last: Mark,
    /// The amount at the last attempt to delete events.
    tried_at: Amount,
}

/// An event, and the amount of events up to it.
#[derive(Debug, Clone, Copy)]
struct Mark {
    id: EventId,
    amount: Amount,
}

/// The number and the bytes of events.
#[derive(Debug, Clone, Copy, Default)]
struct Amount {
    count: u64,
    len: u64,
}

impl Amount {
    fn since(self, earlier: Self) -> Self {
        Self {
            count: self.count.saturating_sub(earlier.count),
            len: self.len.saturating_sub(earlier.len),
        }
    }

    fn write(self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.count.to_be_bytes());
        out.extend_from_slice(&self.len.to_be_bytes());
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, String> {
        Ok(Self {
            count: reader.u64()?,
            len: reader.u64()?,
        })
    }
}

impl Ends {
    fn new(begin: Mark, last: Mark) -> Self {
        Self {
            begin,
            last,
            tried_at: begin.amount,
        }
    }
}

impl Kept {
    /// Opens the history that belongs to the present state, if there is one. Returns `None` if no events are kept.
    pub(super) fn open(
        fixed: &Fixed,
        location: &Location,
        options: &RocksOptions,
    ) -> Result<Option<Self>, StoreError> {
        let Some(family) = &fixed.borrow_dependent().events else {
            return Ok(None);
        };
        // In a damaged database the names matter more.
        let ends = match options.salvages {
            true => None,
            false => read_ends(fixed, family)?,
        };
        Ok(Some(Self {
            ends: Mutex::new(ends),
            count_min: options.event_count_min,
            len_max: match location {
                Location::Memory => options.event_len_max.min(EVENT_LEN_MAX_IN_MEMORY),
                Location::Directory(_) => options.event_len_max,
            },
        }))
    }

    /// Returns true if it is time to look for events that need not be kept.
    fn is_due(&self, ends: &Ends) -> bool {
        let kept = ends.last.amount.since(ends.begin.amount);
        let new = ends.last.amount.since(ends.tried_at);
        kept.count > self.count_min && new.count > self.count_min / STEP_DIVISOR
            || kept.len > self.len_max && new.len > self.len_max / STEP_DIVISOR
    }

    /// Returns the last event up to which nothing needs to be kept. It is found by halving the range of log indexes,
    /// because the amount grows with them.
    fn dispensable(
        &self,
        database: &Database,
        family: &Family<'_>,
        ends: &Ends,
    ) -> Result<Option<Mark>, StoreError> {
        let is_too_long = ends.last.amount.since(ends.begin.amount).len > self.len_max;
        let len_min = self.len_max - self.len_max / STEP_DIVISOR;
        let is_dispensable = |mark: &Mark| {
            let later = ends.last.amount.since(mark.amount);
            later.count >= self.count_min || is_too_long && later.len >= len_min
        };
        let mut iterator = database.db.raw_iterator_cf(family);
        let mut low = ends.begin.id.revision.index;
        let mut high = ends.last.id.revision.index;
        let mut found = None;
        while low < high {
            let middle = low + (high - low) / 2;
            iterator.seek(event_key(EventId {
                revision: Revision::new(middle, 0),
                part: 0,
            }));
            let mark = match iterator.item() {
                Some((key, record)) if key.first() == Some(&EVENT) => {
                    Some(database.decoded(read_event_mark(key, record))?.0)
                }
                _ => None,
            };
            database.read(iterator.status())?;
            match mark.filter(is_dispensable) {
                Some(mark) => {
                    low = mark.id.revision.index.saturating_add(1);
                    found = Some(mark);
                }
                None => high = middle,
            }
        }
        Ok(found)
    }
}

/// Reads the ends of the history; `None` if there is none, or if it does not lead to the present state.
fn read_ends(fixed: &Fixed, family: &Family<'_>) -> Result<Option<Ends>, StoreError> {
    let database = fixed.borrow_owner();
    let Some(record) = database.record(family, BEGIN)? else {
        return Ok(None);
    };
    let begin = database.decoded(read_begin(&record))?;
    let mut iterator = database.db.raw_iterator_cf(family);
    iterator.seek_for_prev([EVENT + 1]);
    let last = match iterator.item() {
        Some((key, record)) if key.first() == Some(&EVENT) => {
            Some(database.decoded(read_event_mark(key, record))?)
        }
        _ => None,
    };
    database.read(iterator.status())?;
    let meta = &fixed.borrow_dependent().state_meta;
    let summary = match database.record(meta, SUMMARY)? {
        Some(payload) => {
            let summary = Summary::read(&mut Reader(&payload));
            summary.map_err(|reason| StoreError::corrupt(record_name(SUMMARY), reason))?
        }
        None => Summary::default(),
    };
    let hash = summary.hash.0.to_be_bytes();
    let is_of_state = last.is_some_and(|(_, of_events)| of_events == hash)
        || database.record(family, STATE)?.as_deref() == Some(&hash[..]);
    let last = last.map_or(begin, |(mark, _)| mark);
    Ok(is_of_state.then(|| Ends::new(begin, last)))
}

fn read_begin(payload: &[u8]) -> Result<Mark, StoreError> {
    let mut reader = Reader(payload);
    let mut read = || {
        Ok::<_, String>(Mark {
            id: EventId::read(&mut reader)?,
            amount: Amount::read(&mut reader)?,
        })
    };
    read().map_err(|reason| StoreError::corrupt(record_name(BEGIN), reason))
}

/// Returns the last event of a record, and the hash of the state after its batch.
fn read_event_mark(key: &[u8], record: &[u8]) -> Result<(Mark, [u8; 16]), StoreError> {
    let read = || {
        let id = EventId::read(&mut Reader(key.get(1..).unwrap_or_default()))?;
        let mut reader = Reader(format::unseal(record)?);
        let hash = reader.u128()?.to_be_bytes();
        let amount = Amount::read(&mut reader)?;
        Ok::<_, String>((Mark { id, amount }, hash))
    };
    read().map_err(|reason| StoreError::corrupt(record_name(key), reason))
}

/// Returns the key of the record whose last event is `id`.
fn event_key(id: EventId) -> [u8; 17] {
    let mut key = [EVENT; 17];
    key[1..].copy_from_slice(&id.to_be_bytes());
    key
}

/// Returns the key of the record of the removal at `revision`.
fn removal_key(revision: Revision) -> [u8; 13] {
    let mut key = [REMOVAL; 13];
    key[1..].copy_from_slice(&revision.to_be_bytes());
    key
}

/// Returns the first possible key behind that of `id`.
fn key_behind(id: EventId) -> [u8; 18] {
    let mut key = [0; 18];
    key[..17].copy_from_slice(&event_key(id));
    key
}

impl Shared {
    /// Adds the events of `batch` to its writes, and the deletion of old ones when it is time. Returns the ends of
    /// the history after the batch, for [`Self::set_history_ends`]. The caller must hold the lock of the state's
    /// writer.
    pub(super) fn write_events(
        &self,
        writes: &mut WriteBatch,
        batch: &Batch,
    ) -> Result<Option<Ends>, StoreError> {
        let (Some(kept), Some(family)) = (&self.kept, &self.families().events) else {
            return Ok(None);
        };
        let Some(mut ends) = *kept.ends.lock() else {
            return Ok(None);
        };
        let hash = batch.summary.hash.0.to_be_bytes();
        if batch.events.is_empty() {
            writes.put_cf(family, STATE, format::seal(&hash));
            return Ok(Some(ends));
        }
        for (revision, record) in &batch.events.removals {
            writes.put_cf(family, removal_key(*revision), format::seal(record));
            ends.last.amount.len += record.len() as u64;
        }
        for part in batch.events.parts() {
            let Amount { count, len } = ends.last.amount;
            let amount = Amount {
                count: count.saturating_add(part.count),
                len: len.saturating_add(part.bytes.len() as u64),
            };
            let record = format::seal_with(HEAD_LEN + part.bytes.len(), |out| {
                out.extend_from_slice(&hash);
                amount.write(out);
                out.extend_from_slice(&part.bytes);
            });
            writes.put_cf(family, event_key(part.last), record);
            let id = part.last;
            ends.last = Mark { id, amount };
        }
        if kept.is_due(&ends) {
            ends.tried_at = ends.last.amount;
            if let Some(begin) = kept.dispensable(self.database(), family, &ends)? {
                let (from, to) = (event_key(ends.begin.id), key_behind(begin.id));
                writes.delete_range_cf(family, &from[..], &to[..]);
                let [from, to] = [ends.begin, begin].map(|mark| removal_key(mark.id.revision));
                writes.delete_range_cf(family, from, to);
                write_begin(writes, family, begin);
                ends.begin = begin;
            }
        }
        Ok(Some(ends))
    }

    /// Publishes the ends of the history after they were written.
    pub(super) fn set_history_ends(&self, ends: Option<Ends>) {
        if let Some(kept) = &self.kept {
            *kept.ends.lock() = ends;
        }
    }

    /// Adds the deletion of the whole history to `writes`.
    pub(super) fn delete_events(&self, writes: &mut WriteBatch) {
        if let Some(family) = &self.families().events {
            writes.delete_range_cf(family, &b""[..], &b"\xff"[..]);
        }
    }
}

fn write_begin(writes: &mut WriteBatch, family: &Family<'_>, begin: Mark) {
    let record = format::seal_with(32, |out| {
        out.extend_from_slice(&begin.id.to_be_bytes());
        begin.amount.write(out);
    });
    writes.put_cf(family, BEGIN, record);
}

impl History for RocksStore {
    fn begin(&self, applied: Revision) -> Result<(), StoreError> {
        let _writer = self.shared.state_writer.lock();
        let (Some(kept), Some(family)) = (&self.shared.kept, &self.shared.families().events) else {
            return Ok(());
        };
        if kept.ends.lock().is_some() {
            return Ok(());
        }
        let summary = self.summary()?;
        // Nothing came before, so that even a reader that has seen nothing can follow.
        let id = if applied.index == 0 && summary == Summary::default() {
            EventId::default()
        } else {
            EventId::after_all_of(applied)
        };
        let amount = Amount::default();
        let begin = Mark { id, amount };
        let mut writes = WriteBatch::default();
        self.shared.delete_events(&mut writes);
        write_begin(&mut writes, family, begin);
        let hash = summary.hash.0.to_be_bytes();
        writes.put_cf(family, STATE, format::seal(&hash));
        self.shared.database().write(writes)?;
        self.shared.set_history_ends(Some(Ends::new(begin, begin)));
        Ok(())
    }

    fn latest(&self) -> EventId {
        let ends = self.shared.kept.as_ref().and_then(|kept| *kept.ends.lock());
        ends.map_or_else(EventId::default, |ends| ends.last.id)
    }

    fn events_of(
        &self,
        name: &str,
        count_max: usize,
        len_max: usize,
    ) -> Result<Vec<Event>, StoreError> {
        Search::of(self).map_or(Ok(Vec::new()), |it| it.events_of(name, count_max, len_max))
    }

    fn removed(
        &self,
        revisions: RangeInclusive<Revision>,
        prefix: &str,
    ) -> Result<Removed, StoreError> {
        let beyond = Removed::BeyondHistory(*revisions.end());
        Search::of(self).map_or(Ok(beyond), |it| it.removed(revisions, prefix))
    }

    fn events(
        &self,
        after: EventId,
        count_max: usize,
        len_max: usize,
    ) -> Result<Events, StoreError> {
        let nothing = Events::Next {
            events: Vec::new(),
            upto: after,
        };
        let ends = self.shared.kept.as_ref().and_then(|kept| *kept.ends.lock());
        let (Some(ends), Some(family)) = (ends, &self.shared.families().events) else {
            // The history is about to begin. After that, `after` is too old.
            return Ok(nothing);
        };
        let latest = ends.last.id;
        let database = self.shared.database();
        // One iterator sees one moment, so no event can be deleted between the two looks.
        let mut iterator = database.db.raw_iterator_cf(family);
        iterator.seek(BEGIN);
        let begin = match iterator.item() {
            Some((BEGIN, record)) => {
                let payload = format::unseal_named(record, || record_name(BEGIN));
                database.decoded(payload.and_then(read_begin))?
            }
            _ => {
                database.read(iterator.status())?;
                return Ok(nothing);
            }
        };
        if after < begin.id {
            let from = latest.max(begin.id);
            return Ok(Events::Reset { from });
        }
        let mut answer = Answering::new(after, latest, count_max, len_max);
        iterator.seek(key_behind(after));
        while let Some((key, record)) = iterator.item()
            && key.first() == Some(&EVENT)
        {
            let taken = format::unseal(record)
                .and_then(|payload| answer.take(payload.get(HEAD_LEN..).unwrap_or_default()))
                .map_err(|reason| StoreError::corrupt(record_name(key), reason));
            if database.decoded(taken)?.is_break() {
                return Ok(answer.finish());
            }
            iterator.next();
        }
        database.read(iterator.status())?;
        Ok(answer.finish())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::{Command, IfTaken, Registry};

    #[test]
    fn events_in_memory_take_less_of_it() {
        let options = RocksOptions {
            keeps_events: true,
            ..RocksOptions::default()
        };
        let len_max = |location: &Location| {
            let store = RocksStore::open(location, &options).unwrap();
            store.shared.kept.as_ref().unwrap().len_max
        };
        let folder = tempfile::tempdir().unwrap();
        let on_disk = len_max(&Location::Directory(folder.path().to_owned()));
        assert_eq!(on_disk, options.event_len_max);
        assert!(len_max(&Location::Memory) <= on_disk / 4);
    }

    #[test]
    fn the_records_of_removals_go_with_their_events() {
        let options = RocksOptions {
            keeps_events: true,
            event_count_min: 40,
            ..RocksOptions::default()
        };
        let store = RocksStore::open(&Location::Memory, &options).unwrap();
        History::begin(&store, Revision::default()).unwrap();
        let registry = Registry::new(Arc::new(store.clone()));
        for index in 1..=200 {
            let name = index.to_string();
            let register = Command::Register {
                name: name.clone(),
                uri: "PYRO:a@h:1".to_owned(),
                tags: [].into(),
                if_taken: IfTaken::Refuse,
            };
            let mut change = registry.begin().unwrap();
            for (position, command) in (0..).zip([register, Command::Remove { name }]) {
                change
                    .apply(Revision::new(index, position), &command)
                    .unwrap();
            }
            registry.commit(change).unwrap();
        }
        let family = store.shared.families().events.as_ref().unwrap();
        for index in (1..170).chain(181..=200) {
            let revision = Revision::new(index, 1);
            let record = store
                .shared
                .database()
                .record(family, &removal_key(revision));
            assert_eq!(record.unwrap().is_some(), index > 180);
            match store.removed(revision..=revision, "").unwrap() {
                Removed::Names(names) => assert!(index > 180 && !names[0].is_superseded),
                other => assert!(index < 170 && matches!(other, Removed::BeyondHistory(_))),
            }
        }
    }

    #[test]
    fn events_that_do_not_lead_to_the_state_are_dropped() {
        let folder = tempfile::tempdir().unwrap();
        let open = || {
            let options = RocksOptions {
                keeps_events: true,
                ..RocksOptions::default()
            };
            let location = Location::Directory(folder.path().to_owned());
            let store = RocksStore::open(&location, &options).unwrap();
            History::begin(&store, Revision::end_of(7)).unwrap();
            store
        };
        let store = open();
        let registry = Registry::new(Arc::new(store.clone()));
        let command = Command::Register {
            name: "a".to_owned(),
            uri: "PYRO:a@h:1".to_owned(),
            tags: ["t".to_owned()].into(),
            if_taken: IfTaken::Refuse,
        };
        let mut change = registry.begin().unwrap();
        change.apply(Revision::new(8, 0), &command).unwrap();
        registry.commit(change).unwrap();
        drop((store, registry));

        let store = open();
        let latest = History::latest(&store);
        assert_eq!(latest.to_string(), "8.0");
        // An earlier build changes the state, and knows nothing of the events.
        let mut summary = store.summary().unwrap();
        summary.add_extra(b"key", b"value");
        let mut writes = WriteBatch::default();
        let meta = &store.shared.families().state_meta;
        writes.put_cf(meta, SUMMARY, summary.to_record());
        store.shared.database().write(writes).unwrap();
        drop(store);

        let store = open();
        let from = EventId::after_all_of(Revision::end_of(7));
        assert_eq!(History::latest(&store), from);
        let before = EventId::after_all_of(Revision::new(6, 0));
        let events = store.events(before, 9, 9).unwrap();
        assert_eq!(events, Events::Reset { from });
    }
}
