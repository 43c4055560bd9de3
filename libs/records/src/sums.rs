//! The check values of a whole state: two counts, and the sum of the hashes of its records.

use std::hash::Hasher;

use siphasher::sip128::{Hasher128, SipHasher24};

use crate::format::{self, EntryRef, Reader};
use crate::model::{Entry, Revision};

/// Counts and hash of a state, as they are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Sums {
    /// Number of entries.
    pub entry_count: u64,
    /// Number of extra records.
    pub extra_count: u64,
    /// Sum of [`entry_hash`] and [`extra_hash`] over all of them, modulo 2^128.
    pub hash: u128,
}

impl Sums {
    /// Appends `entry_count` u64, `extra_count` u64 and `hash` u128, big-endian.
    pub fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.entry_count.to_be_bytes());
        out.extend_from_slice(&self.extra_count.to_be_bytes());
        out.extend_from_slice(&self.hash.to_be_bytes());
    }

    /// Reads what [`Self::write`] wrote.
    pub fn read(reader: &mut Reader<'_>) -> Result<Self, String> {
        Ok(Self {
            entry_count: reader.u64()?,
            extra_count: reader.u64()?,
            hash: reader.u128()?,
        })
    }
}

/// Returns the hash of an entry. Each text is fed with its length, so that no two entries feed the same bytes.
/// Fields that a layout omits are omitted here, too, so that an entry counts as it did before the later layouts.
pub fn entry_hash(name: &str, entry: &Entry) -> u128 {
    let (owner, tags) = (entry.owner.as_deref(), entry.tags.iter());
    let revisions = [entry.revision, entry.created];
    hash_of(
        name,
        &entry.uri,
        revisions,
        owner,
        tags.map(String::as_bytes),
    )
}

/// Returns [`entry_hash`] of an entry that is not unpacked.
pub fn packed_hash(name: &str, entry: &EntryRef<'_>) -> u128 {
    let revisions = [entry.revision, entry.created];
    hash_of(name, entry.uri, revisions, entry.owner, entry.tags())
}

fn hash_of<'a>(
    name: &str,
    uri: &str,
    [revision, created]: [Revision; 2],
    owner: Option<&str>,
    tags: impl Iterator<Item = &'a [u8]>,
) -> u128 {
    let mut hasher = SipHasher24::new();
    let is_first = format::version_for(revision, created, owner.is_some()) == 1;
    if let Some(owner) = owner {
        hasher.write(b"O");
        feed(&mut hasher, owner.as_bytes());
    }
    hasher.write(if is_first { b"e" } else { b"E" });
    feed(&mut hasher, name.as_bytes());
    feed(&mut hasher, uri.as_bytes());
    hasher.write(&revision.index.to_le_bytes());
    if !is_first {
        hasher.write(&revision.position.to_le_bytes());
        hasher.write(&created.index.to_le_bytes());
        hasher.write(&created.position.to_le_bytes());
    }
    tags.for_each(|tag| feed(&mut hasher, tag));
    hasher.finish128().as_u128()
}

/// Returns the hash of an extra record.
pub fn extra_hash(key: &[u8], value: &[u8]) -> u128 {
    let mut hasher = SipHasher24::new();
    hasher.write(b"x");
    feed(&mut hasher, key);
    feed(&mut hasher, value);
    hasher.finish128().as_u128()
}

fn feed(hasher: &mut SipHasher24, bytes: &[u8]) {
    hasher.write(&(bytes.len() as u64).to_le_bytes());
    hasher.write(bytes);
}
