//! The registry's data in RocksDB: lookups, batches and views.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use rocksdb::{ErrorKind, ReadOptions, SnapshotWithThreadMode, WriteBatch};
use self_cell::self_cell;

use super::cache::Ahead;
use super::database::{Database, Db, Family, Fixed, record_name};
use super::erase::{self, Current, Removals, WAITING_COUNT_MAX, erase_traces};
use super::generation::{
    AFTER_TAG, Families, GENERATION, Generation, Kind, created_in, name_in, write_change,
};
use super::install::RocksInstall;
use super::scan::Scan;
use super::{RocksStore, Shared};
use crate::crash::crash_point;
use crate::error::StoreError;
use crate::format;
use crate::history::History;
use crate::model::{Entry, Name, Revision};
use crate::store::{
    Batch, CreatedVisitor, EntryVisitor, Install, NameCursor, RecordVisitor, Store, StoredEntry,
    View,
};
use crate::summary::Summary;

pub(super) const SUMMARY: &[u8] = b"summary";
const META: &[u8] = b"meta/";

/// Number of steps of all iterators of a brief view.
const BRIEF_STEP_COUNT: u64 = 256;

/// Number of tombstones and outdated records that one such step may pass, and the number that counts as a further step.
const BRIEF_SKIP_COUNT: u64 = 400;
const SKIPS_PER_STEP: u64 = 8;

/// Number and bytes of the entries after which one miss stops reading ahead, and the tombstones that a step may pass.
const AHEAD_COUNT: usize = 64;
const AHEAD_LEN: usize = 64 << 10;
const AHEAD_SKIP_COUNT: u64 = 1024;

impl Store for RocksStore {
    fn entry(&self, name: &str) -> Result<Option<Entry>, StoreError> {
        let cache = &self.shared.cache;
        cache.get_or_read(
            name,
            || self.stored_entry(name),
            |from| self.entries_ahead(from),
        )
    }

    fn extra(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let current = self.shared.current();
        let extra = &current.generation.families().extra;
        self.shared.database().record(extra, key)
    }

    fn meta(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let family = &self.shared.families().state_meta;
        self.shared.database().record(family, &meta_key(key))
    }

    fn summary(&self) -> Result<Summary, StoreError> {
        let database = self.shared.database();
        let family = &self.shared.families().state_meta;
        let found = database
            .db
            .get_pinned_cf_opt(family, SUMMARY, &database.read_options);
        match database.read(found)? {
            Some(record) => database.decoded(Summary::from_record(&record)),
            None => Ok(Summary::default()),
        }
    }

    fn view(&self) -> Result<Box<dyn View>, StoreError> {
        Ok(Box::new(self.view_within(None)))
    }

    fn brief_view(&self) -> Result<Box<dyn View>, StoreError> {
        Ok(Box::new(self.view_within(Some(BRIEF_STEP_COUNT))))
    }

    fn commit(&self, batch: Batch) -> Result<(), StoreError> {
        let _writer = self.shared.state_writer.lock();
        let database = self.shared.database();
        let meta = &self.shared.families().state_meta;
        if batch.removal.is_some() {
            while self.shared.current().removals.count() >= WAITING_COUNT_MAX {
                self.shared.erase_context().finish_first()?;
            }
        }
        let (generation, removals) = {
            let current = self.shared.current();
            (Arc::clone(&current.generation), current.removals.clone())
        };
        let families = generation.families();
        let mut writes = WriteBatch::default();
        for (name, change) in &batch.entries {
            write_change(&mut writes, families, name, change);
            if change.before.is_none() && removals.cover(name) {
                let hidden = self.hidden_entry(families, name)?;
                if let (Some(old), Some(new)) = (hidden, &change.after) {
                    erase_traces(&mut writes, families, name, &old, Some(new));
                }
            }
        }
        let changes = batch.entries.values();
        let removed = changes.map(|it| usize::from(it.after.is_none()) + it.tags_removed().count());
        let removed_count = removed.sum();
        for (key, value) in &batch.extras {
            match value {
                Some(value) => writes.put_cf(&families.extra, key, format::seal(value)),
                None => writes.delete_cf(&families.extra, key),
            }
        }
        for (key, value) in &batch.meta {
            writes.put_cf(meta, meta_key(key), format::seal(value));
        }
        writes.put_cf(meta, SUMMARY, batch.summary.to_record());
        let ends = self.shared.write_events(&mut writes, &batch)?;
        let Some(removal) = batch.removal else {
            let entries = batch.entries.iter().map(|(name, change)| {
                let is_visible = |entry: &&Entry| !removals.take(name, entry.created);
                (name.as_str(), change.after.as_ref().filter(is_visible))
            });
            crash_point("apply");
            self.shared
                .cache
                .write(entries, || database.write(writes))?;
            crash_point("apply-written");
            database.compactions.note_removed(removed_count);
            self.shared.set_history_ends(ends);
            return Ok(());
        };
        let record = format::seal_with(64, |out| removal.write(out));
        writes.put_cf(meta, erase::record_key(&removal), record);
        {
            // Readers wait here, so they see all of the batch or nothing.
            let mut current = self.shared.current.write();
            crash_point("removal");
            self.shared.cache.write_any(|| database.write(writes))?;
            current.removals.push(Arc::new(removal));
        }
        crash_point("removal-written");
        self.shared.set_history_ends(ends);
        self.shared.eraser.wake();
        Ok(())
    }

