//! Snapshots of the whole registry on a schedule, each verified after it is written.
//!
//! A file appears under its name only when it is complete, synced and read back, and a majority has confirmed its state.
//! The node keeps the newest ones of its own and touches no others, so that several nodes of a cluster can share a
//! directory. The work is spread over time, so that lookups hardly notice it. Failures and overdue snapshots are alarms,
//! and the next attempt comes soon.
//!
//! This file has the schedule and the alarms. `folder` has the files, `retention` decides which of them stay, and `loss`
//! notices a registry that has begun without the names of its predecessor.

mod early;
mod folder;
mod loss;
mod retention;

use std::io;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use hearth_raft::Replica;
use hearth_raft::offline::OfflineError;
use hearth_storage::{Answer, EventId, Query};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::watch;

use self::early::Early;
use self::folder::Folder;
use self::loss::{Loss, LossWatch};
use crate::config::{BackupConfig, NodeConfig, StorageLocation};
use crate::service::cluster::snapshot_file::{SaveError, SnapshotBytes};

/// The source of the alarms.
const SOURCE: &str = "backups";

/// The pause after each piece, in multiples of the time that the piece took, and the longest one.
const PAUSE_FACTOR: u32 = 9;
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// The longest time until the next attempt after a failure.
const RETRY_INTERVAL_MAX: Duration = Duration::from_secs(300);
/// The time until the next attempt of a node without a majority.
const UNCONFIRMED_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The longest random delay before the first snapshot of a process: nodes are often started together.
const JITTER_MAX: Duration = Duration::from_secs(10);
/// Interval at which a snapshot under way is checked for being overdue.
const LOOK_INTERVAL: Duration = Duration::from_secs(30);
/// Interval at which the node checks whether the alarm about missing names has ended.
const LOSS_LOOK_INTERVAL: Duration = Duration::from_secs(2);

/// The reason why there is no new snapshot.
#[derive(Debug, thiserror::Error)]
enum BackupError {
    #[error("{}: {source}; {}", dir.display(), remedy(source))]
    Io { dir: PathBuf, source: io::Error },
    #[error(
        "{} has {} MiB free, and a snapshot needs {} MiB and leaves {} MiB; free some space there, or keep fewer \
         snapshots (--snapshot-keep)",
        dir.display(), free >> 20, (needed >> 20) + 1, reserve >> 20
    )]
    NearlyFull {
        dir: PathBuf,
        free: u64,
        needed: u64,
        reserve: u64,
    },
    #[error(
        "another server with node id {node_id} saves its snapshots to {}, and each would remove the other's snapshots; \
         give each its own directory (--snapshot-dir)",
        dir.display()
    )]
    Taken { dir: PathBuf, node_id: u64 },
    #[error("no majority confirms that this node is up to date")]
    Unconfirmed,
    #[error("the registry is empty, and its snapshot would pass for the newest backup")]
    Empty,
    #[error("the registry cannot be read: {0}")]
    Unreadable(#[from] SaveError),
    #[error("the file was written and cannot be read back: {0}; check the disk")]
    Unfit(#[from] OfflineError),
    #[error("the work was interrupted: {0}")]
    Interrupted(String),
    #[error("the node stops")]
    Stopped,
}

/// Returns the next step of an operator after an error of the operating system.
fn remedy(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => {
            "create the directory, or mount its disk again"
        }
        io::ErrorKind::PermissionDenied => "make the directory writable for the user of hearthd",
        io::ErrorKind::ReadOnlyFilesystem => {
            "under systemd, name the directory in ReadWritePaths= (systemctl edit hearthd); otherwise mount the disk writable"
        }
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            "free some space there, or keep fewer snapshots (--snapshot-keep)"
        }
        _ => "check the disk, or choose another directory (--snapshot-dir)",
    }
}

/// Returns the task that saves snapshots until `stopped` turns true. The schedule continues from the newest file in the
/// directory. Must be called before clients are served, which would hide that the registry has begun empty.
pub(crate) fn keep(
    config: BackupConfig,
    node: &NodeConfig,
    replica: Replica,
    stopped: watch::Receiver<bool>,
) -> impl Future<Output = ()> + use<> {
    let has_data_dir = matches!(node.storage.location, StorageLocation::Rocks(_));
    let is_alone = node.cluster.peers.is_none();
    let folder = Folder::new(config.dir, replica.node_id(), !has_data_dir && !is_alone);
    // It fails only once the node stops.
    let registry = replica.cluster_id().unwrap_or_default();
    let watch = LossWatch::new(
        folder.note_path(),
        registry.clone(),
        name_count(&replica),
        !has_data_dir && is_alone,
    );
    let backups = Backups {
        shelf: Shelf {
            folder,
            keep_count: config.keep_count,
            registry,
            watch: Arc::new(Mutex::new(watch)),
        },
        every: config.every,
        replica,
        started: SystemTime::now(),
        anchor: (SystemTime::now(), Instant::now()),
        latest: None,
        early: Early::default(),
        seen: None,
        failure: None,
        loss: None,
        is_withheld: false,
    };
    backups.run(stopped)
}

