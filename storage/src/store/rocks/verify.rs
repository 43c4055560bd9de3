//! Verification of a database: it reads everything, even where a part cannot be read.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::str;
use std::sync::Arc;

use hearth_records::lease::{LeaseId, Link, leased_name};
use rocksdb::{DBRawIteratorWithThreadMode, ReadOptions};
use siphasher::sip::SipHasher13;

use super::RocksStore;
use super::database::{Database, Db, Family};
use super::generation::{created_in, created_key, split_index_key};
use super::log::index_in;
use crate::error::StoreError;
use crate::format;
use crate::model::{Entry, Name, Revision};
use crate::rules::{self, InForce};
use crate::store::Store;
use crate::summary::Summary;

/// Maximum number of problems that are reported one by one.
const PROBLEM_COUNT_MAX: usize = 20;

/// The result of [`RocksStore::verify`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Findings {
    /// Counts and hash of the entries and extra records that could be read.
    pub summary: Summary,
    /// Number of pairs of a tag and a name.
    pub tag_count: u64,
    /// Indexes of the first and the last log entry; `None` if there is not an entry.
    pub log: Option<(u64, u64)>,
    /// Index up to which the log was purged; `None` if it never was.
    pub purged: Option<u64>,
    /// The problems, as sentences.
    pub problems: Vec<String>,
}

/// Checks the payload of the log entry at an index, and returns the problem with it as an error.
pub type EntryJudge<'a> = dyn FnMut(u64, &[u8]) -> Result<(), String> + 'a;

/// Checks a record of a column family, and returns the problem with it as an error.
type RecordCheck<'a> = dyn FnMut(&[u8], &[u8]) -> Result<(), String> + 'a;

/// Collects problems as sentences, a bounded number of them.
#[derive(Default)]
struct Problems {
    told: Vec<String>,
    more: u64,
}

impl Problems {
    fn add(&mut self, problem: impl Into<String>) {
        if self.told.len() < PROBLEM_COUNT_MAX {
            self.told.push(problem.into());
        } else {
            self.more += 1;
        }
    }

    /// Returns the value, or reports the error and returns `None`.
    fn checked<T>(&mut self, result: Result<T, StoreError>) -> Option<T> {
        result.map_err(|error| self.add(error.to_string())).ok()
    }

    fn finish(mut self) -> Vec<String> {
        if self.more > 0 {
            self.told.push(format!("and {} more", self.more));
        }
        self.told
    }
}

/// A set of keys, compared by count and hash. The order in which they are added does not matter.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct KeySet {
    count: u64,
    hash: u64,
}

impl KeySet {
    fn add(&mut self, parts: &[&[u8]]) {
        self.count += 1;
        self.hash = self.hash.wrapping_add(hash(parts));
    }
}

/// The content of all entries.
#[derive(Default)]
struct Found {
    summary: Summary,
    /// The pairs of tag and name, which the tag index must have.
    tags: KeySet,
    /// The keys that the creation order must have.
    created: KeySet,
}

/// A result of a scan through tables that may be damaged.
enum Met<'a> {
    Record(&'a [u8], &'a [u8]),
    /// Some records cannot be read, for this reason.
    Damage(String),
}

impl RocksStore {
    /// Reads everything with its checksums, and compares the parts that must agree: entries, tag index,
    /// creation order and summary, and the log with its purged index. Damage is reported in
    /// [`Findings::problems`].
    ///
    /// # Errors
    /// [`StoreError`] for failures that are not the data's fault.
    pub fn verify(&self, log_entry: &mut EntryJudge<'_>) -> Result<Findings, StoreError> {
        let mut problems = Problems::default();
        let since = problems.checked(self.ordered_since()).flatten();
        let is_ordered = |at: Revision| since.is_some_and(|since| at > since);
        let Found {
            mut summary,
            tags,
            created,
        } = self.verify_entries(&is_ordered, &mut problems);
        self.verify_extras(&mut summary, &mut problems);
        self.verify_tag_index(tags, &mut problems);
        self.verify_creation_order(created, &is_ordered, &mut problems);
        if let Some(kept) = problems.checked(self.summary())
            && kept != summary
        {
            problems.add(format!(
                "the summary does not match the data: it has {} names, {} records and the hash {}, expected {}, {} \
                 and {}",
                kept.entry_count,
                kept.extra_count,
                kept.hash,
                summary.entry_count,
                summary.extra_count,
                summary.hash
            ));
        }
        if let Some(events) = &self.shared.families().events {
            self.walk_all(
                events,
                &mut problems,
                &mut |key, record| match format::unseal(record) {
                    Ok(_) => Ok(()),
                    Err(reason) => Err(format!("the event {}: {reason}", key.escape_ascii())),
                },
            );
        }
        let log = self.verify_log(log_entry, &mut problems);
        let purged = problems.checked(self.log().last_purged()).flatten();
        let purged = purged.map(|(index, _)| index);
        if let (Some(purged), Some((first, _))) = (purged, log)
            && first != purged + 1
        {
            problems.add(format!(
                "the log begins at {first}, although it is purged up to {purged}"
            ));
        }
        Ok(Findings {
            summary,
            tag_count: tags.count,
            log,
            purged,
            problems: problems.finish(),
        })
    }

