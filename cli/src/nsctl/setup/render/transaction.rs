//! Writes files and directories: all of them, or none.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use hearth_platform::{
    canonicalize, create_private_dir, open_folder_lock, open_with_mode, pass_mode, pass_owner,
    remove_file, rename, set_mode,
};
use tempfile::{Builder, TempPath};

use crate::nsctl::certificates::gitignore;
use crate::nsctl::draft::{named, persist, temporary};
use crate::nsctl::failure::{Failure, failed, refused};
use crate::nsctl::platform::warn_if_open;
use crate::nsctl::setup::spec::files::{ADMIN, SECRET_MODE};
use crate::nsctl::setup::spec::permissions::close;

/// A directory that is to be created. Only its owner may enter it.
pub(crate) struct NewDir {
    pub(super) name: String,
    pub(super) files: Vec<NewFile>,
}

/// A file in a [`NewDir`].
pub(super) struct NewFile {
    pub(super) name: &'static str,
    pub(super) mode: u32,
    pub(super) content: Vec<u8>,
}

impl NewFile {
    pub(super) fn new(name: &'static str, mode: u32, content: impl Into<Vec<u8>>) -> Self {
        Self {
            name,
            mode,
            content: content.into(),
        }
    }
}

/// The new content of a file in a directory that exists. An existing file keeps its mode, unless `mode` is that of a secret.
pub(crate) struct Edit {
    pub(crate) path: PathBuf,
    mode: u32,
    pub(crate) content: Vec<u8>,
}

impl Edit {
    pub(crate) fn new(path: PathBuf, mode: u32, content: impl Into<Vec<u8>>) -> Self {
        Self {
            path,
            mode,
            content: content.into(),
        }
    }
}

/// A temporary copy of a file's earlier content. `copy` is `None` if the file did not exist.
struct Backup {
    path: PathBuf,
    copy: Option<TempPath>,
}

/// An edit whose new and old contents are in temporary files, so that neither it nor its rollback needs more disk space.
struct StagedEdit {
    new: TempPath,
    backup: Backup,
}

/// Keeps other commands from changing the cluster's directory until the result is dropped.
pub(crate) fn lock(root: &Path) -> Result<Option<File>, Failure> {
    // Go on without a lock after any other error: some file systems have none, and the next step reports a missing directory.
    let admin = open_folder_lock(&root.join(ADMIN)).ok();
    match admin.as_ref().map(File::try_lock) {
        Some(Err(TryLockError::WouldBlock)) => Err(failed(
            format!("another nsctl is changing {}", root.display()),
            "wait until it has exited",
        )),
        _ => Ok(admin),
    }
}

/// Refuses a path at which anything exists.
pub(super) fn check_free(path: &Path, hint: &str) -> Result<(), Failure> {
    // Ignore an error here. If it is more than a missing file, writing reports it.
    if path.symlink_metadata().is_ok() {
        return Err(refused(format!("{} exists", path.display()), hint));
    }
    Ok(())
}

/// Replaces files, and creates directories in `root`. After a failure, everything is as it was.
pub(crate) fn commit(root: &Path, edits: &[Edit], new_dirs: &[NewDir]) -> Result<(), Failure> {
    // Where the directories are ignored one by one, a new one is too.
    if gitignore::has(root, &pattern_of(ADMIN)) {
        ignore_each(root, new_dirs)?;
    }
    let staged = edits.iter().map(stage).collect::<Result<Vec<_>, _>>()?;
    let mut backups = Vec::new();
    let result = replace_files(staged, &mut backups).and_then(|()| create_dirs(root, new_dirs));
    if result.is_err() {
        backups.into_iter().for_each(roll_back);
    }
    result
}

/// Creates the first directories of a cluster in `root`, and `root` itself if it is missing. After a failure, nothing new is left.
///
/// git is told to ignore them. If `root` has nothing else, it is ignored as a whole, and closed to other users.
pub(super) fn create_with_root(root: &Path, new_dirs: &[NewDir]) -> Result<(), Failure> {
    let is_missing = |dir: &&Path| dir.symlink_metadata().is_err();
    let missing: Vec<&Path> = root.ancestors().take_while(is_missing).collect();
    let has_other_files = fs::read_dir(root).is_ok_and(|mut entries| entries.next().is_some());
    let ignore_file = gitignore::path(root);
    let old_patterns = fs::read(&ignore_file).ok();
    let had_patterns = ignore_file.symlink_metadata().is_ok();
    let create = || {
        fs::create_dir_all(root).map_err(|error| named(root, error))?;
        if has_other_files {
            ignore_each(root, new_dirs)?;
        } else {
            close(root);
            gitignore::add(root, "*")?;
        }
        create_dirs(root, new_dirs)
    };
    let result = create();
    if result.is_err() {
        let _ = match old_patterns {
            Some(patterns) => fs::write(&ignore_file, patterns),
            None if had_patterns => Ok(()),
            None => remove_file(&ignore_file),
        };
        for dir in missing {
            // This removes only an empty directory, so it spares what another program has put there.
            let _ = fs::remove_dir(dir);
        }
    }
    result
}

