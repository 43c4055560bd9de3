//! The files of `pyro4-ns -s dbm:FILE`: name → URI, in one of the formats of Python's `dbm`. They have no tags.
//! [`hearth_records::dbm`] tells the formats apart; ndbm is refused.
//!
//! A new file has the format `dbm.dumb`, which Python picks where it has no other library, and the only one that
//! every Python can open. Its cost, and that of `dbm.gnu`, grows with the file: each batch writes the names anew.

use std::path::Path;

use hearth_records::dbm::Format;

use super::dict::DictFile;
use super::dumb::DumbFile;
use super::gnu::GnuFile;
use super::{EntryFile, FileVisitor, OWN_NAME};
use crate::error::StoreError;
use crate::model::Tags;

/// Opens a file of Python's `dbm`, or creates one if there is none. Other programs that lock such files are locked
/// out.
///
/// # Errors
/// [`StoreError::Locked`]; [`StoreError::File`], also for a format that only Python reads.
pub fn open_dbm(path: &Path) -> Result<Box<dyn EntryFile>, StoreError> {
    let format = Format::of(path).map_err(|(file, error)| StoreError::file(&file, error))?;
    match format {
        Format::Ndbm => Err(StoreError::file(
            path,
            format!(
                "this is an ndbm file, which only Python reads. To move the names, run `pyro4-ns -n localhost -p 9099 \
                 -s dbm:{}`, start hearthd on another storage, and run `nsctl import pyro4://localhost:9099`",
                path.display()
            ),
        )),
        Format::Missing if path.is_symlink() => Err(StoreError::file(
            path,
            "this is a link to a file that does not exist; put the file back, or remove the link to begin without \
             names",
        )),
        Format::Dumb | Format::Missing => Ok(Box::new(DumbFile::open(path)?)),
        Format::Sqlite => Ok(Box::new(DictFile::open(path)?)),
        Format::Gnu if !hearth_platform::HAS_ADVISORY_LOCKS => Err(StoreError::file(
            path,
            format!(
                "this is a GNU dbm file, which hearthd cannot write on Windows. To move the names, start hearthd on \
                 another storage, and run `nsctl import dbm:{}`",
                path.display()
            ),
        )),
        Format::Gnu => Ok(Box::new(GnuFile::open(path)?)),
        Format::Other => Err(StoreError::file(path, "this is not a file of Python's dbm")),
    }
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
