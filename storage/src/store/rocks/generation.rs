//! One generation of the state: its column families and their keys.

use std::str;
use std::sync::Arc;

use rocksdb::WriteBatch;
use self_cell::self_cell;

use super::database::{Database, Family, Fixed, KINDS, generation_families};
use crate::crash::crash_point;
use crate::error::StoreError;
use crate::format::{self, Reader};
use crate::model::{Entry, Revision};
use crate::store::EntryChange;

/// The byte between tag and name in a key of the index. It occurs in no UTF-8 text.
pub(super) const AFTER_TAG: u8 = 0xff;

/// The key of the record with the number of the present generation.
pub(super) const GENERATION: &[u8] = b"generation";

/// The column families of one generation of the state.
pub(super) struct Families<'a> {
    pub(super) state: Family<'a>,
    pub(super) index: Family<'a>,
    pub(super) created: Family<'a>,
    pub(super) extra: Family<'a>,
}

/// One of those column families, in the order of [`Families::all`].
#[derive(Debug, Clone, Copy)]
pub(super) enum Kind {
    State,
    Index,
    Created,
    Extra,
}

self_cell!(
    struct OpenFamilies {
        owner: Arc<Database>,
        #[covariant]
        dependent: Families,
    }
);

/// An open generation of the state. RocksDB keeps its data as long as this lives, even after its column
/// families were dropped.
pub(super) struct Generation {
    number: u64,
    families: OpenFamilies,
}

impl Generation {
    pub(super) fn open(database: &Arc<Database>, number: u64) -> Result<Self, StoreError> {
        let [state, index, created, extra] = generation_families(number);
        let families = OpenFamilies::try_new(Arc::clone(database), |database| {
            Ok::<_, StoreError>(Families {
                state: database.family(&state)?,
                index: database.family(&index)?,
                created: database.family(&created)?,
                extra: database.family(&extra)?,
            })
        })?;
        Ok(Self { number, families })
    }

    pub(super) fn number(&self) -> u64 {
        self.number
    }

    pub(super) fn families(&self) -> &Families<'_> {
        self.families.borrow_dependent()
    }
}

impl<'a> Families<'a> {
    pub(super) fn all(&self) -> [&Family<'a>; 4] {
        [&self.state, &self.index, &self.created, &self.extra]
    }
}

/// Opens the generation that the database names, and drops the column families of other generations: those of
/// an unfinished install, and those of a replaced generation that were not dropped yet.
pub(super) fn open_generation(fixed: &Fixed) -> Result<Generation, StoreError> {
    let database = fixed.borrow_owner();
    let meta = &fixed.borrow_dependent().state_meta;
    let number = match database.record(meta, GENERATION)? {
        Some(payload) => {
            let number = Reader(&payload).u64();
            number.map_err(|reason| StoreError::corrupt("the number of the generation", reason))?
        }
        None => {
            create_first(database, meta)?;
            1
        }
    };
    let current = generation_families(number);
    for name in &database.opened {
        let of_generation = KINDS.iter().any(|kind| name.starts_with(kind));
        if of_generation && !current.contains(name) {
            tracing::info!(family = %name, "removing what an unfinished install left");
            database.written(database.db.drop_cf(name))?;
            crash_point("open-leftover-dropped");
        }
    }
    // Format 1 had no creation order.
    let [_, _, created, _] = current;
    if database.db.cf_handle(&created).is_none() {
        database.create_family(&created)?;
    }
    Generation::open(database, number)
}

/// Creates the state of a database that has none.
fn create_first(database: &Database, meta: &Family<'_>) -> Result<(), StoreError> {
    let mut iterator = database.db.raw_iterator_cf(meta);
    iterator.seek_to_first();
    let empty = !iterator.valid();
    database.read(iterator.status())?;
    if !empty {
        return Err(StoreError::Damaged {
            path: database.path.clone(),
            reason: "the state's records do not name its generation".to_owned(),
        });
    }
    for name in generation_families(1) {
        // A crash while the database was created may have left some of them out.
        if !database.opened.contains(&name) {
            database.create_family(&name)?;
        }
    }
    crash_point("open-first");
    let mut batch = WriteBatch::default();
    batch.put_cf(meta, GENERATION, format::seal(&1u64.to_be_bytes()));
    database.write(batch)?;
    database.sync()
}