    /// Reads all entries.
    fn verify_entries(
        &self,
        is_ordered: &dyn Fn(Revision) -> bool,
        problems: &mut Problems,
    ) -> Found {
        let mut found = Found::default();
        self.stored_entries(
            &mut |name, entry, is_hidden| {
                // A hidden entry is found under its tags until it is erased, but does not count in the summary.
                if !is_hidden {
                    found.summary.add_entry(name, &entry);
                }
                if is_ordered(entry.created) {
                    found.created.add(&[&created_key(entry.created, name)]);
                }
                for tag in &entry.tags {
                    found.tags.add(&[tag.as_bytes(), name.as_bytes()]);
                }
                ControlFlow::Continue(())
            },
            &mut |damage| problems.add(damage),
        );
        found
    }

    /// Reads all extra records and adds them to `summary`.
    fn verify_extras(&self, summary: &mut Summary, problems: &mut Problems) {
        let generation = Arc::clone(&self.shared.current().generation);
        self.walk_all(
            &generation.families().extra,
            problems,
            &mut |key, record| {
                let value = format::unseal(record)
                    .map_err(|reason| format!("the record {}: {reason}", key.escape_ascii()))?;
                summary.add_extra(key, value);
                Ok(())
            },
        );
    }

    /// Compares the index by tag with the pairs of tag and name that the entries have.
    fn verify_tag_index(&self, expected: KeySet, problems: &mut Problems) {
        let generation = Arc::clone(&self.shared.current().generation);
        let mut indexed = KeySet::default();
        self.walk_all(&generation.families().index, problems, &mut |key, _| {
            let (tag, name) = split_index_key(key)
                .ok_or_else(|| format!("invalid key in the tag index: {}", key.escape_ascii()))?;
            indexed.add(&[tag.as_bytes(), name.as_bytes()]);
            Ok(())
        });
        if indexed != expected {
            problems.add(format!(
                "the tag index does not match the entries: it has {} pairs of tag and name, the entries have {}",
                indexed.count, expected.count
            ));
        }
    }

    /// Compares the creation order with the keys that the entries should have in it.
    fn verify_creation_order(
        &self,
        expected: KeySet,
        is_ordered: &dyn Fn(Revision) -> bool,
        problems: &mut Problems,
    ) {
        let generation = Arc::clone(&self.shared.current().generation);
        let mut ordered = KeySet::default();
        self.walk_all(&generation.families().created, problems, &mut |key, _| {
            let (created, _) = created_in(key).map_err(|error| error.to_string())?;
            if is_ordered(created) {
                ordered.add(&[key]);
            }
            Ok(())
        });
        if ordered != expected {
            problems.add(format!(
                "the creation order does not match the entries: it has {} names, expected {}",
                ordered.count, expected.count
            ));
        }
    }

    /// Reads all entries that can be read; where some cannot, the others come in no order. Calls `damaged` with
    /// the reason for each place that cannot be read.
    pub fn read_entries(
        &self,
        found: &mut dyn FnMut(&str, Entry) -> ControlFlow<()>,
        damaged: &mut dyn FnMut(String),
    ) {
        let mut visit = |name: &str, entry, is_hidden| match is_hidden {
            true => ControlFlow::Continue(()),
            false => found(name, entry),
        };
        self.stored_entries(&mut visit, damaged);
    }

    /// Returns the lease of each name whose link can be read. Calls `damaged` as [`Self::read_entries`] does.
    pub fn read_links(&self, damaged: &mut dyn FnMut(String)) -> BTreeMap<Name, LeaseId> {
        let generation = Arc::clone(&self.shared.current().generation);
        let (mut links, mut problems) = (BTreeMap::new(), Problems::default());
        let extra = &generation.families().extra;
        self.walk_all(extra, &mut problems, &mut |key, record| {
            if let Some(name) = leased_name(key) {
                let link = format::unseal(record).and_then(Link::decode);
                let link = link.map_err(|reason| format!("the lease of {name:?}: {reason}"))?;
                links.insert(name.to_owned(), link.lease);
            }
            Ok(())
        });
        problems.finish().into_iter().for_each(damaged);
        links
    }

    /// Reads entries as [`Self::read_entries`] does, including those that a large removal hides; for these the
    /// last argument of `found` is true.
    fn stored_entries(
        &self,
        found: &mut dyn FnMut(&str, Entry, bool) -> ControlFlow<()>,
        damaged: &mut dyn FnMut(String),
    ) {
        let (generation, removals) = {
            let current = self.shared.current();
            (Arc::clone(&current.generation), current.removals.clone())
        };
        self.walk(&generation.families().state, &mut |met| {
            let (key, record) = match met {
                Met::Record(key, record) => (key, record),
                Met::Damage(reason) => {
                    damaged(reason);
                    return ControlFlow::Continue(());
                }
            };
            let entry = str::from_utf8(key)
                .map_err(|_| format!("the name {} is not UTF-8", key.escape_ascii()))
                .and_then(|name| {
                    let entry = format::unseal_entry(name, record);
                    entry
                        .map(|entry| (name, entry))
                        .map_err(|error| error.to_string())
                });
            match entry {
                Ok((name, entry)) => {
                    let is_hidden = removals.take(name, entry.created);
                    found(name, entry, is_hidden)
                }
                Err(reason) => {
                    damaged(reason);
                    ControlFlow::Continue(())
                }
            }
        });
    }

