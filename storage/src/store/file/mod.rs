//! Stores whose entries are in a file of another program's format, such as those of `pyro4-ns`.
//!
//! [`FileStore`] answers all reads from memory, and writes each batch to its [`EntryFile`] before anybody sees it.
//! The file has names, URIs and tags only: revisions, owners, extra and meta records last as long as the process.
//! Leased names are kept out of it, because they would come back without their leases.
//! One program at a time can use such a file, and one node alone can serve it.

mod dbm;
mod dict;
mod dumb;
mod gnu;
mod held;
mod room;
mod sqlite;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::ControlFlow;
use std::sync::Arc;

use hearth_records::lease::{LINK_PREFIX, leased_name};
use parking_lot::Mutex;

pub use self::dbm::open_dbm;
pub use self::room::{Room, WriteCost};
pub use self::sqlite::SqliteFile;

use self::room::Gauge;
use super::rocks::{Location, RocksOptions, RocksStore};
use super::{Batch, Install, Store, View};
use crate::error::StoreError;
use crate::history::History;
use crate::lease::changed_links;
use crate::model::{Entry, Name, Revision, Tags};
use crate::summary::Summary;

/// The entry of a Pyro server for itself. Each server writes its own when it starts, and the registry has none.
const OWN_NAME: &str = "Pyro.NameServer";

/// Number of entries that are handed from the file to memory at once.
const CHUNK_COUNT: usize = 4096;

/// A callback for each entry of a file: name, URI and tags.
pub type FileVisitor<'a> = dyn FnMut(Name, String, Tags) -> Result<(), StoreError> + 'a;

/// A file of entries that other programs read as well. Opening it must keep them from writing to it, or each write
/// must notice that they did. A format may have no tags.
pub trait EntryFile: Send {
    /// Visits all entries. Those created first come first, if the format keeps an order.
    ///
    /// # Errors
    /// [`StoreError`], or the error that `visit` returns.
    fn load(&mut self, visit: &mut FileVisitor<'_>) -> Result<(), StoreError>;

    /// Writes all of `changes` or nothing. They are durable when this returns. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError`]; nothing is written to the file after one.
    fn write(&mut self, changes: &FileChanges<'_>) -> Result<(), StoreError>;

    /// Checks that the file is still the one that the next start will read. Called in place of [`Self::write`] for a
    /// batch that changes nothing: its client relies on the file all the same.
    ///
    /// # Errors
    /// [`StoreError`]; nothing is written to the file after one.
    fn check(&self) -> Result<(), StoreError> {
        Ok(())
    }

    /// Returns the room that the next write takes on the disk, if that is known.
    fn cost(&self) -> Option<WriteCost> {
        None
    }

    /// Releases the file for other programs. Called once, after the last write.
    ///
    /// # Errors
    /// [`StoreError`]; all that was written is durable nevertheless.
    fn close(&mut self) -> Result<(), StoreError> {
        Ok(())
    }
}

/// The changes of one batch. They are made in the order of the fields: a name that was removed and registered
/// again is both in `removed` and in `created`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FileChanges<'a> {
    /// The names whose entries go.
    pub removed: Vec<Name>,
    /// The new contents of entries that keep their place in the order.
    pub updated: Vec<(&'a str, &'a Entry)>,
    /// New entries, in the order of their creation.
    pub created: Vec<(&'a str, &'a Entry)>,
}

impl<'a> FileChanges<'a> {
    /// Adds the change of `name`. A new revision alone is none: the file has no revisions.
    fn add(&mut self, name: &'a str, before: Option<&Entry>, after: Option<&'a Entry>) {
        match (before, after) {
            (Some(before), Some(after)) if before.created == after.created => {
                if (&before.uri, &before.tags) != (&after.uri, &after.tags) {
                    self.updated.push((name, after));
                }
            }
            (before, after) => {
                if before.is_some() {
                    self.removed.push(name.to_owned());
                }
                self.created.extend(after.map(|after| (name, after)));
            }
        }
    }

    /// Returns the entries that were updated or created.
    pub fn put(&self) -> impl Iterator<Item = (&'a str, &'a Entry)> {
        self.updated.iter().chain(&self.created).copied()
    }

