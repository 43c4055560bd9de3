//! The registry in its store: it answers [`Query`]s and writes [`Change`]s.
//!
//! The name server's own entry, `Pyro.NameServer`, is not in it: each node answers for itself.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use parking_lot::{Mutex, RwLock};

use crate::change::Change;
use crate::entries::Entries;
use crate::error::StoreError;
use crate::find::{self, FoundPage, Selection};
use crate::history::History;
use crate::lease::{self, LeaseId, Leased, LeasedEntries};
use crate::list::{self, Bounds};
use crate::model::{Entry, Extras, Name, Revision};
use crate::pattern::Pattern;
use crate::prepared::{Prepared, RemovalPart};
use crate::query::{Answer, Filter, ListRefusal, Query};
use crate::rules::{self, InForce};
use crate::store::Store;
use crate::summary::{StateHash, Summary};

/// A registry in a store. Clones are cheap and share the registry.
#[derive(Clone)]
pub struct Registry {
    shared: Arc<Shared>,
}

struct Shared {
    store: Arc<dyn Store>,
    /// Locked while a change or an install is written. A writer that panics leaves it sound: writes are counted
    /// after they are done.
    writes: Mutex<Writes>,
    /// The rules in force, readable while a change is written; 0 if they were not read yet.
    rules: AtomicU32,
    /// The leases of entries, readable while a change is written; `None` if they were not read yet.
    leased: RwLock<Option<LeasedEntries>>,
    prepared: Prepared,
}

#[derive(Default)]
struct Writes {
    /// Number of changes and installs that were written through this registry.
    count: u64,
    /// The part of the committed state that each change starts from; `None` until it was read.
    committed: Option<Committed>,
}

/// The part of the committed state that each change starts from. It is kept in memory, so that a batch of
/// commands reads only the entries that it changes. The extra records are those of the members' sessions and ids, of
/// leases and of health marks, all of which have limits.
struct Committed {
    in_force: InForce,
    summary: Summary,
    extras: Arc<Extras>,
}

impl Committed {
    fn write_extras(&mut self, changes: BTreeMap<Vec<u8>, Option<Vec<u8>>>) {
        if changes.is_empty() {
            return;
        }
        // Copied only while another change is open.
        let extras = Arc::make_mut(&mut self.extras);
        for (key, value) in changes {
            match value {
                Some(value) => extras.insert(key, value),
                None => extras.remove(&key),
            };
        }
    }
}

impl Registry {
    /// Creates the registry of `store`. There must be one registry (and its clones) per store.
    pub fn new(store: Arc<dyn Store>) -> Self {
        Self {
            shared: Arc::new(Shared {
                store,
                writes: Mutex::default(),
                rules: AtomicU32::new(0),
                leased: RwLock::default(),
                prepared: Prepared::default(),
            }),
        }
    }

    /// Answers a query from the committed state.
    ///
    /// # Errors
    /// [`StoreError`].
    pub fn answer(&self, query: &Query) -> Result<Answer, StoreError> {
        match query {
            Query::Lookup(name) => self.shared.store.entry(name).map(Answer::Entry),
            Query::Count => Ok(Answer::Count(self.summary()?.entry_count)),
            Query::List(filter) => self.list(filter, Bounds::default()),
        }
    }

    /// Answers [`Query::List`] within `bounds`.
    ///
    /// # Errors
    /// [`StoreError`].
    pub fn list(&self, filter: &Filter, bounds: Bounds<'_>) -> Result<Answer, StoreError> {
        let listed = list::entries(&*self.shared.store.view()?, filter, bounds)?;
        Ok(listed.map_or_else(Answer::Refused, Answer::Entries))
    }

