//! Snapshots of the whole registry on a schedule, each verified after it is written.
//!
//! A file appears under its name only when it is complete, synced and read back. The node keeps the newest ones of its
//! own and touches no others, so that several nodes of a cluster can share a directory. The work is spread over time, so
//! that lookups hardly notice it. Failures and overdue snapshots are alarms, and the next attempt comes soon.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use hearth_raft::offline::OfflineError;
use hearth_raft::{DiskLimits, Replica};
use hearth_storage::DiskSpace;
use hearth_wire::snapshot::Section;
use parking_lot::Mutex;
use serde_json::{Map, Value};
use tokio::sync::watch;

use crate::config::BackupConfig;
use crate::snapshot_file::{SaveError, Sections, SnapshotBytes};

/// The source of the alarms.
const SOURCE: &str = "backups";

/// Permissions of the files, and of the directory if it is created here. They hold every name.
const FILE_MODE: u32 = 0o600;
const DIR_MODE: u32 = 0o700;

/// Beginning of the name of each file. That of an incomplete one has a dot in front.
const PREFIX: &str = "hearth-";

/// Number of bytes that are made at once.
const PIECE_LEN: usize = 512 << 10;
/// Number of bytes after which the file is synced. A sync of the whole file at its end would delay those of the log.
const SYNC_LEN: usize = 8 << 20;
/// The pause after each piece, in multiples of the time that the piece took, and the longest one.
const PAUSE_FACTOR: u32 = 9;
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// The longest time until the next attempt after a failure.
const RETRY_INTERVAL_MAX: Duration = Duration::from_secs(300);
/// The longest random delay before the first snapshot of a process: nodes are often started together.
const JITTER_MAX: Duration = Duration::from_secs(10);
/// Interval at which a snapshot under way is checked for being overdue.
const LOOK_INTERVAL: Duration = Duration::from_secs(30);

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
        "another server with node id {node_id} saves its snapshots to {}, and each would remove those of the other; \
         give each its own directory (--snapshot-dir)",
        dir.display()
    )]
    Taken { dir: PathBuf, node_id: u64 },
    #[error(
        "no majority confirms that this node is up to date, and {} has its state already; see nsctl cluster health",
        newest.display()
    )]
    Unconfirmed { newest: PathBuf },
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
        io::ErrorKind::ReadOnlyFilesystem => "mount the disk writable, or choose another directory",
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            "free some space there, or keep fewer snapshots (--snapshot-keep)"
        }
        _ => "check the disk, or choose another directory (--snapshot-dir)",
    }
}

/// Saves snapshots until `stopped` turns true. The schedule continues from the newest file in the directory.
pub(crate) async fn keep(
    config: BackupConfig,
    replica: Replica,
    mut stopped: watch::Receiver<bool>,
) {
    let folder = Folder {
        dir: config.dir,
        node_id: replica.node_id(),
        lock: Arc::default(),
    };
    let started = SystemTime::now();
    let mut backups = Backups {
        folder: folder.clone(),
        every: config.every,
        keep_count: config.keep_count,
        replica,
        started,
        latest: None,
        failure: None,
    };
    let opened = tokio::select! {
        _ = stopped.wait_for(|&stops| stops) => return,
        opened = backups.attend(off_reactor(move || folder.open(started))) => opened,
    };
    // An error shows again in the first snapshot, which reports it.
    backups.latest = opened.unwrap_or_default();
    let mut wait = first_wait(backups.latest, started, backups.every);
    loop {
        tokio::select! {
            _ = stopped.wait_for(|&stops| stops) => return,
            () = tokio::time::sleep(wait) => {}
        }
        let begun = Instant::now();
        let taken = SystemTime::now();
        let saved = backups.save(taken, &mut stopped).await;
        wait = match backups.end(taken, saved) {
            true => backups.every.saturating_sub(begun.elapsed()),
            false => backups.every.min(RETRY_INTERVAL_MAX),
        };
    }
}

/// Returns the time until the first snapshot of this process. `latest` is the time of the newest file.
fn first_wait(latest: Option<SystemTime>, now: SystemTime, every: Duration) -> Duration {
    let age = latest.map(|latest| now.duration_since(latest).unwrap_or_default());
    let due = age.map_or(Duration::ZERO, |age| every.saturating_sub(age));
    due + (every / 10).min(JITTER_MAX).mul_f64(rand::random())
}