    /// Returns the revision behind which all entries are in the creation order; `None` if that order is not
    /// kept yet, as in a data directory of format 1.
    fn ordered_since(&self) -> Result<Option<Revision>, StoreError> {
        let record = crate::store::Store::extra(self, rules::RECORD_KEY)?;
        let in_force = InForce::from_record(record.as_deref())?;
        Ok(crate::earlier::has_order(in_force.rules).then(|| Revision::end_of(in_force.since)))
    }

    fn verify_log(
        &self,
        log_entry: &mut EntryJudge<'_>,
        problems: &mut Problems,
    ) -> Option<(u64, u64)> {
        let mut ends: Option<(u64, u64)> = None;
        self.walk_all(&self.shared.families().log, problems, &mut |key, record| {
            let index = index_in(key).map_err(|error| error.to_string())?;
            let before = ends;
            ends = Some((before.map_or(index, |(first, _)| first), index));
            let payload = format::unseal(record);
            let content = payload.and_then(|payload| log_entry(index, payload));
            match (before, content) {
                (Some((_, last)), content) if index != last + 1 => {
                    let content =
                        content.map_or_else(|reason| format!(": {reason}"), |()| String::new());
                    Err(format!("log entry {index} follows entry {last}{content}"))
                }
                (_, content) => content.map_err(|reason| format!("log entry {index}: {reason}")),
            }
        });
        ends
    }

    /// Visits all records of a column family that can be read. Reports the errors of `visit`, and the places that
    /// cannot be read.
    fn walk_all(&self, family: &Family<'_>, problems: &mut Problems, visit: &mut RecordCheck<'_>) {
        self.walk(family, &mut |met| {
            let visited = match met {
                Met::Record(key, record) => visit(key, record),
                Met::Damage(reason) => Err(reason),
            };
            if let Err(problem) = visited {
                problems.add(problem);
            }
            ControlFlow::Continue(())
        });
    }

    /// Visits all records of a column family that can be read, and continues behind those that cannot.
    fn walk(&self, family: &Family<'_>, visit: &mut dyn FnMut(Met<'_>) -> ControlFlow<()>) {
        let database: &Database = self.shared.database();
        let iterator = || {
            let mut options = ReadOptions::default();
            options.fill_cache(false);
            database.db.raw_iterator_cf_opt(family, options)
        };
        let mut walk = iterator();
        walk.seek_to_first();
        let mut last: Vec<u8> = Vec::new();
        loop {
            while let Some((key, record)) = walk.item() {
                if visit(Met::Record(key, record)).is_break() {
                    return;
                }
                last.clear();
                last.extend_from_slice(key);
                walk.next();
            }
            let Err(error) = walk.status() else { return };
            let after = String::from_utf8_lossy(&last).into_owned();
            let reason = format!("cannot read the records after {after:?}: {error}");
            if visit(Met::Damage(reason)).is_break() {
                return;
            }
            let mut behind = iterator();
            if !seek_behind(&mut behind, &last) {
                return;
            }
            let Some(next) = behind.key().map(<[u8]>::to_vec) else {
                return;
            };
            // Visits the records between the damage and the position that was found, backwards.
            behind.prev();
            while let Some((key, record)) = behind.item().filter(|(key, _)| *key > &last[..]) {
                if visit(Met::Record(key, record)).is_break() {
                    return;
                }
                behind.prev();
            }
            walk = iterator();
            walk.seek(&next);
        }
    }
}

/// Moves the iterator to a readable record behind `key`. Returns false if there is none.
fn seek_behind(iterator: &mut DBRawIteratorWithThreadMode<'_, Db>, key: &[u8]) -> bool {
    for len in (0..key.len().max(1)).rev() {
        let next = key.get(len).map_or(0, |byte| u16::from(*byte) + 1);
        for byte in next..=0xff {
            let mut place = key.get(..len).unwrap_or_default().to_vec();
            place.extend(u8::try_from(byte));
            iterator.seek(&place);
            if iterator.valid() {
                return true;
            }
            if iterator.status().is_ok() {
                break;
            }
        }
    }
    false
}

/// Returns a hash of the parts. Equal sets of such hashes have equal sums.
fn hash(parts: &[&[u8]]) -> u64 {
    use std::hash::Hasher;
    let mut hasher = SipHasher13::new();
    for part in parts {
        hasher.write(part);
        // This byte occurs in no UTF-8 text, so it separates the parts.
        hasher.write_u8(0xff);
    }
    hasher.finish()
}