/// Returns the number of names. A store that cannot answer ends the node, and raises no alarm here.
fn name_count(replica: &Replica) -> u64 {
    match replica.answer(&Query::Count) {
        Ok(Answer::Count(count)) => count,
        _ => u64::MAX,
    }
}

/// Returns the time until the first snapshot of this process. `latest` is the time of the newest file.
fn first_wait(latest: Option<SystemTime>, now: SystemTime, every: Duration) -> Duration {
    let age = latest.map(|latest| now.duration_since(latest).unwrap_or_default());
    let due = age.map_or(Duration::ZERO, |age| every.saturating_sub(age));
    due + (every / 10).min(JITTER_MAX).mul_f64(rand::random())
}

/// The directory together with the rules about its content. Its methods block.
#[derive(Clone)]
struct Shelf {
    folder: Folder,
    keep_count: usize,
    /// The cluster id of the running registry.
    registry: String,
    watch: Arc<Mutex<LossWatch>>,
}

impl Shelf {
    /// Removes the snapshots that need not stay, and returns the loss that the others show to a registry of `name_count`
    /// names. The directory must be claimed.
    fn tidy(&self, name_count: u64) -> Option<Loss> {
        let saved = self.folder.saved(SystemTime::now());
        let loss = self.watch.lock().look(&saved, name_count);
        let missed = loss.as_ref().map(|loss| loss.snapshot.registry.as_str());
        let surplus = retention::surplus(&saved, &self.registry, missed, self.keep_count);
        self.folder.remove(&surplus);
        loss
    }

    /// Logs the snapshots of other registries, and returns the time of the newest of all, and the extra schedule.
    fn survey(&self, now: SystemTime) -> (Option<SystemTime>, Early) {
        let saved = self.folder.saved(now);
        let mut others = saved.iter().filter(|saved| saved.registry != self.registry);
        if let Some(newest) = others.next_back() {
            tracing::warn!(
                count = others.count() + 1,
                newest = %newest.path.display(),
                names = newest.name_count,
                "found snapshots of an earlier registry (another cluster id); the last one with names stays"
            );
        }
        (
            saved.last().map(|newest| newest.time.min(now)),
            Early::after(&saved),
        )
    }
}

/// The schedule of a node, and what has become of it.
struct Backups {
    shelf: Shelf,
    every: Duration,
    replica: Replica,
    started: SystemTime,
    /// The start, or the beginning of the last snapshot that was saved, on both clocks. Ages are measured from here on the
    /// monotonic one, as the schedule is, so that setting the clock makes no snapshot overdue.
    anchor: (SystemTime, Instant),
    /// The time of the newest complete snapshot.
    latest: Option<SystemTime>,
    early: Early,
    /// The last change of the registry before the last attempt, or at the start.
    seen: Option<EventId>,
    /// The error of the last attempt.
    failure: Option<String>,
    /// The names that an earlier registry had, and this one lacks.
    loss: Option<Loss>,
    /// True if the last snapshot was left out because of `loss`.
    is_withheld: bool,
}

impl Backups {
    async fn run(mut self, mut stopped: watch::Receiver<bool>) {
        tokio::select! {
            _ = stopped.wait_for(|&stops| stops) => return,
            () = self.open() => {}
        }
        let mut wait = first_wait(self.latest, self.started, self.every);
        loop {
            tokio::select! {
                _ = stopped.wait_for(|&stops| stops) => return,
                () = self.rest(wait) => {}
            }
            let begun = Instant::now();
            let taken = SystemTime::now();
            self.seen = self.replica.latest_event().ok();
            let saved = self.save(taken, &mut stopped).await;
            if saved.is_ok() {
                self.anchor = (taken, begun);
            }
            let retry_interval = match saved {
                Err(BackupError::Unconfirmed) => UNCONFIRMED_RETRY_INTERVAL,
                _ => RETRY_INTERVAL_MAX,
            };
            wait = match self.end(taken, saved) {
                true => self.every.saturating_sub(begun.elapsed()),
                false => self.every.min(retry_interval),
            };
        }
    }

