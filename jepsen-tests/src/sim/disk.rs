//! A simulated disk that tracks which of its writes are synced, and the store on it.
//!
//! All writes go to one write-ahead log, in order, and each is atomic. A sync takes time and makes durable the
//! writes that precede its beginning. A crash keeps all durable writes and a chosen number of the others, from
//! the first one on, because a torn log is read up to the tear.
//!
//! Time passes only in the task that runs [`Disk::serve`]. Calls that block for a sync (the identity, an
//! install, a close) take no time here.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use hearth_storage::store::memory::MemoryState;
use hearth_storage::{
    Batch, Entry, Event, EventId, Events, History, Home, Install, Log, LogHome, LogStats, Name,
    Revision, Store, StoreError, Summary, SyncDone, View,
};
use tokio::sync::Notify;

use super::history::Kept;

/// The bytes of a log entry.
type Payload = Arc<[u8]>;

/// The content of a disk.
#[derive(Debug, Clone, Default)]
struct Content {
    log: BTreeMap<u64, Payload>,
    purged: Option<(u64, Vec<u8>)>,
    vote: Option<Vec<u8>>,
    identity: Option<Vec<u8>>,
    /// Shared with views, and copied when it changes while a view holds it.
    registered: Arc<MemoryState>,
    /// `None` until the history begins.
    history: Option<Kept>,
}

/// One atomic write.
#[derive(Debug, Clone)]
enum Write {
    Append(Vec<(u64, Payload)>),
    TruncateFrom(u64),
    Purge(u64, Vec<u8>),
    Vote(Vec<u8>),
    Identity(Vec<u8>),
    Batch(Arc<Batch>, Vec<Event>),
    Replace(Arc<MemoryState>),
}

impl Content {
    fn apply(&mut self, write: &Write) {
        match write {
            Write::Append(entries) => self.log.extend(entries.iter().cloned()),
            Write::TruncateFrom(index) => drop(self.log.split_off(index)),
            Write::Purge(upto, record) => {
                self.log.retain(|index, _| index > upto);
                self.purged = Some((*upto, record.clone()));
            }
            Write::Vote(vote) => self.vote = Some(vote.clone()),
            Write::Identity(identity) => self.identity = Some(identity.clone()),
            Write::Batch(batch, events) => {
                Arc::make_mut(&mut self.registered).apply(batch);
                if let Some(history) = &mut self.history {
                    history.events.extend_from_slice(events);
                }
            }
            Write::Replace(state) => (self.registered, self.history) = (Arc::clone(state), None),
        }
    }

    /// Checks the first index of an append by the rule of the log in RocksDB: an index within the log, or the
    /// next one.
    ///
    /// Any index may begin a log that is empty and was never purged.
    ///
    /// # Errors
    /// [`StoreError::Gap`] for any other index.
    fn may_begin(&self, index: u64) -> Result<(), StoreError> {
        let first = self.log.first_key_value().map(|(&first, _)| first);
        let last = self.log.last_key_value().map(|(&last, _)| last);
        let purged = self.purged.as_ref().map(|(upto, _)| *upto);
        let (lowest, next) = match (first.zip(last), purged) {
            (Some((first, last)), _) => (first, last.saturating_add(1)),
            (None, Some(purged)) => (purged.saturating_add(1), purged.saturating_add(1)),
            (None, None) => return Ok(()),
        };
        if (lowest..=next).contains(&index) {
            return Ok(());
        }
        Err(StoreError::Gap {
            expected: next,
            found: index,
        })
    }
}

