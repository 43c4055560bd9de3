//! The one thread that syncs for all writers.
//!
//! A writer puts a job into the queue. The thread takes all queued jobs, syncs once, and completes them in
//! order; jobs that arrive meanwhile wait for the next round. The number of writes per sync therefore grows
//! with the load, and no job waits much longer than two syncs.
//!
//! Writers that were answered together come back almost together. The first would begin a sync alone, and the others would
//! wait for two. So on a slow disk, and only while writes overlap, the thread pauses briefly before it syncs.
//!
//! A writer with nothing else to do meanwhile may take a [`Turn`] and sync on its own thread, if no other thread
//! syncs and no job waits. This saves two hand-overs between threads. Jobs that arrive during a turn are the
//! thread's, as always.

use std::ops::Range;
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use super::compactions::clock;
use super::data_dir::at;
use super::database::Fixed;
use super::health::Health;
use super::lost_writes::SyncRecord;
use super::synced::{ForLog, Notes};
use crate::crash::crash_point;
use crate::error::StoreError;
use crate::store::log::SyncDone;

/// The pause before a sync is the time of the last one divided by this, within these limits. A shorter one is left out.
const PAUSE_DIVISOR: u32 = 20;
const PAUSE_MIN: Duration = Duration::from_micros(400);
const PAUSE_MAX: Duration = Duration::from_millis(5);

/// The work to do after the next sync.
pub(super) enum Job {
    /// No work; the job only causes a sync.
    Nothing,
    /// Calls the writer back.
    Tell(SyncDone),
    /// Deletes the tables of the log that hold only keys in this range, which are purged.
    DropLogTables(Range<[u8; 8]>),
}

/// Handle of the sync thread. Dropping it completes the queued jobs.
pub(super) struct Syncer {
    queue: Arc<Queue>,
    /// Locked only by the thread for which [`Jobs::is_busy`] is set, so nobody ever waits for it.
    worker: Arc<Mutex<Worker>>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

struct Queue {
    jobs: Mutex<Jobs>,
    changed: Condvar,
    sync_count: AtomicU64,
}

#[derive(Default)]
struct Jobs {
    waiting: Vec<Job>,
    /// True while a thread syncs and completes jobs: the sync thread, or one that has a [`Turn`].
    is_busy: bool,
    /// The time at which the note of what is durable is settled, unless a sync comes first. `None` if it is settled.
    settles_at: Option<Instant>,
    /// True if the note is settled before any other work.
    is_note_due: bool,
    closing: bool,
}

impl Jobs {
    /// Takes the next work of the sync thread. Returns `None` if there is none.
    fn take(&mut self) -> Option<Taken> {
        let taken = if self.is_note_due {
            Taken::Note
        } else if !self.waiting.is_empty() {
            Taken::Jobs(std::mem::take(&mut self.waiting))
        } else if self.closing {
            Taken::End
        } else {
            return None;
        };
        self.is_busy = true;
        Some(taken)
    }

    /// Returns true if no thread syncs or has a reason to.
    fn are_done(&self) -> bool {
        !self.is_busy && !self.closing && self.waiting.is_empty() && !self.is_note_due
    }
}

impl Queue {
    /// Waits until there is work for the sync thread and no other thread syncs.
    fn take(&self) -> Taken {
        let mut jobs = self.jobs.lock();
        loop {
            if !jobs.is_busy
                && let Some(taken) = jobs.take()
            {
                return taken;
            }
            match jobs.settles_at {
                Some(at) if clock() < at => _ = self.changed.wait_until(&mut jobs, at),
                Some(_) if jobs.are_done() => {
                    jobs.is_busy = true;
                    return Taken::Note;
                }
                _ => {
                    // The end of a turn sets a new time.
                    jobs.settles_at = None;
                    self.changed.wait(&mut jobs);
                }
            }
        }
    }

    /// Lets other threads sync again. Wakes the sync thread if it has work, or must look after the note earlier than
    /// it knows.
    fn release(&self, settles_after: Option<Duration>) {
        let mut jobs = self.jobs.lock();
        jobs.is_busy = false;
        jobs.is_note_due = settles_after == Some(Duration::ZERO);
        let settles_at = settles_after.map(|idle| clock() + idle);
        let known = std::mem::replace(&mut jobs.settles_at, settles_at);
        let is_news = settles_at.is_some_and(|at| known.is_none_or(|known| at < known));
        if is_news || jobs.closing || !jobs.waiting.is_empty() {
            self.changed.notify_one();
        }
    }
}

impl Syncer {
    pub(super) fn start(
        fixed: Arc<Fixed>,
        record: Option<PathBuf>,
        for_log: ForLog,
    ) -> Result<Self, StoreError> {
        let queue = Arc::new(Queue {
            jobs: Mutex::default(),
            changed: Condvar::new(),
            sync_count: AtomicU64::new(0),
        });
        let path = fixed.borrow_owner().path.clone();
        let notes = match fixed.borrow_owner() {
            database if database.in_memory() => None,
            database => Some(Notes::open(&path, database.db.path(), for_log)?),
        };
        let guard = EndGuard {
            queue: Arc::clone(&queue),
            health: fixed.borrow_owner().health.clone(),
        };
        let worker = Arc::new(Mutex::new(Worker {
            queue: Arc::clone(&queue),
            notes,
            record: record.and_then(|file| SyncRecord::new(&fixed, file)),
            fixed,
        }));
        let shared = Arc::clone(&worker);
        let thread = thread::Builder::new()
            .name("log-sync".to_owned())
            .spawn(move || run(&guard, &shared))
            .map_err(at(&path))?;
        Ok(Self {
            queue,
            worker,
            thread: Mutex::new(Some(thread)),
        })
    }

