//! The directory of the snapshots: the names of its files, the lock of each node, and the writing of one snapshot.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Read, Write};
use std::mem::DropGuard;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Instant, SystemTime};

use hearth_admin::snapshot::Section;
use hearth_platform::{
    Stamp, create_private_dir, open_with_mode, remove_file, rename, sync_folder,
};
use hearth_raft::DiskLimits;
use hearth_storage::DiskSpace;
use parking_lot::Mutex;
use serde_json::{Map, Value};

use super::retention::Saved;
use super::{BackupError, Pace};
use crate::service::cluster::snapshot_file::{Sections, SnapshotBytes};

/// Permissions of the files. They hold every name.
const FILE_MODE: u32 = 0o600;

/// Beginning of the name of each file. That of an incomplete one has a dot in front.
const PREFIX: &str = "hearth-";

/// Number of bytes that are made at once.
const PIECE_LEN: usize = 512 << 10;
/// Number of bytes after which the file is synced. A sync of the whole file at its end would delay those of the log.
const SYNC_LEN: usize = 8 << 20;

/// The content of the lock file of a learner without a disk. It gets another node id at its next start.
const TRANSIENT: &str = "transient\n";

/// The directory of the snapshots, as one node uses it.
#[derive(Debug, Clone)]
pub(super) struct Folder {
    dir: PathBuf,
    node_id: u64,
    /// True for a learner without a disk. It takes over the files of such learners that have stopped.
    is_transient: bool,
    /// The locked file of [`Self::claim`].
    lock: Arc<Mutex<Option<File>>>,
}

impl Folder {
    pub(super) fn new(dir: PathBuf, node_id: u64, is_transient: bool) -> Self {
        Self {
            dir,
            node_id,
            is_transient,
            lock: Arc::default(),
        }
    }

    /// Creates the directory if its parent exists, and claims it.
    pub(super) fn open(&self) -> Result<(), BackupError> {
        // An error shows again in the first snapshot, which reports it.
        let _ = create_private_dir(&mut fs::DirBuilder::new(), &self.dir);
        self.claim()
    }

    /// Keeps away other servers with this node id, as all have that run alone: they would take the files of this one for
    /// their own. Then removes incomplete files, which a crash has left.
    pub(super) fn claim(&self) -> Result<(), BackupError> {
        let path = self.lock_path(self.node_id);
        let mut lock = self.lock.lock();
        // The directory may be another one by now, such as that of a disk that was mounted since.
        lock.take_if(|file| !is_at(file, &path));
        // Other errors do not matter: some file systems have no locks, and if nothing can be written, the snapshot fails.
        if lock.is_none()
            && let Ok(mut file) = open_private(File::options().create(true).truncate(false), &path)
        {
            if matches!(file.try_lock(), Err(TryLockError::WouldBlock)) {
                let (dir, node_id) = (self.dir.clone(), self.node_id);
                return Err(BackupError::Taken { dir, node_id });
            }
            let _ = file.set_len(0);
            if self.is_transient {
                let _ = file.write_all(TRANSIENT.as_bytes());
            }
            *lock = Some(file);
        }
        let owners = self.owners();
        for name in self.names() {
            let draft = name.strip_prefix('.').and_then(parse_name);
            if draft.is_some_and(|(_, node_id)| owners.contains(&node_id)) {
                let _ = remove_file(self.dir.join(name));
            }
        }
        Ok(())
    }

    /// Returns the ids of the nodes whose files this one looks after.
    fn owners(&self) -> BTreeSet<u64> {
        let mut owners = BTreeSet::from([self.node_id]);
        if self.is_transient {
            let node_id = |name: String| {
                let name = name.strip_prefix('.')?.strip_prefix(PREFIX)?;
                name.strip_prefix("node")?
                    .strip_suffix(".lock")?
                    .parse()
                    .ok()
            };
            let locked = self.names().into_iter().filter_map(node_id);
            owners.extend(locked.filter(|&id| id != self.node_id && self.has_left(id)));
        }
        owners
    }

    /// Returns true if a node was a learner without a disk, and no longer runs.
    fn has_left(&self, node_id: u64) -> bool {
        File::open(self.lock_path(node_id)).is_ok_and(|file| {
            let content = io::read_to_string((&file).take(TRANSIENT.len() as u64));
            content.is_ok_and(|content| content == TRANSIENT) && file.try_lock_shared().is_ok()
        })
    }

    fn lock_path(&self, node_id: u64) -> PathBuf {
        self.dir.join(format!(".{PREFIX}node{node_id}.lock"))
    }