/// A change of a disk's content, as an [`Observer`] sees it.
pub enum Change<'a> {
    /// These log entries were appended: index and bytes.
    Appended(&'a [(u64, Arc<[u8]>)]),
    /// The log entries from this index on were removed.
    Truncated(u64),
    /// Log entries were purged up to the log id in this record.
    Purged(&'a [u8]),
    /// This vote was saved.
    Vote(&'a [u8]),
    /// This owner of the disk was saved.
    Owner(&'a [u8]),
    /// The registry has a new state.
    State {
        /// Its meta records.
        meta: &'a BTreeMap<Vec<u8>, Vec<u8>>,
        /// Its summary.
        summary: Summary,
        /// True if it replaces the whole state, and did not follow from the one before it.
        is_installed: bool,
        /// The events that lead to it.
        events: &'a [Event],
    },
    /// A crash has left this content.
    Crashed {
        /// The log entries.
        log: &'a BTreeMap<u64, Arc<[u8]>>,
        /// The record of the last purge, if any.
        purged: Option<&'a [u8]>,
        /// The last vote, if any.
        vote: Option<&'a [u8]>,
        /// The meta records of the registry.
        meta: &'a BTreeMap<Vec<u8>, Vec<u8>>,
    },
}

impl Content {
    /// Returns the change that `write` has made to this content.
    fn change<'a>(&'a self, write: &'a Write) -> Change<'a> {
        match write {
            Write::Append(entries) => Change::Appended(entries),
            Write::TruncateFrom(index) => Change::Truncated(*index),
            Write::Purge(_, record) => Change::Purged(record),
            Write::Vote(vote) => Change::Vote(vote),
            Write::Identity(identity) => Change::Owner(identity),
            Write::Batch(..) | Write::Replace(_) => Change::State {
                meta: self.registered.meta(),
                summary: self.registered.summary(),
                is_installed: matches!(write, Write::Replace(_)),
                events: match write {
                    Write::Batch(_, events) => events,
                    _ => &[],
                },
            },
        }
    }

    fn after_crash(&self) -> Change<'_> {
        Change::Crashed {
            log: &self.log,
            purged: self.purged.as_ref().map(|(_, record)| &record[..]),
            vote: self.vote.as_deref(),
            meta: self.registered.meta(),
        }
    }
}

/// A callback that observes every change of a disk's content. It must not use the disk.
pub type Observer = Box<dyn Fn(&Change<'_>) + Send + Sync>;

struct Inner {
    /// The content after a crash that keeps no unsynced write.
    durable: Content,
    /// The content that programs see.
    current: Content,
    /// The writes since `durable`, oldest first.
    unsynced: VecDeque<Write>,
    /// The number of writes since the disk was created.
    written: u64,
    waiting: VecDeque<(u64, SyncDone)>,
    /// The number of homes that were opened; only the last one may use the disk.
    opened: u64,
    closed: bool,
    /// The number of writes since the disk was created after which the open home stops; see [`Disk::stop_after`].
    stops_at: Option<u64>,
    stats: LogStats,
    sync_duration: (Duration, Duration),
}

/// A disk, which outlives the crashes of its host. Cheap to clone; all clones share one disk.
#[derive(Clone)]
pub struct Disk {
    inner: Arc<Mutex<Inner>>,
    work: Arc<Notify>,
    observer: Arc<Observer>,
}

/// The unsynced writes that a crash kept and lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Loss {
    /// Writes that were not synced and survived.
    pub kept: u64,
    /// Writes that were lost.
    pub lost: u64,
}

impl Disk {
    /// Creates an empty disk, whose content is observed by `observer`.
    pub fn new(observer: Observer) -> Self {
        Self {
            inner: Arc::new(Mutex::new(Inner {
                durable: Content::default(),
                current: Content::default(),
                unsynced: VecDeque::new(),
                written: 0,
                waiting: VecDeque::new(),
                opened: 0,
                closed: true,
                stops_at: None,
                stats: LogStats::default(),
                sync_duration: (Duration::from_micros(500), Duration::from_millis(3)),
            })),
            work: Arc::new(Notify::new()),
            observer: Arc::new(observer),
        }
    }

    /// Opens the home on this disk. Homes that were opened before can no longer use it.
    pub fn open(&self) -> SimulatedHome {
        let mut inner = self.lock();
        inner.opened += 1;
        inner.closed = false;
        inner.stats = LogStats::default();
        SimulatedHome {
            disk: self.clone(),
            opened: inner.opened,
        }
    }

    /// Sets the shortest and the longest duration of a sync.
    pub fn set_sync_duration(&self, least: Duration, most: Duration) {
        self.lock().sync_duration = (least, most);
    }

    #[cfg(test)]
    pub(super) fn sync_count(&self) -> u64 {
        self.lock().stats.sync_count
    }

    /// Returns an unobserved disk with the synced content of this one, like the image of a virtual machine.
    #[cfg(test)]
    pub(super) fn image(&self) -> Self {
        let image = Self::new(Box::new(|_| {}));
        image.lock().durable = self.lock().durable.clone();
        image.crash(0);
        image
    }

    /// Returns the number of writes that a crash could lose now.
    pub fn unsynced_count(&self) -> u64 {
        self.lock().unsynced.len() as u64
    }

    /// Returns the number of entries in the longest append that is not synced, and the number of unsynced writes up
    /// to and including it.
    pub fn longest_unsynced_append(&self) -> Option<(usize, u64)> {
        let inner = self.lock();
        let writes = inner.unsynced.iter().zip(1..);
        let appends = writes.filter_map(|(write, number)| match write {
            Write::Append(entries) => Some((entries.len(), number)),
            _ => None,
        });
        appends.max()
    }

    /// Makes every call fail after `count` more writes, as if the program had ended there. Holds until the next crash.
    pub fn stop_after(&self, count: u64) {
        let mut inner = self.lock();
        inner.stops_at = Some(inner.written + count);
    }

    /// Simulates the end of the process or a power failure: of the writes that are not synced, the first `keep`
    /// survive, or all if there are fewer. Callers that wait for a sync get no answer.
    pub fn crash(&self, keep: u64) -> Loss {
        let mut inner = self.lock();
        let mut loss = Loss::default();
        while let Some(write) = inner.unsynced.pop_front() {
            if loss.kept < keep {
                inner.durable.apply(&write);
                loss.kept += 1;
            } else {
                loss.lost += 1;
            }
        }
        inner.current = inner.durable.clone();
        (self.observer)(&inner.current.after_crash());
        inner.closed = true;
        inner.stops_at = None;
        // The callbacks are dropped outside the lock.
        let waiting = std::mem::take(&mut inner.waiting);
        drop(inner);
        drop(waiting);
        loss
    }

    /// Syncs while callers wait, one sync after the other, for as long as the host runs. `draw` picks a
    /// duration between two bounds.
    pub async fn serve(self, mut draw: impl FnMut(Duration, Duration) -> Duration) {
        loop {
            let begun = {
                let inner = self.lock();
                (!inner.waiting.is_empty()).then(|| (inner.written, inner.sync_duration))
            };
            let Some((upto, (least, most))) = begun else {
                self.work.notified().await;
                continue;
            };
            tokio::time::sleep(draw(least, most)).await;
            self.synced(upto);
        }
    }

    /// Makes durable everything up to write `upto`, and answers the callers that wait for it.
    fn synced(&self, upto: u64) {
        let mut done = Vec::new();
        let mut inner = self.lock();
        let durable = inner.written - inner.unsynced.len() as u64;
        for _ in durable..upto {
            if let Some(write) = inner.unsynced.pop_front() {
                inner.durable.apply(&write);
            }
        }
        while inner.waiting.front().is_some_and(|&(at, _)| at <= upto) {
            done.extend(inner.waiting.pop_front());
        }
        inner.stats.sync_count += 1;
        drop(inner);
        for (_, done) in done {
            done(Ok(()));
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A registry's data and a log on a simulated [`Disk`].
#[derive(Clone)]
pub struct SimulatedHome {
    disk: Disk,
    opened: u64,
}

impl SimulatedHome {
    /// Locks the disk.
    ///
    /// # Errors
    /// [`StoreError::Stopped`] if this home was closed or superseded, or if the host has crashed.
    fn inner(&self) -> Result<MutexGuard<'_, Inner>, StoreError> {
        let inner = self.disk.lock();
        if inner.closed || inner.opened != self.opened {
            return Err(StoreError::Stopped {
                reason: "it was closed, or its computer has crashed".into(),
            });
        }
        Ok(inner)
    }

    fn write(&self, inner: &mut Inner, write: Write) {
        inner.current.apply(&write);
        (self.disk.observer)(&inner.current.change(&write));
        inner.unsynced.push_back(write);
        inner.written += 1;
        inner.closed |= inner.stops_at == Some(inner.written);
    }

    fn then(&self, mut inner: MutexGuard<'_, Inner>, done: SyncDone) {
        let at = inner.written;
        inner.waiting.push_back((at, done));
        drop(inner);
        self.disk.work.notify_one();
    }

    fn sync_now(&self, inner: MutexGuard<'_, Inner>) {
        let upto = inner.written;
        drop(inner);
        self.disk.synced(upto);
    }
}

impl Home for SimulatedHome {
    fn log(&self) -> LogHome {
        Arc::new(self.clone())
    }

    /// Never calls back: this disk never fails, it only loses writes in a crash.
    fn on_failure(&self, _: Box<dyn FnOnce(&str) + Send>) {}

    fn free_logs(&self, _: u64) -> Result<bool, StoreError> {
        self.inner().map(|_| false)
    }
}

impl Log for SimulatedHome {
    fn append_entries(
        &self,
        entries: Vec<(u64, Vec<u8>)>,
        done: SyncDone,
    ) -> Result<(), StoreError> {
        let mut inner = self.inner()?;
        let mut expected = None;
        for (index, payload) in &entries {
            match expected {
                None => inner.current.may_begin(*index)?,
                Some(expected) if expected == *index => {}
                Some(expected) => {
                    return Err(StoreError::Gap {
                        expected,
                        found: *index,
                    });
                }
            }
            expected = Some(index.wrapping_add(1));
            inner.stats.entry_len += payload.len() as u64;
        }
        inner.stats.append_count += 1;
        inner.stats.entry_count += entries.len() as u64;
        if !entries.is_empty() {
            let entries = entries
                .into_iter()
                .map(|(index, payload)| (index, payload.into()));
            let write = Write::Append(entries.collect());
            self.write(&mut inner, write);
        }
        self.then(inner, done);
        Ok(())
    }

    fn truncate_after(&self, last: Option<u64>) -> Result<(), StoreError> {
        let mut inner = self.inner()?;
        let from = last.map_or(0, |last| last.saturating_add(1));
        if inner.current.log.range(from..).next().is_some() {
            self.write(&mut inner, Write::TruncateFrom(from));
        }
        Ok(())
    }

    fn purge(&self, upto: u64, record: &[u8]) -> Result<(), StoreError> {
        let mut inner = self.inner()?;
        let purged = inner.current.purged.as_ref();
        if purged.is_none_or(|(purged, _)| *purged <= upto) {
            self.write(&mut inner, Write::Purge(upto, record.to_vec()));
        }
        Ok(())
    }

    fn last_purged(&self) -> Result<Option<(u64, Vec<u8>)>, StoreError> {
        Ok(self.inner()?.current.purged.clone())
    }

    fn first_index(&self) -> Option<u64> {
        let inner = self.disk.lock();
        inner.current.log.first_key_value().map(|(&index, _)| index)
    }

    fn last_index(&self) -> Option<u64> {
        let inner = self.disk.lock();
        inner.current.log.last_key_value().map(|(&index, _)| index)
    }

    fn read_entries(
        &self,
        range: (Bound<u64>, Bound<u64>),
        len_max: u64,
    ) -> Result<Vec<(u64, Vec<u8>)>, StoreError> {
        let inner = self.inner()?;
        let mut found = Vec::new();
        let mut len = 0;
        // `range` is not passed on: `BTreeMap::range` panics if the end precedes the beginning.
        let from = match range.0 {
            Bound::Included(from) => from,
            Bound::Excluded(from) => from.saturating_add(1),
            Bound::Unbounded => 0,
        };
        for (&index, payload) in inner.current.log.range(from..) {
            let inside = match range.1 {
                Bound::Included(to) => index <= to,
                Bound::Excluded(to) => index < to,
                Bound::Unbounded => true,
            };
            len += payload.len() as u64;
            if !inside || len > len_max && !found.is_empty() {
                break;
            }
            found.push((index, payload.to_vec()));
        }
        Ok(found)
    }

    fn save_vote(&self, vote: &[u8]) -> Result<(), StoreError> {
        let mut inner = self.inner()?;
        self.write(&mut inner, Write::Vote(vote.to_vec()));
        self.sync_now(inner);
        Ok(())
    }

    fn save_vote_then(&self, vote: &[u8], done: SyncDone) -> Result<(), StoreError> {
        let mut inner = self.inner()?;
        self.write(&mut inner, Write::Vote(vote.to_vec()));
        self.then(inner, done);
        Ok(())
    }

    fn vote(&self) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.inner()?.current.vote.clone())
    }

    fn save_identity(&self, identity: &[u8]) -> Result<(), StoreError> {
        let mut inner = self.inner()?;
        self.write(&mut inner, Write::Identity(identity.to_vec()));
        self.sync_now(inner);
        Ok(())
    }

    fn identity(&self) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.inner()?.current.identity.clone())
    }

    fn sync(&self) -> Result<(), StoreError> {
        self.sync_now(self.inner()?);
        Ok(())
    }

    fn sync_count(&self) -> u64 {
        self.disk.lock().stats.sync_count
    }

    fn stats(&self) -> LogStats {
        let inner = self.disk.lock();
        LogStats {
            waiting_count: inner.waiting.len() as u64,
            ..inner.stats
        }
    }

    fn failure(&self) -> Option<String> {
        None
    }
}