fn ignore_each(root: &Path, new_dirs: &[NewDir]) -> Result<(), Failure> {
    let mut patterns = new_dirs.iter().map(|dir| pattern_of(&dir.name));
    patterns.try_for_each(|pattern| gitignore::add(root, &pattern))
}

fn pattern_of(dir_name: &str) -> String {
    format!("/{dir_name}/")
}

fn stage(edit: &Edit) -> Result<StagedEdit, Failure> {
    // Follow a symbolic link, so that the link stays.
    let path = canonicalize(&edit.path).unwrap_or_else(|_| edit.path.clone());
    let failure = |error| named(&edit.path, error);
    let copy = match fs::read(&path) {
        Ok(old) => Some(write_beside(&path, edit.mode, &old).map_err(failure)?),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => return Err(failure(error)),
    };
    let new = write_beside(&path, edit.mode, &edit.content).map_err(failure)?;
    let backup = Backup { path, copy };
    Ok(StagedEdit { new, backup })
}

/// Writes a temporary file beside `target`, with the mode and the owner that `target` is to have.
fn write_beside(target: &Path, mode: u32, content: &[u8]) -> io::Result<TempPath> {
    let dir = target.parent().unwrap_or(Path::new("."));
    let mut temp = temporary(&Builder::new(), dir, SECRET_MODE)?;
    temp.write_all(content)?;
    let existing = target.metadata().ok();
    if let Some(metadata) = &existing {
        pass_owner(metadata, temp.as_file());
    }
    if existing.is_some() && mode != SECRET_MODE {
        pass_mode(target, temp.as_file(), temp.path())?;
    } else {
        set_mode(temp.as_file(), temp.path(), mode)?;
    }
    temp.as_file().sync_all()?;
    Ok(temp.into_temp_path())
}

/// Renames the staged files into place, and collects the `backups` of those that it has replaced.
fn replace_files(staged: Vec<StagedEdit>, backups: &mut Vec<Backup>) -> Result<(), Failure> {
    for StagedEdit { new, backup } in staged {
        persist(new, &backup.path).map_err(|error| named(&backup.path, error))?;
        backups.push(backup);
    }
    Ok(())
}

/// Undoes one edit. It ignores errors, because the caller reports the one that has caused the rollback.
fn roll_back(backup: Backup) {
    let _ = match backup.copy {
        Some(copy) => persist(copy, &backup.path),
        None => remove_file(&backup.path),
    };
}

/// Writes the directories into a temporary one, and then renames each into `root`.
fn create_dirs(root: &Path, new_dirs: &[NewDir]) -> Result<(), Failure> {
    let temp = Builder::new()
        .prefix(".init-")
        .tempdir_in(root)
        .map_err(|error| named(root, error))?;
    let staged_path = |dir: &NewDir| temp.path().join(&dir.name);
    let final_path = |dir: &NewDir| root.join(&dir.name);
    for dir in new_dirs {
        write_dir(&staged_path(dir), dir).map_err(|error| named(&final_path(dir), error))?;
    }
    for (index, dir) in new_dirs.iter().enumerate() {
        // This overwrites nothing: a rename fails if its target is a file, or a directory with files.
        if let Err(error) = rename(staged_path(dir), final_path(dir)) {
            for renamed in &new_dirs[..index] {
                let _ = rename(final_path(renamed), staged_path(renamed));
            }
            return Err(named(&final_path(dir), error));
        }
    }
    for dir in new_dirs {
        for file in dir.files.iter().filter(|file| file.mode == SECRET_MODE) {
            warn_if_open(&final_path(dir).join(file.name));
        }
    }
    Ok(())
}

fn write_dir(path: &Path, dir: &NewDir) -> io::Result<()> {
    create_private_dir(&mut DirBuilder::new(), path)?;
    for new in &dir.files {
        let mut options = File::options();
        options.write(true).create_new(true);
        let mut file = open_with_mode(&mut options, &path.join(new.name), new.mode)?;
        file.write_all(&new.content)?;
        file.sync_all()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn new_dirs(names: [&str; 2]) -> [NewDir; 2] {
        names.map(|name| NewDir {
            name: name.to_owned(),
            files: vec![NewFile::new("key", SECRET_MODE, "new")],
        })
    }

    #[test]
    fn a_failure_leaves_nothing_new_and_replaces_nothing() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        let too_long = new_dirs(["first", &"x".repeat(300)]);
        assert!(create_with_root(&root.join("new/deeper"), &too_long).is_err());
        assert_eq!(fs::read_dir(root).unwrap().count(), 0);

        fs::create_dir(root.join("second")).unwrap();
        fs::write(root.join("second/key"), "old").unwrap();
        assert!(create_with_root(root, &new_dirs(["first", "second"])).is_err());
        assert_eq!(fs::read_dir(root).unwrap().count(), 1);
        assert_eq!(fs::read(root.join("second/key")).unwrap(), b"old");
    }
}
