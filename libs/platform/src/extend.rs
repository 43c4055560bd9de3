//! Makes a file longer while another descriptor writes to it. Only Linux can do that.

#[cfg(not(target_os = "linux"))]
pub use self::elsewhere::*;
#[cfg(target_os = "linux")]
pub use self::linux::*;

#[cfg(target_os = "linux")]
mod linux {
    use std::fs::File;
    use std::io;
    use std::ops::Range;
    use std::path::Path;

    use rustix::fs::{Advice, FallocateFlags, FsWord, fadvise, fallocate, statfs};
    use rustix::process::{Resource, getrlimit};

    const EXT4: FsWord = 0xef53;
    const XFS: FsWord = 0x5846_5342;
    const TMPFS: FsWord = 0x0102_1994;

    /// Opens a file for reading and for [`extend`]. Returns `None` if that is not known to be safe on its file system.
    ///
    /// ext4, XFS and tmpfs allocate under the lock that writes take. A file system that imitates the call by setting the
    /// length could cut off a concurrent write.
    ///
    /// # Errors
    /// The system's own.
    pub fn open_to_extend(path: &Path) -> io::Result<Option<File>> {
        if ![EXT4, XFS, TMPFS].contains(&statfs(path)?.f_type) {
            return Ok(None);
        }
        let file = File::options().read(true).write(true).open(path)?;
        // Reading ahead would only fill the cache with the zeros of the extension.
        fadvise(&file, 0, None, Advice::Random)?;
        Ok(Some(file))
    }

    /// Allocates these bytes of a file from [`open_to_extend`]. No byte changes, new ones read as zeros, and the file never
    /// becomes shorter.
    ///
    /// # Errors
    /// The system's own. The file may have become longer all the same.
    pub fn extend(file: &File, bytes: Range<u64>) -> io::Result<()> {
        // The system would answer with a signal that ends the process.
        let len_max = getrlimit(Resource::Fsize).current;
        if len_max.is_some_and(|len_max| bytes.end > len_max) {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        let len = bytes.end - bytes.start;
        Ok(fallocate(file, FallocateFlags::empty(), bytes.start, len)?)
    }
}

#[cfg(not(target_os = "linux"))]
mod elsewhere {
    use std::fs::File;
    use std::io;
    use std::ops::Range;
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
    pub fn extend(_file: &File, _bytes: Range<u64>) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
