//! Writes files and directories: all of them, or none.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use hearth_platform::{
    canonicalize, create_private_dir, open_folder_lock, open_with_mode, pass_mode, pass_owner,
    remove_file, rename, set_mode,
};
use tempfile::{Builder, TempPath};

use crate::nsctl::draft::{named, persist, temporary};
use crate::nsctl::failure::{Failure, invalid, refused};
use crate::nsctl::session::{Place, Session};
use crate::nsctl::setup::spec::host::{ADMIN, failed};

/// The mode of a file that only its owner may read.
pub(crate) const SECRET: u32 = 0o600;

/// The mode of other files.
pub(crate) const PUBLIC: u32 = 0o644;

/// A directory that is to be written. Only its owner may enter it.
pub(crate) struct Directory {
    pub(crate) name: String,
    /// Name, mode and content of each file.
    pub(crate) files: Vec<(&'static str, u32, Vec<u8>)>,
}

/// The new content of a file. A file that exists keeps its mode, unless it is a secret.
pub(crate) struct Edit {
    pub(crate) path: PathBuf,
    pub(crate) mode: u32,
    pub(crate) content: Vec<u8>,
}

impl Edit {
    pub(crate) fn new(path: PathBuf, mode: u32, content: impl Into<Vec<u8>>) -> Self {
        let content = content.into();
        Self {
            path,
            mode,
            content,
        }
    }
}

/// Keeps other commands from changing the cluster's directory until the result is dropped.
pub(crate) fn lock(out: &Path) -> Result<Option<File>, Failure> {
    // Reading the plan reports a missing directory, and some file systems have no locks.
    let admin = open_folder_lock(&out.join(ADMIN)).ok();
    match admin.as_ref().map(File::try_lock) {
        Some(Err(TryLockError::WouldBlock)) => Err(failed(
            format!("another nsctl is changing {}", out.display()),
            "wait until it has exited",
        )),
        _ => Ok(admin),
    }
}

/// Replaces files and adds directories. After a failure, everything is as it was.
pub(crate) fn change(out: &Path, edits: &[Edit], directories: &[Directory]) -> Result<(), Failure> {
    let mut staged = Vec::new();
    for edit in edits {
        let (path, mode) = (&edit.path, edit.mode);
        let target = canonicalize(path).unwrap_or_else(|_| path.clone());
        let stage =
            |content: &[u8]| stage(&target, mode, content).map_err(|error| named(path, error));
        // The way back needs no room on the disk.
        let old = match fs::read(&target) {
            Ok(old) => Some(stage(&old)?),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(named(path, error)),
        };
        staged.push((stage(&edit.content)?, old, target));
    }
    let mut done = Vec::new();
    let replaced = staged.into_iter().try_for_each(|(new, old, target)| {
        persist(new, &target).map_err(|it| named(&target, it))?;
        done.push((old, target));
        Ok(())
    });
    replaced
        .and_then(|()| write_into(out, directories))
        .inspect_err(|_| {
            for (old, target) in done {
                match old {
                    Some(old) => drop(persist(old, &target)),
                    None => drop(remove_file(target)),
                }
            }
        })
}

/// Writes a file beside `target`, with its mode and its owner.
fn stage(target: &Path, mode: u32, content: &[u8]) -> io::Result<TempPath> {
    let dir = target.parent().unwrap_or(Path::new("."));
    let mut draft = temporary(&Builder::new(), dir, SECRET)?;
    draft.write_all(content)?;
    let (file, path) = (draft.as_file(), draft.path());
    match target.metadata().inspect(|old| pass_owner(old, file)) {
        Ok(_) if mode != SECRET => pass_mode(target, file, path)?,
        _ => set_mode(file, path, mode)?,
    }
    file.sync_all()?;
    Ok(draft.into_temp_path())
}

/// Writes `directories` into `out`, which is created if it is missing. After a failure, nothing new is left.
pub(crate) fn write_all(out: &Path, directories: &[Directory]) -> Result<(), Failure> {
    let is_missing = |dir: &&Path| dir.symlink_metadata().is_err();
    let missing: Vec<&Path> = out.ancestors().take_while(is_missing).collect();
    let written = fs::create_dir_all(out)
        .map_err(|error| named(out, error))
        .and_then(|()| write_into(out, directories));
    if written.is_err() {
        for dir in missing {
            // This fails, as it should, if another program has put something there.
            let _ = fs::remove_dir(dir);
        }
    }
    written
}

fn write_into(out: &Path, directories: &[Directory]) -> Result<(), Failure> {
    let drafts = Builder::new().prefix(".init-").tempdir_in(out);
    let drafts = drafts.map_err(|error| named(out, error))?;
    let paths = |it: &Directory| (drafts.path().join(&it.name), out.join(&it.name));
    for directory in directories {
        let (draft, path) = paths(directory);
        write(&draft, directory).map_err(|error| named(&path, error))?;
    }
    for (done_count, (draft, path)) in directories.iter().map(paths).enumerate() {
        // The system renames a directory neither onto a file nor onto a directory that has files.
        let moved = rename(draft, &path);
        if let Err(error) = moved {
            for (draft, path) in directories.iter().take(done_count).map(paths) {
                let _ = rename(path, draft);
            }
            return Err(named(&path, error));
        }
    }
    for directory in directories {
        for (name, ..) in directory.files.iter().filter(|it| it.1 == SECRET) {
            crate::nsctl::platform::warn_if_open(&out.join(&directory.name).join(name));
        }
    }
    Ok(())
}

fn write(path: &Path, directory: &Directory) -> io::Result<()> {
    create_private_dir(&mut DirBuilder::new(), path)?;
    for (name, mode, content) in &directory.files {
        let mut options = File::options();
        options.write(true).create_new(true);
        let mut file = open_with_mode(&mut options, &path.join(name), *mode)?;
        file.write_all(content)?;
        file.sync_all()?;
    }
    Ok(())
}

/// Refuses the options that name a server.
pub(crate) fn check_offline(session: &Session) -> Result<(), Failure> {
    if let Place::Pyro { host, port } = &session.place
        && (host.is_some() || port.is_some())
    {
        return Err(invalid(
            "-n, -p and -u have no effect here, because this command contacts no server",
            "give each node as HOST:PORT",
        ));
    }
    Ok(())
}

pub(crate) fn check_free(path: &Path, hint: &str) -> Result<(), Failure> {
    match path.symlink_metadata() {
        Ok(_) => Err(refused(format!("{} exists", path.display()), hint)),
        // Writing reports other errors.
        Err(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn directories(names: [&str; 2]) -> [Directory; 2] {
        names.map(|name| Directory {
            name: name.to_owned(),
            files: vec![("key", SECRET, b"new".to_vec())],
        })
    }

    #[test]
    fn a_failure_leaves_nothing_new_and_replaces_nothing() {
        let out = tempfile::tempdir().unwrap();
        let out = out.path();
        let too_long = directories(["first", &"x".repeat(300)]);
        assert!(write_all(&out.join("new/deeper"), &too_long).is_err());
        assert_eq!(fs::read_dir(out).unwrap().count(), 0);

        fs::create_dir(out.join("second")).unwrap();
        fs::write(out.join("second/key"), "old").unwrap();
        assert!(write_all(out, &directories(["first", "second"])).is_err());
        assert_eq!(fs::read_dir(out).unwrap().count(), 1);
        assert_eq!(fs::read(out.join("second/key")).unwrap(), b"old");
    }
}
