//! The files of `pyro4-ns -s dbm:FILE`: name → URI, in one of the formats of Python's `dbm`. They have no tags.
//!
//! | format | files | recognised as Python does, by |
//! |---|---|---|
//! | `dbm.ndbm` | `FILE.db`, or `FILE.pag` and `FILE.dir` | these names, and the first bytes of `FILE.db`; it is refused |
//! | `dbm.dumb` | `FILE.dir`, `FILE.dat` | these names; see [`dumb`](super::dumb) |
//! | `dbm.gnu` | `FILE` | its first four bytes |
//! | `dbm.sqlite3`, Python 3.13 | `FILE` | its first 16 bytes |
//!
//! A new file has the format `dbm.dumb`, which Python picks where it has no other library, and the only one that
//! every Python can open. Its cost, and that of `dbm.gnu`, grows with the file: each batch writes the names anew.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use super::dict::DictFile;
use super::dumb::DumbFile;
use super::gnu::GnuFile;
use super::{EntryFile, FileVisitor, OWN_NAME};
use crate::error::StoreError;
use crate::model::Tags;

const SQLITE_MAGIC: &[u8] = b"SQLite format 3\0";

/// The first four bytes of a GNU dbm file, in either byte order. Python checks the same.
const GNU_MAGIC: [u32; 3] = [0x1357_9ace, 0x1357_9acd, 0x1357_9acf];

/// The number that marks a hash table of Berkeley DB, which is what ndbm keeps in `FILE.db`. It is in the first four
/// bytes (BSD, macOS) or in the last four of 16, in either byte order.
const BERKELEY_MAGIC: u32 = 0x0006_1561;

/// Opens a file of Python's `dbm`, or creates one if there is none. Other programs that lock such files are locked
/// out.
///
/// # Errors
/// [`StoreError::Locked`]; [`StoreError::File`], also for a format that only Python reads.
pub fn open_dbm(path: &Path) -> Result<Box<dyn EntryFile>, StoreError> {
    let failed = |error: io::Error| StoreError::file(path, error);
    let has = |extension| with_extension(path, extension).exists();
    let is_dumb = has("dat") && has("dir");
    let berkeley = with_extension(path, "db");
    let is_ndbm = match berkeley.is_file().then(|| start_of(&berkeley)) {
        Some(Ok(start)) => is_berkeley(&start),
        // The names may be in it, unless they are in another file.
        Some(Err(error)) if !is_dumb && !path.exists() => {
            return Err(StoreError::file(&berkeley, error));
        }
        _ => false,
    };
    if is_ndbm || has("pag") && has("dir") {
        return Err(StoreError::file(
            path,
            format!(
                "this is an ndbm file, which only Python reads. To move the names, run `pyro4-ns -n localhost -p 9099 \
                 -s dbm:{}`, start hearthd on another storage, and run `nsctl import pyro4://localhost:9099`",
                path.display()
            ),
        ));
    }
    if !is_dumb && path.is_symlink() && !path.exists() {
        return Err(StoreError::file(
            path,
            "this is a link to a file that does not exist; put the file back, or remove the link to begin without \
             names",
        ));
    }
    if is_dumb || !path.exists() {
        return Ok(Box::new(DumbFile::open(path)?));
    }
    let start = start_of(path).map_err(failed)?;
    if start == SQLITE_MAGIC {
        return Ok(Box::new(DictFile::open(path)?));
    }
    if is_gnu(&start) {
        return Ok(Box::new(GnuFile::open(path)?));
    }
    Err(StoreError::file(path, "this is not a file of Python's dbm"))
}

/// Returns true if there is a file of `dbm.dumb` or `dbm.gnu` at `path`, and nothing else.
pub(super) fn is_dumb_or_gnu(path: &Path) -> bool {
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
    file.take(SQLITE_MAGIC.len() as u64)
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
pub(super) fn with_extension(path: &Path, extension: &str) -> PathBuf {
    let mut name = OsString::from(path);
    name.push(".");
    name.push(extension);
    name.into()
}

/// Passes a pair on as an entry. A pair that no Pyro server can read either stays in the file, and is not served.
pub(super) fn pass_to(
    visit: &mut FileVisitor<'_>,
    name: Vec<u8>,
    uri: Vec<u8>,
) -> Result<(), StoreError> {
    match (String::from_utf8(name), String::from_utf8(uri)) {
        (Ok(name), Ok(_)) if name == OWN_NAME => Ok(()),
        (Ok(name), Ok(uri)) => visit(name, uri, Tags::new()),
        (name, _) => {
            tracing::warn!(
                ?name,
                "a pair of the dbm file is not UTF-8 and cannot be served"
            );
            Ok(())
        }
    }
}
