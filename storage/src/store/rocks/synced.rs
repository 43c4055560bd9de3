//! A note of how much of the write-ahead log is durable, for the restart after a power failure.
//!
//! Bytes written after the last sync may reach the disk in any order when the power fails: a lost page can lie
//! before one that was kept. Damage there costs nothing that was acknowledged, and the next start cuts it off
//! (`tail.rs`). Damage before the last sync is refused. To tell the two apart, each completed sync is noted
//! twice:
//!
//! 1. In `SYNCED`, beside the database, overwritten in place after each sync. The system has it at once, so it
//!    is exact if only the process ends. It is synced after an idle time, at a clean end, and under load with
//!    every hundredth sync. A write that arrives meanwhile must wait, so the idle time grows with the time of a sync.
//! 2. In the log itself: the next append carries it. Only the reader of a damaged log uses it.
//!
//! After a power failure the known length may therefore be short of the true one by the last sync, since
//! nothing can be durable both before a sync completes and because of it. Damage in that last piece is taken
//! for an interrupted write. On a disk that keeps what it has synced this is right, since nothing synced is
//! damaged there. If bytes change by themselves in just that piece, just before a power failure, no log can
//! tell the difference. Both notes are lower bounds at every moment, and never name bytes that were not
//! durable.
//!
//! ```text
//! SYNCED: two slots, at byte 0 and 512, of which the higher one that is intact counts
//! 0..4     "HSYN"
//! 4        layout, u8: 1
//! 5..13    number of the log, u64
//! 13..21   bytes at its beginning that are durable, u64; all logs before it are durable as a whole
//! 21..25   CRC-32 (IEEE) over the bytes before
//! 25..29   the mark: CRC-32 over "exact" and bytes 0..21
//! ```
//! The mark says that the length is the end of a batch. Releases up to 0.8.0 neither read nor write it, and those up to
//! 0.7.0 may have noted a length within a record. When one of them overwrites a slot, the old mark no longer fits.
//!
//! The note in the log has the same layout without the checksums, since its record has one. Integers are
//! big-endian. A data directory without the file was written by a build that kept no note; all damage in it is
//! refused.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use hearth_platform::{rename, sync_folder, write_at};

use super::data_dir::at;
use super::newest_wal::NewestWal;
use crate::crash::crash_point;
use crate::error::StoreError;

pub(super) const FILE: &str = "SYNCED";

const MAGIC: &[u8; 4] = b"HSYN";
const LAYOUT: u8 = 1;
const PLACES: [u64; 2] = [0, 512];
const BODY_LEN: usize = 21;
const MARK_AT: usize = BODY_LEN + 4;
const NOTE_LEN: usize = MARK_AT + 4;

/// The idle time after which the note itself is synced: this multiple of the time of a sync, within these limits.
const IDLE_PER_SYNC: u32 = 25;
const IDLE_MIN: Duration = Duration::from_millis(20);
const IDLE_MAX: Duration = Duration::from_secs(1);
/// Number of syncs of the log after which the note itself is synced, even under load.
const SYNC_COUNT_MAX: u32 = 100;

/// A position in the sequence of logs. Everything before it is durable.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Synced {
    /// Number of a log. All logs before it are durable as a whole.
    pub(super) wal: u64,
    /// Bytes at the beginning of that log that are durable.
    pub(super) len: u64,
}

/// A position as `SYNCED` has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Note {
    pub(super) synced: Synced,
    /// True if the slot has the mark.
    pub(super) is_exact: bool,
}

impl Synced {
    /// Returns the note in the layout of the log.
    pub(super) fn log_data(self) -> [u8; BODY_LEN] {
        let mut data = [0; BODY_LEN];
        data[..4].copy_from_slice(MAGIC);
        data[4] = LAYOUT;
        data[5..13].copy_from_slice(&self.wal.to_be_bytes());
        data[13..].copy_from_slice(&self.len.to_be_bytes());
        data
    }

    /// Reads the bytes that [`Self::log_data`] returned; `None` for any other bytes.
    pub(super) fn from_log_data(data: &[u8]) -> Option<Self> {
        let (head, numbers) = data.split_first_chunk::<5>()?;
        let (wal, len) = numbers.split_first_chunk::<8>()?;
        let len: &[u8; 8] = len.try_into().ok()?;
        (head[..4] == *MAGIC && head[4] == LAYOUT).then(|| Self {
            wal: u64::from_be_bytes(*wal),
            len: u64::from_be_bytes(*len),
        })
    }

    fn note(self) -> [u8; NOTE_LEN] {
        let mut note = [0; NOTE_LEN];
        let data = self.log_data();
        note[..BODY_LEN].copy_from_slice(&data);
        note[BODY_LEN..MARK_AT].copy_from_slice(&crc32fast::hash(&data).to_be_bytes());
        note[MARK_AT..].copy_from_slice(&mark(&data));
        note
    }
}

