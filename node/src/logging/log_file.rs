//! A log file that is renamed when it is long enough, and opened again when another program has renamed it.
//!
//! It is the stream behind a `LineQueue`, so it may take its time. Only the start of a line moves to another file.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::process::Unstopping;

/// The warning about a named pipe.
pub(crate) const NO_READER: &str = "nothing reads this named pipe; lines wait for a reader as long as there is room, and are then dropped";

/// Permissions of a new file. Logs hold names and addresses of clients, so only the owner reads them.
const MODE: u32 = 0o600;

/// Number of calls of [`open_all_again`].
static GENERATION: AtomicU64 = AtomicU64::new(0);

/// Makes every log file of this process open its path again before its next line.
pub(crate) fn open_all_again() {
    GENERATION.fetch_add(1, Ordering::Relaxed);
}

/// The limit on the length of a file, and on the number of its predecessors.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Rotation {
    /// Length in bytes that the file does not exceed, unless it has a single line.
    pub(crate) len_max: u64,
    /// Number of renamed files that are kept: `FILE.1`, the newest, to `FILE.N`.
    pub(crate) keep_count: usize,
}

/// An open log file. Lines are appended.
#[derive(Debug)]
pub(crate) struct LogFile {
    path: PathBuf,
    file: File,
    /// Length of the file in bytes, as far as this process knows.
    len: u64,
    rotation: Option<Rotation>,
    /// The value of [`GENERATION`] when `file` was opened.
    generation: u64,
    /// True if the last write took only the beginning of a line.
    is_mid_line: bool,
    /// True if the last write failed, which is reported once.
    has_failed: Arc<AtomicBool>,
    had_no_reader: bool,
}

impl LogFile {
    /// Opens or creates the file. Does not wait for the reader of a named pipe.
    ///
    /// # Errors
    /// The error of the operating system.
    pub(crate) fn open(path: &Path, rotation: Option<Rotation>) -> io::Result<Self> {
        let generation = GENERATION.load(Ordering::Relaxed);
        let (file, had_no_reader) = append_to(path)?;
        if had_no_reader {
            tracing::warn!(file = %path.display(), "{NO_READER}");
        }
        // Windows has none for a device.
        let metadata = file.metadata().ok().filter(|it| it.is_file());
        Ok(Self {
            path: path.to_owned(),
            len: metadata.as_ref().map_or(0, |it| it.len()),
            file,
            // A pipe or a terminal has no length.
            rotation: rotation.filter(|_| metadata.is_some()),
            generation,
            is_mid_line: false,
            has_failed: Arc::default(),
            had_no_reader,
        })
    }

    /// Returns true if the file is a named pipe that nothing read when it was opened.
    pub(crate) fn had_no_reader(&self) -> bool {
        self.had_no_reader
    }

    /// Returns a flag that is true while lines cannot be written.
    pub(crate) fn failure(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.has_failed)
    }

    /// Moves on to another file if it is time to.
    fn renew(&mut self, line_len: usize) {
        let generation = GENERATION.load(Ordering::Relaxed);
        if self.generation != generation {
            self.generation = generation;
            // A pipe or a terminal has no successor.
            let is_other = fs::metadata(&self.path).is_ok_and(|found| !found.is_file());
            if !is_other {
                self.open_again();
            }
        }
        let is_full = self
            .rotation
            .is_some_and(|rotation| self.len + line_len as u64 > rotation.len_max);
        if is_full && self.len > 0 {
            self.rotate();
        }
    }

    /// Opens the path again. After an error, lines go on to the old file.
    fn open_again(&mut self) {
        let opened = append_to(&self.path).and_then(|(file, _)| Ok((file.metadata()?.len(), file)));
        match opened {
            Ok((len, file)) => {
                self.file = file;
                self.len = len;
            }
            Err(error) => {
                let file = self.path.display();
                tracing::error!(%file, %error, "cannot open the log file again; the old one is continued");
            }
        }
    }

    /// Renames the file to `FILE.1`, after its predecessors have made room, and begins a new one.
    fn rotate(&mut self) {
        // After an error the next attempt comes when as many bytes again are written.
        self.len = 0;
        let keep_count = self
            .rotation
            .map_or(1, |rotation| rotation.keep_count.max(1));
        match make_room(&self.path, keep_count)
            .and_then(|()| rename(&self.path, &numbered(&self.path, 1)))
        {
            Ok(()) => self.open_again(),
            Err(error) => {
                let file = self.path.display();
                tracing::error!(%file, %error, "cannot rename the log file, which grows beyond its limit");
            }
        }
    }
}

