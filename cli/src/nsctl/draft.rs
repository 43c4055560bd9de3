//! The output of a command: a file that appears under its name only when it is complete, or a stream.
//!
//! Only a regular file is ever replaced. A link stays, and the file that it leads to is written. Pipes, character
//! devices and open descriptors such as `/dev/stdout` get the bytes as they come.

use std::fs::{self, File, TryLockError};
use std::io::{self, Seek};
use std::path::{Path, PathBuf};

use hearth_platform::{
    canonicalize, duplicate, open_with_mode, pass_mode, pass_owner, rename, sync_folder,
};
use tempfile::{Builder, NamedTempFile, TempPath};

use crate::nsctl::failure::Failure;
use crate::nsctl::platform::{has_record_lock, is_device, is_on_disk, is_pipe, is_standard_output};

/// Maximum number of links that are followed, as on Linux.
const LINK_COUNT_MAX: usize = 40;

const IN_USE: &str = "another program has locked this file, perhaps a name server that serves it and would go on \
    writing to the replaced one; stop that program first, or write to another file";

/// The rights to a file that is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    /// Only its owner may read it.
    Private,
    /// Those of the file that it replaces. A new file gets this mode, less the umask.
    Kept(u32),
}

/// What a path on the command line stands for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Destination {
    /// `-`, or another name of what standard output is.
    StandardOutput,
    /// A pipe, a character device, or an open descriptor.
    Stream(PathBuf),
    /// A regular file, which need not exist. The path is not that of a link.
    File(PathBuf),
}

impl Destination {
    /// Looks at `path`. Changes nothing, and does not wait for the reader of a pipe.
    pub(crate) fn of(path: &Path) -> io::Result<Self> {
        if path == Path::new("-") {
            return Ok(Self::StandardOutput);
        }
        // Check for a device first. If stdout is redirected to /dev/null, that path must not be taken for stdout.
        if is_device(path) && !matches!(behind_links(path), Ok(None)) {
            return Ok(Self::Stream(path.to_owned()));
        }
        // The system refuses here to follow the links that it protects.
        let found = match fs::metadata(path) {
            Ok(found) => found,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let file = behind_links(path)?.ok_or(error)?;
                return Ok(Self::File(file));
            }
            Err(error) => return Err(error),
        };
        let kind = found.file_type();
        match behind_links(path)? {
            Some(file) if kind.is_file() => Ok(Self::File(file)),
            _ if is_standard_output(&found) => Ok(Self::StandardOutput),
            _ if kind.is_file() || is_pipe(kind) || is_device(path) => {
                Ok(Self::Stream(path.to_owned()))
            }
            _ => Err(io::Error::other(
                "this is a directory, a socket or a disk; name a file or a pipe, or - for standard output",
            )),
        }
    }
}

/// Output that is being written. Dropped without [`Self::finish`], it leaves no file behind.
#[derive(Debug)]
pub(crate) struct Draft {
    /// The content.
    pub(crate) file: File,
    /// The name of the unfinished file, which ends in `.part`, and its final name. `None` for a stream.
    names: Option<(TempPath, PathBuf)>,
}

impl Draft {
    /// Opens a stream, which waits for the reader of a pipe, or creates a file beside the final one.
    pub(crate) fn create(destination: &Destination, access: Access) -> io::Result<Self> {
        let file = match destination {
            Destination::StandardOutput => duplicate(io::stdout())?,
            Destination::Stream(path) => File::options().append(true).open(path)?,
            Destination::File(path) => return Self::beside(path, access),
        };
        Ok(Self { file, names: None })
    }

    fn beside(path: &Path, access: Access) -> io::Result<Self> {
        check_unlocked(path)?;
        let old = fs::metadata(path).ok();
        let mode = match (access, &old) {
            (Access::Kept(mode), None) => mode,
            _ => 0o600,
        };
        let mut prefix = path.file_name().unwrap_or_default().to_owned();
        prefix.push(".");
        let (file, part) = temporary(
            Builder::new().prefix(&prefix).suffix(".part"),
            folder_of(path),
            mode,
        )?
        .into_parts();
        if let Some(old) = old {
            pass_owner(&old, &file);
            if access != Access::Private {
                pass_mode(path, &file, &part)?;
            }
        }
        let names = Some((part, path.to_owned()));
        Ok(Self { file, names })
    }