/// The schedule of a node, and what has become of it.
struct Backups {
    folder: Folder,
    every: Duration,
    keep_count: usize,
    replica: Replica,
    started: SystemTime,
    /// The time of the newest complete snapshot.
    latest: Option<SystemTime>,
    /// The error of the last attempt.
    failure: Option<String>,
}

impl Backups {
    /// Saves one snapshot and returns its path.
    async fn save(
        &self,
        taken: SystemTime,
        stopped: &mut watch::Receiver<bool>,
    ) -> Result<PathBuf, BackupError> {
        let (bytes, about) = tokio::select! {
            _ = stopped.wait_for(|&stops| stops) => return Err(BackupError::Stopped),
            begun = SnapshotBytes::begin(&self.replica) => begun?,
        };
        let (folder, keep_count, stopped) = (self.folder.clone(), self.keep_count, stopped.clone());
        let work = move || {
            folder.check_progress(taken, &about)?;
            let pace = Pace { stopped };
            folder.save(taken, bytes, keep_count, &pace)
        };
        // The state on disk is in use until this work has noticed that the node stops.
        self.attend(off_reactor(work)).await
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
        let failure = match saved {
            Ok(path) => {
                tracing::info!(file = %path.display(), "a snapshot was saved and verified");
                self.latest = Some(taken);
                None
            }
            Err(BackupError::Stopped) => return false,
            Err(error) => Some(error.to_string()),
        };
        if let Some(reason) = &failure
            && self.failure != failure
        {
            tracing::error!(reason, "no snapshot could be saved");
        }
        self.failure = failure;
        self.report();
        self.failure.is_none()
    }

    fn report(&self) {
        self.replica
            .set_alarms(SOURCE, self.alarms(SystemTime::now()));
    }