    fn begin_install(&self) -> Result<Box<dyn Install>, StoreError> {
        Ok(Box::new(RocksInstall::begin(Arc::clone(&self.shared))?))
    }

    fn history(&self) -> Option<&dyn History> {
        self.shared.kept.as_ref().map(|_| self as &dyn History)
    }

    fn close(&self) -> Result<(), StoreError> {
        self.close()
    }
}

impl RocksStore {
    /// Reads an entry from the database.
    fn stored_entry(&self, name: &str) -> Result<Option<Entry>, StoreError> {
        let database = self.shared.database();
        let current = self.shared.current();
        let state = &current.generation.families().state;
        let found = database
            .db
            .get_pinned_cf_opt(state, name, &database.read_options);
        match database.read(found)? {
            Some(record) => {
                let entry = database.decoded(format::unseal_entry(name, &record))?;
                Ok((!current.removals.take(name, entry.created)).then_some(entry))
            }
            None => Ok(None),
        }
    }

    /// Returns the entries from a name on that the cache reads ahead. Damage or very many tombstones end them, and
    /// stop nothing: the lookup that waits has its result already.
    fn entries_ahead(&self, from: &str) -> Ahead {
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        options.set_max_skippable_internal_keys(AHEAD_SKIP_COUNT);
        let current = self.shared.current();
        let state = &current.generation.families().state;
        let db = &self.shared.database().db;
        let mut iterator = db.raw_iterator_cf_opt(state, options);
        iterator.seek(from);
        let mut ahead = Ahead::default();
        let (mut count, mut len) = (0, 0);
        while let Some((key, record)) = iterator.item()
            && let Ok(name) = name_in(key)
        {
            if count == AHEAD_COUNT || len > AHEAD_LEN {
                ahead.next = Some(name.to_owned());
                break;
            }
            (count, len) = (count + 1, len + key.len() + record.len());
            if let Ok(entry) = format::unseal_entry(name, record)
                && !current.removals.take(name, entry.created)
            {
                ahead.entries.push((name.to_owned(), entry));
            }
            iterator.next();
        }
        ahead
    }

    /// Returns a view whose scans may take `step_count` steps together, or any number.
    fn view_within(&self, step_count: Option<u64>) -> RocksView {
        // The lock keeps an install from switching, and a removal from beginning, between these steps.
        let current = self.shared.current();
        let view = SnapshotCell::new(Arc::clone(&self.shared.fixed), |fixed| {
            fixed.borrow_owner().db.snapshot()
        });
        RocksView {
            snapshot: view,
            generation: Arc::clone(&current.generation),
            removals: current.removals.clone(),
            steps_left: step_count.map(AtomicU64::new),
        }
    }

    /// Returns the entry that is stored under `name` and hidden by a large removal, if there is one.
    fn hidden_entry(
        &self,
        families: &Families<'_>,
        name: &str,
    ) -> Result<Option<Entry>, StoreError> {
        let database = self.shared.database();
        let found = database.db.get_pinned_cf(&families.state, name);
        let Some(record) = database.read(found)? else {
            return Ok(None);
        };
        let entry = format::unseal_entry(name, &record);
        database.decoded(entry).map(Some)
    }
}

fn meta_key(key: &[u8]) -> Vec<u8> {
    [META, key].concat()
}

