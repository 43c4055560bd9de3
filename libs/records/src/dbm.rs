//! The formats of Python's `dbm`, in which `pyro4-ns -s dbm:FILE` keeps name → URI.
//!
//! | format | files | recognised as Python does, by |
//! |---|---|---|
//! | `dbm.ndbm` | `FILE.db`, or `FILE.pag` and `FILE.dir` | these names, and the first bytes of `FILE.db` |
//! | `dbm.dumb` | `FILE.dir`, `FILE.dat` | these names |
//! | `dbm.gnu` | `FILE` | its first four bytes |
//! | `dbm.sqlite3`, Python 3.13 | `FILE` | its first 16 bytes |
//!
//! In `dbm.dumb`, `FILE.dat` has the values, each at a multiple of 512 bytes. `FILE.dir` is Latin-1 text with a line
//! for each key: a Python literal of the key's bytes, and offset and length of its value.
//! ```text
//! 'sensor.1', (512, 24)
//! ```

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use crate::sqlite;

/// The first four bytes of a GNU dbm file, in either byte order. Python checks the same.
const GNU_MAGIC: [u32; 3] = [0x1357_9ace, 0x1357_9acd, 0x1357_9acf];

/// The number that marks a hash table of Berkeley DB, which is what ndbm keeps in `FILE.db`. It is in the first four
/// bytes (BSD, macOS) or in the last four of 16, in either byte order.
const BERKELEY_MAGIC: u32 = 0x0006_1561;

/// The offset and length of a value in `FILE.dat`, in bytes.
pub type Place = (u64, u64);

/// The format of the files that a path names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// `dbm.ndbm`, which only Python reads.
    Ndbm,
    /// `dbm.dumb`.
    Dumb,
    /// `dbm.gnu`.
    Gnu,
    /// A sqlite file, which is one of `dbm.sqlite3` if it has the table [`sqlite::DICT`].
    Sqlite,
    /// There is no file.
    Missing,
    /// The file is of another kind.
    Other,
}

impl Format {
    /// Recognises the files that `dbm:FILE` names.
    ///
    /// # Errors
    /// The file that cannot be read, with its error.
    pub fn of(path: &Path) -> Result<Self, (PathBuf, io::Error)> {
        let has = |extension| with_extension(path, extension).exists();
        let is_dumb = has("dat") && has("dir");
        let berkeley = with_extension(path, "db");
        let is_ndbm = match berkeley.is_file().then(|| start_of(&berkeley)) {
            Some(Ok(start)) => is_berkeley(&start),
            // The names may be in it, unless they are in another file.
            Some(Err(error)) if !is_dumb && !path.exists() => return Err((berkeley, error)),
            _ => false,
        };
        if is_ndbm || has("pag") && has("dir") {
            Ok(Self::Ndbm)
        } else if is_dumb {
            Ok(Self::Dumb)
        } else if !path.exists() {
            Ok(Self::Missing)
        } else {
            let start = start_of(path).map_err(|error| (path.to_owned(), error))?;
            Ok(match Self::of_start(&start) {
                // Python opens such a file only by its name without `.db`.
                Self::Ndbm => Self::Other,
                format => format,
            })
        }
    }

    /// Recognises one file by its first 16 bytes.
    pub fn of_start(start: &[u8]) -> Self {
        if start.starts_with(sqlite::MAGIC) {
            Self::Sqlite
        } else if is_gnu(start) {
            Self::Gnu
        } else if is_berkeley(start) {
            Self::Ndbm
        } else {
            Self::Other
        }
    }
}

/// Returns true if there is a file of `dbm.dumb` or `dbm.gnu` at `path`, and nothing else.
pub fn is_dumb_or_gnu(path: &Path) -> bool {
    match start_of(path) {
        Ok(start) => is_gnu(&start),
        Err(_) => ["dat", "dir"]
            .iter()
            .all(|extension| with_extension(path, extension).exists()),
    }
}

/// Returns the first bytes of a file, which tell its format.
fn start_of(path: &Path) -> io::Result<Vec<u8>> {
    let mut start = Vec::new();
    let file = File::open(path)?;
    file.take(sqlite::MAGIC.len() as u64)
        .read_to_end(&mut start)?;
    Ok(start)
}

fn is_gnu(start: &[u8]) -> bool {
    let magic = start.first_chunk().copied().unwrap_or_default();
    GNU_MAGIC.contains(&u32::from_le_bytes(magic)) || GNU_MAGIC.contains(&u32::from_be_bytes(magic))
}

fn is_berkeley(start: &[u8]) -> bool {
    let forms = [BERKELEY_MAGIC.to_le_bytes(), BERKELEY_MAGIC.to_be_bytes()];
    let places = [start.get(..4), start.get(12..16)];
    forms.iter().any(|form| places.contains(&Some(&form[..])))
}

/// Returns `FILE.extension`, whatever `FILE` ends with.
pub fn with_extension(path: &Path, extension: &str) -> PathBuf {
    let mut name = OsString::from(path);
    name.push(".");
    name.push(extension);
    name.into()
}

/// Reads a line of `FILE.dir` without white space around it; `None` if Python writes no such line.
pub fn read_index_line(line: &[u8]) -> Option<(Vec<u8>, Place)> {
    let (&quote, mut rest) = line
        .split_first()
        .filter(|(quote, _)| b"'\"".contains(quote))?;
    let mut key = Vec::new();
    loop {
        let (&byte, after) = rest.split_first()?;
        rest = after;
        if byte == quote {
            break;
        }
        if byte != b'\\' {
            key.push(byte);
            continue;
        }
        let (&escape, after) = rest.split_first()?;
        rest = after;
        key.push(match escape {
            b'n' => b'\n',
            b'r' => b'\r',
            b't' => b'\t',
            b'\\' | b'\'' | b'"' => escape,
            b'x' => {
                let (digits, after) = rest.split_at_checked(2)?;
                rest = after;
                u8::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()?
            }
            _ => return None,
        });
    }
    let place = std::str::from_utf8(rest).ok()?.strip_prefix(", (")?;
    let (offset, len) = place.strip_suffix(')')?.split_once(", ")?;
    // Python 2 marks long integers.
    let number = |text: &str| text.trim_end_matches('L').parse().ok();
    Some((key, (number(offset)?, number(len)?)))
}
