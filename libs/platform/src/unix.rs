//! Files and limits on Linux and macOS. The errors of all functions are the system's own.

use std::ffi::CStr;
use std::fs::{self, DirBuilder, File, Metadata, OpenOptions, Permissions};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::{
    DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown,
};
use std::path::Path;

use rustix::fs::{
    AtFlags, Dir, FallocateFlags, FileType, Gid, Mode, OFlags, Uid, XattrFlags, chownat, fallocate,
    fsetxattr, getxattr, openat, statat, statvfs,
};
use rustix::io::Errno;
use rustix::process::{Resource, Signal, getpid, getrlimit, kill_process};

use crate::Stamp;

/// The extended attribute with a file's access control list, on Linux.
const ACL: &str = "system.posix_acl_access";

/// Maximum length of an extended attribute in bytes.
const ATTRIBUTE_LEN_MAX: usize = 64 << 10;

/// True if a file's time of the last write is final as soon as that write has returned.
pub const HAS_PROMPT_WRITE_TIMES: bool = true;

/// True if a locked file can still be read through another descriptor.
pub const HAS_ADVISORY_LOCKS: bool = true;

/// The variable that names the directory for temporary files.
pub const TEMP_VARIABLE: &str = "TMPDIR";

/// The commands that write a random key to `FILE`.
pub const MAKE_KEY: &str = "openssl rand -hex 32 > FILE; chmod 600 FILE";

/// Returns the number of files that this process may open. `None` if there is no limit.
pub fn open_file_limit() -> Option<u64> {
    getrlimit(Resource::Nofile).current
}

/// Kills this process as from outside: no destructor runs, and no other thread.
pub fn kill_self() {
    let _ = kill_process(getpid(), Signal::KILL);
}

pub(crate) fn is_held(_: &io::Error) -> bool {
    false
}

pub(crate) fn stamp_at(path: &Path) -> io::Result<Stamp> {
    fs::metadata(path).map(stamp)
}

pub(crate) fn stamp_of(file: &File) -> io::Result<Stamp> {
    file.metadata().map(stamp)
}

fn stamp(file: Metadata) -> Stamp {
    let changed = (file.ctime(), file.ctime_nsec());
    Stamp::new(&file, (file.dev(), file.ino()), changed)
}

/// Returns another handle of a stream, such as standard output.
pub fn duplicate(stream: impl AsFd) -> io::Result<File> {
    Ok(stream.as_fd().try_clone_to_owned()?.into())
}

/// Fills `bytes` from a place in the file. Its position is unspecified afterwards.
pub fn read_at(file: &File, bytes: &mut [u8], offset: u64) -> io::Result<()> {
    file.read_exact_at(bytes, offset)
}

/// Writes `bytes` to a place in the file. Its position is unspecified afterwards.
pub fn write_at(file: &File, bytes: &[u8], offset: u64) -> io::Result<()> {
    file.write_all_at(bytes, offset)
}