impl Shared {
    /// Makes `generation` the state, durably, and returns the previous one. `metas` replaces all meta records,
    /// all large removals end, and so does the history. Readers wait meanwhile, for the time of one sync.
    pub(super) fn switch(
        &self,
        generation: Arc<Generation>,
        metas: impl IntoIterator<Item = (Vec<u8>, Vec<u8>)>,
        summary: Summary,
    ) -> Result<Arc<Generation>, StoreError> {
        let _writer = self.state_writer.lock();
        let database = self.database();
        let meta = &self.families().state_meta;
        let mut writes = WriteBatch::default();
        let mut iterator = database.db.raw_iterator_cf(meta);
        iterator.seek(META);
        while let Some(key) = iterator.key().filter(|key| key.starts_with(META)) {
            writes.delete_cf(meta, key);
            iterator.next();
        }
        database.read(iterator.status())?;
        let mut iterator = database.db.raw_iterator_cf(meta);
        iterator.seek(erase::RECORDS);
        while let Some(key) = iterator.key().filter(|key| key.starts_with(erase::RECORDS)) {
            writes.delete_cf(meta, key);
            iterator.next();
        }
        database.read(iterator.status())?;
        for (key, value) in metas {
            writes.put_cf(meta, meta_key(&key), format::seal(&value));
        }
        writes.put_cf(meta, SUMMARY, summary.to_record());
        let number = generation.number().to_be_bytes();
        writes.put_cf(meta, GENERATION, format::seal(&number));
        self.delete_events(&mut writes);
        let mut current = self.current.write();
        crash_point("switch");
        self.cache.write_any(|| database.write(writes))?;
        crash_point("switch-written");
        // This does not go through the sync thread, which may be running a callback that waits for this lock.
        database.sync()?;
        crash_point("switch-synced");
        self.set_history_ends(None);
        let next = Current {
            generation,
            removals: Removals::default(),
        };
        Ok(std::mem::replace(&mut *current, next).generation)
    }
}

/// A RocksDB snapshot, which borrows the database.
type DbSnapshot<'a> = SnapshotWithThreadMode<'a, Db>;

self_cell!(
    struct SnapshotCell {
        owner: Arc<Fixed>,
        #[not_covariant]
        dependent: DbSnapshot,
    }
);

/// A view of the state at one moment.
struct RocksView {
    snapshot: SnapshotCell,
    generation: Arc<Generation>,
    removals: Removals,
    /// `None` unless the view is brief.
    steps_left: Option<AtomicU64>,
}

impl RocksView {
    /// Counts a step of an iterator.
    fn step(&self, iterator: &Scan<'_>) -> Result<(), StoreError> {
        let Some(left) = &self.steps_left else {
            return Ok(());
        };
        let count = 1 + iterator.last_skipped_count() / SKIPS_PER_STEP;
        let rest = left.load(Ordering::Relaxed).checked_sub(count);
        left.store(rest.ok_or(StoreError::NotBrief)?, Ordering::Relaxed);
        Ok(())
    }

    /// Counts the last step of an iterator, and checks that it has reached its end.
    fn ended(&self, iterator: &Scan<'_>) -> Result<(), StoreError> {
        match iterator.status() {
            Err(error) if self.steps_left.is_some() && error.kind() == ErrorKind::Incomplete => {
                Err(StoreError::NotBrief)
            }
            status => self
                .database()
                .read(status)
                .and_then(|()| self.step(iterator)),
        }
    }

    fn database(&self) -> &Database {
        self.snapshot.borrow_owner().borrow_owner()
    }

    /// Returns an iterator over the keys that start with `prefix` and are not below `from`, at the first of
    /// them.
    fn scan(&self, kind: Option<Kind>, prefix: &[u8], from: &[u8]) -> Scan<'_> {
        let mut iterator = self.iterator(kind, prefix, from);
        iterator.seek_to_first();
        iterator
    }

    /// Without a `kind`, it is over the meta records.
    fn iterator(&self, kind: Option<Kind>, prefix: &[u8], from: &[u8]) -> Scan<'_> {
        let mut options = ReadOptions::default();
        // A scan of everything would evict from the cache what lookups need.
        options.fill_cache(!prefix.is_empty());
        if self.steps_left.is_some() {
            options.set_max_skippable_internal_keys(BRIEF_SKIP_COUNT);
        }
        self.snapshot
            .with_dependent(|_, snapshot| options.set_snapshot(snapshot));
        let family = match kind {
            Some(kind) => self.generation.families().all()[kind as usize],
            None => &self.snapshot.borrow_owner().borrow_dependent().state_meta,
        };
        Scan::new(self.database(), (family, kind), options, prefix, from)
    }

    fn get(&self, family: &Family<'_>, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let found = self
            .snapshot
            .with_dependent(|_, snapshot| snapshot.get_cf(family, key));
        self.database().read(found)
    }

    fn records(
        &self,
        kind: Option<Kind>,
        prefix: &[u8],
        from: &[u8],
        visit: &mut RecordVisitor<'_>,
    ) -> Result<(), StoreError> {
        let mut iterator = self.scan(kind, prefix, from);
        while let Some((key, record)) = iterator.item() {
            self.step(&iterator)?;
            let payload = format::unseal_named(record, || record_name(key));
            if visit(key, self.database().decoded(payload)?)?.is_break() {
                return Ok(());
            }
            iterator.next();
        }
        self.ended(&iterator)
    }
}