    async fn open(&mut self) {
        let (shelf, started) = (self.shelf.clone(), self.started);
        let open = move || shelf.folder.open().map(|()| shelf.survey(started));
        // An error shows again in the first snapshot, which reports it.
        (self.latest, self.early) = self.attend(off_reactor(open)).await.unwrap_or_default();
        // A restart alone is no reason to displace a snapshot with names.
        self.seen = self
            .replica
            .latest_event()
            .ok()
            .filter(|_| self.early.has_begun());
        let _ = self.tidy().await;
    }

    /// Waits until the next snapshot is due. The end of a loss makes it due: that snapshot keeps the next start from
    /// finding the loss again.
    async fn rest(&mut self, mut wait: Duration) {
        while self.loss.is_some() && wait > LOSS_LOOK_INTERVAL {
            let begun = Instant::now();
            tokio::time::sleep(LOSS_LOOK_INTERVAL).await;
            let _ = self.tidy().await;
            if self.loss.is_none() {
                return;
            }
            wait = wait.saturating_sub(begun.elapsed());
        }
        let _ = tokio::time::timeout(wait, self.early_turn()).await;
    }

    /// Resolves when a new registry has changed, and an extra snapshot is due.
    async fn early_turn(&self) {
        let is_well = self.failure.is_none() && self.loss.is_none();
        let Some(latest) = self
            .latest
            .filter(|it| is_well && self.early.gap(*it) < self.every)
        else {
            return std::future::pending().await;
        };
        let age = latest.elapsed().unwrap_or_default();
        tokio::time::sleep(self.early.gap(latest).saturating_sub(age)).await;
        loop {
            tokio::time::sleep(JITTER_MAX).await;
            if self.replica.is_ready() && self.replica.latest_event().ok() != self.seen {
                return;
            }
        }
    }

    /// Claims the directory, removes old snapshots, and reports a loss.
    async fn tidy(&mut self) -> Result<(), BackupError> {
        let (shelf, name_count) = (self.shelf.clone(), name_count(&self.replica));
        let tidy = move || shelf.folder.claim().map(|()| shelf.tidy(name_count));
        let loss = self.attend(off_reactor(tidy)).await?;
        if loss != self.loss {
            if let Some(loss) = &loss {
                tracing::error!("{loss}");
            }
            self.loss = loss;
            // Otherwise a snapshot follows at once, and its end is reported.
            if self.loss.is_some() {
                self.report();
            }
        }
        Ok(())
    }

    /// Saves one snapshot and returns its path.
    async fn save(
        &mut self,
        taken: SystemTime,
        stopped: &mut watch::Receiver<bool>,
    ) -> Result<PathBuf, BackupError> {
        let begin = async {
            // First, because the files that exceed the number may be what fills the disk.
            self.tidy().await?;
            Ok::<_, BackupError>(SnapshotBytes::begin(&self.replica).await?)
        };
        let (bytes, about) = tokio::select! {
            _ = stopped.wait_for(|&stops| stops) => return Err(BackupError::Stopped),
            begun = begin => begun?,
        };
        // Such a state would pass for the newest backup, and displace confirmed ones.
        if about.get("confirmed") != Some(&Value::Bool(true)) {
            return Err(BackupError::Unconfirmed);
        }
        let name_count = about.get("names").and_then(Value::as_u64).unwrap_or(0);
        if self.loss.is_some() && name_count == 0 {
            return Err(BackupError::Empty);
        }
        let (shelf, stopped) = (self.shelf.clone(), stopped.clone());
        let work = move || {
            let path = shelf.folder.save(taken, bytes, &Pace { stopped })?;
            Ok((path, shelf.tidy(name_count)))
        };
        // The state on disk is in use until this work has noticed that the node stops.
        let (path, loss) = self.attend(off_reactor(work)).await?;
        self.loss = loss;
        self.early.note(taken, name_count);
        Ok(path)
    }

