//! Finds names that a source has more than once.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use crate::nsctl::formats::entry::Entry;

/// The entries so far, in 16 bytes each: the hash of the name, and that of URI and tags.
#[derive(Default)]
pub(super) struct Repeats {
    hasher: RandomState,
    seen: HashMap<u64, u64>,
}

impl Repeats {
    /// Records an entry. Returns true if the last one of its name had another URI or other tags.
    pub(super) fn contradicts(&mut self, entry: &Entry) -> bool {
        let registration = &entry.registration;
        let content = self
            .hasher
            .hash_one((&registration.uri, &registration.metadata));
        let before = self.seen.insert(self.hasher.hash_one(&entry.name), content);
        before.is_some_and(|before| before != content)
    }
}