    fn alarms(&self, now: SystemTime) -> Vec<String> {
        let failure = self.failure.iter();
        let failure = failure.map(|reason| format!("no snapshot could be saved: {reason}"));
        failure
            .chain(overdue(self.latest, self.started, now, self.every))
            .collect()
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

/// The directory of the snapshots, in which the files of one node are its own.
#[derive(Debug, Clone)]
struct Folder {
    dir: PathBuf,
    node_id: u64,
    /// The locked file of [`Self::claim`].
    lock: Arc<Mutex<Option<File>>>,
}

impl Folder {
    /// Creates the directory if its parent exists, and returns the time of the newest complete snapshot.
    fn open(&self, now: SystemTime) -> Result<Option<SystemTime>, BackupError> {
        // An error shows again in the first snapshot, which reports it.
        let _ = fs::DirBuilder::new().mode(DIR_MODE).create(&self.dir);
        self.claim()?;
        Ok(self.saved(now).last().map(|(time, _)| (*time).min(now)))
    }

    /// Keeps away other servers with this node id, as all have that run alone: they would take the files of this one for
    /// their own. Then removes incomplete files, which a crash has left.
    fn claim(&self) -> Result<(), BackupError> {
        let mut lock = self.lock.lock();
        // The directory may be another one by now, such as that of a disk that was mounted since.
        *lock = None;
        let file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(false)
            .mode(FILE_MODE)
            .open(self.dir.join(format!(".{PREFIX}node{}.lock", self.node_id)));
        // Other errors do not matter: some file systems have no locks, and if nothing can be written, the snapshot fails.
        if let Ok(file) = file {
            if matches!(file.try_lock(), Err(TryLockError::WouldBlock)) {
                let (dir, node_id) = (self.dir.clone(), self.node_id);
                return Err(BackupError::Taken { dir, node_id });
            }
            *lock = Some(file);
        }
        for name in self.names() {
            if name
                .strip_prefix('.')
                .and_then(|name| self.time_of(name))
                .is_some()
            {
                let _ = fs::remove_file(self.dir.join(name));
            }
        }
        Ok(())
    }

    /// Refuses a further copy of a state that no majority confirms. A node that is cut off would otherwise replace all
    /// older snapshots by such copies, and pass them off as recent. `about` describes the state.
    fn check_progress(
        &self,
        now: SystemTime,
        about: &Map<String, Value>,
    ) -> Result<(), BackupError> {
        if about.get("confirmed") == Some(&Value::Bool(false))
            && let Some((_, newest)) = self.saved(now).pop()
            && let Some(saved) = description(&newest)
            && saved.get("state_hash") == about.get("state_hash")
        {
            return Err(BackupError::Unconfirmed { newest });
        }
        Ok(())
    }

    /// Writes, verifies and names a snapshot, and removes old ones.
    fn save(
        &self,
        taken: SystemTime,
        bytes: SnapshotBytes,
        keep_count: usize,
        pace: &Pace,
    ) -> Result<PathBuf, BackupError> {
        self.claim()?;
        let last = self.saved(taken).pop();
        let last_len = last.and_then(|(_, path)| Some(fs::metadata(path).ok()?.len()));
        self.check_room(last_len.unwrap_or_default())?;
        let name = self.name_at(taken);
        let draft = Draft(self.dir.join(format!(".{name}")));
        self.write(&draft.0, bytes, pace)?;
        verify(&draft.0, pace)?;
        let path = self.dir.join(name);
        fs::rename(&draft.0, &path)
            .and_then(|()| sync_dir(&self.dir))
            .map_err(|source| self.failure(source))?;
        self.remove_old(taken, keep_count);
        Ok(path)
    }

    fn write(&self, path: &Path, mut bytes: SnapshotBytes, pace: &Pace) -> Result<(), BackupError> {
        let file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(FILE_MODE)
            .open(path);
        let mut file = file.map_err(|source| self.failure(source))?;
        let mut unsynced_len = 0;
        loop {
            let began = Instant::now();
            let piece = bytes.piece(PIECE_LEN)?;
            if piece.is_empty() {
                return file.sync_all().map_err(|source| self.failure(source));
            }
            let mut written = file.write_all(&piece);
            unsynced_len += piece.len();
            if unsynced_len >= SYNC_LEN {
                unsynced_len = 0;
                written = written.and_then(|()| file.sync_data());
                self.check_room(0)?;
            }
            written.map_err(|source| self.failure(source))?;
            pace.pause(began)?;
        }
    }

    /// Checks that `needed` bytes leave the disk as much room as a node wants for its data, which may be there, too.
    fn check_room(&self, needed: u64) -> Result<(), BackupError> {
        let space = DiskSpace::of(&self.dir).map_err(|source| self.failure(source))?;
        let limits = DiskLimits::default();
        let reserve = limits
            .low_len_max
            .min(space.total / 100 * limits.low_percent);
        if space.free >= reserve.saturating_add(needed) {
            return Ok(());
        }
        Err(BackupError::NearlyFull {
            dir: self.dir.clone(),
            free: space.free,
            needed,
            reserve,
        })
    }

    fn remove_old(&self, now: SystemTime, keep_count: usize) {
        let saved = self.saved(now);
        let old_count = saved.len().saturating_sub(keep_count);
        for (_, path) in saved.into_iter().take(old_count) {
            if let Err(error) = fs::remove_file(&path) {
                tracing::warn!(file = %path.display(), %error, "cannot remove an old snapshot");
            }
        }
    }

    /// Returns the complete snapshots of this node, the oldest first. Those from the future, which a wrong clock has left,
    /// count as the oldest.
    fn saved(&self, now: SystemTime) -> Vec<(SystemTime, PathBuf)> {
        let names = self.names().into_iter();
        let mut saved: Vec<_> = names
            .filter_map(|name| Some((self.time_of(&name)?, self.dir.join(name))))
            .collect();
        saved.sort_by_key(|(time, _)| (*time <= now, *time));
        saved
    }

    fn names(&self) -> Vec<String> {
        let entries = fs::read_dir(&self.dir).into_iter().flatten();
        entries
            .filter_map(|entry| entry.ok()?.file_name().into_string().ok())
            .collect()
    }

    /// Returns the name of a snapshot: `hearth-20260301T120000Z-node1.snapshot`.
    fn name_at(&self, time: SystemTime) -> String {
        let time = humantime::format_rfc3339_seconds(time).to_string();
        format!("{PREFIX}{}{}", time.replace(['-', ':'], ""), self.suffix())
    }

    /// Returns the time in a name. `None` if it is not the name of a snapshot of this node.
    fn time_of(&self, name: &str) -> Option<SystemTime> {
        let time = name.strip_prefix(PREFIX)?.strip_suffix(&self.suffix())?;
        let part = |from: usize, to: usize| time.get(from..to);
        let text = format!(
            "{}-{}-{}:{}:{}",
            part(0, 4)?,
            part(4, 6)?,
            part(6, 11)?,
            part(11, 13)?,
            time.get(13..)?
        );
        let time = humantime::parse_rfc3339(&text).ok()?;
        // A fraction of a second, for example, is not ours.
        (self.name_at(time) == name).then_some(time)
    }

    fn suffix(&self) -> String {
        format!("-node{}.snapshot", self.node_id)
    }

    fn failure(&self, source: io::Error) -> BackupError {
        let dir = self.dir.clone();
        BackupError::Io { dir, source }
    }
}

/// Makes the names in a directory durable. Some network file systems cannot, and call the request invalid.
fn sync_dir(dir: &Path) -> io::Result<()> {
    use io::ErrorKind::{InvalidInput, Unsupported};
    match File::open(dir)?.sync_all() {
        Err(error) if matches!(error.kind(), InvalidInput | Unsupported) => Ok(()),
        synced => synced,
    }
}

/// The path of an incomplete snapshot, which is removed when this is dropped. After a rename there is nothing to remove.
struct Draft(PathBuf);

impl Drop for Draft {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

/// Returns the description in a snapshot; `None` if it cannot be read.
fn description(path: &Path) -> Option<Map<String, Value>> {
    match Sections::open(path).ok()?.expect("description") {
        Ok(Section::About(json)) => serde_json::from_slice(&json).ok(),
        _ => None,
    }
}

/// Reads a snapshot as a restore does, with all of its checksums.
fn verify(path: &Path, pace: &Pace) -> Result<(), BackupError> {
    let mut sections = Sections::open(path)?;
    sections.expect("description")?;
    sections.expect("header")?;
    loop {
        let began = Instant::now();
        match sections.next() {
            Some(chunk) => drop(chunk?),
            None => return Ok(()),
        }
        pace.pause(began)?;
    }
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    fn folder(dir: &Path) -> Folder {
        Folder {
            dir: dir.to_owned(),
            node_id: 2,
            lock: Arc::default(),
        }
    }

    fn at(hours: u32) -> SystemTime {
        UNIX_EPOCH + HOUR * 24 * 365 * 56 + HOUR * hours
    }

    #[test]
    fn a_name_tells_time_and_node() {
        let folder = folder(Path::new("dir"));
        let name = folder.name_at(at(25));
        assert_eq!(name, "hearth-20251219T010000Z-node2.snapshot");
        assert_eq!(folder.time_of(&name), Some(at(25)));
        for other in [
            "hearth-20251219T010000Z-node12.snapshot",
            "hearth-20251219T010000Z.snapshot",
            "hearth-2025-12-19-node2.snapshot",
            "hearth-üüüüüüüü-node2.snapshot",
            "hearth-20251219T010000.5Z-node2.snapshot",
            ".hearth-20251219T010000Z-node2.snapshot",
            "names.snap",
        ] {
            assert_eq!(folder.time_of(other), None, "{other}");
        }
    }

    #[test]
    fn only_old_snapshots_of_this_node_go() {
        let dir = tempfile::tempdir().unwrap();
        let folder = folder(dir.path());
        let put = |name: &str| fs::write(dir.path().join(name), "").unwrap();
        // A clock that was wrong has left a file from the future.
        for hours in [1, 2, 3, 4, 1000] {
            put(&folder.name_at(at(hours)));
        }
        put("hearth-20200101T000000Z-node1.snapshot");
        put("notes");
        put(&format!(".{}", folder.name_at(at(4))));
        assert_eq!(folder.open(at(5)).unwrap(), Some(at(4)));
        folder.remove_old(at(5), 2);
        let mut names = folder.names();
        names.sort_unstable();
        let expected = [
            ".hearth-node2.lock".to_owned(),
            "hearth-20200101T000000Z-node1.snapshot".to_owned(),
            folder.name_at(at(3)),
            folder.name_at(at(4)),
            "notes".to_owned(),
        ];
        assert_eq!(names, expected);
    }

    #[test]
    fn servers_with_the_same_id_do_not_share_a_directory() {
        let dir = tempfile::tempdir().unwrap();
        let (first, second) = (folder(dir.path()), folder(dir.path()));
        first.claim().unwrap();
        let draft = dir.path().join(format!(".{}", first.name_at(at(1))));
        fs::write(&draft, "").unwrap();
        let error = second.claim().unwrap_err().to_string();
        assert!(error.contains("another server with node id 2"), "{error}");
        assert!(draft.exists());
        let other = Folder {
            node_id: 3,
            ..folder(dir.path())
        };
        other.claim().unwrap();
        drop(first);
        second.claim().unwrap();
        assert!(!draft.exists());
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
