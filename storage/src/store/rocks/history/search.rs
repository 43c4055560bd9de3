//! Searches in the history: for the changes of one name, and for what removals took.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use rocksdb::{DBRawIteratorWithThreadMode, ReadOptions};

use super::{BEGIN, EVENT, Ends, HEAD_LEN, event_key, key_behind, read_begin, removal_key};
use crate::error::StoreError;
use crate::format;
use crate::history::{Event, EventId, EventKind, Head, heads};
use crate::model::Revision;
use crate::removed::{self, FOUND_COUNT_MAX, FOUND_LEN_MAX, Removed, RemovedName};
use crate::store::Store;
use crate::store::rocks::RocksStore;
use crate::store::rocks::database::{Db, Family, record_name};

/// The history of a store, up to its present end.
pub(super) struct Search<'a> {
    store: &'a RocksStore,
    family: &'a Family<'a>,
    ends: Ends,
}

impl<'a> Search<'a> {
    /// Returns `None` if the store has no history now.
    pub(super) fn of(store: &'a RocksStore) -> Option<Self> {
        Some(Self {
            store,
            family: store.shared.families().events.as_ref()?,
            ends: (*store.shared.kept.as_ref()?.ends.lock())?,
        })
    }

    /// See [`crate::History::events_of`].
    pub(super) fn events_of(
        &self,
        name: &str,
        count_max: usize,
        len_max: usize,
    ) -> Result<Vec<Event>, StoreError> {
        let (mut events, mut len) = (Vec::new(), 0);
        // The removals without a record after the last event of the name.
        let mut unrecorded = Vec::new();
        let is_gone = self.store.entry(name)?.is_none();
        let mut iterator = self.iterator();
        // Not from `ends`: if the name has just gone, the iterator has that event.
        iterator.seek_for_prev([EVENT + 1]);
        'parts: while let Some((key, record)) = iterator.item() {
            for head in self.heads(key, record)?.iter().rev() {
                let event = match head.kind {
                    Some(_) if head.name == name.as_bytes() => self.decoded(key, head.event())?,
                    Some(_) => None,
                    None => {
                        let names = self.record(head.id.revision)?;
                        unrecorded
                            .extend((names.is_none() && events.is_empty()).then_some(head.id));
                        let found = names.into_iter().flatten().find(|it| it.name == name);
                        found.map(|it| Event {
                            id: head.id,
                            kind: EventKind::Remove,
                            name: it.name,
                            uri: it.uri,
                            tags: it.tags,
                        })
                    }
                };
                let Some(event) = event else { continue };
                len += event.len();
                if len > len_max && !events.is_empty() {
                    break 'parts;
                }
                events.push(event);
                if events.len() >= count_max {
                    break 'parts;
                }
            }
            iterator.prev();
        }
        self.store.shared.database().read(iterator.status())?;
        if let (Some(last), [id, others @ ..]) = (events.first(), &unrecorded[..])
            && is_gone
            && last.kind != EventKind::Remove
        {
            let removal = Event {
                id: if others.is_empty() {
                    *id
                } else {
                    EventId::default()
                },
                kind: EventKind::Remove,
                ..last.clone()
            };
            events.insert(0, removal);
        }
        events.truncate(count_max);
        Ok(events)
    }

    /// See [`crate::History::removed`].
    pub(super) fn removed(
        &self,
        revisions: RangeInclusive<Revision>,
        prefix: &str,
    ) -> Result<Removed, StoreError> {
        let (revision, last) = revisions.into_inner();
        let first = EventId { revision, part: 0 };
        let found = self.collect(first, last, prefix)?;
        // Afterwards, because old events may be deleted during the search.
        let database = self.store.shared.database();
        let begin = database
            .record(self.family, BEGIN)?
            .map(|record| read_begin(&record));
        Ok(match database.decoded(begin.transpose())? {
            Some(begin) if begin.id.max(self.ends.begin.id) <= first => found,
            begin => Removed::BeyondHistory(begin.map_or(last, |begin| begin.id.revision)),
        })
    }

    /// Collects the names of the removals from `first` to `last`, and notes which were registered afterwards.
    fn collect(&self, first: EventId, last: Revision, prefix: &str) -> Result<Removed, StoreError> {
        let mut names = BTreeMap::<Vec<u8>, RemovedName>::new();
        let (mut len, mut collected, mut iterator) = (0, None, self.iterator());
        iterator.seek(event_key(first));
        while let Some((key @ [EVENT, ..], record)) = iterator.item() {
            for head in self.heads(key, record)?.iter().filter(|it| it.id >= first) {
                let revision = head.id.revision;
                if revision > last && names.is_empty() {
                    return Ok(Removed::Nothing);
                }
                let may_match = match head.kind {
                    None => true,
                    Some(EventKind::Remove) => head.name.starts_with(prefix.as_bytes()),
                    Some(EventKind::Metadata) => false,
                    Some(EventKind::Register) => {
                        names
                            .get_mut(head.name)
                            .into_iter()
                            .for_each(|it| it.is_superseded = true);
                        false
                    }
                };
                // One record has the names of all events of its removal.
                if !may_match || revision > last || collected.replace(revision) == Some(revision) {
                    continue;
                }
                let Some(taken) = self.record(revision)? else {
                    return Ok(Removed::NotRecorded(revision));
                };
                for removed in taken.into_iter().filter(|it| it.name.starts_with(prefix)) {
                    len += removed.len();
                    let earlier = names.insert(removed.name.clone().into(), removed);
                    len -= earlier.map_or(0, |it| it.len());
                }
                if names.len() > FOUND_COUNT_MAX || len > FOUND_LEN_MAX {
                    return Ok(Removed::TooMany);
                }
            }
            iterator.next();
        }
        self.store.shared.database().read(iterator.status())?;
        Ok(match names.is_empty() {
            true => Removed::Nothing,
            false => Removed::Names(names.into_values().collect()),
        })
    }

    fn iterator(&self) -> DBRawIteratorWithThreadMode<'a, Db> {
        let mut options = ReadOptions::default();
        // The scan would evict from the cache what lookups need.
        options.fill_cache(false);
        options.set_iterate_lower_bound(key_behind(self.ends.begin.id));
        let database = self.store.shared.database();
        database.db.raw_iterator_cf_opt(self.family, options)
    }

    fn record(&self, revision: Revision) -> Result<Option<Vec<RemovedName>>, StoreError> {
        let key = removal_key(revision);
        let record = self.store.shared.database().record(self.family, &key)?;
        self.decoded(&key, record.as_deref().map(removed::read).transpose())
    }

    fn heads<'r>(&self, key: &[u8], record: &'r [u8]) -> Result<Vec<Head<'r>>, StoreError> {
        let part = format::unseal(record).map(|it| it.get(HEAD_LEN..).unwrap_or_default());
        self.decoded(key, part.and_then(heads))
    }

    fn decoded<T>(&self, key: &[u8], read: Result<T, String>) -> Result<T, StoreError> {
        let read = read.map_err(|reason| StoreError::corrupt(record_name(key), reason));
        self.store.shared.database().decoded(read)
    }
}
