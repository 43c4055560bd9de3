//! Large removals: hidden at once, erased in small batches.
//!
//! A [`Removal`] is one record in the batch that writes it. From then on readers skip the entries that it
//! removes, and a thread erases these from the tables, a bounded number per batch, between other writes. The
//! last of these batches deletes the record. After a crash the thread starts again from the records. No reader
//! ever sees a part of a removal, and no batch grows with the number of names.
//!
//! A hidden entry stays under its key until it is erased, and its tags stay in the index. If its name is
//! registered again before that, the new entry takes its place, and the same batch removes the traces of the
//! old one (see `state.rs`).
//!
//! The same thread makes the compactions of `compactions.rs`.

use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use parking_lot::{Condvar, Mutex, RwLock};
use rocksdb::{ReadOptions, WriteBatch};

use super::data_dir::at;
use super::database::Fixed;
use super::generation::{Families, Generation, created_key, index_key, name_in, successor};
use super::removals::{Removals, Waiting, record_key};
use crate::crash::crash_point;
use crate::error::StoreError;
use crate::format;
use crate::model::Entry;
use crate::removal::Removal;

/// Maximum number of names that one batch erases, and of names that are examined for it.
const ERASED_COUNT_MAX: usize = 1000;
const VISITED_COUNT_MAX: usize = 10_000;

/// Approximate maximum number of bytes of the entries that one batch erases.
const ERASED_LEN_MAX: usize = 64 << 10;

/// Maximum number of removals that wait to be erased: each lookup is compared with all of them. When it is
/// reached, the smallest one is finished before another one is written.
pub(super) const WAITING_COUNT_MAX: usize = 16;

/// The present state.
pub(super) struct Current {
    pub(super) generation: Arc<Generation>,
    /// The large removals that hide some of its entries.
    pub(super) removals: Removals,
}

/// The context of the eraser: the database, the present state, and the lock of its writers.
pub(super) struct Context {
    pub(super) fixed: Arc<Fixed>,
    pub(super) current: Arc<RwLock<Current>>,
    pub(super) writer: Arc<Mutex<()>>,
    /// Pause before each batch of the thread.
    pub(super) pause: Duration,
}

impl Context {
    /// Returns a task for one of the removals that wait, in the present generation.
    fn task(&self, choose: fn(&Removals) -> Option<&Arc<Waiting>>) -> Option<Task> {
        let current = self.current.read();
        let waiting = Arc::clone(choose(&current.removals)?);
        Some(Task {
            generation: Arc::clone(&current.generation),
            waiting,
            at: Place::default(),
        })
    }

    /// Makes the compactions that are due, and returns the time until the next one.
    fn compact(&self) -> Option<Duration> {
        let database = self.fixed.borrow_owner();
        let generation = Arc::clone(&self.current.read().generation);
        database.compactions.make_due(database, &generation)
    }

    /// Erases all of the smallest removal that waits. The caller must hold the writer's lock.
    pub(super) fn finish_smallest(&self) -> Result<(), StoreError> {
        let Some(mut task) = self.task(Removals::smallest) else {
            return Ok(());
        };
        while !task.step(self)? {}
        self.current.write().removals.finish(&task.waiting);
        Ok(())
    }
}

/// A removal that is being erased.
struct Task {
    generation: Arc<Generation>,
    waiting: Arc<Waiting>,
    at: Place,
}

/// The progress of a task.
#[derive(Default)]
struct Place {
    /// Index into the prefixes, followed by the lists of single names.
    target: usize,
    /// The first name of that target that is left.
    from: Vec<u8>,
}

/// The content of one batch.
#[derive(Default)]
struct Portion {
    batch: WriteBatch,
    erased_count: usize,
    visited_count: usize,
    len: usize,
}

impl Portion {
    fn is_full(&self) -> bool {
        self.erased_count >= ERASED_COUNT_MAX
            || self.visited_count >= VISITED_COUNT_MAX
            || self.len >= ERASED_LEN_MAX
    }

    /// Erases the entry of `name` if the removal removes it.
    fn visit(
        &mut self,
        families: &Families<'_>,
        removal: &Removal,
        name: &str,
        record: &[u8],
    ) -> Result<(), StoreError> {
        self.visited_count += 1;
        let entry = format::unseal_entry(name, record)?;
        if removal.takes(name, entry.created) {
            self.batch.delete_cf(&families.state, name);
            erase_traces(&mut self.batch, families, name, &entry, None);
            self.erased_count += 1;
            self.len += record.len();
        }
        Ok(())
    }
}

/// Deletes the keys by which `old` is found, except those that `new` has under the same name, too.
pub(super) fn erase_traces(
    batch: &mut WriteBatch,
    families: &Families<'_>,
    name: &str,
    old: &Entry,
    new: Option<&Entry>,
) {
    if new.is_none_or(|new| new.created != old.created) {
        batch.delete_cf(&families.created, created_key(old.created, name));
    }
    for tag in &old.tags {
        if new.is_none_or(|new| !new.tags.contains(tag)) {
            batch.delete_cf(&families.index, index_key(tag, name));
        }
    }
}

impl Task {
    /// Erases the next names, and deletes the record with the last of them. Returns true when the removal is
    /// finished. The caller must hold the writer's lock.
    fn step(&mut self, context: &Context) -> Result<bool, StoreError> {
        let database = context.fixed.borrow_owner();
        database.health.check()?;
        if context.current.read().generation.number() != self.generation.number() {
            // A snapshot has replaced the generation, and brought no removals.
            return Ok(true);
        }
        let mut portion = Portion::default();
        let finished = self.fill(context, &mut portion)?;
        database.compactions.note_removed(portion.erased_count);
        crash_point("erase");
        if !finished {
            database.write(portion.batch)?;
            crash_point("erase-written");
            return Ok(false);
        }
        let meta = &context.fixed.borrow_dependent().state_meta;
        portion
            .batch
            .delete_cf(meta, record_key(&self.waiting.removal));
        database.write(portion.batch)?;
        crash_point("erase-finished");
        Ok(true)
    }

