//! The format `dbm.dumb`, which every Python has. [`hearth_records::dbm`] describes its two files.
//!
//! A value is never overwritten while `FILE.dir` names it, and `FILE.dir` is replaced as a whole, so that the files
//! agree after a crash. Python does not lock them: a change by another program is noticed before the next write.
//! As in Python, `FILE.bak` is `FILE.dir` as it was before the last write.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use hearth_platform::{open_with_mode, read_at, remove_file, write_at};
use hearth_records::dbm::{Place, read_index_line, with_extension};

use super::dbm::pass_to;
use super::held::Held;
use super::{EntryFile, FileChanges, FileVisitor, WriteCost};
use crate::error::StoreError;

const BLOCK_LEN: u64 = 512;

/// The mode of new files, as in Pyro.
const MODE: u32 = 0o600;

/// Open files. `FILE.dat` is locked, for other servers that lock it.
#[derive(Debug)]
pub(super) struct DumbFile {
    path: PathBuf,
    data: File,
    held_data: Held,
    held_index: Held,
    /// The path of `FILE.bak`.
    backup: PathBuf,
    index: BTreeMap<Vec<u8>, Place>,
    /// Number of bytes of `index` as it is written.
    index_len: u64,
}

impl DumbFile {
    /// Opens the files, or creates them if neither has any content. Fails if `FILE.dir` cannot be replaced.
    pub(super) fn open(path: &Path) -> Result<Self, StoreError> {
        let failed = |error| StoreError::file(path, error);
        check_pair(path)?;
        let mut options = File::options();
        let options = options.read(true).write(true).create(true).truncate(false);
        let values = with_extension(path, "dat");
        let data = open_with_mode(options, &values, MODE).map_err(failed)?;
        match data.try_lock() {
            Err(TryLockError::WouldBlock) => {
                return Err(StoreError::Locked {
                    path: path.to_owned(),
                });
            }
            Err(TryLockError::Error(error)) => return Err(failed(error)),
            Ok(()) => {}
        }
        let listing = with_extension(path, "dir");
        open_with_mode(options, &listing, MODE).map_err(failed)?;
        let mut held_index = Held::new(&listing).map_err(failed)?;
        let text = fs::read(&listing).map_err(failed)?;
        let index = read_index(&text)
            .map_err(|line| StoreError::file(&listing, format!("line {line} is damaged")))?;
        let data_len = data.metadata().map_err(failed)?.len();
        if index
            .values()
            .any(|&(offset, len)| offset.saturating_add(len) > data_len)
        {
            return Err(StoreError::file(
                path,
                "its .dat file is shorter than its .dir file says",
            ));
        }
        if let Err(error) = held_index.replace(|file, _| file.write_all(&text)) {
            held_index.judge_trial(&error).map_err(failed)?;
        }
        Ok(Self {
            path: path.to_owned(),
            data,
            held_data: Held::new(&values).map_err(failed)?,
            held_index,
            backup: std::path::absolute(with_extension(path, "bak")).map_err(failed)?,
            index_len: write_index(&index).len() as u64,
            index,
        })
    }

    fn read(&self, (offset, len): Place) -> io::Result<Vec<u8>> {
        // The length is at most that of the file.
        let mut value = vec![0; usize::try_from(len).map_err(io::Error::other)?];
        read_at(&self.data, &mut value, offset)?;
        Ok(value)
    }

    fn check_both(&self) -> io::Result<()> {
        self.held_index.check()?;
        self.held_data.check()
    }

    fn change(&mut self, changes: &FileChanges<'_>) -> io::Result<()> {
        self.check_both()?;
        // The values that only the backup names may be overwritten now. There may be none.
        let _ = remove_file(&self.backup);
        let mut gaps = Gaps::between(self.index.values().copied());
        for name in &changes.removed {
            self.index.remove(name.as_bytes());
        }
        for (name, entry) in changes.put() {
            let place = gaps.take(entry.uri.len() as u64);
            write_at(&self.data, entry.uri.as_bytes(), place.0)?;
            self.index.insert(name.as_bytes().to_vec(), place);
        }
        self.data.sync_data()?;
        let text = write_index(&self.index);
        self.index_len = text.len() as u64;
        // A file system without hard links gets no backup.
        let _ = fs::hard_link(self.held_index.real(), &self.backup);
        self.held_index.replace(|file, _| file.write_all(&text))?;
        self.held_data.written()
    }
}

impl EntryFile for DumbFile {
    fn load(&mut self, visit: &mut FileVisitor<'_>) -> Result<(), StoreError> {
        for (name, &place) in &self.index {
            let uri = self
                .read(place)
                .map_err(|error| StoreError::file(&self.path, error))?;
            pass_to(visit, name.clone(), uri)?;
        }
        Ok(())
    }

    fn write(&mut self, changes: &FileChanges<'_>) -> Result<(), StoreError> {
        self.change(changes)
            .map_err(|error| StoreError::file(&self.path, error))
    }

