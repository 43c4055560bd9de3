//! The records of a snapshot: a header, and chunks of records in order.
//!
//! Each chunk is a sealed record (see [`crate::format`]) that holds records one after the other:
//! ```text
//! entry    0u8, name_len u32, name UTF-8, then an entry in layout 1
//! extra    1u8, key_len u32, key, value_len u32, value
//! entry    2u8, name_len u32, name UTF-8, then an entry in layout 2
//! entry    3u8, name_len u32, name UTF-8, then an entry in layout 3
//! ```
//! Entries come in the order of their names, then extra records in the order of their keys; a chunk ends where
//! a record ends. The header is a sealed record, too:
//! ```text
//! entry_count u64, extra_count u64, hash u128
//! meta_count u32, then meta_count times: key_len u32, key, value_len u32, value; strictly ascending
//! ```
//! The order reveals a duplicated record, the checksums an altered one, and counts and hash a lost one.

use std::collections::BTreeMap;

use crate::format::{self, Reader};
use crate::model::{Entry, Name};
use crate::sums::{Sums, entry_hash, extra_hash};

const ENTRY: u8 = 0;
const EXTRA: u8 = 1;
const ENTRY_2: u8 = 2;
const ENTRY_3: u8 = 3;

/// The meta records of a state: key → value.
pub type Meta = BTreeMap<Vec<u8>, Vec<u8>>;

/// Returns the header of a snapshot.
pub fn encode_header(sums: Sums, meta: &Meta) -> Vec<u8> {
    format::seal_with(64, |out| {
        sums.write(out);
        let count = u32::try_from(meta.len()).expect("a state has a handful of meta records");
        out.extend_from_slice(&count.to_be_bytes());
        for (key, value) in meta {
            format::write_bytes(out, key);
            format::write_bytes(out, value);
        }
    })
}

/// Returns the contents of a header, or the problem with it.
pub fn decode_header(header: &[u8]) -> Result<(Sums, Meta), String> {
    format::unseal(header)
        .and_then(read_header)
        .map_err(|reason| format!("its header is unreadable: {reason}"))
}

fn read_header(payload: &[u8]) -> Result<(Sums, Meta), String> {
    let mut reader = Reader(payload);
    let sums = Sums::read(&mut reader)?;
    let mut meta = Meta::new();
    for _ in 0..reader.u32()? {
        let key = reader.bytes()?.to_vec();
        if meta.last_key_value().is_some_and(|(last, _)| *last >= key) {
            return Err("its meta records are not in order".to_owned());
        }
        meta.insert(key, reader.bytes()?.to_vec());
    }
    reader.end()?;
    Ok((sums, meta))
}

/// Appends the record of an entry to the payload of a chunk.
pub fn write_entry(out: &mut Vec<u8>, name: &str, entry: &Entry) {
    out.push(match format::entry_version(entry) {
        1 => ENTRY,
        2 => ENTRY_2,
        _ => ENTRY_3,
    });
    format::write_bytes(out, name.as_bytes());
    format::write_entry(out, entry);
}

/// Appends an extra record to the payload of a chunk.
pub fn write_extra(out: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    out.push(EXTRA);
    format::write_bytes(out, key);
    format::write_bytes(out, value);
}

/// The records of one chunk.
#[derive(Debug, Default)]
pub struct Chunk {
    /// Entries, in the order of their names.
    pub entries: Vec<(Name, Entry)>,
    /// Extra records, in the order of their keys.
    pub extras: Vec<(Vec<u8>, Vec<u8>)>,
}

/// The part of a snapshot that was read so far.
#[derive(Debug, Clone, Default)]
pub struct Progress {
    sums: Sums,
    last_name: Option<Name>,
    last_key: Option<Vec<u8>>,
}

impl Progress {
    /// Returns the records of the next chunk, or the problem with it. After a problem, this value is of no use.
    pub fn read(&mut self, chunk: &[u8]) -> Result<Chunk, String> {
        format::unseal(chunk)
            .and_then(|payload| self.read_records(payload))
            .map_err(|reason| format!("a chunk is unreadable: {reason}"))
    }

    /// Checks that the chunks have held what the header announces.
    pub fn check(&self, expected: Sums) -> Result<(), String> {
        let found = self.sums;
        if expected == found {
            return Ok(());
        }
        Err(format!(
            "it should hold {} entries and {} extra records with the hash {:032x}, and held {} and {} with {:032x}",
            expected.entry_count,
            expected.extra_count,
            expected.hash,
            found.entry_count,
            found.extra_count,
            found.hash
        ))
    }

    fn read_records(&mut self, payload: &[u8]) -> Result<Chunk, String> {
        let mut chunk = Chunk::default();
        let mut reader = Reader(payload);
        while !reader.0.is_empty() {
            let hash = match reader.u8()? {
                kind @ (ENTRY | ENTRY_2 | ENTRY_3) => {
                    let name = reader.text()?.to_owned();
                    let version = if kind == ENTRY { 1 } else { kind };
                    let entry = format::read_entry(version, &mut reader)?;
                    let last = chunk.entries.last().map(|(last, _)| last);
                    if last
                        .or(self.last_name.as_ref())
                        .is_some_and(|last| *last >= name)
                    {
                        return Err("its names are not in order".to_owned());
                    }
                    let hash = entry_hash(&name, &entry);
                    self.sums.entry_count += 1;
                    chunk.entries.push((name, entry));
                    hash
                }
                EXTRA => {
                    let key = reader.bytes()?.to_vec();
                    let value = reader.bytes()?.to_vec();
                    let last = chunk.extras.last().map(|(last, _)| last);
                    if last
                        .or(self.last_key.as_ref())
                        .is_some_and(|last| *last >= key)
                    {
                        return Err("its extra records are not in order".to_owned());
                    }
                    let hash = extra_hash(&key, &value);
                    self.sums.extra_count += 1;
                    chunk.extras.push((key, value));
                    hash
                }
                kind => return Err(format!("it has a record of kind {kind}")),
            };
            self.sums.hash = self.sums.hash.wrapping_add(hash);
        }
        if let Some((name, _)) = chunk.entries.last() {
            self.last_name = Some(name.clone());
        }
        if let Some((key, _)) = chunk.extras.last() {
            self.last_key = Some(key.clone());
        }
        Ok(chunk)
    }
}