impl Store for SimulatedHome {
    fn entry(&self, name: &str) -> Result<Option<Entry>, StoreError> {
        Ok(self.inner()?.current.registered.entry(name).cloned())
    }

    fn extra(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.inner()?.current.registered.extra(key).cloned())
    }

    fn meta(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.inner()?.current.registered.meta().get(key).cloned())
    }

    fn summary(&self) -> Result<Summary, StoreError> {
        Ok(self.inner()?.current.registered.summary())
    }

    fn view(&self) -> Result<Box<dyn View>, StoreError> {
        Ok(self.inner()?.current.registered.view())
    }

    fn commit(&self, batch: Batch) -> Result<(), StoreError> {
        let mut inner = self.inner()?;
        let events = batch.events.decode()?.into_iter();
        let events = events.filter_map(|(_, event)| event).collect();
        self.write(&mut inner, Write::Batch(Arc::new(batch), events));
        Ok(())
    }

    fn history(&self) -> Option<&dyn History> {
        Some(self)
    }

    fn begin_install(&self) -> Result<Box<dyn Install>, StoreError> {
        drop(self.inner()?);
        Ok(Box::new(Filling {
            home: self.clone(),
            state: MemoryState::default(),
        }))
    }

    fn close(&self) -> Result<(), StoreError> {
        self.sync_now(self.inner()?);
        self.inner()?.closed = true;
        Ok(())
    }
}

