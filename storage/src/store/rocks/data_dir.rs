//! The data directory around the database.
//!
//! ```text
//! FORMAT      "hearth data directory\nformat 2\n"; `hearthd` locks it while it stops
//! LOCK        locked while the directory is open; holds the process id
//! SYNCED      how much of the write-ahead log is durable (see `synced.rs`)
//! cut/        log bytes behind that, cut off after the last power failure, if there were any (see `tail.rs`)
//! RESERVE     a preallocated file to give up when the disk is full, if the node holds one (see `space`)
//! rocksdb/    the database
//! ```
//! `data_files.rs` lists these names; all other entries are somebody else's.
//!
//! The format is stored outside the database: opening the database already changes it, and RocksDB with the
//! settings of this version may be unable to open the database of a later format at all.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use hearth_platform::{command_to_close, create_private_dir, patiently, rename, sync_folder};

use crate::crash::crash_point;
use crate::error::StoreError;
use crate::format::FOLDER_FORMAT;
use crate::space::Reserve;

pub(super) const TITLE: &str = "hearth data folder";

/// An open data directory. Nothing else can open it until this is dropped.
pub(super) struct DataDir {
    path: PathBuf,
    lock: File,
}

impl Drop for DataDir {
    fn drop(&mut self) {
        // Closing is not enough: a process that another thread is starting has a copy of the file until it runs.
        let _ = self.lock.unlock();
    }
}

impl DataDir {
    /// Creates the directory if needed, locks it, and checks its format.
    pub(super) fn open(path: &Path) -> Result<Self, StoreError> {
        create_private(path).map_err(at(path))?;
        let data_dir = Self {
            path: path.to_owned(),
            lock: lock(path)?,
        };
        data_dir.check_format()?;
        if !data_dir.has_database() {
            data_dir.remove_note().map_err(at(path))?;
        }
        Reserve::new(path).make_room();
        let database = data_dir.database();
        create_private(&database).map_err(at(&database))?;
        Ok(data_dir)
    }

    /// Returns the path of the database.
    pub(super) fn database(&self) -> PathBuf {
        self.path.join("rocksdb")
    }

    /// Returns true if there is a database.
    pub(super) fn has_database(&self) -> bool {
        self.database().join("CURRENT").exists()
    }

    /// Removes the note of a database that was deleted. A new one numbers its logs from the start again, so the note would
    /// call them durable as a whole.
    fn remove_note(&self) -> io::Result<()> {
        match hearth_platform::remove_file(self.path.join(super::synced::FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| sync_folder(&self.path)),
        }
    }

    fn check_format(&self) -> Result<(), StoreError> {
        let file = self.path.join("FORMAT");
        // On Windows, the lock of a node that is just exiting forbids reading.
        let text = match patiently(|| fs::read_to_string(&file)) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                self.refuse_remains("FORMAT")?;
                return self.write_format();
            }
            Err(error) => return Err(at(&file)(error)),
        };
        let found = text
            .strip_prefix(TITLE)
            .and_then(|rest| rest.trim().strip_prefix("format "))
            .and_then(|number| number.parse::<u32>().ok());
        match found {
            Some(found) if found > FOLDER_FORMAT => Err(StoreError::NewerFormat {
                path: self.path.clone(),
                found,
                known: FOLDER_FORMAT,
            }),
            Some(_) if !self.has_database() => {
                self.refuse_remains("rocksdb/CURRENT")?;
                self.write_format()
            }
            // The format is raised before anything in the directory has it: an earlier version must not open
            // such data.
            Some(found) if found < FOLDER_FORMAT => self.write_format(),
            Some(_) => Ok(()),
            None => Err(StoreError::Damaged {
                path: file,
                reason: format!("expected {TITLE:?} and a format, found {text:?}"),
            }),
        }
    }

    /// Refuses to start with a new database where tables or logs of an earlier one remain: a node that forgot
    /// its vote and its log could harm its cluster.
    fn refuse_remains(&self, missing: &str) -> Result<(), StoreError> {
        let Ok(files) = fs::read_dir(self.database()) else {
            return Ok(());
        };
        for file in files {
            let path = file.map_err(at(&self.path))?.path();
            if path.extension().is_some_and(|e| e == "sst" || e == "log") {
                return Err(StoreError::Damaged {
                    path: self.path.clone(),
                    reason: format!("{missing} is missing, although {} exists", path.display()),
                });
            }
        }
        Ok(())
    }

    fn write_format(&self) -> Result<(), StoreError> {
        let draft = self.path.join("FORMAT.draft");
        write_synced(&draft, format_text().as_bytes()).map_err(at(&draft))?;
        crash_point("format-drafted");
        rename(&draft, self.path.join("FORMAT")).map_err(at(&draft))?;
        crash_point("format-written");
        sync_folder(&self.path).map_err(at(&self.path))?;
        match self.path.parent() {
            // The directory itself may be new.
            Some(parent) if parent != Path::new("") => match sync_folder(parent) {
                // Somebody else has provided it, in a directory that cannot be listed or is never written.
                Err(error)
                    if matches!(
                        error.kind(),
                        io::ErrorKind::PermissionDenied
                            | io::ErrorKind::ReadOnlyFilesystem
                            | io::ErrorKind::InvalidInput
                    ) =>
                {
                    Ok(())
                }
                synced => synced.map_err(at(parent)),
            },
            _ => Ok(()),
        }
    }
}