impl View for RocksView {
    fn entry(&self, name: &str) -> Result<Option<Entry>, StoreError> {
        match self.get(&self.generation.families().state, name.as_bytes())? {
            Some(record) => {
                let entry = self
                    .database()
                    .decoded(format::unseal_entry(name, &record))?;
                Ok((!self.removals.take(name, entry.created)).then_some(entry))
            }
            None => Ok(None),
        }
    }

    fn summary(&self) -> Result<Summary, StoreError> {
        let meta = &self.snapshot.borrow_owner().borrow_dependent().state_meta;
        match self.get(meta, SUMMARY)? {
            Some(record) => self.database().decoded(Summary::from_record(&record)),
            None => Ok(Summary::default()),
        }
    }

    fn metas(&self, visit: &mut RecordVisitor<'_>) -> Result<(), StoreError> {
        self.records(None, META, &[], &mut |key, value| {
            visit(key.trim_prefix(META), value)
        })
    }

    fn entries(
        &self,
        prefix: &str,
        from: &str,
        visit: &mut EntryVisitor<'_>,
    ) -> Result<(), StoreError> {
        let mut iterator = self.scan(Some(Kind::State), prefix.as_bytes(), from.as_bytes());
        while let Some((key, record)) = iterator.item() {
            self.step(&iterator)?;
            let name = self.database().decoded(name_in(key))?;
            let is_hidden = self.removals.cover(name) && {
                let entry = self
                    .database()
                    .decoded(format::unseal_entry(name, record))?;
                self.removals.take(name, entry.created)
            };
            if !is_hidden && visit(name, StoredEntry::sealed(name, record))?.is_break() {
                return Ok(());
            }
            iterator.next();
        }
        self.ended(&iterator)
    }

    fn tagged(&self, tag: &str) -> Result<Box<dyn NameCursor + '_>, StoreError> {
        let mut prefix = tag.as_bytes().to_vec();
        prefix.push(AFTER_TAG);
        let iterator = self.iterator(Some(Kind::Index), &prefix, &[]);
        Ok(Box::new(TagCursor {
            view: self,
            iterator,
            key: prefix,
            tag_len: tag.len() + 1,
            begun: false,
        }))
    }

    fn created_since(
        &self,
        as_of: Revision,
        visit: &mut CreatedVisitor<'_>,
    ) -> Result<(), StoreError> {
        let Some(from) = as_of.next() else {
            return Ok(());
        };
        let mut iterator = self.scan(Some(Kind::Created), &[], &from.to_be_bytes());
        while let Some(key) = iterator.key() {
            self.step(&iterator)?;
            let (created, name) = self.database().decoded(created_in(key))?;
            if !self.removals.take(name, created) && visit(created, name)?.is_break() {
                return Ok(());
            }
            iterator.next();
        }
        self.ended(&iterator)
    }

    fn extras(
        &self,
        prefix: &[u8],
        from: &[u8],
        visit: &mut RecordVisitor<'_>,
    ) -> Result<(), StoreError> {
        self.records(Some(Kind::Extra), prefix, from, visit)
    }
}

/// A cursor over the names with one tag in the index.
struct TagCursor<'a> {
    view: &'a RocksView,
    iterator: Scan<'a>,
    /// Tag and separator, followed by the name to seek.
    key: Vec<u8>,
    /// Length of tag and separator in bytes.
    tag_len: usize,
    begun: bool,
}

impl TagCursor<'_> {
    /// Returns the name at the cursor, or the next one that is not hidden.
    fn current(&mut self) -> Result<Option<Name>, StoreError> {
        let database = self.view.database();
        while let Some(key) = self.iterator.key() {
            self.view.step(&self.iterator)?;
            // The bounds of the iterator limit it to keys that begin with the tag.
            let name = key.get(self.tag_len..).unwrap_or_default();
            let name = database.decoded(name_in(name))?;
            if !self.view.removals.cover(name) || self.view.entry(name)?.is_some() {
                return Ok(Some(name.to_owned()));
            }
            self.iterator.next();
        }
        self.view.ended(&self.iterator)?;
        Ok(None)
    }
}

impl NameCursor for TagCursor<'_> {
    fn seek(&mut self, from: &str) -> Result<Option<Name>, StoreError> {
        self.key.truncate(self.tag_len);
        self.key.extend_from_slice(from.as_bytes());
        self.iterator.seek(&self.key);
        self.begun = true;
        self.current()
    }

    fn next(&mut self) -> Result<Option<Name>, StoreError> {
        if !self.begun {
            self.iterator.seek_to_first();
            self.begun = true;
        } else if self.iterator.valid() {
            self.iterator.next();
        }
        self.current()
    }
}
