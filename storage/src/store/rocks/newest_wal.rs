//! Finds the end of the write-ahead logs before each sync.
//!
//! RocksDB begins a new log without telling its user. Listing the directory for each sync would slow every write, so it is
//! listed only if its modification time has changed.

use std::fs::{self, File};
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
}

impl NewestWal {
    pub(super) fn new(database: &Path) -> Self {
        Self {
            database: database.to_owned(),
            wal: None,
            listed: None,
        }
    }

    /// Returns the position up to which a sync that begins now makes the logs durable; `None` if there is no log.
    pub(super) fn end(&mut self) -> io::Result<Option<Synced>> {
        let modified = fs::metadata(&self.database)?.modified()?;
        if self.listed != Some(modified) {
            // The clock of a file system advances in steps, and two changes within one step get the same time. The step of
            // the directory's last change is over once the log has a later time.
            let is_step_over = match &self.wal {
                Some((_, file)) => file.metadata()?.modified()? > modified,
                None => false,
            };
            self.list()?;
            self.listed = is_step_over.then_some(modified);
        }
        let Some((number, file)) = &self.wal else {
            return Ok(None);
        };
        let len = file.metadata()?.len();
        // RocksDB writes the preamble before it switches to a new log, and syncs that log only after the switch.
        let len = if len > PREAMBLE_LEN { len } else { 0 };
        Ok(Some(Synced { wal: *number, len }))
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
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_new_log_is_found_also_within_one_step_of_the_clock() {
        let directory = tempfile::tempdir().unwrap();
        let set_time = |path: &Path, seconds| {
            let time = SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
            File::open(path).unwrap().set_modified(time).unwrap();
        };
        let mut newest = NewestWal::new(directory.path());
        for (wal, created_at, written_at) in [(4, 1, 1), (5, 1, 1), (6, 1, 2), (7, 2, 2)] {
            let path = directory.path().join(format!("{wal:06}.log"));
            fs::write(&path, [1; 100]).unwrap();
            set_time(directory.path(), created_at);
            set_time(&path, written_at);
            for _ in 0..2 {
                assert_eq!(newest.end().unwrap(), Some(Synced { wal, len: 100 }));
            }
            assert_eq!(newest.listed.is_some(), written_at > created_at);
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
