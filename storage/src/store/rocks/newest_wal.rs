//! Follows the newest write-ahead log: finds its end before each sync, and keeps its file longer than that.
//!
//! A sync of a file that has grown must commit the file system's journal, which flushes the disk a second time. So where it
//! is safe, zeros are appended to the file in steps, and RocksDB writes over them. This has two consequences:
//!
//! - The length of the file is not the end of the log. The end is found by reading the batches, up to the sequence number
//!   of the last write that RocksDB has completed. A batch that can be read may not have reached the part of the cache that
//!   a sync covers, but a completed one has.
//! - Each log records the length of the one before it, and releases up to 0.7.0 take any other length for damage. So a log
//!   that has a successor is shortened durably before a write in the successor is acknowledged.
//!
//! RocksDB begins a new log without telling its user. The directory is listed when the known log lacks a completed write.

use std::fs::File;
use std::io::{self, BufReader, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use hearth_platform::{disk_space, extend, open_to_extend};

use super::data_dir::{at, wal_number, wals};
use super::synced::Synced;
use super::wal::{self, Predecessor};
use crate::crash::crash_point;
use crate::error::StoreError;

/// Bytes by which the file is ahead of the log's end after an extension. The next one follows when half of them are used.
const AHEAD_LEN: u64 = 512 << 10;

/// A sync of more bytes than this extends nothing: writing them twice would cost more than the second flush.
const SYNC_LEN_MAX: u64 = 64 << 10;

/// On a disk with fewer free bytes than this, nothing is extended. The rest is needed for removals and elections.
const FREE_LEN_MIN: u64 = 8 << 20;

/// Bytes that are read at once.
const READ_LEN: usize = 4096;

/// Follows the newest log of an open database.
pub(super) struct NewestWal {
    database: PathBuf,
    /// `None` before the first listing.
    wal: Option<Wal>,
    /// An extended log that has a successor, or may have one. Its length is yet to be synced.
    superseded: Option<Arc<File>>,
}

/// A log that RocksDB has begun.
struct Wal {
    number: u64,
    file: Arc<File>,
    /// The end of the last batch that was read. It is zero before the first, because RocksDB syncs a new log only once it
    /// has switched to it.
    end: u64,
    /// The last sequence number in that batch.
    sequence: u64,
    can_extend: bool,
    /// The length that the last extension has asked for; `None` before the first.
    extended_len: Option<u64>,
}

impl NewestWal {
    pub(super) fn new(database: &Path) -> Self {
        Self {
            database: database.to_owned(),
            wal: None,
            superseded: None,
        }
    }

    /// Returns the position up to which a sync that begins now makes the logs durable; `None` if there is no log. `completed`
    /// is the sequence number of the last completed write.
    pub(super) fn before_sync(&mut self, completed: u64) -> io::Result<Option<Synced>> {
        let end = self.find_end(completed);
        if end.is_err() {
            // If there is a successor, RocksDB shortens the log during the sync, but does not sync the new length.
            self.sync_length_later();
        }
        end
    }

    /// Makes the length of a superseded log durable. No write may be acknowledged before this has succeeded.
    pub(super) fn after_sync(&mut self) -> Result<(), StoreError> {
        match self.superseded.take() {
            Some(file) => file.sync_all().map_err(at(&self.database)),
            None => Ok(()),
        }
    }

    fn find_end(&mut self, completed: u64) -> io::Result<Option<Synced>> {
        let mut may_have_successor = true;
        if let Some(wal) = &mut self.wal {
            let start = wal.end;
            wal.read_batches(completed)?;
            let has_extended = wal.end - start <= SYNC_LEN_MAX && wal.extend_if_due(&self.database);
            // RocksDB may have closed the log just before the extension, and then nobody else would shorten it.
            may_have_successor = has_extended || wal.sequence < completed;
        }
        if may_have_successor {
            self.follow_successors(completed)?;
        }
        Ok(self.wal.as_ref().map(|wal| Synced {
            wal: wal.number,
            len: wal.end,
        }))
    }

    /// Goes on to the newest log that RocksDB has begun.
    fn follow_successors(&mut self, completed: u64) -> io::Result<()> {
        for path in wals(&self.database)? {
            let number = wal_number(&path).unwrap_or_default();
            if self.wal.as_ref().is_some_and(|wal| wal.number >= number) {
                continue;
            }
            let mut next = match Wal::open(&path, number) {
                // Its batches are in tables by now.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                opened => opened?,
            };
            let predecessor = wal::read_predecessor(&*next.file)?;
            next.read_batches(completed)?;
            if predecessor.is_none() && next.end == 0 && self.wal.is_some() {
                // RocksDB has only created the file so far.
                continue;
            }
            if let (Some(wal), Some(predecessor)) = (&self.wal, predecessor) {
                wal.shorten(predecessor)?;
            }
            self.sync_length_later();
            self.wal = Some(next);
        }
        Ok(())
    }

    /// Lets [`Self::after_sync`] sync the length of the known log, if it was extended.
    fn sync_length_later(&mut self) {
        if let Some(wal) = &self.wal
            && wal.extended_len.is_some()
        {
            self.superseded = Some(Arc::clone(&wal.file));
        }
    }
}

impl Wal {
    fn open(path: &Path, number: u64) -> io::Result<Self> {
        // The log is followed also if it cannot be extended.
        let extendable = open_to_extend(path).ok().flatten();
        let can_extend = extendable.is_some();
        let file = match extendable {
            Some(file) => file,
            None => File::open(path)?,
        };
        Ok(Self {
            number,
            file: Arc::new(file),
            end: 0,
            sequence: 0,
            can_extend,
            extended_len: None,
        })
    }

    /// Moves the end behind the batches up to the sequence number `completed`.
    fn read_batches(&mut self, completed: u64) -> io::Result<()> {
        let mut reader = BufReader::with_capacity(READ_LEN, &*self.file);
        reader.seek(SeekFrom::Start(self.end))?;
        while self.sequence < completed
            && let Some(batch) = wal::read_batch(&mut reader, self.end)?
            && batch.last_sequence <= completed
        {
            self.end = batch.end;
            self.sequence = batch.last_sequence;
        }
        Ok(())
    }

    /// Extends the file if little of it is left. Returns true if it may have become longer.
    fn extend_if_due(&mut self, database: &Path) -> bool {
        let left_len = self.extended_len.unwrap_or(0).saturating_sub(self.end);
        if !self.can_extend || self.end == 0 || left_len > AHEAD_LEN / 2 {
            return false;
        }
        if !disk_space(database).is_ok_and(|(free, _)| free >= FREE_LEN_MIN) {
            return false;
        }
        let len = self.end + AHEAD_LEN;
        self.extended_len = Some(len);
        if let Err(error) = extend(&self.file, len) {
            // The file then grows with each write, until the next attempt.
            tracing::debug!(%error, "cannot extend the write-ahead log");
        }
        crash_point("wal-extended");
        true
    }

    /// Takes the extension back. The length is the one that RocksDB has recorded in the next log, so nothing written is cut
    /// off. If that log names another predecessor, this one is closed and obsolete.
    fn shorten(&self, recorded: Predecessor) -> io::Result<()> {
        if self.extended_len.is_none() || recorded.number != self.number {
            return Ok(());
        }
        crash_point("wal-superseded");
        self.file.set_len(recorded.len)?;
        crash_point("wal-shortened");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use hearth_platform::write_at;

    use super::super::wal::made::{batch, following};
    use super::*;

    /// A directory of logs that are written as RocksDB does it: at an offset of its own, whatever the file's length is.
    struct Logs {
        directory: tempfile::TempDir,
        newest: NewestWal,
        /// The number and the end of the log that is written.
        number: u64,
        end: u64,
    }

    impl Logs {
        fn new() -> Self {
            // Files there can be extended, whatever the machine's disks have.
            let directory = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir());
            let directory = directory.unwrap();
            let newest = NewestWal::new(directory.path());
            Self {
                directory,
                newest,
                number: 4,
                end: 0,
            }
        }

        fn path(&self, number: u64) -> PathBuf {
            self.directory.path().join(format!("{number:06}.log"))
        }

        fn file_len(&self, number: u64) -> u64 {
            fs::metadata(self.path(number)).unwrap().len()
        }

        fn append(&mut self, bytes: &[u8]) {
            let mut options = File::options();
            options.create(true).write(true).truncate(false);
            let file = options.open(self.path(self.number)).unwrap();
            write_at(&file, bytes, self.end).unwrap();
            self.end += bytes.len() as u64;
        }

        fn switch(&mut self) {
            let preamble = following(self.number, self.end as usize);
            (self.number, self.end) = (self.number + 1, 0);
            self.append(&preamble);
        }

        fn found(&mut self, completed: u64) -> (u64, u64) {
            let end = self.newest.before_sync(completed).unwrap().unwrap();
            (end.wal, end.len)
        }

        /// Returns logs whose first has two batches of 100 bytes, and was extended if that is possible.
        fn extended() -> Self {
            let mut logs = Self::new();
            for sequence in [1, 2] {
                logs.append(&batch(sequence, 1, 100));
                assert_eq!(logs.found(sequence), (4, 100 * sequence));
            }
            logs
        }
    }

    #[test]
    fn a_batch_counts_only_once_its_write_is_complete() {
        let mut logs = Logs::extended();
        // Sequence numbers 3 to 9 belong to writes without a log.
        logs.append(&batch(10, 3, 100));
        assert_eq!(logs.found(2), (4, 200));
        assert_eq!(logs.found(9), (4, 200));
        assert_eq!(logs.found(12), (4, 300));
        let next = batch(20, 1, 100);
        for part in next[..99].chunks(3) {
            logs.append(part);
            assert_eq!(logs.found(19), (4, 300));
        }
    }

    #[test]
    fn a_new_log_is_found_although_the_old_one_has_grown_too() {
        let mut logs = Logs::extended();
        logs.append(&batch(3, 1, 100));
        logs.switch();
        logs.append(&batch(4, 1, 100));
        logs.switch();
        logs.append(&batch(5, 1, 100));
        assert_eq!(logs.found(5), (6, 131));
        assert_eq!([4, 5].map(|number| logs.file_len(number)), [300, 131]);
    }

    #[test]
    fn a_log_without_a_batch_has_nothing_durable() {
        let mut logs = Logs::extended();
        fs::write(logs.path(5), b"").unwrap();
        assert_eq!(logs.found(3), (4, 200));
        logs.switch();
        assert_eq!(logs.found(3), (5, 0));
        assert_eq!(logs.found(3), (5, 0));
        assert_eq!(logs.file_len(5), 31);
    }

    #[test]
    fn a_log_that_is_extended_after_its_close_is_shortened_at_once() {
        let mut logs = Logs::new();
        logs.append(&batch(1, 1, 100));
        assert_eq!(logs.found(1), (4, 100));
        logs.switch();
        // No write follows the switch, and this sync is the first to extend the log.
        logs.found(1);
        assert_eq!(logs.file_len(4), 100);
    }

    #[test]
    fn a_log_with_an_unreadable_batch_keeps_all_its_bytes() {
        let mut logs = Logs::extended();
        logs.append(&[0xff; 100]);
        logs.append(&batch(4, 1, 100));
        assert_eq!(logs.found(4), (4, 200));
        logs.switch();
        logs.append(&batch(5, 1, 100));
        assert_eq!(logs.found(5), (5, 131));
        assert_eq!(logs.file_len(4), 400);
    }

    #[test]
    fn large_syncs_extend_nothing() {
        let mut logs = Logs::new();
        for sequence in 1..=30 {
            logs.append(&batch(sequence, 1, wal::BLOCK_LEN));
            if sequence % 3 == 0 {
                assert_eq!(logs.found(sequence), (4, logs.file_len(4)));
            }
        }
    }

    #[test]
    #[cfg(all(test, target_os = "linux"))]
    fn the_length_of_an_extended_log_is_synced_if_it_may_have_a_successor() {
        let mut logs = Logs::extended();
        assert_eq!(logs.file_len(4), 200 + AHEAD_LEN);
        assert!(logs.newest.superseded.is_none());

        logs.newest.database = logs.directory.path().join("cannot be listed");
        assert!(logs.newest.before_sync(3).is_err());
        assert!(logs.newest.superseded.is_some());
        logs.newest.after_sync().unwrap();
        assert!(logs.newest.superseded.is_none());

        logs.newest.database = logs.directory.path().to_owned();
        logs.switch();
        logs.append(&batch(3, 1, 100));
        assert_eq!(logs.found(3), (5, 131));
        assert!(logs.newest.superseded.is_some());
    }
}