    fn check(&self) -> Result<(), StoreError> {
        self.check_both()
            .map_err(|error| StoreError::file(&self.path, error))
    }

    fn cost(&self) -> Option<WriteCost> {
        Some(WriteCost::of_copy(self.held_index.folder(), self.index_len))
    }
}

/// Refuses a file with content whose partner is missing: that is a damaged store, and not a new one.
fn check_pair(path: &Path) -> Result<(), StoreError> {
    let [values, listing, backup] = ["dat", "dir", "bak"].map(|end| with_extension(path, end));
    let has_content = |file: &Path| fs::metadata(file).is_ok_and(|file| file.len() > 0);
    let is_missing = |file: &Path| matches!(file.try_exists(), Ok(false));
    let (missing, left) = if is_missing(&listing) && has_content(&values) {
        (&listing, &values)
    } else if is_missing(&values) && has_content(&listing) {
        (&values, &listing)
    } else {
        return Ok(());
    };
    let mut remedy = "put it back from a backup".to_owned();
    if missing == &listing && backup.exists() {
        remedy += &format!(
            ", or copy {} to it, which is an earlier version, and check the names",
            backup.display()
        );
    }
    let (missing, left) = (missing.display(), left.display());
    Err(StoreError::file(
        path,
        format!(
            "{missing} is missing, and {left} is not empty. Nothing was changed; {remedy}. To begin without names, \
             move {left} away"
        ),
    ))
}

/// The blocks of `FILE.dat` that no line of `FILE.dir` names.
struct Gaps {
    /// The number of blocks and the first block of each gap between two values.
    inner: BTreeSet<(u64, u64)>,
    /// The first block behind all values.
    end: u64,
}

impl Gaps {
    fn between(places: impl Iterator<Item = Place>) -> Self {
        let mut places: Vec<Place> = places.collect();
        places.sort_unstable();
        let (mut inner, mut end) = (BTreeSet::new(), 0);
        for (offset, len) in places {
            let first = offset / BLOCK_LEN;
            if first > end {
                inner.insert((first - end, end));
            }
            end = end.max(offset.saturating_add(len.max(1)).div_ceil(BLOCK_LEN));
        }
        Self { inner, end }
    }

    /// Returns a place for `len` bytes, in the smallest gap that holds them.
    fn take(&mut self, len: u64) -> Place {
        let count = len.div_ceil(BLOCK_LEN).max(1);
        let Some(&(gap_count, first)) = self.inner.range((count, 0)..).next() else {
            self.end += count;
            return ((self.end - count) * BLOCK_LEN, len);
        };
        self.inner.remove(&(gap_count, first));
        if gap_count > count {
            self.inner.insert((gap_count - count, first + count));
        }
        (first * BLOCK_LEN, len)
    }
}

/// Returns the lines of `index`. All bytes but plain ASCII are escaped, which every Python reads.
fn write_index(index: &BTreeMap<Vec<u8>, Place>) -> Vec<u8> {
    let mut text = Vec::new();
    for (key, (offset, len)) in index {
        let key = key.escape_ascii();
        text.extend_from_slice(format!("'{key}', ({offset}, {len})\n").as_bytes());
    }
    text
}

/// Reads the lines of `FILE.dir`. Fails with the number of a line that Python does not write.
fn read_index(text: &[u8]) -> Result<BTreeMap<Vec<u8>, Place>, usize> {
    let lines = text.split(|&byte| byte == b'\n').map(<[u8]>::trim_ascii);
    let lines = (1..).zip(lines).filter(|(_, line)| !line.is_empty());
    lines
        .map(|(number, line)| read_index_line(line).ok_or(number))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lines_of_python_are_read() {
        let lines =
            b"'a', (0, 24)\n\"it's\", (512, 1)\n'\\xc3\\xa4\\\\\\n', (1024, 2L)\n'\xe9', (7, 8)\n";
        let expected: [(&[u8], Place); 4] = [
            (b"a", (0, 24)),
            (b"it's", (512, 1)),
            ("ä\\\n".as_bytes(), (1024, 2)),
            (b"\xe9", (7, 8)),
        ];
        let expected = expected.map(|(key, place)| (key.to_vec(), place)).into();
        assert_eq!(read_index(lines), Ok(expected));
        for bad in [
            "a",
            "'a'",
            "'a', (1)",
            "'a', (1, -2)",
            "'\\q', (1, 2)",
            "'\\xg0', (1, 2)",
            "'\\",
            "'a', (1, 2",
        ] {
            assert_eq!(
                read_index(format!("'a', (0, 1)\n\n{bad}").as_bytes()),
                Err(3),
                "{bad}"
            );
        }
    }

    #[test]
    fn any_key_is_written_so_that_it_can_be_read() {
        let keys = (0..=255).map(|byte| vec![byte, b'x', byte]);
        let index: BTreeMap<_, _> = keys.map(|key| (key, (512, 3))).collect();
        let text = write_index(&index);
        assert!(text.is_ascii());
        assert_eq!(read_index(&text), Ok(index));
    }
}