    /// Answers as [`Self::list`] does if that takes few steps, and returns `None` otherwise. Even a short list may take
    /// many after many removals.
    ///
    /// # Errors
    /// [`StoreError`].
    pub fn list_briefly(
        &self,
        filter: &Filter,
        bounds: Bounds<'_>,
    ) -> Result<Option<Answer>, StoreError> {
        match list::entries(&*self.shared.store.brief_view()?, filter, bounds) {
            Ok(listed) => Ok(Some(listed.map_or_else(Answer::Refused, Answer::Entries))),
            Err(StoreError::NotBrief) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns a part of the registry in the order of names: the entries whose name is not below `from`, up to
    /// `count_max` entries or about `len_max` bytes, but at least one. Also returns the name at which the next part
    /// begins, if there is one.
    ///
    /// # Errors
    /// [`StoreError`].
    pub fn page(
        &self,
        from: &str,
        count_max: usize,
        len_max: usize,
    ) -> Result<(Entries, Option<Name>), StoreError> {
        list::page(&*self.shared.store.view()?, from, count_max, len_max)
    }

    /// Returns a page of the entries that `selection` selects, in the order of names: those whose name is strictly above
    /// `after`, up to `count_max` or about [`Bounds::len_max`] bytes, but at least one. The cost of a call is bounded:
    /// the page may be short, or even empty, and the next one continues after [`FoundPage::next`].
    ///
    /// # Errors
    /// [`StoreError`]; the inner error says which other bound was exceeded.
    pub fn find(
        &self,
        selection: &Selection,
        after: Option<&str>,
        count_max: usize,
        bounds: Bounds<'_>,
    ) -> Result<Result<FoundPage, ListRefusal>, StoreError> {
        let view = self.shared.store.view()?;
        find::page(&*view, selection, after, count_max, bounds, true)
    }

    /// Returns a page as [`Self::find`] does, but counts no name outside of it, so that it costs what it returns.
    ///
    /// # Errors
    /// Those of [`Self::find`].
    pub fn find_without_total(
        &self,
        selection: &Selection,
        after: Option<&str>,
        count_max: usize,
        bounds: Bounds<'_>,
    ) -> Result<Result<FoundPage, ListRefusal>, StoreError> {
        let view = self.shared.store.view()?;
        find::page(&*view, selection, after, count_max, bounds, false)
    }

    /// Returns the history of changes; `None` if the store keeps none.
    pub fn history(&self) -> Option<&dyn History> {
        self.shared.store.history()
    }

    /// Returns the names that `pattern` matches; if `since` is given, only those created after it.
    /// [`RemoveListed`](crate::Command::RemoveListed) removes such names.
    ///
    /// Without `since`, `prefixes` gets some under which all names match, where many names in a row do. With `since`, it
    /// loses those for which a new name has made that untrue.
    ///
    /// # Errors
    /// [`StoreError`]; the inner error says which bound was exceeded.
    pub fn matching(
        &self,
        pattern: &Pattern,
        since: Option<Revision>,
        prefixes: &mut Vec<String>,
        bounds: Bounds<'_>,
    ) -> Result<Result<Vec<Name>, ListRefusal>, StoreError> {
        list::matching(
            &*self.shared.store.view()?,
            pattern,
            since,
            prefixes,
            bounds,
        )
    }

    /// Returns the number of names in a part, but stops counting at `count_max`.
    ///
    /// # Errors
    /// [`StoreError`].
    pub fn count_upto(&self, part: &RemovalPart, count_max: usize) -> Result<usize, StoreError> {
        let mut count = 0;
        part.scan(&*self.shared.store.view()?, &mut |_, _| {
            count += 1;
            Ok(match count < count_max {
                true => ControlFlow::Continue(()),
                false => ControlFlow::Break(()),
            })
        })?;
        Ok(count)
    }

    /// Does the long work for a part of a removal that will soon be applied, so that this takes little time. Changes
    /// may be committed meanwhile.
    ///
    /// # Errors
    /// [`StoreError`].
    pub fn prepare_removal(&self, part: RemovalPart) -> Result<(), StoreError> {
        let (part, prepared) = (Arc::new(part), &self.shared.prepared);
        let view = {
            let _writes = self.shared.writes.lock();
            prepared.begin(&part);
            self.shared.store.view()?
        };
        prepared.complete(&part, &*view)
    }

    /// Begins a change on the committed state.
    ///
    /// # Errors
    /// [`StoreError`].
    pub fn begin(&self) -> Result<Change, StoreError> {
        let mut writes = self.shared.writes.lock();
        let base = writes.count;
        let committed = self.committed(&mut writes)?;
        Ok(Change::new(
            Arc::clone(&self.shared.store),
            base,
            committed.in_force,
            committed.summary,
            Arc::clone(&committed.extras),
            self.history().is_some(),
            self.shared.prepared.clone(),
        ))
    }

    /// Writes all of a change or nothing. Readers see it when this returns. It is durable with the next sync of
    /// the log in the same database.
    ///
    /// # Errors
    /// [`StoreError::Overtaken`] if something else was committed since the change began, and errors of the
    /// store.
    pub fn commit(&self, change: Change) -> Result<(), StoreError> {
        let mut writes = self.shared.writes.lock();
        if writes.count != change.base() {
            return Err(StoreError::Overtaken);
        }
        let in_force = change.in_force();
        let batch = change.into_batch();
        let summary = batch.summary;
        let extras = batch.extras.clone();
        if lease::changed_links(&batch).next().is_some() {
            let before = &self.committed(&mut writes)?.extras;
            if let Some(leased) = &mut *self.shared.leased.write() {
                leased.update(before, &batch)?;
            }
        }
        // After a failure the next change starts from what the store says.
        let committed = writes.committed.take();
        let prepared = &self.shared.prepared;
        prepared.follow(&batch);
        let written = self.shared.store.commit(batch);
        written.inspect_err(|_| prepared.clear())?;
        writes.count = writes.count.wrapping_add(1);
        writes.committed = committed.map(|mut committed| {
            committed.in_force = in_force;
            committed.summary = summary;
            committed.write_extras(extras);
            committed
        });
        self.shared.rules.store(in_force.rules, Ordering::Release);
        Ok(())
    }

    /// Returns the [rules] by which the next command is applied. They never go back, so a command that they
    /// allow may be proposed.
    ///
    /// # Errors
    /// [`StoreError`].
    pub fn rules(&self) -> Result<u32, StoreError> {
        match self.shared.rules.load(Ordering::Acquire) {
            0 => Ok(self
                .committed(&mut self.shared.writes.lock())?
                .in_force
                .rules),
            rules => Ok(rules),
        }
    }

    /// Returns the lease of an entry that was just read, even if its name has changed since. Reads memory only, except
    /// at its first use and around an install.
    ///
    /// # Errors
    /// [`StoreError`].
    pub fn lease_of(&self, entry: &Entry) -> Result<Option<LeaseId>, StoreError> {
        Ok(self.leased(entry)?.map(|(lease, _)| lease))
    }

    pub(crate) fn leased(&self, entry: &Entry) -> Result<Option<Leased>, StoreError> {
        let get = || Some(self.shared.leased.read().as_ref()?.get(entry.revision));
        if let Some(lease) = get() {
            return Ok(lease);
        }
        let mut writes = self.shared.writes.lock();
        self.committed(&mut writes)?;
        Ok(get().flatten())
    }

    fn committed<'a>(&self, writes: &'a mut Writes) -> Result<&'a Committed, StoreError> {
        match writes.committed {
            Some(ref committed) => Ok(committed),
            ref mut empty => {
                let extras = self.extras(&[])?;
                *self.shared.leased.write() = Some(LeasedEntries::load(&extras)?);
                let record = extras.get(rules::RECORD_KEY).map(Vec::as_slice);
                Ok(empty.insert(Committed {
                    in_force: InForce::from_record(record)?,
                    summary: self.summary()?,
                    extras: Arc::new(extras),
                }))
            }
        }
    }