impl History for SimulatedHome {
    /// Begins the history without a write: after a crash it begins anew, unless all that it follows was synced.
    fn begin(&self, applied: Revision) -> Result<(), StoreError> {
        let mut inner = self.inner()?;
        if inner.current.history.is_none() {
            let (begin, events) = (EventId::after_all_of(applied), Vec::new());
            inner.current.history = Some(Kept { begin, events });
            if inner.unsynced.is_empty() {
                inner.durable.history = inner.current.history.clone();
            }
        }
        Ok(())
    }

    fn latest(&self) -> EventId {
        let inner = self.disk.lock();
        let history = inner.current.history.as_ref();
        history.map_or_else(EventId::default, Kept::latest)
    }

    fn events(&self, after: EventId, count_max: usize, _: usize) -> Result<Events, StoreError> {
        Ok(match &self.inner()?.current.history {
            Some(history) => history.after(after, count_max),
            None => Events::Next {
                events: Vec::new(),
                upto: after,
            },
        })
    }
}

struct Filling {
    home: SimulatedHome,
    state: MemoryState,
}

impl Install for Filling {
    fn put_entries(&mut self, entries: &[(Name, Entry)]) -> Result<(), StoreError> {
        drop(self.home.inner()?);
        self.state.put_entries(entries);
        Ok(())
    }

    fn put_extras(&mut self, extras: &[(Vec<u8>, Vec<u8>)]) -> Result<(), StoreError> {
        drop(self.home.inner()?);
        self.state.put_extras(extras);
        Ok(())
    }

    fn finish(
        self: Box<Self>,
        meta: BTreeMap<Vec<u8>, Vec<u8>>,
        summary: Summary,
    ) -> Result<(), StoreError> {
        let mut state = self.state;
        state.finish(meta, summary);
        let mut inner = self.home.inner()?;
        self.home.write(&mut inner, Write::Replace(Arc::new(state)));
        self.home.sync_now(inner);
        Ok(())
    }
}

#[cfg(test)]
#[path = "disk_test.rs"]
mod tests;
