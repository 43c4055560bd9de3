//! What a removal took, so that it can be undone. Events lack owners and leases, and a large removal has none.
//!
//! The record of one removal has, for each name:
//! ```text
//! name_len u32, name, uri_len u32, uri, UTF-8
//! tag_count u32, then tag_count times: tag_len u32, tag UTF-8
//! flags u8: 1 if it had a lease, 2 if it had an owner; with an owner: owner_len u32, owner UTF-8
//! ```
//! Integers are big-endian.

use crate::format::{self, Reader};
use crate::history::{read_texts, write_texts};
use crate::model::{Entry, Name, Revision, Tags};

/// Maximum number of names in a removal that gets a record.
pub const REMOVED_COUNT_MAX: usize = 10_000;

/// Maximum number of bytes of a record.
pub const REMOVED_LEN_MAX: usize = 4 << 20;

/// Maximum number of names that a search collects from several removals.
pub const FOUND_COUNT_MAX: usize = 100_000;

/// Maximum number of bytes of their texts.
pub const FOUND_LEN_MAX: usize = 32 << 20;

const LEASED: u8 = 1;
const OWNED: u8 = 2;

/// What the history knows about the removals in a range of revisions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Removed {
    /// All names that they took, sorted, each as its last removal found it.
    Names(Vec<RemovedName>),
    /// No name was removed.
    Nothing,
    /// The history begins later, after this revision.
    BeyondHistory(Revision),
    /// The removal at this revision was too large for a record, or an earlier release has applied it.
    NotRecorded(Revision),
    /// The names exceed [`FOUND_COUNT_MAX`] or [`FOUND_LEN_MAX`].
    TooMany,
}

/// A name as it was before its removal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemovedName {
    /// The name.
    pub name: Name,
    /// Its URI.
    pub uri: String,
    /// Its tags.
    pub tags: Tags,
    /// Its [`Entry::owner`].
    pub owner: Option<String>,
    /// True if it had a lease.
    pub was_leased: bool,
    /// True if it has been registered since, even if it was then removed again.
    pub is_superseded: bool,
}

impl RemovedName {
    /// Returns the bytes of the texts, as a record counts them.
    pub(crate) fn len(&self) -> usize {
        let texts = [&self.name, &self.uri].into_iter().chain(&self.tags);
        texts.chain(&self.owner).map(|text| 4 + text.len()).sum()
    }
}

/// A record under construction.
#[derive(Debug, Default)]
pub(crate) struct Record {
    count: usize,
    bytes: Vec<u8>,
}

impl Record {
    /// Returns false once the removal has exceeded a limit.
    pub(crate) fn fits(&self) -> bool {
        self.count <= REMOVED_COUNT_MAX && self.bytes.len() <= REMOVED_LEN_MAX
    }

    pub(crate) fn add(&mut self, name: &str, entry: &Entry, is_leased: bool) {
        self.count += 1;
        let out = &mut self.bytes;
        write_texts(out, name, &entry.uri, &entry.tags);
        out.push(u8::from(is_leased) * LEASED + u8::from(entry.owner.is_some()) * OWNED);
        if let Some(owner) = &entry.owner {
            format::write_bytes(out, owner.as_bytes());
        }
    }

    /// Returns the bytes, unless there are no names or too many.
    pub(crate) fn finish(self) -> Option<Vec<u8>> {
        (self.count > 0 && self.fits()).then_some(self.bytes)
    }
}

/// Returns the names in a record, sorted.
pub(crate) fn read(record: &[u8]) -> Result<Vec<RemovedName>, String> {
    let (mut reader, mut names) = (Reader(record), Vec::new());
    while !reader.0.is_empty() {
        let (name, uri, tags) = read_texts(&mut reader)?;
        let flags = reader.u8()?;
        let owner = (flags & OWNED != 0).then(|| reader.text()).transpose()?;
        names.push(RemovedName {
            name,
            uri,
            tags,
            owner: owner.map(str::to_owned),
            was_leased: flags & LEASED != 0,
            is_superseded: false,
        });
    }
    names.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A record as 0.6.0 stores it. It never changes.
    const FIXTURE: &[u8] = b"\0\0\0\x01b\0\0\0\x01u\0\0\0\x01\0\0\0\x01t\x02\0\0\0\x02me\
                             \0\0\0\x01a\0\0\0\x01u\0\0\0\x01\0\0\0\x01t\x01";

    #[test]
    fn the_stored_form_stays() {
        let (mut record, mut expected) = (Record::default(), Vec::new());
        for (name, owner, was_leased) in [("b", Some("me"), false), ("a", None, true)] {
            let entry = Entry {
                uri: "u".into(),
                tags: ["t".into()].into(),
                revision: Revision::default(),
                created: Revision::default(),
                owner: owner.map(str::to_owned),
            };
            record.add(name, &entry, was_leased);
            let Entry {
                uri, tags, owner, ..
            } = entry;
            expected.insert(
                0,
                RemovedName {
                    name: name.into(),
                    uri,
                    tags,
                    owner,
                    was_leased,
                    is_superseded: false,
                },
            );
        }
        assert_eq!(record.finish().as_deref(), Some(FIXTURE));
        assert_eq!(read(FIXTURE), Ok(expected));
        assert!(read(&FIXTURE[..FIXTURE.len() - 1]).is_err());
    }
}