    /// Returns counts and hash of the committed state.
    ///
    /// # Errors
    /// [`StoreError`].
    pub fn summary(&self) -> Result<Summary, StoreError> {
        self.shared.store.summary()
    }

    /// Returns the hash of the committed state: entries and extra records.
    ///
    /// # Errors
    /// [`StoreError`].
    pub fn state_hash(&self) -> Result<StateHash, StoreError> {
        Ok(self.summary()?.hash)
    }

    /// Returns the committed meta record under `key`.
    ///
    /// # Errors
    /// [`StoreError`].
    pub fn meta(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.shared.store.meta(key)
    }

    /// Returns the committed extra record under `key`.
    ///
    /// # Errors
    /// [`StoreError`].
    pub fn extra(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.shared.store.extra(key)
    }

    /// Returns the committed extra records whose key starts with `prefix`.
    ///
    /// # Errors
    /// [`StoreError`].
    pub fn extras(&self, prefix: &[u8]) -> Result<Extras, StoreError> {
        let mut found = Extras::new();
        self.shared
            .store
            .view()?
            .extras(prefix, &[], &mut |key, value| {
                found.insert(key.to_vec(), value.to_vec());
                Ok(ControlFlow::Continue(()))
            })?;
        Ok(found)
    }

    /// Returns the store, for the reads that snapshots need.
    pub(crate) fn store(&self) -> &dyn Store {
        &*self.shared.store
    }

    /// Runs `write` as the only writer, and counts the write if it succeeds.
    pub(crate) fn write_alone(
        &self,
        write: impl FnOnce() -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let mut writes = self.shared.writes.lock();
        // Whoever reads an entry of the new state must wait for its links.
        writes.committed = None;
        *self.shared.leased.write() = None;
        self.shared.prepared.clear();
        write()?;
        writes.count = writes.count.wrapping_add(1);
        self.shared.rules.store(0, Ordering::Release);
        Ok(())
    }
}

impl fmt::Debug for Registry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Registry").finish_non_exhaustive()
    }
}