    /// Returns the path of the unfinished file; `None` for a stream.
    pub(crate) fn part(&self) -> Option<&Path> {
        self.names.as_ref().map(|(part, _)| &**part)
    }

    /// Empties an unfinished file. A stream cannot take anything back.
    pub(crate) fn rewind(&mut self) -> io::Result<()> {
        if self.names.is_some() {
            self.file.set_len(0)?;
            self.file.rewind()?;
        }
        Ok(())
    }

    /// Makes a file durable and gives it its final name, in place of an existing file.
    pub(crate) fn finish(self) -> io::Result<()> {
        if self.names.is_some() || is_on_disk(&self.file) {
            self.file.sync_all()?;
        }
        let Some((part, path)) = self.names else {
            return Ok(());
        };
        check_unlocked(&path)?;
        persist(part, &path)?;
        sync_folder(folder_of(&path))
    }
}

/// Creates a file with a random name in `folder`. It gets `mode`, less the umask.
pub(crate) fn temporary(
    name: &Builder<'_, '_>,
    folder: &Path,
    mode: u32,
) -> io::Result<NamedTempFile> {
    let mut options = File::options();
    options.read(true).write(true).create_new(true);
    name.make_in(folder, |path| open_with_mode(&mut options, path, mode))
}

/// Gives a temporary file its final name, in place of an existing file.
pub(crate) fn persist(mut part: TempPath, path: &Path) -> io::Result<()> {
    rename(&part, path)?;
    part.disable_cleanup(true);
    Ok(())
}

fn folder_of(path: &Path) -> &Path {
    let folder = path.parent().filter(|folder| *folder != Path::new(""));
    folder.unwrap_or(Path::new("."))
}

/// Follows the links that `path` is, also to a file that does not exist. Returns `None` for an open descriptor.
fn behind_links(path: &Path) -> io::Result<Option<PathBuf>> {
    let mut path = path.to_owned();
    for _ in 0..LINK_COUNT_MAX {
        let folder = canonicalize(folder_of(&path))?;
        if folder.ends_with("fd") && (folder.starts_with("/proc") || folder == Path::new("/dev/fd"))
        {
            return Ok(None);
        }
        if !path.is_symlink() {
            return Ok(Some(path));
        }
        path = folder.join(fs::read_link(&path)?);
    }
    Err(rustix::io::Errno::LOOP.into())
}

/// Refuses a file that another program has locked in the manner of sqlite or of dbm.
fn check_unlocked(path: &Path) -> io::Result<()> {
    let Ok(file) = File::open(path) else {
        return Ok(());
    };
    let is_locked =
        has_record_lock(&file) || matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock));
    if is_locked {
        return Err(io::Error::other(IN_USE));
    }
    Ok(())
}

/// The failure of an operation on the file `path`.
pub(crate) fn named(path: &Path, error: io::Error) -> Failure {
    // A broken pipe on standard output passes for success. Here it means that the output is incomplete.
    let kind = match error.kind() {
        io::ErrorKind::BrokenPipe => io::ErrorKind::Other,
        kind => kind,
    };
    Failure::Io(io::Error::new(kind, format!("{}: {error}", path.display())))
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn a_draft_takes_the_name_when_it_is_whole() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("names.snap");
        fs::write(&path, b"old").unwrap();
        let create = || Draft::create(&Destination::of(&path).unwrap(), Access::Private).unwrap();
        let mut draft = create();
        draft.file.write_all(b"new").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"old");
        drop(draft);
        let mut draft = create();
        draft.file.write_all(b"a first attempt").unwrap();
        draft.rewind().unwrap();
        draft.file.write_all(b"new").unwrap();
        draft.finish().unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }
}
