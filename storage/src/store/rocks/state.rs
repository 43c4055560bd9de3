//! The registry's data in RocksDB: lookups and batches.

use std::sync::Arc;

use rocksdb::{ReadOptions, WriteBatch};

use super::cache::Ahead;
use super::erase::{Current, WAITING_COUNT_MAX, erase_traces};
use super::generation::{Families, GENERATION, Generation, name_in, write_change};
use super::install::RocksInstall;
use super::removals::{self, Removals, Waiting};
use super::{RocksStore, Shared};
use crate::crash::crash_point;
use crate::error::StoreError;
use crate::format;
use crate::history::History;
use crate::model::Entry;
use crate::store::{Batch, Install, Store, View};
use crate::summary::Summary;

pub(super) const SUMMARY: &[u8] = b"summary";
pub(super) const META: &[u8] = b"meta/";

/// Number of steps of all iterators of a brief view.
const BRIEF_STEP_COUNT: u64 = 256;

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
                self.shared.erase_context().finish_smallest()?;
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
            if change.before.is_none() && removals.note(name) {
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
        writes.put_cf(meta, removals::record_key(&removal), record);
        let count = self
            .summary()?
            .entry_count
            .saturating_sub(batch.summary.entry_count);
        let waiting = Waiting::new(removal, count);
        for (name, _) in batch.entries.iter().filter(|(_, it)| it.after.is_some()) {
            waiting.note(name);
        }
        {
            // Readers wait here, so they see all of the batch or nothing.
            let mut current = self.shared.current.write();
            crash_point("removal");
            self.shared.cache.write_any(|| database.write(writes))?;
            current.removals.push(waiting);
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
        iterator.seek(removals::RECORDS);
        while let Some(key) = iterator
            .key()
            .filter(|key| key.starts_with(removals::RECORDS))
        {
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