/// Makes the names in a directory durable.
pub fn sync_folder(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// Opens the file whose lock stands for a directory.
pub fn open_folder_lock(path: &Path) -> io::Result<File> {
    File::open(path)
}

/// Gives the content of `original` a further path, for reading.
pub fn link(original: &Path, path: &Path) -> io::Result<()> {
    std::os::unix::fs::symlink(original, path)
}

/// Returns the bytes that this process may still use on the file system of `path`, and its size.
pub fn disk_space(path: &Path) -> io::Result<(u64, u64)> {
    let found = statvfs(path)?;
    let block_len = if found.f_frsize == 0 {
        found.f_bsize
    } else {
        found.f_frsize
    };
    let len = |blocks: u64| blocks.saturating_mul(block_len);
    Ok((len(found.f_bavail), len(found.f_blocks)))
}

/// Returns the system's error for a full disk.
pub fn disk_full() -> io::Error {
    Errno::NOSPC.into()
}

/// Lets an empty file take `len` bytes of the disk. Returns false if the file system cannot preallocate.
pub fn allocate(file: &File, len: u64) -> io::Result<bool> {
    match fallocate(file, FallocateFlags::empty(), 0, len) {
        Ok(()) => Ok(true),
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => Ok(false),
        Err(errno) => Err(errno.into()),
    }
}

/// Opens a file. If that creates it, it gets `mode`, less the umask.
pub fn open_with_mode(options: &mut OpenOptions, path: &Path, mode: u32) -> io::Result<File> {
    options.mode(mode).open(path)
}

/// Gives the new, empty file at `path` this mode, whatever the umask is.
pub fn set_mode(file: &File, _path: &Path, mode: u32) -> io::Result<()> {
    file.set_permissions(Permissions::from_mode(mode))
}

/// Creates a directory that only its owner can enter.
pub fn create_private_dir(builder: &mut DirBuilder, path: &Path) -> io::Result<()> {
    builder.mode(0o700).create(path)
}

/// If all users can look into a directory, returns the command that keeps them out.
pub fn command_to_close(_path: &Path, dir: &Metadata) -> Option<String> {
    (dir.mode() & 0o007 != 0).then(|| "chmod 700".to_owned())
}

/// Gives `file` the owner and the group of `old`, as far as this user may.
pub fn pass_owner(old: &Metadata, file: &File) {
    // Only root gives files away, and only members of a group give files to it.
    let _ = fchown(file, Some(old.uid()), Some(old.gid()))
        .or_else(|_| fchown(file, None, Some(old.gid())));
}

/// Gives `file`, which is at `_path`, the mode of the file `from`.
pub fn pass_mode(from: &Path, file: &File, _path: &Path) -> io::Result<()> {
    file.set_permissions(fs::metadata(from)?.permissions())
}

/// Gives `file`, which is at `_path`, the owner, the group and the rights of the file `from`.
pub fn pass_rights(from: &Path, file: &File, _path: &Path) -> io::Result<()> {
    let (old, new) = (fs::metadata(from)?, file.metadata()?);
    if (new.uid(), new.gid()) != (old.uid(), old.gid())
        && let Err(error) = fchown(file, Some(old.uid()), Some(old.gid()))
    {
        // Only root gives files away. Another user writes this one as a member of its group, or as anybody.
        let keeps_group = fchown(file, None, Some(old.gid())).is_ok();
        tracing::warn!(
            target: "hearth_storage::store::file::held",
            file = %from.display(), owner = old.uid(), keeps_group, %error,
            "the file cannot keep its owner, and belongs to the user of this server from now on"
        );
    }
    if file.metadata()?.permissions() != old.permissions() {
        file.set_permissions(old.permissions())?;
    }
    let mut list = vec![0; ATTRIBUTE_LEN_MAX];
    // Most files have no such list.
    if let Ok(len) = getxattr(from, ACL, &mut list[..]) {
        list.truncate(len);
        fsetxattr(file, ACL, &list, XattrFlags::empty())?;
    }
    Ok(())
}

/// If this process is root's and `file` is not, returns the user and the group of `file`.
pub fn owner_beside_root(file: &Metadata) -> Option<(u32, u32)> {
    (rustix::process::geteuid().is_root() && file.uid() != 0).then(|| (file.uid(), file.gid()))
}

/// Gives a file to a user and a group. A link is not followed.
pub fn give(path: &Path, (user, group): (u32, u32)) -> io::Result<()> {
    std::os::unix::fs::lchown(path, Some(user), Some(group))
}

/// Gives what belongs to root in and below the entry `name` of `dir` to a user and a group. No link is followed, and a file
/// with a second name stays root's.
pub fn give_tree(dir: &File, name: &CStr, (user, group): (u32, u32)) -> io::Result<()> {
    let owner = (Uid::from_raw(user), Gid::from_raw(group));
    Ok(give_entry(dir.as_fd(), name, owner)?)
}

fn give_entry(parent: BorrowedFd<'_>, name: &CStr, owner: (Uid, Gid)) -> Result<(), Errno> {
    let found = match statat(parent, name, AtFlags::SYMLINK_NOFOLLOW) {
        Err(Errno::NOENT) => return Ok(()),
        found => found?,
    };
    let is_dir = FileType::from_raw_mode(found.st_mode) == FileType::Directory;
    if is_dir {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let dir = openat(parent, name, flags, Mode::empty())?;
        for entry in Dir::read_from(&dir)? {
            let entry = entry?;
            if ![c".", c".."].contains(&entry.file_name()) {
                give_entry(dir.as_fd(), entry.file_name(), owner)?;
            }
        }
    }
    if found.st_uid == 0 && (is_dir || found.st_nlink == 1) {
        let (user, group) = (Some(owner.0), Some(owner.1));
        chownat(parent, name, user, group, AtFlags::SYMLINK_NOFOLLOW)?;
    }
    Ok(())
}