    fn is_empty(&self) -> bool {
        self.removed.is_empty() && self.updated.is_empty() && self.created.is_empty()
    }
}

/// A [`Store`] over an [`EntryFile`]. A batch is durable in the file when it is committed. Lookups are as fast as
/// those of a store in memory, and go on while the disk writes.
pub struct FileStore {
    /// `None` after a failed write, and after [`Store::close`].
    file: Arc<Mutex<Option<Box<dyn EntryFile>>>>,
    gauge: Arc<Mutex<Gauge>>,
    state: RocksStore,
}

impl FileStore {
    /// Reads all entries of `file` into memory. Their revisions have the index 0.
    ///
    /// # Errors
    /// [`StoreError`].
    pub fn open(file: Box<dyn EntryFile>) -> Result<Self, StoreError> {
        Self::open_with(file, &RocksOptions::default())
    }

    /// Opens `file` as [`Self::open`] does. `options` are those of the copy in memory, which also has the history.
    ///
    /// # Errors
    /// [`StoreError`].
    pub fn open_with(
        mut file: Box<dyn EntryFile>,
        options: &RocksOptions,
    ) -> Result<Self, StoreError> {
        let state = RocksStore::open(&Location::Memory, options)?;
        let mut install = Store::begin_install(&state)?;
        let mut summary = Summary::default();
        let mut chunk = Vec::with_capacity(CHUNK_COUNT);
        let mut position = 0;
        file.load(&mut |name, uri, tags| {
            let revision = Revision::new(0, position);
            // Beyond four billion entries the order of creation ends, and nothing else.
            position = position.saturating_add(1);
            let entry = Entry {
                uri,
                tags,
                revision,
                created: revision,
                owner: None,
            };
            summary.add_entry(&name, &entry);
            chunk.push((name, entry));
            if chunk.len() == CHUNK_COUNT {
                install.put_entries(&chunk)?;
                chunk.clear();
            }
            Ok(())
        })?;
        install.put_entries(&chunk)?;
        install.finish(BTreeMap::new(), summary)?;
        let mut gauge = Gauge::default();
        gauge.rest(file.cost());
        Ok(Self {
            file: Arc::new(Mutex::new(Some(file))),
            gauge: Arc::new(Mutex::new(gauge)),
            state,
        })
    }

    /// Returns the entries that a batch changes.
    fn changes<'a>(&self, batch: &'a Batch) -> Result<FileChanges<'a>, StoreError> {
        let mut changes = FileChanges::default();
        // The link of a name changes whenever its entry does.
        let (mut was_leased, mut is_leased) = (BTreeSet::new(), BTreeSet::new());
        for (key, after) in changed_links(batch) {
            if self.state.extra(key)?.is_some() {
                was_leased.extend(leased_name(key));
            }
            is_leased.extend(after.and(leased_name(key)));
        }
        for (name, change) in &batch.entries {
            let name = name.as_str();
            let before = change
                .before
                .as_ref()
                .filter(|_| !was_leased.contains(name));
            let after = change.after.as_ref().filter(|_| !is_leased.contains(name));
            changes.add(name, before, after);
        }
        changes.created.sort_by_key(|(_, entry)| entry.created);
        let Some(removal) = &batch.removal else {
            return Ok(changes);
        };
        let view = Store::view(&self.state)?;
        let mut take = |name: &str, entry: &Entry| {
            if removal.takes(name, entry.created)
                && !batch.entries.contains_key(name)
                && !was_leased.contains(name)
            {
                changes.removed.push(name.to_owned());
            }
        };
        for prefix in removal.prefixes() {
            view.entries(prefix, "", &mut |name, entry| {
                take(name, &entry.read()?);
                Ok(ControlFlow::Continue(()))
            })?;
        }
        for name in removal.names() {
            if let Some(entry) = view.entry(&name)? {
                take(&name, &entry);
            }
        }
        // A name can be given by itself and by its prefix.
        changes.removed.sort_unstable();
        changes.removed.dedup();
        Ok(changes)
    }
}

impl Store for FileStore {
    fn entry(&self, name: &str) -> Result<Option<Entry>, StoreError> {
        self.state.entry(name)
    }

    fn extra(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.state.extra(key)
    }

    fn meta(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.state.meta(key)
    }

    fn summary(&self) -> Result<Summary, StoreError> {
        self.state.summary()
    }