impl Note {
    /// Reads the slot with which `bytes` begin.
    fn read(bytes: &[u8]) -> Option<Self> {
        let (data, rest) = bytes.split_at_checked(BODY_LEN)?;
        let (crc, rest) = rest.split_first_chunk::<4>()?;
        (crc32fast::hash(data) == u32::from_be_bytes(*crc)).then_some(())?;
        Some(Self {
            synced: Synced::from_log_data(data)?,
            is_exact: rest.starts_with(&mark(data)),
        })
    }
}

fn mark(data: &[u8]) -> [u8; 4] {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(b"exact");
    hasher.update(data);
    hasher.finalize().to_be_bytes()
}

/// Reads the note in the data directory; `None` if there is no such file.
///
/// # Errors
/// [`StoreError::Damaged`] if neither slot can be read; [`StoreError::Io`].
pub(super) fn read(data_dir: &Path) -> Result<Option<Note>, StoreError> {
    let path = data_dir.join(FILE);
    let bytes = match fs::read(&path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(at(&path)(error)),
    };
    let notes = PLACES.iter().filter_map(|&place| {
        let place = usize::try_from(place).ok()?;
        Note::read(bytes.get(place..)?)
    });
    match notes.max() {
        Some(note) => Ok(Some(note)),
        None => Err(StoreError::Damaged {
            path,
            reason: "the record of how much of the log is durable is unreadable".to_owned(),
        }),
    }
}

/// Creates a file with an empty note, atomically.
fn create(data_dir: &Path, path: &Path) -> io::Result<()> {
    let draft = data_dir.join(format!("{FILE}.draft"));
    let file = File::create(&draft)?;
    for place in PLACES {
        write_at(&file, &Synced::default().note(), place)?;
    }
    file.sync_all()?;
    crash_point("note-drafted");
    rename(&draft, path)?;
    crash_point("note-made");
    sync_folder(data_dir)
}

/// The note of one open database. It belongs to the thread that syncs.
pub(super) struct Notes {
    file: File,
    path: PathBuf,
    newest: NewestWal,
    /// The end of the logs when the present sync began.
    before: Synced,
    noted: Synced,
    /// Number of syncs of the log since the note was synced.
    unsettled_count: u32,
    /// The time that the last of them took.
    sync_duration: Duration,
    next_place: usize,
    /// The note that the next append carries.
    for_log: ForLog,
}

/// The note that the next append is to carry, if there is a new one.
#[derive(Debug, Clone, Default)]
pub(super) struct ForLog(Arc<Mutex<Option<Synced>>>);

impl ForLog {
    /// Takes the note, if there is a new one.
    pub(super) fn take(&self) -> Option<Synced> {
        self.0.lock().take()
    }
}

impl Notes {
    /// Opens the file, or creates it. An existing note stays until the first sync.
    pub(super) fn open(
        data_dir: &Path,
        database: &Path,
        for_log: ForLog,
    ) -> Result<Self, StoreError> {
        let path = data_dir.join(FILE);
        let known = read(data_dir)?;
        if known.is_none() {
            create(data_dir, &path).map_err(at(&path))?;
        }
        let file = File::options()
            .read(true)
            .write(true)
            .open(&path)
            .map_err(at(&path))?;
        let noted = known.map(|note| note.synced).unwrap_or_default();
        Ok(Self {
            file,
            path,
            newest: NewestWal::new(database),
            before: noted,
            noted,
            unsettled_count: 0,
            sync_duration: Duration::ZERO,
            next_place: 0,
            for_log,
        })
    }

    /// Notes and returns the end of the logs, where `completed` is the sequence number of the last completed write. Must be
    /// called before each sync: bytes written while it runs may or may not be covered.
    pub(super) fn before_sync(&mut self, completed: u64) -> Synced {
        // If this fails, the earlier note stays, which is still true.
        if let Ok(Some(now)) = self.newest.before_sync(completed) {
            self.before = now.max(self.noted);
        }
        self.before
    }

    /// Writes the note. Must be called after each sync that succeeded, with the time that it took.
    ///
    /// # Errors
    /// [`StoreError::Io`].
    pub(super) fn after_sync(&mut self, duration: Duration) -> Result<(), StoreError> {
        self.newest.after_sync()?;
        if self.before == self.noted {
            return Ok(());
        }
        write_at(&self.file, &self.before.note(), PLACES[self.next_place])
            .map_err(at(&self.path))?;
        self.next_place = 1 - self.next_place;
        self.noted = self.before;
        self.unsettled_count += 1;
        self.sync_duration = duration;
        *self.for_log.0.lock() = Some(self.noted);
        Ok(())
    }

    /// Returns the longest time that the sync thread may wait for work before it settles the note; `None` if it
    /// is settled.
    pub(super) fn idle_max(&self) -> Option<Duration> {
        (self.unsettled_count > 0)
            .then(|| (self.sync_duration * IDLE_PER_SYNC).clamp(IDLE_MIN, IDLE_MAX))
    }

    /// Returns true if the note must be settled even though there is work.
    pub(super) fn is_due(&self) -> bool {
        self.unsettled_count >= SYNC_COUNT_MAX
    }