    /// Queues a job. It is completed exactly once, after a sync that began later. Fails once the thread is to
    /// end.
    pub(super) fn push(&self, job: Job) -> Result<(), StoreError> {
        let mut jobs = self.queue.jobs.lock();
        if jobs.closing {
            return Err(StoreError::Stopped {
                reason: "it was closed".into(),
            });
        }
        jobs.waiting.push(job);
        // A thread that is busy looks at the queue afterwards.
        if jobs.waiting.len() == 1 && !jobs.is_busy {
            self.queue.changed.notify_one();
        }
        Ok(())
    }

    /// Lets the calling thread sync. Returns `None` if another thread does so, or has a reason to.
    pub(super) fn turn(&self) -> Option<Turn<'_>> {
        let mut jobs = self.queue.jobs.lock();
        if !jobs.are_done() {
            return None;
        }
        jobs.is_busy = true;
        Some(Turn(self))
    }

    /// Blocks until all earlier writes are durable.
    pub(super) fn sync(&self) -> Result<(), StoreError> {
        let (tell, told) = mpsc::sync_channel(1);
        self.push(Job::Tell(Box::new(move |result| {
            // The receiver waits below.
            let _ = tell.send(result);
        })))?;
        told.recv().unwrap_or_else(|_| {
            Err(StoreError::Stopped {
                reason: "its sync thread ended".into(),
            })
        })
    }

    /// Counts a sync that needed no work.
    pub(super) fn count(&self) {
        self.queue.sync_count.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn sync_count(&self) -> u64 {
        self.queue.sync_count.load(Ordering::Relaxed)
    }

    pub(super) fn waiting_count(&self) -> u64 {
        self.queue.jobs.lock().waiting.len() as u64
    }

    /// Completes the queued jobs and ends the thread.
    pub(super) fn stop(&self) {
        self.queue.jobs.lock().closing = true;
        self.queue.changed.notify_one();
        let Some(thread) = self.thread.lock().take() else {
            return;
        };
        // A callback may hold the last handle of the store, and the thread cannot wait for itself.
        if thread.thread().id() != thread::current().id() && thread.join().is_err() {
            tracing::error!("the sync thread panicked");
        }
    }
}

impl Drop for Syncer {
    fn drop(&mut self) {
        self.stop();
    }
}

/// The right to sync on the calling thread. Jobs that are pushed meanwhile wait until it is dropped.
pub(super) struct Turn<'a>(&'a Syncer);

impl Turn<'_> {
    /// Syncs, then calls `done`. Blocks for the time of a sync.
    pub(super) fn tell(self, done: SyncDone) {
        let mut worker = self.0.worker.lock();
        let health = worker.fixed.borrow_owner().health.clone();
        let work = AssertUnwindSafe(|| worker.sync_for([Job::Tell(done)]));
        if std::panic::catch_unwind(work).is_err() {
            health.fail("a callback of a write panicked");
        }
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let settles_after = self.0.worker.lock().settles_after();
        self.0.queue.release(settles_after);
    }
}

/// The next work of the sync thread.
enum Taken {
    Jobs(Vec<Job>),
    /// The note of what is durable is to be settled: it is due, or there was no sync for a while.
    Note,
    End,
}

/// Runs the sync thread until it is to end.
fn run(guard: &EndGuard, worker: &Mutex<Worker>) {
    let mut pause = None;
    loop {
        let taken = guard.queue.take();
        let mut worker = worker.lock();
        match taken {
            Taken::Jobs(mut jobs) => {
                if let Some(pause) = pause {
                    thread::sleep(pause);
                    jobs.append(&mut guard.queue.jobs.lock().waiting);
                }
                let (began, count) = (clock(), jobs.len());
                worker.sync_for(jobs);
                let count = count + guard.queue.jobs.lock().waiting.len();
                pause = pause_after(began.elapsed(), count);
            }
            Taken::Note => worker.settle(),
            Taken::End => {
                // Writes without a job, such as batches of the state, become durable with a clean end.
                if worker.sync().is_ok() {
                    worker.settle();
                }
                return;
            }
        }
        let settles_after = worker.settles_after();
        drop(worker);
        guard.queue.release(settles_after);
    }
}

