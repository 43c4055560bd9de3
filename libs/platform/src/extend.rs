//! Makes a file longer while another descriptor writes to it. Only Linux can do that.

#[cfg(not(target_os = "linux"))]
pub use self::elsewhere::*;
#[cfg(target_os = "linux")]
pub use self::linux::*;

#[cfg(target_os = "linux")]
mod linux {
    use std::fs::File;
    use std::io;
    use std::path::Path;

    use rustix::fs::{FsWord, statfs};
    use rustix::process::{Resource, getrlimit};

    const EXT4: FsWord = 0xef53;
    const XFS: FsWord = 0x5846_5342;
    const TMPFS: FsWord = 0x0102_1994;

    /// Opens a file for reading and for [`extend`]. Returns `None` if that is not known to be safe on its file system.
    ///
    /// On ext4, XFS and tmpfs, an append finds the end of the file and writes there under the lock that all writes take.
    /// Elsewhere, as on NFS, it might overwrite what another descriptor has just written.
    ///
    /// # Errors
    /// The system's own.
    pub fn open_to_extend(path: &Path) -> io::Result<Option<File>> {
        if ![EXT4, XFS, TMPFS].contains(&statfs(path)?.f_type) {
            return Ok(None);
        }
        File::options().read(true).append(true).open(path).map(Some)
    }

    /// Appends zeros to a file from [`open_to_extend`], to make it about `len` bytes long. No byte changes, and the file never
    /// becomes shorter.
    ///
    /// `fallocate` would not do: the first write to each block that it has reserved changes the journal all the same.
    ///
    /// # Errors
    /// The system's own. On a full disk the file may also stay shorter without an error.
    pub fn extend(file: &File, len: u64) -> io::Result<()> {
        // The system would answer with a signal that ends the process.
        let len_max = getrlimit(Resource::Fsize).current;
        if len_max.is_some_and(|len_max| len > len_max) {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        let missing_len = len.saturating_sub(file.metadata()?.len());
        let zeros = vec![0; usize::try_from(missing_len).map_err(io::Error::other)?];
        rustix::io::write(file, &zeros)?;
        Ok(())
    }
}

#[cfg(not(target_os = "linux"))]
mod elsewhere {
    use std::fs::File;
    use std::io;
    use std::path::Path;

    /// Returns `None`, because no file can be extended here.
    ///
    /// # Errors
    /// None.
    pub fn open_to_extend(_path: &Path) -> io::Result<Option<File>> {
        Ok(None)
    }

    /// Fails, because no file can be extended here.
    ///
    /// # Errors
    /// [`io::ErrorKind::Unsupported`].
    pub fn extend(_file: &File, _len: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn an_extension_neither_changes_nor_cuts_off_what_another_descriptor_wrote() {
        let folder = tempfile::tempdir_in("/dev/shm").unwrap();
        let path = folder.path().join("log");
        fs::write(&path, b"").unwrap();
        let file = open_to_extend(&path).unwrap().unwrap();
        fs::write(&path, b"written").unwrap();
        extend(&file, 3).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"written");
        extend(&file, 9).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"written\0\0");
    }
}
