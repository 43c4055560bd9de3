//! A view of the registry's data in RocksDB at one moment, and its scans.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use rocksdb::{ErrorKind, ReadOptions, SnapshotWithThreadMode};
use self_cell::self_cell;

use super::RocksStore;
use super::cache::EntryCache;
use super::compactions::Keys;
use super::database::{Database, Db, Family, Fixed, record_name};
use super::generation::{AFTER_TAG, Generation, Kind, created_in, name_in, successor};
use super::removals::Removals;
use super::scan::Scan;
use super::state::{META, SUMMARY};
use crate::error::StoreError;
use crate::format;
use crate::model::{Entry, Name, Revision};
use crate::store::{
    CreatedVisitor, EntryCursor, EntryVisitor, NameCursor, RecordVisitor, StoredEntry, View,
};
use crate::summary::Summary;

/// Number of tombstones and outdated records that one step of a brief view may pass, and the number that counts as a further step.
const BRIEF_SKIP_COUNT: u64 = 400;
const SKIPS_PER_STEP: u64 = 8;

/// Number of steps to the next key that are tried before a seek, which costs about as much.
const NEAR_COUNT: usize = 16;

/// Number of entries that a cursor looks up before it begins a scan, which would step over tombstones.
const LOOKUP_COUNT: usize = 64;

impl RocksStore {
    /// Returns a view whose scans may take `step_count` steps together, or any number.
    pub(super) fn view_within(&self, step_count: Option<u64>) -> impl View + use<> {
        // The lock keeps an install from switching, and a removal from beginning, between these steps.
        let current = self.shared.current();
        let cache = (
            Arc::clone(&self.shared.cache),
            self.shared.cache.write_count(),
        );
        let view = SnapshotCell::new(Arc::clone(&self.shared.fixed), |fixed| {
            fixed.borrow_owner().db.snapshot()
        });
        RocksView {
            snapshot: view,
            cache,
            generation: Arc::clone(&current.generation),
            removals: current.removals.clone(),
            steps_left: step_count.map(AtomicU64::new),
        }
    }
}

/// A RocksDB snapshot, which borrows the database.
type DbSnapshot<'a> = SnapshotWithThreadMode<'a, Db>;

self_cell!(
    struct SnapshotCell {
        owner: Arc<Fixed>,
        #[not_covariant]
        dependent: DbSnapshot,
    }
);

/// A view of the state at one moment.
struct RocksView {
    snapshot: SnapshotCell,
    generation: Arc<Generation>,
    removals: Removals,
    /// The store's cache, and its count of writes before the snapshot.
    cache: (Arc<EntryCache>, u64),
    /// `None` unless the view is brief.
    steps_left: Option<AtomicU64>,
}

impl RocksView {
    /// Counts a step of an iterator.
    fn step(&self, iterator: &Scan<'_>) -> Result<(), StoreError> {
        let Some(left) = &self.steps_left else {
            return Ok(());
        };
        let count = 1 + iterator.last_skipped_count() / SKIPS_PER_STEP;
        let rest = left.load(Ordering::Relaxed).checked_sub(count);
        left.store(rest.ok_or(StoreError::NotBrief)?, Ordering::Relaxed);
        Ok(())
    }

    /// Counts the last step of an iterator, and checks that it has reached its end.
    fn ended(&self, iterator: &Scan<'_>) -> Result<(), StoreError> {
        match iterator.status() {
            Err(error) if self.steps_left.is_some() && error.kind() == ErrorKind::Incomplete => {
                Err(StoreError::NotBrief)
            }
            status => self
                .database()
                .read(status)
                .and_then(|()| self.step(iterator)),
        }
    }

    fn database(&self) -> &Database {
        self.snapshot.borrow_owner().borrow_owner()
    }

    /// Returns an iterator over the keys that start with `prefix` and are not below `from`, at the first of
    /// them.
    fn scan(&self, kind: Option<Kind>, prefix: &[u8], from: &[u8]) -> Scan<'_> {
        let keys = Keys {
            first: prefix.max(from).to_vec(),
            last: successor(prefix),
        };
        self.scan_of(kind, keys, !prefix.is_empty())
    }

    /// Without a `kind`, it is over the meta records.
    fn scan_of(&self, kind: Option<Kind>, keys: Keys, fills_cache: bool) -> Scan<'_> {
        let mut options = ReadOptions::default();
        options.fill_cache(fills_cache);
        if self.steps_left.is_some() {
            options.set_max_skippable_internal_keys(BRIEF_SKIP_COUNT);
        }
        self.snapshot
            .with_dependent(|_, snapshot| options.set_snapshot(snapshot));
        let family = match kind {
            Some(kind) => self.generation.families().all()[kind as usize],
            None => &self.snapshot.borrow_owner().borrow_dependent().state_meta,
        };
        let mut scan = Scan::new(self.database(), (family, kind), options, keys);
        scan.seek_to_first();
        scan
    }

    /// Returns true if a large removal hides this entry.
    fn hides(&self, name: &str, record: &[u8]) -> Result<bool, StoreError> {
        if let Some(is_hidden) = self.removals.hide(name) {
            return Ok(is_hidden);
        }
        let packed = self
            .database()
            .decoded(format::unseal_entry_ref(name, record))?;
        Ok(self.removals.take(name, packed.entry.created))
    }

    fn get(&self, family: &Family<'_>, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let found = self
            .snapshot
            .with_dependent(|_, snapshot| snapshot.get_cf(family, key));
        self.database().read(found)
    }

    fn records(
        &self,
        kind: Option<Kind>,
        prefix: &[u8],
        from: &[u8],
        visit: &mut RecordVisitor<'_>,
    ) -> Result<(), StoreError> {
        let mut iterator = self.scan(kind, prefix, from);
        while let Some((key, record)) = iterator.item() {
            self.step(&iterator)?;
            let payload = format::unseal_named(record, || record_name(key));
            if visit(key, self.database().decoded(payload)?)?.is_break() {
                return Ok(());
            }
            iterator.next();
        }
        self.ended(&iterator)
    }
}

