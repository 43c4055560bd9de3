//! A file system of a few megabytes, created and removed by the test.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::fs::{FallocateFlags, fallocate, statvfs};
use rustix::io::Errno;

/// A small file system that is mounted for one test. Dropping it removes the file system and its content.
#[derive(Debug)]
pub struct SmallDisk {
    folder: tempfile::TempDir,
}

impl SmallDisk {
    /// Mounts a file system in memory.
    ///
    /// # Errors
    /// The reason if this process may not mount.
    pub fn tmpfs(megabytes: u32) -> Result<Self, String> {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let size = format!("size={megabytes}m,mode=0700");
        run(
            "mount",
            &["-t", "tmpfs", "-o", &size, "tmpfs"],
            folder_at(folder.path(), "disk"),
        )?;
        Ok(Self { folder })
    }

    /// Mounts ext4 on a file.
    ///
    /// # Errors
    /// The reason if the file system cannot be created or mounted.
    pub fn ext4(megabytes: u32) -> Result<Self, String> {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let image = folder.path().join("image");
        let file = File::create(&image).map_err(|error| error.to_string())?;
        file.set_len(u64::from(megabytes) << 20)
            .map_err(|error| error.to_string())?;
        run("mkfs.ext4", &["-q", "-F", "-m", "0"], image.clone())?;
        let image = image.display().to_string();
        run(
            "mount",
            &["-o", "loop", &image],
            folder_at(folder.path(), "disk"),
        )?;
        Ok(Self { folder })
    }

    /// Returns the mount point.
    pub fn path(&self) -> PathBuf {
        self.folder.path().join("disk")
    }

    /// Returns the free space in bytes.
    pub fn free(&self) -> u64 {
        let found = statvfs(self.path()).expect("it is mounted");
        found.f_bavail * found.f_frsize
    }

    /// Fills the file system with a ballast file until at most `free` bytes are left. With `free == 0` it takes the
    /// last block. Nearly all of it is allocated in one step: a ballast that grows slowly would also take the
    /// reserve that a server gives up meanwhile.
    pub fn fill(&self, free: u64) {
        const BLOCK: u64 = 4096;
        let file = File::options()
            .create(true)
            .append(true)
            .open(self.ballast())
            .expect("there is room for a name");
        let grow = |len| {
            let end = file.metadata().expect("it is open").len();
            match fallocate(&file, FallocateFlags::empty(), end, len) {
                Ok(()) => true,
                Err(Errno::NOSPC) => false,
                Err(error) => panic!("cannot fill the disk: {error}"),
            }
        };
        // Some file systems need blocks of their own for a large file.
        let mut spared = 0;
        loop {
            let len = self.free().saturating_sub(free + spared);
            if len == 0 || grow(len) {
                break;
            }
            spared += BLOCK;
        }
        while free == 0 && spared > 0 && grow(BLOCK) {
            spared -= BLOCK;
        }
    }

    /// Removes the ballast file of [`Self::fill`].
    pub fn clear(&self) {
        fs::remove_file(self.ballast()).expect("the ballast is there");
    }

    fn ballast(&self) -> PathBuf {
        self.path().join("ballast")
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // A lazy unmount also works while a process has a file open, such as a server left by a failed test.
        let _ = run("umount", &["-l"], self.path());
    }
}

fn folder_at(parent: &Path, name: &str) -> PathBuf {
    let path = parent.join(name);
    fs::create_dir(&path).expect("a new folder");
    path
}

fn run(program: &str, args: &[&str], last: PathBuf) -> Result<(), String> {
    let output = Command::new(program)
        .args(args)
        .arg(last)
        .output()
        .map_err(|error| format!("{program}: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    let text = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    Err(format!("{program}: {text}"))
}
