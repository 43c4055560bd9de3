//! A file that a store has open, and the path by which the next start will look for it.
//!
//! No lock keeps `mv`, `rm` or `cp` from a file. A write to a file that has lost its name succeeds and is gone after
//! the next start, so each write is preceded and followed by a look at the path.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use hearth_platform::{
    HAS_PROMPT_WRITE_TIMES, Stamp, canonicalize, open_with_mode, pass_rights, remove_file, rename,
    sync_folder,
};
use hearth_records::dbm::with_extension;

/// A file as this process left it.
#[derive(Debug)]
pub(super) struct Held {
    /// The path that was given, which may lead through links.
    path: PathBuf,
    /// The path without links.
    real: PathBuf,
    known: Stamp,
}

impl Held {
    /// Records the file at `path`. Does not open it: closing it again would release the locks of sqlite.
    pub(super) fn new(path: &Path) -> io::Result<Self> {
        Ok(Self {
            path: std::path::absolute(path)?,
            real: canonicalize(path)?,
            known: Stamp::of(path)?,
        })
    }

    /// Returns the path of the file without links.
    pub(super) fn real(&self) -> &Path {
        &self.real
    }

    /// Returns the directory that the file is in.
    pub(super) fn folder(&self) -> &Path {
        self.real.parent().unwrap_or(&self.real)
    }

    /// Returns the length of the file in bytes.
    pub(super) fn len(&self) -> u64 {
        self.known.len
    }

    /// Checks that the path still names the file, and that no other program has written to it.
    pub(super) fn check(&self) -> io::Result<()> {
        let content = |file: &Stamp| (file.len, file.modified.filter(|_| HAS_PROMPT_WRITE_TIMES));
        if content(&self.find(&self.known)?) != content(&self.known) {
            return Err(self.lost("changed"));
        }
        Ok(())
    }

    /// Records a write that is known of, and checks that the path still names the file that got it.
    pub(super) fn written(&mut self) -> io::Result<()> {
        self.known = self.find(&self.known)?;
        Ok(())
    }

    /// Puts a new file in the place of this one, durably, with the same owner and rights. Links to it stay. `fill`
    /// gets the new file and its path.
    pub(super) fn replace<T, E: From<io::Error>>(
        &mut self,
        fill: impl FnOnce(&mut File, &Path) -> Result<T, E>,
    ) -> Result<T, E> {
        let next = with_extension(&self.real, "hearth-new");
        // A crash may have left one, also of another user. If it stays, creating the new one fails.
        let _ = remove_file(&next);
        let mut file = open_with_mode(File::options().write(true).create_new(true), &next, 0o600)?;
        let replaced = fill(&mut file, &next).and_then(|filled| {
            self.find(&self.known)?;
            pass_rights(&self.real, &file, &next)?;
            file.sync_all()?;
            self.check()?;
            rename(&next, &self.real)?;
            Ok(filled)
        });
        if replaced.is_err() {
            // The first error is the one to report.
            let _ = remove_file(&next);
        }
        let filled = replaced?;
        sync_folder(self.folder())?;
        self.known = self.find(&Stamp::of_open(&file)?)?;
        Ok(filled)
    }

    /// Judges the replacement with which a store tries at its start whether it can write. A full disk passes: lookups
    /// need no room, and writes are refused until there is some.
    pub(super) fn judge_trial(&self, error: &io::Error) -> io::Result<()> {
        if error.kind() == io::ErrorKind::StorageFull {
            return Ok(());
        }
        Err(io::Error::other(format!(
            "{} cannot be replaced: {error}. hearthd writes a new file beside it and renames that, so that a crash \
             loses nothing. This user must be able to write the file, and to create others in {}; in a container, \
             mount the directory and not the file alone",
            self.real.display(),
            self.folder().display()
        )))
    }

    /// Returns the present state of `file`, if the path names it.
    fn find(&self, file: &Stamp) -> io::Result<Stamp> {
        match Stamp::of(&self.path) {
            Ok(found) if found.identity == file.identity => Ok(found),
            Ok(_) => Err(self.lost("replaced")),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Err(self.lost("removed or moved"))
            }
            Err(error) => Err(error),
        }
    }

    fn lost(&self, how: &str) -> io::Error {
        io::Error::other(format!(
            "another program has {how} {} while this server had it open, so no further write would be kept; stop \
             that program if it is a name server, see to it that the right file is there, and start hearthd again",
            self.path.display()
        ))
    }
}
