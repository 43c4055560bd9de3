//! Finds the end of the write-ahead logs before each sync.
//!
//! RocksDB begins a new log without telling its user. Listing the directory for each sync would slow every write, so it is
//! listed only if its modification time has changed, or if the known log has not grown. The second rule finds a new log one
//! sync later on a file system that does not keep that time.

use std::fs::{self, File, Metadata};
use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use super::data_dir::wals;
use super::synced::Synced;
use super::wal::PREAMBLE_LEN;

/// Follows the newest log of an open database.
pub(super) struct NewestWal {
    database: PathBuf,
    /// The number and the file of the newest log at the last listing.
    wal: Option<(u64, File)>,
    /// The modification time of the directory at that listing, if any later change must give it another one.
    listed: Option<SystemTime>,
    /// The length of the newest log at the last call of [`Self::end`].
    len: u64,
}

impl NewestWal {
    pub(super) fn new(database: &Path) -> Self {
        Self {
            database: database.to_owned(),
            wal: None,
            listed: None,
            len: 0,
        }
    }

    /// Returns the position up to which a sync that begins now makes the logs durable; `None` if there is no log.
    pub(super) fn end(&mut self) -> io::Result<Option<Synced>> {
        let modified = fs::metadata(&self.database)?.modified()?;
        let mut wal = self.metadata()?;
        let has_grown = wal.as_ref().is_some_and(|wal| wal.len() > self.len);
        if !has_grown || self.listed != Some(modified) {
            // The clock of a file system advances in steps, and two changes within one step get the same time. The step of
            // the directory's last change is over once the log has a later time.
            let written = wal.map(|wal| wal.modified()).transpose()?;
            self.list()?;
            self.listed = (written > Some(modified)).then_some(modified);
            wal = self.metadata()?;
        }
        let (Some((number, _)), Some(wal)) = (&self.wal, wal) else {
            return Ok(None);
        };
        self.len = wal.len();
        // RocksDB writes the preamble before it switches to a new log, and syncs that log only after the switch.
        let len = if self.len > PREAMBLE_LEN { self.len } else { 0 };
        Ok(Some(Synced { wal: *number, len }))
    }

    fn metadata(&self) -> io::Result<Option<Metadata>> {
        let file = self.wal.as_ref().map(|(_, file)| file);
        file.map(File::metadata).transpose()
    }

    fn list(&mut self) -> io::Result<()> {
        let Some(path) = wals(&self.database)?.pop() else {
            return Ok(());
        };
        let stem = path.file_stem().and_then(|stem| stem.to_str());
        if let Some(number) = stem.and_then(|stem| stem.parse().ok()) {
            self.wal = Some((number, File::open(&path)?));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::time::Duration;

    use super::*;

    /// Appends 100 bytes to a log, and sets the times of the log and of its directory, in seconds.
    fn append(directory: &Path, wal: u64, directory_time: u64, wal_time: u64) {
        let time = |seconds| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
        let path = directory.join(format!("{wal:06}.log"));
        let mut file = File::options()
            .create(true)
            .append(true)
            .open(path)
            .unwrap();
        file.write_all(&[1; 100]).unwrap();
        file.set_modified(time(wal_time)).unwrap();
        let directory = File::open(directory).unwrap();
        directory.set_modified(time(directory_time)).unwrap();
    }

    #[test]
    fn a_new_log_is_found_although_the_old_one_has_grown_too() {
        // The old log is written in the same step of the clock as the directory, or in a later one.
        for now in [1, 2] {
            let directory = tempfile::tempdir().unwrap();
            let mut newest = NewestWal::new(directory.path());
            for len in [100, 200] {
                append(directory.path(), 4, 1, now);
                assert_eq!(newest.end().unwrap(), Some(Synced { wal: 4, len }));
            }
            append(directory.path(), 4, 1, now);
            append(directory.path(), 5, now, now);
            assert_eq!(newest.end().unwrap(), Some(Synced { wal: 5, len: 100 }));
        }
    }

    #[test]
    fn a_new_log_is_found_although_the_time_of_the_directory_never_changes() {
        let directory = tempfile::tempdir().unwrap();
        let mut newest = NewestWal::new(directory.path());
        for (wal, len) in [(4, 100), (4, 200), (5, 100), (5, 200)] {
            append(directory.path(), wal, 1, 2);
            assert_eq!(newest.end().unwrap(), Some(Synced { wal, len }));
        }
    }

    /// If a later RocksDB wrote more than the preamble before the switch, a note could name bytes that are not durable.
    #[test]
    fn a_log_without_a_batch_has_only_the_preamble() {
        let directory = tempfile::tempdir().unwrap();
        let location = crate::Location::Directory(directory.path().to_owned());
        let store = crate::RocksStore::open(&location, &crate::RocksOptions::default()).unwrap();
        store.log().save_vote(b"vote").unwrap();
        store.flush_for_good().unwrap();
        let wal = wals(&directory.path().join("rocksdb")).unwrap().pop();
        assert_eq!(fs::metadata(wal.unwrap()).unwrap().len(), PREAMBLE_LEN);
    }
}
