//! Hearth's own entries of a data directory.
//!
//! The directory may be the root of a volume, with `lost+found`, `.snapshot` or files for quotas. Those are never read,
//! removed or given away.

use std::ffi::CStr;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use hearth_platform::{give_tree, patiently};

use super::data_dir::at;
use crate::error::StoreError;

/// The names of all entries that Hearth makes; `data_dir.rs` describes them. The lock is the last to be removed.
const NAMES: [&CStr; 8] = [
    c"rocksdb",
    c"cut",
    c"SYNCED",
    c"SYNCED.draft",
    c"RESERVE",
    c"FORMAT",
    c"FORMAT.draft",
    c"LOCK",
];

/// Hearth's own files in a data directory, which need not exist.
#[derive(Debug, Clone)]
pub struct DataFiles {
    data_dir: PathBuf,
}

impl DataFiles {
    /// Returns the files of `data_dir`. Changes nothing.
    pub fn of(data_dir: &Path) -> Self {
        Self {
            data_dir: data_dir.to_owned(),
        }
    }

    /// Returns the names of those that exist at the top of the directory.
    ///
    /// # Errors
    /// [`StoreError::Io`].
    pub fn present(&self) -> Result<Vec<&'static str>, StoreError> {
        let mut present = Vec::new();
        for name in NAMES.iter().filter_map(|name| name.to_str().ok()) {
            match fs::symlink_metadata(self.data_dir.join(name)) {
                Ok(_) => present.push(name),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(at(&self.data_dir)(error)),
            }
        }
        Ok(present)
    }

    /// Removes them all. No store may have them open.
    ///
    /// # Errors
    /// [`StoreError::Io`].
    pub fn remove(&self) -> Result<(), StoreError> {
        for name in self.present()? {
            let path = self.data_dir.join(name);
            let removed = patiently(|| match path.is_dir() {
                true => fs::remove_dir_all(&path),
                false => fs::remove_file(&path),
            });
            removed.map_err(at(&path))?;
        }
        Ok(())
    }

    /// Gives those that belong to root to a user and a group. That user may be able to write the directory, so no link
    /// is followed, and a file with a second name stays root's.
    ///
    /// # Errors
    /// [`StoreError::Io`].
    pub fn give_to(&self, user: u32, group: u32) -> Result<(), StoreError> {
        let dir = fs::File::open(&self.data_dir).map_err(at(&self.data_dir))?;
        for name in NAMES {
            give_tree(&dir, name, (user, group)).map_err(|source| StoreError::Io {
                path: self.data_dir.join(&*name.to_string_lossy()),
                source,
            })?;
        }
        Ok(())
    }
}
