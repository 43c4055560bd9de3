//! GNU dbm files, the format `dbm.gnu`.
//!
//! A write to such a file is not atomic. Each batch therefore goes to a copy, which then takes the place of the file.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use gdbm_native::{Error, Gdbm, OpenOptions};

use super::dbm::pass_to;
use super::held::Held;
use super::{EntryFile, FileChanges, FileVisitor, WriteCost};
use crate::error::StoreError;

/// The longest time that an operation of another program may hold the file at the start.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);

/// An open and locked file.
pub(super) struct GnuFile {
    path: PathBuf,
    held: Held,
    /// `None` once it is closed.
    open: Option<Gdbm>,
}

impl GnuFile {
    /// Opens and locks the file. Fails if it cannot be replaced.
    pub(super) fn open(path: &Path) -> Result<Self, StoreError> {
        let mut held = Held::new(path).map_err(|error| StoreError::file(path, error))?;
        let open = open(path).map_err(|error| failed(path, &error))?;
        // Another server releases the lock on each file that it has replaced, and holds that on the new one.
        held.written().map_err(|_| failed(path, &Error::Locked))?;
        let mut file = Self {
            open: Some(open),
            held,
            path: path.to_owned(),
        };
        match file.replace(&FileChanges::default()) {
            Ok(()) => {}
            Err(Error::Io(error)) => {
                let judged = file.held.judge_trial(&error);
                judged.map_err(|error| StoreError::file(path, error))?;
            }
            Err(error) => return Err(failed(path, &error)),
        }
        Ok(file)
    }

    /// Writes the changes to a copy, which takes the place of the file, locked and durable.
    fn replace(&mut self, changes: &FileChanges<'_>) -> Result<(), Error> {
        self.held.check()?;
        let mut old = File::open(self.held.real())?;
        let next = self.held.replace(|file, copy| {
            io::copy(&mut old, file)?;
            let mut next = open(copy)?;
            for name in &changes.removed {
                next.remove(name.as_str())?;
            }
            for (name, entry) in changes.put() {
                next.insert(name, entry.uri.as_str())?;
            }
            next.sync()?;
            Ok::<_, Error>(next)
        })?;
        self.open = Some(next);
        Ok(())
    }
}

impl EntryFile for GnuFile {
    fn load(&mut self, visit: &mut FileVisitor<'_>) -> Result<(), StoreError> {
        for pair in self.open.iter().flat_map(Gdbm::iter::<Vec<u8>, Vec<u8>>) {
            let (name, uri) = pair.map_err(|error| failed(&self.path, &error))?;
            pass_to(visit, name, uri)?;
        }
        Ok(())
    }

    fn write(&mut self, changes: &FileChanges<'_>) -> Result<(), StoreError> {
        self.replace(changes)
            .map_err(|error| failed(&self.path, &error))
    }

    fn check(&self) -> Result<(), StoreError> {
        let checked = self.held.check();
        checked.map_err(|error| StoreError::file(&self.path, error))
    }

    fn cost(&self) -> Option<WriteCost> {
        // A change may split a bucket and double the directory of buckets.
        let len = self.held.len();
        Some(WriteCost::of_copy(self.held.folder(), len + len / 16))
    }

    fn close(&mut self) -> Result<(), StoreError> {
        let closed = self.open.take().map_or(Ok(()), Gdbm::close);
        closed.map_err(|error| failed(&self.path, &error))
    }
}

fn open(path: &Path) -> Result<Gdbm, Error> {
    let mut options = OpenOptions::new();
    options.write(true).lock_wait(LOCK_TIMEOUT).open(path)
}

fn failed(path: &Path, error: &Error) -> StoreError {
    match error {
        Error::Locked => StoreError::Locked {
            path: path.to_owned(),
        },
        Error::Io(error) => StoreError::file(path, error),
        error => StoreError::file(path, error),
    }
}
