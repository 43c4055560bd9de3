//! The large removals that are not erased yet, and what they hide from readers.
//!
//! Under the prefixes of a removal, only names that were written since can be visible. A removal keeps those names in
//! memory while they are few, so that a scan can jump over all the others.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use parking_lot::RwLock;

use super::compactions::Keys;
use super::database::{Fixed, record_name};
use super::generation::successor;
use crate::error::StoreError;
use crate::format;
use crate::model::Revision;
use crate::removal::{Removal, covering};

/// Prefix of the keys of removal records in `sm_meta`; `before` follows, big-endian.
pub(super) const RECORDS: &[u8] = b"removal/";

/// Approximate maximum number of bytes of the names that a removal keeps, and the bytes that each takes besides its own.
const WRITTEN_LEN_MAX: usize = 1 << 20;
const NAME_OVERHEAD: usize = 48;

/// A removal that is not erased yet.
#[derive(Debug)]
pub(super) struct Waiting {
    pub(super) removal: Removal,
    /// The approximate number of its entries.
    count: u64,
    /// `None` after a restart, and once there are too many.
    written: RwLock<Option<Written>>,
}

/// The names that a removal covers and that were written with it or since. Some may be later than a view, or gone again.
#[derive(Debug, Default)]
struct Written {
    names: BTreeSet<Vec<u8>>,
    len: usize,
}

impl Waiting {
    pub(super) fn new(removal: Removal, count: u64) -> Self {
        let written = RwLock::new(Some(Written::default()));
        Self {
            removal,
            count,
            written,
        }
    }

    /// Records that `name` is about to be written. Returns true if the removal covers it.
    pub(super) fn note(&self, name: &str) -> bool {
        if !self.removal.covers(name) {
            return false;
        }
        self.written.write().take_if(|written| {
            if written.names.insert(name.into()) {
                written.len += name.len() + NAME_OVERHEAD;
            }
            written.len > WRITTEN_LEN_MAX
        });
        true
    }

    /// Narrows `span` down to the first names in it that the prefixes may leave visible. Returns false if there are none.
    fn narrow(&self, span: &mut Keys) -> bool {
        let (prefixes, written) = (self.removal.prefixes(), self.written.read());
        let Some(written) = &*written else {
            return true;
        };
        while let Some(prefix) = covering(prefixes, &span.first) {
            let from = (Bound::Included(&span.first[..]), Bound::Unbounded);
            let next = written.names.range::<[u8], _>(from).next();
            if let Some(name) = next.filter(|name| name.starts_with(prefix.as_bytes())) {
                span.first.clone_from(name);
                span.end_before([name, &[0][..]].concat());
                return true;
            }
            match successor(prefix.as_bytes()) {
                Some(behind) => span.first = behind,
                None => return false,
            }
        }
        let later = prefixes.partition_point(|prefix| prefix.as_bytes() < &span.first[..]);
        if let Some(prefix) = prefixes.get(later) {
            span.end_before(prefix.clone().into());
        }
        true
    }
}

/// The removals that are not erased yet, oldest first.
#[derive(Debug, Clone, Default)]
pub(super) struct Removals(Vec<Arc<Waiting>>);

impl Removals {
    /// Reads the removals from their records.
    pub(super) fn load(fixed: &Fixed) -> Result<Self, StoreError> {
        let database = fixed.borrow_owner();
        let meta = &fixed.borrow_dependent().state_meta;
        let mut found = Vec::new();
        let mut iterator = database.db.raw_iterator_cf(meta);
        iterator.seek(RECORDS);
        while let Some((key, record)) = iterator.item().filter(|(key, _)| key.starts_with(RECORDS))
        {
            let removal = format::unseal(record)
                .and_then(Removal::read)
                .map_err(|reason| StoreError::corrupt(record_name(key), reason));
            found.push(Arc::new(Waiting {
                removal: database.decoded(removal)?,
                count: u64::MAX,
                written: RwLock::new(None),
            }));
            iterator.next();
        }
        database.read(iterator.status())?;
        Ok(Self(found))
    }

    /// Calls [`Waiting::note`] for each removal. Returns true if an entry under this name may be hidden.
    pub(super) fn note(&self, name: &str) -> bool {
        self.0.iter().filter(|waiting| waiting.note(name)).count() > 0
    }

    /// Returns true if the entry of this name is hidden; `None` if that depends on when it was created.
    pub(super) fn hide(&self, name: &str) -> Option<bool> {
        let mut is_hidden = Some(false);
        for waiting in self.0.iter().filter(|it| it.removal.covers(name)) {
            match &*waiting.written.read() {
                Some(written) if !written.names.contains(name.as_bytes()) => return Some(true),
                _ => is_hidden = None,
            }
        }
        is_hidden
    }

    /// Returns true if the entry of this name that was created at `created` is hidden.
    pub(super) fn take(&self, name: &str, created: Revision) -> bool {
        self.0.iter().any(|it| it.removal.takes(name, created))
    }

    /// Returns the first range of names from `from` on in which one may be visible. It does not include its last key.
    pub(super) fn next_span(&self, from: &[u8]) -> Option<Keys> {
        let mut first = from.to_vec();
        loop {
            let mut span = Keys {
                first: first.clone(),
                last: None,
            };
            if !self.0.iter().all(|waiting| waiting.narrow(&mut span)) {
                return None;
            }
            if span.first == first {
                return Some(span);
            }
            first = span.first;
        }
    }

    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    pub(super) fn push(&mut self, waiting: Waiting) {
        self.0.push(Arc::new(waiting));
    }

    pub(super) fn first(&self) -> Option<&Arc<Waiting>> {
        self.0.first()
    }

    pub(super) fn smallest(&self) -> Option<&Arc<Waiting>> {
        self.0.iter().min_by_key(|waiting| waiting.count)
    }

    pub(super) fn finish(&mut self, finished: &Arc<Waiting>) {
        self.0.retain(|waiting| !Arc::ptr_eq(waiting, finished));
    }
}

/// Returns the key of a removal's record. No two removals share a key: they are written one after the other,
/// each for later commands.
pub(super) fn record_key(removal: &Removal) -> Vec<u8> {
    [RECORDS, &removal.before().to_be_bytes()].concat()
}