impl View for RocksView {
    fn entry(&self, name: &str) -> Result<Option<Entry>, StoreError> {
        match self.get(&self.generation.families().state, name.as_bytes())? {
            Some(record) => {
                let entry = self
                    .database()
                    .decoded(format::unseal_entry(name, &record))?;
                Ok((!self.removals.take(name, entry.created)).then_some(entry))
            }
            None => Ok(None),
        }
    }

    fn summary(&self) -> Result<Summary, StoreError> {
        let meta = &self.snapshot.borrow_owner().borrow_dependent().state_meta;
        match self.get(meta, SUMMARY)? {
            Some(record) => self.database().decoded(Summary::from_record(&record)),
            None => Ok(Summary::default()),
        }
    }

    fn metas(&self, visit: &mut RecordVisitor<'_>) -> Result<(), StoreError> {
        self.records(None, META, &[], &mut |key, value| {
            visit(key.trim_prefix(META), value)
        })
    }

    fn entries(
        &self,
        prefix: &str,
        from: &str,
        visit: &mut EntryVisitor<'_>,
    ) -> Result<(), StoreError> {
        let mut walk = Walk::new(self, Kind::State, Vec::new(), prefix);
        walk.seek(prefix.max(from).as_bytes())?;
        while let Some((name, record)) = walk.item() {
            let name = self.database().decoded(name_in(name))?;
            if !self.hides(name, record)?
                && visit(name, StoredEntry::sealed(name, record))?.is_break()
            {
                break;
            }
            walk.next()?;
        }
        Ok(())
    }

    fn entries_in_any_order(
        &self,
        prefix: &str,
        visit: &mut EntryVisitor<'_>,
    ) -> Result<(), StoreError> {
        match self.steps_left {
            Some(_) => self.entries(prefix, "", visit),
            None => self.cache.0.scan(self, self.cache.1, prefix, visit),
        }
    }

    fn is_common(&self, is_wanted: &dyn Fn(StoredEntry<'_>) -> bool) -> bool {
        let count = self.summary().map_or(0, |summary| summary.entry_count);
        self.cache.0.is_common(count, &|_, entry| is_wanted(entry))
    }

    fn cursor(&self) -> Box<dyn EntryCursor + '_> {
        Box::new(StateCursor {
            walk: Walk::new(self, Kind::State, Vec::new(), ""),
            lookups_left: LOOKUP_COUNT,
            looked_up: None,
        })
    }

    fn tagged(&self, tag: &str) -> Result<Box<dyn NameCursor + '_>, StoreError> {
        let head = [tag.as_bytes(), &[AFTER_TAG]].concat();
        Ok(Box::new(TagCursor {
            walk: Walk::new(self, Kind::Index, head, ""),
            has_begun: false,
        }))
    }

    fn created_since(
        &self,
        as_of: Revision,
        visit: &mut CreatedVisitor<'_>,
    ) -> Result<(), StoreError> {
        let Some(from) = as_of.next() else {
            return Ok(());
        };
        let mut iterator = self.scan(Some(Kind::Created), &[], &from.to_be_bytes());
        while let Some(key) = iterator.key() {
            self.step(&iterator)?;
            let (created, name) = self.database().decoded(created_in(key))?;
            if !self.removals.take(name, created) && visit(created, name)?.is_break() {
                return Ok(());
            }
            iterator.next();
        }
        self.ended(&iterator)
    }

    fn extras(
        &self,
        prefix: &[u8],
        from: &[u8],
        visit: &mut RecordVisitor<'_>,
    ) -> Result<(), StoreError> {
        self.records(Some(Kind::Extra), prefix, from, visit)
    }
}