/// Returns the content of FORMAT in a data directory of this version.
pub(super) fn format_text() -> String {
    format!("{TITLE}\nformat {FOLDER_FORMAT}\n")
}

fn write_synced(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(bytes)?;
    file.sync_all()
}

fn lock(path: &Path) -> Result<File, StoreError> {
    let name = path.join("LOCK");
    let file = File::options()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(&name)
        .map_err(at(&name))?;
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => return Err(in_use(path, &file)),
        Err(TryLockError::Error(error)) => return Err(at(&name)(error)),
    }
    file.set_len(0).map_err(at(&name))?;
    writeln!(&file, "{}", std::process::id()).map_err(at(&name))?;
    Ok(file)
}

/// Returns the error for a data directory whose lock file is locked by another process or store.
pub(super) fn in_use(path: &Path, lock: &File) -> StoreError {
    let mut process = String::new();
    // The process id only helps operators. The lock itself has decided.
    let _ = lock.take(32).read_to_string(&mut process);
    StoreError::InUse {
        path: path.to_owned(),
        holder: match process.trim() {
            "" => "another process".to_owned(),
            id => format!("process {id}"),
        },
    }
}

/// Returns the newest write-ahead log.
pub(super) fn newest_wal(database: &Path) -> Option<PathBuf> {
    wals(database).ok()?.pop()
}

/// Returns the number of a write-ahead log; `None` for another file.
pub(super) fn wal_number(path: &Path) -> Option<u64> {
    path.extension().filter(|extension| *extension == "log")?;
    path.file_stem()?.to_str()?.parse().ok()
}

/// Returns the write-ahead logs of a database, oldest first.
pub(super) fn wals(database: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for file in fs::read_dir(database)? {
        let path = file?.path();
        if let Some(number) = wal_number(&path) {
            found.push((number, path));
        }
    }
    found.sort_unstable();
    Ok(found.into_iter().map(|(_, path)| path).collect())
}

/// Returns the manifest (the database's list of tables) that is in force, if there is one.
pub(super) fn manifest(database: &Path) -> Option<PathBuf> {
    let name = fs::read_to_string(database.join("CURRENT")).ok()?;
    let path = database.join(name.trim_end());
    path.exists().then_some(path)
}

/// Creates a directory that only its owner can enter, whatever the umask is. A directory that exists keeps its mode.
/// Either gets a warning if all users can enter it. Missing parents are not created: there may be a mistake in the path.
fn create_private(path: &Path) -> io::Result<()> {
    match create_private_dir(&mut DirBuilder::new(), path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let parent = path.parent().unwrap_or(path).display();
            let text =
                format!("there is no directory {parent}; correct the path, or create it first");
            return Err(io::Error::new(error.kind(), text));
        }
        // Not every file system keeps the rights.
        other => other?,
    }
    let metadata = fs::metadata(path)?;
    if !metadata.is_dir() {
        return Err(io::ErrorKind::NotADirectory.into());
    }
    if let Some(command) = command_to_close(path, &metadata) {
        tracing::warn!(
            path = %path.display(),
            "all users of this machine can look into this data directory; {command} keeps them out"
        );
    }
    Ok(())
}

/// Adds `path` to an error of the operating system.
pub(super) fn at(path: &Path) -> impl FnOnce(io::Error) -> StoreError {
    move |source| StoreError::Io {
        path: path.to_owned(),
        source,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_of_the_lock_file_does_not_keep_a_closed_directory_in_use() {
        let folder = tempfile::tempdir().unwrap();
        let data_dir = DataDir::open(folder.path()).unwrap();
        let _inherited = data_dir.lock.try_clone().unwrap();
        assert!(DataDir::open(folder.path()).is_err());
        drop(data_dir);
        assert!(DataDir::open(folder.path()).is_ok());
    }
}