impl Write for LogFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if !self.is_mid_line {
            self.renew(bytes.len());
        }
        let written = Unstopping(&self.file).write(bytes);
        match &written {
            Ok(len) => {
                self.len += *len as u64;
                self.is_mid_line = *len < bytes.len();
                self.has_failed.store(false, Ordering::Relaxed);
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => {
                // The queue gives the line up and begins another one.
                self.is_mid_line = false;
                if !self.has_failed.swap(true, Ordering::Relaxed) {
                    let file = self.path.display();
                    tracing::error!(%file, %error, "cannot write to the log file; its lines are lost until that works");
                }
            }
        }
        written
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Moves the renamed files on by one number, up to the first gap, so that number 1 is free. The last of `keep_count`
/// files is replaced.
fn make_room(path: &Path, keep_count: usize) -> io::Result<()> {
    let is_free = |number: &usize| !numbered(path, *number).exists();
    let last = (1..keep_count).find(is_free).unwrap_or(keep_count);
    for number in (1..last).rev() {
        rename(&numbered(path, number), &numbered(path, number + 1))?;
    }
    Ok(())
}

/// Renames a file. One that is gone needs no other name.
fn rename(from: &Path, to: &Path) -> io::Result<()> {
    match hearth_platform::rename(from, to) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn numbered(path: &Path, number: usize) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{number}"));
    name.into()
}

fn append_to(path: &Path) -> io::Result<(File, bool)> {
    crate::platform::open_log(OpenOptions::new().create(true).append(true), path, MODE)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn text(path: &Path) -> String {
        fs::read_to_string(path).unwrap_or_default()
    }

    #[test]
    fn a_file_is_renamed_before_it_is_too_long_and_old_ones_go() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let rotation = Rotation {
            len_max: 10,
            keep_count: 2,
        };
        let mut file = LogFile::open(&path, Some(rotation)).unwrap();
        for line in [
            "one\n",
            "two\n",
            "three\n",
            "four\n",
            "longer than all\n",
            "six\n",
        ] {
            file.write_all(line.as_bytes()).unwrap();
        }
        assert_eq!(text(&path), "six\n");
        assert_eq!(text(&numbered(&path, 1)), "longer than all\n");
        assert_eq!(text(&numbered(&path, 2)), "four\n");
        assert!(!numbered(&path, 3).exists());
        let mode = fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, MODE);

        // The length counts from the beginning of the file, not of the process.
        let mut file = LogFile::open(&path, Some(rotation)).unwrap();
        file.write_all(b"seven is\n").unwrap();
        assert_eq!(text(&path), "seven is\n");
        assert_eq!(text(&numbered(&path, 1)), "six\n");
    }

    #[test]
    fn a_file_that_was_renamed_by_others_is_begun_anew_when_asked() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let mut file = LogFile::open(&path, None).unwrap();
        file.write_all(b"old\n").unwrap();
        fs::rename(&path, numbered(&path, 1)).unwrap();
        open_all_again();
        file.write_all(b"new\n").unwrap();
        assert_eq!(text(&path), "new\n");
        assert_eq!(text(&numbered(&path, 1)), "old\n");
    }

    #[test]
    fn lines_go_on_to_the_old_file_if_there_can_be_no_new_one() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("folder").join("log");
        fs::create_dir(dir.path().join("folder")).unwrap();
        let mut file = LogFile::open(&path, None).unwrap();
        fs::rename(dir.path().join("folder"), dir.path().join("moved")).unwrap();
        open_all_again();
        file.write_all(b"still here\n").unwrap();
        assert_eq!(text(&dir.path().join("moved").join("log")), "still here\n");
    }
}