    /// Makes the note durable.
    ///
    /// # Errors
    /// [`StoreError::Io`].
    pub(super) fn settle(&mut self) -> Result<(), StoreError> {
        if self.unsettled_count > 0 {
            self.file.sync_data().map_err(at(&self.path))?;
            self.unsettled_count = 0;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::wal::made::{batch, following};
    use super::*;

    fn position(data_dir: &Path) -> Option<Synced> {
        read(data_dir).unwrap().map(|note| note.synced)
    }

    #[test]
    fn a_slot_is_exact_only_with_the_mark_of_its_own_position() {
        // The slot of 0.9.0 for 74 bytes of log 7.
        let stored =
            b"HSYN\x01\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\x4a\xbc\xe7\xe1\xe7\x34\xf4\x39\x41";
        let synced = Synced { wal: 7, len: 74 };
        let note = |is_exact| Some(Note { synced, is_exact });
        assert_eq!(&synced.note(), stored);
        assert_eq!(Note::read(stored), note(true));
        // An earlier release has written the slot, into a new file or over one with a mark.
        assert_eq!(Note::read(&stored[..MARK_AT]), note(false));
        let mut overwritten = Synced { wal: 7, len: 50 }.note();
        overwritten[..MARK_AT].copy_from_slice(&stored[..MARK_AT]);
        assert_eq!(Note::read(&overwritten), note(false));
    }

    #[test]
    fn the_higher_place_that_is_intact_counts() {
        let data_dir = tempfile::tempdir().unwrap();
        let database = data_dir.path().join("rocksdb");
        fs::create_dir(&database).unwrap();
        assert_eq!(position(data_dir.path()), None);
        let for_log = ForLog::default();
        let mut notes = Notes::open(data_dir.path(), &database, for_log.clone()).unwrap();
        assert_eq!(position(data_dir.path()), Some(Synced::default()));
        let log = [following(3, 9), batch(1, 1, 19), batch(2, 1, 24)].concat();
        fs::write(database.join("000007.log"), log).unwrap();
        for (completed, len) in [(0, 0), (1, 50), (1, 50), (2, 74)] {
            notes.before_sync(completed);
            notes.after_sync(Duration::ZERO).unwrap();
            let synced = Synced { wal: 7, len };
            assert_eq!(position(data_dir.path()), Some(synced));
        }
        assert_eq!(for_log.take(), Some(Synced { wal: 7, len: 74 }));
        assert_eq!(for_log.take(), None);
        fs::write(database.join("000012.log"), following(7, 74)).unwrap();
        notes.before_sync(3);
        notes.after_sync(Duration::ZERO).unwrap();
        notes.settle().unwrap();
        assert_eq!(notes.idle_max(), None);
        let newest = Synced { wal: 12, len: 0 };
        assert_eq!(position(data_dir.path()), Some(newest));
        // First one slot is torn, then both are.
        let path = data_dir.path().join(FILE);
        let bytes = fs::read(&path).unwrap();
        let torn = usize::from(bytes[512 + 12] == 12) * 512;
        let mut bad = bytes.clone();
        bad[torn + 20] ^= 1;
        fs::write(&path, &bad).unwrap();
        assert_eq!(position(data_dir.path()), Some(Synced { wal: 7, len: 74 }));
        bad[512 - torn + 20] ^= 1;
        fs::write(&path, &bad).unwrap();
        let error = read(data_dir.path()).unwrap_err();
        assert!(matches!(error, StoreError::Damaged { .. }), "{error}");
    }

    #[test]
    fn the_idle_time_grows_with_the_time_of_a_sync() {
        let dir = tempfile::tempdir().unwrap();
        let mut notes = Notes::open(dir.path(), dir.path(), ForLog::default()).unwrap();
        let mut wal = File::create(dir.path().join("000007.log")).unwrap();
        let cases = [(200, 20), (10_000, 250), (3_000_000, 1000), (800, 20)];
        for (sequence, (sync_micros, idle_millis)) in (1..).zip(cases) {
            io::Write::write_all(&mut wal, &batch(sequence, 1, 40)).unwrap();
            // The second sync has nothing to write, so it says nothing about the disk.
            for micros in [sync_micros, 0] {
                notes.before_sync(sequence);
                notes.after_sync(Duration::from_micros(micros)).unwrap();
                assert_eq!(notes.idle_max(), Some(Duration::from_millis(idle_millis)));
            }
        }
    }

    #[test]
    fn a_note_in_the_log_is_read_again_and_nothing_else_is() {
        let synced = Synced { wal: 3, len: 9 };
        assert_eq!(Synced::from_log_data(&synced.log_data()), Some(synced));
        let data = synced.log_data();
        for len in 0..data.len() {
            assert_eq!(Synced::from_log_data(&data[..len]), None, "{len}");
        }
        assert_eq!(Synced::from_log_data(&[&data[..], &[0]].concat()), None);
    }
}