/// Returns the pause that follows a sync of `duration`, which so many jobs have shared or just missed.
fn pause_after(duration: Duration, job_count: usize) -> Option<Duration> {
    let pause = (duration / PAUSE_DIVISOR).min(PAUSE_MAX);
    (job_count > 1 && pause >= PAUSE_MIN).then_some(pause)
}

struct Worker {
    queue: Arc<Queue>,
    /// `None` for a database in memory.
    notes: Option<Notes>,
    record: Option<SyncRecord>,
    fixed: Arc<Fixed>,
}

impl Worker {
    /// Syncs once, then completes `jobs` in order.
    fn sync_for(&mut self, jobs: impl IntoIterator<Item = Job>) {
        crash_point("sync");
        let result = self.sync();
        crash_point("synced");
        for job in jobs {
            self.complete(job, &result);
        }
        crash_point("sync-told");
    }

    /// Returns the idle time after which the note is settled: zero if it is due, `None` if it is settled or the store has
    /// failed.
    fn settles_after(&self) -> Option<Duration> {
        self.fixed.borrow_owner().health.check().ok()?;
        let notes = self.notes.as_ref()?;
        if notes.is_due() {
            return Some(Duration::ZERO);
        }
        notes.idle_max()
    }

    /// Syncs the note of what is durable.
    fn settle(&mut self) {
        let health = &self.fixed.borrow_owner().health;
        let Some(notes) = &mut self.notes else {
            return;
        };
        match notes.settle() {
            Ok(()) => {
                if let Some(record) = &self.record {
                    record.after_settling();
                }
            }
            // The note is on the disk of the log, so the log cannot be trusted either.
            Err(error) => health.fail(&error.to_string()),
        }
    }

    fn sync(&mut self) -> Result<(), StoreError> {
        let database = self.fixed.borrow_owner();
        if let Some(notes) = &mut self.notes {
            let end = notes.before_sync(database.db.latest_sequence_number());
            if let Some(record) = &mut self.record {
                record.before_sync(end);
            }
        }
        let began = clock();
        database.sync().and_then(|()| database.health.check())?;
        let duration = began.elapsed();
        // The note must never be ahead of the record, to which a test cuts the logs.
        if let Some(record) = &mut self.record {
            record.after_sync();
        }
        if let Some(notes) = &mut self.notes
            && let Err(error) = notes.after_sync(duration)
        {
            // The note is on the disk of the log, so the log cannot be trusted either.
            database.health.fail(&error.to_string());
            return Err(error);
        }
        self.queue.sync_count.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    fn complete(&self, job: Job, result: &Result<(), StoreError>) {
        let database = self.fixed.borrow_owner();
        match job {
            Job::Nothing => {}
            Job::Tell(done) => match result {
                Ok(()) => done(Ok(())),
                Err(error) => done(Err(StoreError::Stopped {
                    reason: error.to_string().into(),
                })),
            },
            Job::DropLogTables(keys) => {
                let family = &self.fixed.borrow_dependent().log;
                if result.is_ok()
                    && let Err(error) = database
                        .db
                        .delete_file_in_range_cf(family, keys.start, keys.end)
                {
                    // Compaction deletes the same files later.
                    tracing::warn!(%error, "cannot drop tables of purged log entries");
                }
                crash_point("purge-dropped");
            }
        }
    }
}

/// Releases the waiting callers when the thread ends. A callback that panics ends the thread, and nothing would
/// ever become durable again.
struct EndGuard {
    queue: Arc<Queue>,
    health: Health,
}

impl Drop for EndGuard {
    fn drop(&mut self) {
        if thread::panicking() {
            self.health.fail("the sync thread panicked");
        }
        let mut jobs = self.queue.jobs.lock();
        jobs.closing = true;
        let forgotten = std::mem::take(&mut jobs.waiting);
        drop(jobs);
        // Dropping a callback releases the caller that waits in `Syncer::sync`.
        drop(forgotten);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_note_waits_for_the_idle_time_of_the_last_sync() {
        let queue = Queue {
            jobs: Mutex::default(),
            changed: Condvar::new(),
            sync_count: AtomicU64::new(0),
        };
        let idle = Duration::from_millis(100);
        queue.release(Some(Duration::from_secs(120)));
        thread::scope(|scope| {
            let taken = scope.spawn(|| (queue.take(), clock()));
            thread::sleep(idle);
            let synced = clock();
            queue.release(Some(idle));
            let (taken, at) = taken.join().unwrap();
            assert!(matches!(taken, Taken::Note));
            assert!((idle..Duration::from_secs(100)).contains(&(at - synced)));
        });
    }

    #[test]
    fn only_overlapping_writes_on_a_slow_disk_cause_a_pause() {
        let millis = Duration::from_millis;
        for (sync, count, pause) in [
            (40, 1, None),
            (5, 9, None),
            (40, 2, Some(2)),
            (9000, 2, Some(5)),
        ] {
            assert_eq!(pause_after(millis(sync), count), pause.map(millis));
        }
    }
}
