//! Makes a file longer while another descriptor writes to it. Only Linux can do that.

#[cfg(not(target_os = "linux"))]
pub use self::elsewhere::*;
#[cfg(target_os = "linux")]
pub use self::linux::*;

#[cfg(target_os = "linux")]
mod linux {
    use std::fs::{self, File};
    use std::io;
    use std::os::unix::fs::MetadataExt;
    use std::path::Path;

    use rustix::fs::{major, minor};
    use rustix::process::{Resource, getrlimit};

    /// Opens a file for reading and for [`extend`]. Returns `None` if that is not known to be safe on its file system.
    ///
    /// On ext4, XFS and tmpfs, an append finds the end of the file and writes there under the lock that all writes take.
    /// Elsewhere, as on NFS, it might overwrite what another descriptor has just written.
    ///
    /// # Errors
    /// The system's own.
    pub fn open_to_extend(path: &Path) -> io::Result<Option<File>> {
        let device = fs::metadata(path)?.dev();
        let mounts = fs::read("/proc/self/mountinfo")?;
        if !is_safe(&String::from_utf8_lossy(&mounts), device) {
            return Ok(None);
        }
        File::options().read(true).append(true).open(path).map(Some)
    }

    /// Returns true if the table of mounts names a safe file system for `device`. `statfs` cannot tell: for a virtual
    /// machine's shared folder it returns the type of the host's file system.
    pub(super) fn is_safe(mounts: &str, device: u64) -> bool {
        let number = format!("{}:{}", major(device), minor(device));
        let mut lines = mounts.lines();
        let mount = lines.find(|line| line.split(' ').nth(2) == Some(&number));
        // Spaces in paths are escaped, so the first separator is the true one.
        let described = mount.and_then(|line| line.split_once(" - "));
        let kind = described.and_then(|(_, rest)| rest.split(' ').next());
        matches!(kind, Some("ext4" | "xfs" | "tmpfs"))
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
    fn only_the_table_of_mounts_says_that_a_file_system_is_safe() {
        let mounts = "\
21 1 254:1 / / rw,relatime shared:1 - ext4 /dev/vda1 rw
22 21 259:300 / /srv rw - xfs /dev/nvme0n1 rw
23 21 0:41 / /mnt/a\\040-\\040ext4 rw shared:2 master:3 - 9p ext4 rw,cache=mmap
24 21 0:42 / /mnt/b rw - virtiofs share rw
25 21 0:4 / /dev/shm rw - tmpfs tmpfs rw
";
        let is_safe = |major, minor| linux::is_safe(mounts, rustix::fs::makedev(major, minor));
        assert!(is_safe(254, 1) && is_safe(259, 300) && is_safe(0, 4));
        assert!(!is_safe(0, 41) && !is_safe(0, 42) && !is_safe(0, 43));
    }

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