    /// Waits for work in the directory, whose disk may never answer. Raises an alarm if a snapshot is overdue meanwhile.
    async fn attend<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        loop {
            tokio::select! {
                done = &mut work => return done,
                () = tokio::time::sleep(LOOK_INTERVAL) => self.report(),
            }
        }
    }

    /// Takes note of an attempt, in the log and in the alarms. Returns true if there is a new snapshot.
    fn end(&mut self, taken: SystemTime, saved: Result<PathBuf, BackupError>) -> bool {
        let is_saved = saved.is_ok();
        self.is_withheld = matches!(saved, Err(BackupError::Empty));
        let failure = match saved {
            Ok(path) => {
                tracing::info!(file = %path.display(), "a snapshot was saved and verified");
                self.latest = Some(taken);
                None
            }
            Err(BackupError::Stopped) => return false,
            // The alarm about the loss says so, or the cluster's health names the reason for the missing majority.
            Err(BackupError::Empty | BackupError::Unconfirmed) => None,
            Err(error) => Some(error.to_string()),
        };
        if let Some(reason) = &failure
            && self.failure != failure
        {
            tracing::error!(reason, "no snapshot could be saved");
        }
        self.failure = failure;
        self.report();
        is_saved
    }

    fn report(&self) {
        let now = self.anchor.0 + self.anchor.1.elapsed();
        self.replica.set_alarms(SOURCE, self.alarms(now));
    }

    fn alarms(&self, now: SystemTime) -> Vec<String> {
        let failure = self.failure.iter();
        let failure = failure.map(|reason| format!("no snapshot could be saved: {reason}"));
        let overdue = overdue(self.latest, self.started, now, self.every);
        let overdue = overdue.filter(|_| !self.is_withheld);
        let loss = self.loss.iter().map(Loss::to_string);
        loss.chain(failure).chain(overdue).collect()
    }
}

/// Returns an alarm if the newest snapshot is older than two intervals.
fn overdue(
    latest: Option<SystemTime>,
    started: SystemTime,
    now: SystemTime,
    every: Duration,
) -> Option<String> {
    let since = latest.unwrap_or(started);
    let age = now.duration_since(since).unwrap_or_default();
    if age <= every.saturating_mul(2) {
        return None;
    }
    let newest = match latest {
        Some(latest) => format!(
            "the newest scheduled snapshot is from {}",
            humantime::format_rfc3339_seconds(latest)
        ),
        None => "there is no scheduled snapshot yet".to_owned(),
    };
    Some(format!(
        "{newest}, and one is due every {}; until that works again, save one elsewhere with nsctl snapshot save",
        humantime::format_duration(every)
    ))
}

/// Runs `work` on a thread that may block.
async fn off_reactor<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, BackupError> + Send + 'static,
) -> Result<T, BackupError> {
    match tokio::task::spawn_blocking(work).await {
        Ok(done) => done,
        Err(error) => Err(BackupError::Interrupted(error.to_string())),
    }
}

/// Leaves most of the time to others, and notices that the node stops.
struct Pace {
    stopped: watch::Receiver<bool>,
}

impl Pace {
    /// Waits in proportion to the work since `began`.
    fn pause(&self, began: Instant) -> Result<(), BackupError> {
        thread::sleep(began.elapsed().saturating_mul(PAUSE_FACTOR).min(PAUSE_MAX));
        // Without a sender the node was dropped.
        if *self.stopped.borrow() || self.stopped.has_changed().is_err() {
            return Err(BackupError::Stopped);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    fn at(hours: u32) -> SystemTime {
        UNIX_EPOCH + HOUR * 24 * 365 * 56 + HOUR * hours
    }

    #[test]
    fn a_restart_continues_the_schedule() {
        let every = HOUR * 24;
        let wait = |latest| first_wait(latest, at(100), every);
        let about = |expected: Duration, found: Duration| {
            assert!(
                (expected..=expected + JITTER_MAX).contains(&found),
                "{found:?}, not {expected:?}"
            );
        };
        about(Duration::ZERO, wait(None));
        about(Duration::ZERO, wait(Some(at(10))));
        about(HOUR * 23, wait(Some(at(99))));
        // The clock was set back.
        about(every, wait(Some(at(500))));
    }

    #[test]
    fn a_snapshot_is_overdue_after_two_intervals() {
        let overdue = |latest, now| overdue(latest, at(10), at(now), HOUR);
        assert_eq!(overdue(None, 12), None);
        assert_eq!(overdue(Some(at(1)), 3), None);
        let text = overdue(Some(at(1)), 4).unwrap();
        assert!(
            text.contains("is from 2025-12-18T01:00:00Z") && text.contains("every 1h"),
            "{text}"
        );
        assert!(
            overdue(None, 13)
                .unwrap()
                .contains("no scheduled snapshot yet")
        );
        assert_eq!(overdue(Some(at(20)), 13), None);
    }
}