    /// Returns the path of the file that stands for the alarm about missing names.
    pub(super) fn note_path(&self) -> PathBuf {
        self.note_path_of(self.node_id)
    }

    fn note_path_of(&self, node_id: u64) -> PathBuf {
        self.dir.join(format!("names-missing-node{node_id}"))
    }

    /// Writes, verifies and names a snapshot.
    pub(super) fn save(
        &self,
        taken: SystemTime,
        bytes: SnapshotBytes,
        pace: &Pace,
    ) -> Result<PathBuf, BackupError> {
        let last = self.saved(taken).pop();
        let last_len = last.and_then(|last| Some(fs::metadata(last.path).ok()?.len()));
        self.check_room(last_len.unwrap_or_default())?;
        let name = name_of(taken, self.node_id);
        // An incomplete snapshot is removed. After the rename there is nothing to remove.
        let draft = DropGuard::new(self.dir.join(format!(".{name}")), |draft| {
            let _ = remove_file(&draft);
        });
        self.write(&draft, bytes, pace)?;
        verify(&draft, pace)?;
        let path = self.dir.join(name);
        rename(draft.as_path(), &path)
            .and_then(|()| sync_dir(&self.dir))
            .map_err(|source| self.failure(source))?;
        Ok(path)
    }

    fn write(&self, path: &Path, mut bytes: SnapshotBytes, pace: &Pace) -> Result<(), BackupError> {
        let file = open_private(File::options().create_new(true), path);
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

    /// Removes snapshots, and all that is left of learners whose last snapshot is gone.
    pub(super) fn remove(&self, snapshots: &[&Saved]) {
        for Saved { path, .. } in snapshots {
            if let Err(error) = remove_file(path) {
                tracing::warn!(file = %path.display(), %error, "cannot remove an old snapshot");
            }
        }
        let mut gone = self.owners();
        gone.remove(&self.node_id);
        for (_, node_id) in self.names().iter().filter_map(|name| parse_name(name)) {
            gone.remove(&node_id);
        }
        for node_id in gone {
            let _ = remove_file(self.note_path_of(node_id));
            let _ = remove_file(self.lock_path(node_id));
        }
    }

    /// Returns the complete snapshots that this node looks after, the oldest first. Those from the future, which a wrong
    /// clock has left, count as the oldest. A file without a readable description is left out, and so never removed.
    pub(super) fn saved(&self, now: SystemTime) -> Vec<Saved> {
        let owners = self.owners();
        let read = |name: String| {
            let (time, _) = parse_name(&name).filter(|(_, id)| owners.contains(id))?;
            let path = self.dir.join(name);
            let about = description(&path)?;
            Some(Saved {
                time,
                path,
                registry: about.get("cluster_id")?.as_str()?.to_owned(),
                name_count: about.get("names")?.as_u64()?,
            })
        };
        let mut saved: Vec<_> = self.names().into_iter().filter_map(read).collect();
        saved.sort_by_key(|saved| (saved.time <= now, saved.time));
        saved
    }

    fn names(&self) -> Vec<String> {
        let entries = fs::read_dir(&self.dir).into_iter().flatten();
        entries
            .filter_map(|entry| entry.ok()?.file_name().into_string().ok())
            .collect()
    }

    fn failure(&self, source: io::Error) -> BackupError {
        let dir = self.dir.clone();
        BackupError::Io { dir, source }
    }
}

/// Opens a file for writing. A new one is for its owner alone.
pub(super) fn open_private(options: &mut OpenOptions, path: &Path) -> io::Result<File> {
    open_with_mode(options.write(true), path, FILE_MODE)
}

/// Returns true if `path` still leads to this file.
fn is_at(file: &File, path: &Path) -> bool {
    matches!((Stamp::of_open(file), Stamp::of(path)), (Ok(open), Ok(named)) if open.identity == named.identity)
}

/// Returns the name of a snapshot: `hearth-20260301T120000Z-node1.snapshot`.
fn name_of(time: SystemTime, node_id: u64) -> String {
    let time = humantime::format_rfc3339_seconds(time).to_string();
    let time = time.replace(['-', ':'], "");
    format!("{PREFIX}{time}-node{node_id}.snapshot")
}

/// Returns the time and the node id in a name. `None` if it is not the name of a scheduled snapshot.
fn parse_name(name: &str) -> Option<(SystemTime, u64)> {
    let middle = name.strip_circumfix(PREFIX, ".snapshot")?;
    let (time, node_id) = middle.split_once("-node")?;
    let part = |from: usize, to: usize| time.get(from..to);
    let text = format!(
        "{}-{}-{}:{}:{}",
        part(0, 4)?,
        part(4, 6)?,
        part(6, 11)?,
        part(11, 13)?,
        time.get(13..)?
    );
    let (time, node_id) = (humantime::parse_rfc3339(&text).ok()?, node_id.parse().ok()?);
    // A fraction of a second, for example, is not ours.
    (name_of(time, node_id) == name).then_some((time, node_id))
}

/// Makes the names in a directory durable. Some network file systems cannot, and call the request invalid.
fn sync_dir(dir: &Path) -> io::Result<()> {
    use io::ErrorKind::{InvalidInput, Unsupported};
    match sync_folder(dir) {
        Err(error) if matches!(error.kind(), InvalidInput | Unsupported) => Ok(()),
        synced => synced,
    }
}

/// Returns the description in a snapshot; `None` if it cannot be read.
fn description(path: &Path) -> Option<Map<String, Value>> {
    match Sections::open_head(path).ok()?.expect("description") {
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
    use std::time::{Duration, UNIX_EPOCH};

    use hearth_admin::snapshot::SnapshotWriter;

    use super::*;

    fn at(hours: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(3600 * (24 * 365 * 56 + hours))
    }

    /// Writes the beginning of a snapshot.
    fn put(dir: &Path, name: &str) {
        let about = Section::About(br#"{"cluster_id": "a", "names": 1}"#.to_vec());
        let mut bytes = Vec::new();
        SnapshotWriter::default()
            .section(&about, &mut bytes)
            .unwrap();
        fs::write(dir.join(name), bytes).unwrap();
    }

    fn opened(dir: &Path, node_id: u64, is_transient: bool) -> Folder {
        let folder = Folder::new(dir.to_owned(), node_id, is_transient);
        folder.open().unwrap();
        folder
    }

    fn times(folder: &Folder) -> Vec<SystemTime> {
        folder.saved(at(9)).iter().map(|saved| saved.time).collect()
    }

    #[test]
    fn a_name_tells_time_and_node() {
        let name = name_of(at(25), 2);
        assert_eq!(name, "hearth-20251219T010000Z-node2.snapshot");
        assert_eq!(parse_name(&name), Some((at(25), 2)));
        for other in [
            "hearth-20251219T010000Z-node02.snapshot",
            "hearth-20251219T010000Z.snapshot",
            "hearth-2025-12-19-node2.snapshot",
            "hearth-üüüüüüüü-node2.snapshot",
            "hearth-20251219T010000.5Z-node2.snapshot",
            ".hearth-20251219T010000Z-node2.snapshot",
            "names.snap",
        ] {
            assert_eq!(parse_name(other), None, "{other}");
        }
    }

    #[test]
    fn a_node_looks_after_its_own_readable_snapshots_only() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        // A clock that was wrong has left a file from the future.
        for hours in [1, 2, 1000] {
            put(dir, &name_of(at(hours), 2));
        }
        put(dir, &name_of(at(3), 12));
        put(dir, "notes");
        fs::write(dir.join(name_of(at(4), 2)), "of a later version").unwrap();
        assert_eq!(times(&opened(dir, 2, false)), [at(1000), at(1), at(2)]);
    }

    #[test]
    fn servers_with_the_same_id_do_not_share_a_directory() {
        let dir = tempfile::tempdir().unwrap();
        let first = opened(dir.path(), 2, false);
        let second = Folder::new(dir.path().to_owned(), 2, false);
        let draft = dir.path().join(format!(".{}", name_of(at(1), 2)));
        fs::write(&draft, "").unwrap();
        let error = second.claim().unwrap_err().to_string();
        assert!(error.contains("another server with node id 2"), "{error}");
        opened(dir.path(), 3, false);
        assert!(draft.exists());
        drop(first);
        second.claim().unwrap();
        assert!(!draft.exists());
    }

    #[test]
    fn a_learner_in_memory_takes_over_from_those_that_have_stopped() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let _running = opened(dir, 1, true);
        opened(dir, 2, false);
        opened(dir, 3, true);
        for node_id in 1..=3 {
            put(dir, &name_of(at(node_id), node_id));
        }
        assert!(times(&opened(dir, 4, false)).is_empty());
        let learner = opened(dir, 5, true);
        assert_eq!(times(&learner), [at(3)]);
        learner.remove(&[]);
        assert!(learner.lock_path(3).exists(), "it marks a snapshot");
        learner.remove(&[&learner.saved(at(9))[0]]);
        let is_locked = |node_id| learner.lock_path(node_id).exists();
        assert_eq!(
            [1, 2, 3, 4, 5].map(is_locked),
            [true, true, false, true, true]
        );
    }
}
