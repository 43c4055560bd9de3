//! The formats of a data directory. [`hearth_records::format`] draws the layouts of its records.
//!
//! | format | written by | meaning |
//! |---|---|---|
//! | 1 | early builds | layout 1 of everything |
//! | 2 | 0.1 | layouts 2 and 3 of an entry, `created_gN` and `removal/` (see [`crate::store::rocks`]) |
//!
//! A data directory of format 1 is marked as one of format 2 when it is opened; its records stay as they are.

pub use hearth_records::format::{ENTRY_VERSION, RECORD_VERSION};
pub(crate) use hearth_records::format::{
    EntryRef, Outline, PackedEntry, Reader, entry_len, entry_version, length, read_entry,
    read_texts, seal, seal_entry, seal_with, sealed_len, unseal, write_bytes, write_entry,
};

use crate::error::StoreError;
use crate::model::Entry;

/// The format of data directories that this version writes, and the newest that it reads.
pub const FOLDER_FORMAT: u32 = 2;

/// Unseals as [`unseal`] does, with a [`StoreError::Corrupt`] that names the record.
pub(crate) fn unseal_named(
    record: &[u8],
    what: impl FnOnce() -> String,
) -> Result<&[u8], StoreError> {
    unseal(record).map_err(|reason| StoreError::corrupt(what(), reason))
}

/// Returns the entry in a sealed record.
pub(crate) fn unseal_entry(name: &str, record: &[u8]) -> Result<Entry, StoreError> {
    Ok(unseal_entry_ref(name, record)?.entry.into_owned())
}

/// Returns the entry in a sealed record without copying it.
pub(crate) fn unseal_entry_ref<'a>(
    name: &str,
    record: &'a [u8],
) -> Result<PackedEntry<'a>, StoreError> {
    PackedEntry::unseal(record)
        .map_err(|reason| StoreError::corrupt(format!("the entry of {name:?}"), reason))
}