    fn view(&self) -> Result<Box<dyn View>, StoreError> {
        self.state.view()
    }

    fn brief_view(&self) -> Result<Box<dyn View>, StoreError> {
        self.state.brief_view()
    }

    fn room(&self) -> Option<Room> {
        self.gauge.lock().room()
    }

    fn commit(&self, batch: Batch) -> Result<(), StoreError> {
        let mut file = self.file.lock();
        let changes = self.changes(&batch)?;
        write(&mut file, &self.gauge, &changes)?;
        self.state.commit(batch)
    }

    fn begin_install(&self) -> Result<Box<dyn Install>, StoreError> {
        Ok(Box::new(FileInstall {
            file: Arc::clone(&self.file),
            gauge: Arc::clone(&self.gauge),
            state: self.state.clone(),
            install: self.state.begin_install()?,
            entries: Vec::new(),
            leased: BTreeSet::new(),
        }))
    }

    fn history(&self) -> Option<&dyn History> {
        Store::history(&self.state)
    }

    fn close(&self) -> Result<(), StoreError> {
        let closed = self.file.lock().take().map(|mut file| match file.check() {
            Ok(()) => file.close(),
            // What lies beside the file, such as a journal, may belong to its successor.
            Err(error) => {
                tracing::warn!(%error, "the next start may find other names than this server had");
                Ok(())
            }
        });
        self.state.close()?;
        closed.unwrap_or(Ok(()))
    }
}

impl fmt::Debug for FileStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FileStore").finish_non_exhaustive()
    }
}

/// Writes changes, unless there are none. The file is closed after a failure.
fn write(
    file: &mut Option<Box<dyn EntryFile>>,
    gauge: &Mutex<Gauge>,
    changes: &FileChanges<'_>,
) -> Result<(), StoreError> {
    let Some(open) = file else {
        return Err(StoreError::Stopped {
            reason: "the file with the names is closed".into(),
        });
    };
    let written = if changes.is_empty() {
        open.check()
    } else {
        gauge.lock().begin_write();
        let written = open.write(changes);
        gauge.lock().rest(open.cost());
        written
    };
    if written.is_err() {
        *file = None;
    }
    written
}

/// A new state, which replaces the content of the file when it is complete. A node alone never gets one while it
/// runs.
struct FileInstall {
    file: Arc<Mutex<Option<Box<dyn EntryFile>>>>,
    gauge: Arc<Mutex<Gauge>>,
    state: RocksStore,
    install: Box<dyn Install>,
    entries: Vec<(Name, Entry)>,
    leased: BTreeSet<Name>,
}

impl Install for FileInstall {
    fn put_entries(&mut self, entries: &[(Name, Entry)]) -> Result<(), StoreError> {
        self.entries.extend_from_slice(entries);
        self.install.put_entries(entries)
    }

    fn put_extras(&mut self, extras: &[(Vec<u8>, Vec<u8>)]) -> Result<(), StoreError> {
        let leased = extras.iter().filter_map(|(key, _)| leased_name(key));
        self.leased.extend(leased.map(str::to_owned));
        self.install.put_extras(extras)
    }

    fn prepare(&mut self) -> Result<(), StoreError> {
        self.install.prepare()
    }

    fn finish(
        self: Box<Self>,
        meta: BTreeMap<Vec<u8>, Vec<u8>>,
        summary: Summary,
    ) -> Result<(), StoreError> {
        let mut file = self.file.lock();
        let mut changes = FileChanges::default();
        let view = Store::view(&self.state)?;
        let mut was_leased = BTreeSet::new();
        view.extras(LINK_PREFIX, &[], &mut |key, _| {
            was_leased.extend(leased_name(key).map(str::to_owned));
            Ok(ControlFlow::Continue(()))
        })?;
        view.entries("", "", &mut |name, _| {
            if !was_leased.contains(name) {
                changes.removed.push(name.to_owned());
            }
            Ok(ControlFlow::Continue(()))
        })?;
        let entries = self.entries.iter();
        changes.created = entries
            .filter(|(name, _)| !self.leased.contains(name))
            .map(|(name, entry)| (name.as_str(), entry))
            .collect();
        changes.created.sort_by_key(|(_, entry)| entry.created);
        write(&mut file, &self.gauge, &changes)?;
        self.install.finish(meta, summary)
    }
}