/// Writes the changes of one name.
pub(super) fn write_change(
    writes: &mut WriteBatch,
    to: &Families<'_>,
    name: &str,
    change: &EntryChange,
) {
    match &change.after {
        Some(entry) => writes.put_cf(&to.state, name, format::seal_entry(entry)),
        None => writes.delete_cf(&to.state, name),
    }
    let created = |entry: &Option<Entry>| entry.as_ref().map(|entry| entry.created);
    let (before, after) = (created(&change.before), created(&change.after));
    if before != after {
        if let Some(created) = before {
            writes.delete_cf(&to.created, created_key(created, name));
        }
        if let Some(created) = after {
            writes.put_cf(&to.created, created_key(created, name), []);
        }
    }
    for tag in change.tags_removed() {
        writes.delete_cf(&to.index, index_key(tag, name));
    }
    for tag in change.tags_added() {
        writes.put_cf(&to.index, index_key(tag, name), []);
    }
}

/// Writes an entry that did not exist before.
pub(super) fn write_new(writes: &mut WriteBatch, to: &Families<'_>, name: &str, entry: &Entry) {
    writes.put_cf(&to.state, name, format::seal_entry(entry));
    writes.put_cf(&to.created, created_key(entry.created, name), []);
    for tag in &entry.tags {
        writes.put_cf(&to.index, index_key(tag, name), []);
    }
}

pub(super) fn index_key(tag: &str, name: &str) -> Vec<u8> {
    let mut key = Vec::with_capacity(tag.len() + 1 + name.len());
    key.extend_from_slice(tag.as_bytes());
    key.push(AFTER_TAG);
    key.extend_from_slice(name.as_bytes());
    key
}

pub(super) fn created_key(created: Revision, name: &str) -> Vec<u8> {
    [&created.to_be_bytes()[..], name.as_bytes()].concat()
}

/// Splits a key of the index into tag and name.
pub(super) fn split_index_key(key: &[u8]) -> Option<(&str, &str)> {
    let at = key.iter().position(|&byte| byte == AFTER_TAG)?;
    let (tag, name) = (key.get(..at)?, key.get(at + 1..)?);
    Some((str::from_utf8(tag).ok()?, str::from_utf8(name).ok()?))
}

pub(super) fn name_in(key: &[u8]) -> Result<&str, StoreError> {
    str::from_utf8(key).map_err(|error| {
        StoreError::corrupt(
            format!("the name {}", key.escape_ascii()),
            error.to_string(),
        )
    })
}

/// Splits a key of the creation order into revision and name.
pub(super) fn created_in(key: &[u8]) -> Result<(Revision, &str), StoreError> {
    let mut reader = Reader(key);
    let created = reader.revision().map_err(|reason| {
        StoreError::corrupt(
            format!("the key {} of the order of creation", key.escape_ascii()),
            reason,
        )
    })?;
    Ok((created, name_in(reader.0)?))
}

/// Returns the first key behind all keys that start with `prefix`; `None` if there is none.
pub(super) fn successor(prefix: &[u8]) -> Option<Vec<u8>> {
    let kept = prefix.iter().rposition(|&byte| byte != 0xff)?;
    let mut end = prefix.get(..=kept)?.to_vec();
    *end.last_mut()? += 1;
    Some(end)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_prefix_ends_where_no_key_can_start_with_it() {
        assert_eq!(successor(b"ab"), Some(b"ac".to_vec()));
        assert_eq!(successor(b"a\xff\xff"), Some(b"b".to_vec()));
        assert_eq!(successor(b"\xff"), None);
        assert_eq!(successor(b""), None);
        let last = "a\u{10ffff}".as_bytes();
        assert!(successor(last).unwrap().as_slice() > [last, &[0xff; 9]].concat().as_slice());
    }

    #[test]
    fn no_two_pairs_of_tag_and_name_share_an_index_key() {
        let texts = ["", "\0", "a", "a\0", "a\0b", "b", "ab", "\u{10ffff}", "ÿ"];
        let mut keys = Vec::new();
        for tag in texts {
            for name in texts {
                keys.push(index_key(tag, name));
            }
        }
        let distinct: BTreeSet<_> = keys.iter().collect();
        assert_eq!(distinct.len(), keys.len());
    }
}