/// An iterator over the keys that consist of a head and a name with a prefix. It leaves out the ranges of names in which
/// large removals have left nothing, and so does not step over their hidden entries or their tombstones.
struct Walk<'a> {
    view: &'a RocksView,
    kind: Kind,
    head: Vec<u8>,
    prefix: &'a str,
    /// The scan of the present range, at one of its keys, and the name before which that range ends.
    scan: Option<(Scan<'a>, Option<Vec<u8>>)>,
}

impl<'a> Walk<'a> {
    /// The walk stands at no key.
    fn new(view: &'a RocksView, kind: Kind, head: Vec<u8>, prefix: &'a str) -> Self {
        Self {
            view,
            kind,
            head,
            prefix,
            scan: None,
        }
    }

    /// Returns the name and the value at which the walk stands.
    fn item(&self) -> Option<(&[u8], &[u8])> {
        let (key, value) = self.scan.as_ref()?.0.item()?;
        Some((key.get(self.head.len()..)?, value))
    }

    fn next(&mut self) -> Result<(), StoreError> {
        if let Some((scan, _)) = &mut self.scan {
            scan.next();
        }
        self.settle()
    }

    /// Goes to the first name that is not below `from`.
    fn seek(&mut self, from: &[u8]) -> Result<(), StoreError> {
        if self.item().is_some_and(|(name, _)| name <= from) {
            for _ in 0..NEAR_COUNT {
                if self.item().is_none_or(|(name, _)| name >= from) {
                    return Ok(());
                }
                self.next()?;
            }
        }
        match &mut self.scan {
            Some((scan, _))
                if let key = [&self.head, from].concat()
                    && scan.has_within_bounds(&key) =>
            {
                scan.seek(&key)
            }
            _ => self.open(from),
        }
        self.settle()
    }

    /// Begins the first range from `from` on, if there is one.
    fn open(&mut self, from: &[u8]) {
        let (head, prefix) = (&self.head[..], self.prefix.as_bytes());
        let span = self.view.removals.next_span(from);
        self.scan = span.filter(|it| it.first.starts_with(prefix)).map(|span| {
            let mut keys = Keys {
                first: [head, &span.first].concat(),
                last: successor(&[head, prefix].concat()),
            };
            if let Some(end) = &span.last {
                keys.end_before([head, end].concat());
            }
            // A scan of everything would evict from the cache what lookups need.
            let fills_cache = !head.is_empty() || !prefix.is_empty();
            (
                self.view.scan_of(Some(self.kind), keys, fills_cache),
                span.last,
            )
        });
    }

    /// Counts the last move, and goes on to the next range while it has left the present one.
    fn settle(&mut self) -> Result<(), StoreError> {
        while let Some((scan, end)) = &mut self.scan {
            if scan.valid() {
                return self.view.step(scan);
            }
            self.view.ended(scan)?;
            match end.take() {
                Some(end) => self.open(&end),
                None => self.scan = None,
            }
        }
        Ok(())
    }
}

/// A cursor over entries, which steps from one to the next where they are close together.
struct StateCursor<'a> {
    walk: Walk<'a>,
    lookups_left: usize,
    looked_up: Option<Vec<u8>>,
}

impl EntryCursor for StateCursor<'_> {
    fn entry<'a>(&'a mut self, name: &'a str) -> Result<Option<StoredEntry<'a>>, StoreError> {
        let view = self.walk.view;
        let record = if self.lookups_left > 0 {
            self.lookups_left -= 1;
            self.looked_up = view.get(&view.generation.families().state, name.as_bytes())?;
            self.looked_up.as_deref()
        } else {
            self.walk.seek(name.as_bytes())?;
            let found = self.walk.item().filter(|it| it.0 == name.as_bytes());
            found.map(|(_, record)| record)
        };
        Ok(match record {
            Some(record) if !view.hides(name, record)? => Some(StoredEntry::sealed(name, record)),
            _ => None,
        })
    }
}

/// A cursor over the names with one tag in the index.
struct TagCursor<'a> {
    walk: Walk<'a>,
    has_begun: bool,
}

impl TagCursor<'_> {
    /// Returns the name at the cursor, or the next one that is not hidden.
    fn current(&mut self) -> Result<Option<Name>, StoreError> {
        let view = self.walk.view;
        while let Some((name, _)) = self.walk.item() {
            let name = view.database().decoded(name_in(name))?;
            let is_hidden = match view.removals.hide(name) {
                Some(is_hidden) => is_hidden,
                None => view.entry(name)?.is_none(),
            };
            if !is_hidden {
                return Ok(Some(name.to_owned()));
            }
            self.walk.next()?;
        }
        Ok(None)
    }
}

impl NameCursor for TagCursor<'_> {
    fn seek(&mut self, from: &str) -> Result<Option<Name>, StoreError> {
        self.has_begun = true;
        self.walk.seek(from.as_bytes())?;
        self.current()
    }

    fn next(&mut self) -> Result<Option<Name>, StoreError> {
        if !self.has_begun {
            return self.seek("");
        }
        self.walk.next()?;
        self.current()
    }
}