    /// Fills `portion`. Returns true if it holds all that is left.
    fn fill(&mut self, context: &Context, portion: &mut Portion) -> Result<bool, StoreError> {
        let database = context.fixed.borrow_owner();
        let families = self.generation.families();
        let removal = &self.waiting.removal;
        while let Some(prefix) = removal.prefixes().get(self.at.target) {
            let mut options = ReadOptions::default();
            options.fill_cache(false);
            options.set_iterate_lower_bound(prefix.as_bytes().max(&self.at.from));
            if let Some(end) = successor(prefix.as_bytes()) {
                options.set_iterate_upper_bound(end);
            }
            let mut iterator = database.db.raw_iterator_cf_opt(&families.state, options);
            iterator.seek_to_first();
            while let Some((key, record)) = iterator.item() {
                if portion.is_full() {
                    self.at.from = key.to_vec();
                    return Ok(false);
                }
                let visited =
                    name_in(key).and_then(|name| portion.visit(families, removal, name, record));
                database.decoded(visited)?;
                iterator.next();
            }
            database.read(iterator.status())?;
            self.at.target += 1;
            self.at.from.clear();
        }
        let prefix_count = removal.prefixes().len();
        while self.at.target - prefix_count < removal.list_count() {
            for name in removal.names_from(self.at.target - prefix_count, &self.at.from) {
                if portion.is_full() {
                    self.at.from = name.into();
                    return Ok(false);
                }
                let found = database.db.get_pinned_cf(&families.state, &name);
                match database.read(found)? {
                    Some(record) => {
                        database.decoded(portion.visit(families, removal, &name, &record))?
                    }
                    None => portion.visited_count += 1,
                }
            }
            self.at.target += 1;
            self.at.from.clear();
        }
        Ok(true)
    }
}

/// Handle of the eraser thread. Dropping it ends the thread; the rest is erased after the next start.
pub(super) struct Eraser {
    signal: Arc<Signal>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

/// Wakes the thread.
#[derive(Default)]
pub(super) struct Signal {
    state: Mutex<Wanted>,
    changed: Condvar,
}

#[derive(Default)]
struct Wanted {
    work: bool,
    stop: bool,
}

impl Eraser {
    pub(super) fn start(context: Context) -> Result<Self, StoreError> {
        let signal = Arc::clone(&context.fixed.borrow_owner().compactions.signal);
        let path = context.fixed.borrow_owner().path.clone();
        let work = Arc::clone(&signal);
        let thread = thread::Builder::new()
            .name("eraser".to_owned())
            .spawn(move || work.run(&context))
            .map_err(at(&path))?;
        let eraser = Self {
            signal,
            thread: Mutex::new(Some(thread)),
        };
        // Removals may be left from before.
        eraser.wake();
        Ok(eraser)
    }

    /// Tells the thread that there is something to erase.
    pub(super) fn wake(&self) {
        self.signal.wake();
    }

    /// Tells the thread to begin nothing more.
    pub(super) fn begin_to_stop(&self) {
        self.signal.state.lock().stop = true;
        self.signal.changed.notify_one();
    }

    /// Ends the thread between two batches.
    pub(super) fn stop(&self) {
        self.begin_to_stop();
        if let Some(thread) = self.thread.lock().take()
            && thread.join().is_err()
        {
            tracing::error!("the thread that erases removed entries panicked");
        }
    }
}

impl Drop for Eraser {
    fn drop(&mut self) {
        self.stop();
    }
}

impl Signal {
    pub(super) fn wake(&self) {
        self.state.lock().work = true;
        self.changed.notify_one();
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.state.lock().stop
    }

    fn run(&self, context: &Context) {
        let database = context.fixed.borrow_owner();
        database.compactions.merge_small_tables(database);
        let mut pause = None;
        while self.wait(pause) {
            while let Some(mut task) = context.task(Removals::first) {
                loop {
                    if !self.sleep(context.pause) {
                        return;
                    }
                    let finished = {
                        let _writer = context.writer.lock();
                        task.step(context)
                    };
                    match finished {
                        Ok(true) => break,
                        Ok(false) => {}
                        // The store has failed and has reported it.
                        Err(_) => return,
                    }
                }
                // Until the tombstones are gone, scans jump over them as they did over the hidden entries.
                context.compact();
                context.current.write().removals.finish(&task.waiting);
                tracing::debug!(before = %task.waiting.removal.before(), "a large removal is erased");
            }
            pause = context.compact();
        }
    }

    /// Waits for work, at most for `pause`. Returns false when the thread must stop.
    fn wait(&self, pause: Option<Duration>) -> bool {
        let mut wanted = self.state.lock();
        let is_idle = |wanted: &mut Wanted| !wanted.work && !wanted.stop;
        let pause = pause.unwrap_or(Duration::MAX);
        self.changed.wait_while_for(&mut wanted, is_idle, pause);
        wanted.work = false;
        !wanted.stop
    }

    /// Waits for all of `pause`. Returns false when the thread must stop.
    fn sleep(&self, pause: Duration) -> bool {
        let mut wanted = self.state.lock();
        self.changed
            .wait_while_for(&mut wanted, |wanted| !wanted.stop, pause);
        !wanted.stop
    }
}
