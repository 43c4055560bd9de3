//! Finds the subscribers of a name without looking at the others.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use hearth_storage::EventKind;

/// The changes that a subscriber wants.
#[derive(Debug, Clone)]
pub(super) enum Topic {
    /// All changes of the names that start with these bytes.
    Prefix(Arc<[u8]>),
    /// The registrations of one name.
    Name(Arc<[u8]>),
}

type Keys = BTreeMap<Arc<[u8]>, BTreeSet<u64>>;

/// The ids of subscribers by their topics.
#[derive(Debug, Default)]
pub(super) struct Index {
    prefixes: Keys,
    names: Keys,
}

impl Index {
    pub(super) fn insert(&mut self, topic: &Topic, id: u64) {
        let (keys, key) = self.keys_of(topic);
        keys.entry(Arc::clone(key)).or_default().insert(id);
    }

    pub(super) fn remove(&mut self, topic: &Topic, id: u64) {
        let (keys, key) = self.keys_of(topic);
        if let Some(ids) = keys.get_mut(key)
            && ids.remove(&id)
            && ids.is_empty()
        {
            keys.remove(key);
        }
    }

    fn keys_of<'a>(&mut self, topic: &'a Topic) -> (&mut Keys, &'a Arc<[u8]>) {
        match topic {
            Topic::Prefix(prefix) => (&mut self.prefixes, prefix),
            Topic::Name(name) => (&mut self.names, name),
        }
    }

    /// Returns all subscribers.
    pub(super) fn all(&self) -> Vec<u64> {
        let ids = self.prefixes.values().chain(self.names.values());
        ids.flatten().copied().collect()
    }

    /// Returns the subscribers that want a change of `name`.
    pub(super) fn matching(&self, name: &str, kind: EventKind) -> Vec<u64> {
        let mut rest = name.as_bytes();
        let mut found = Vec::new();
        if kind == EventKind::Register {
            found.extend(self.names.get(rest).into_iter().flatten());
        }
        // Each prefix of `rest` sorts before it, and is also a prefix of every key between the two.
        while let Some((key, ids)) = self.last_up_to(rest) {
            let mut len = key.iter().zip(rest).take_while(|(a, b)| a == b).count();
            if len == key.len() {
                found.extend(ids);
                if len == 0 {
                    break;
                }
                len -= 1;
            }
            rest = &rest[..len];
        }
        found
    }

    fn last_up_to(&self, bytes: &[u8]) -> Option<(&Arc<[u8]>, &BTreeSet<u64>)> {
        let range = (Bound::Unbounded, Bound::Included(bytes));
        self.prefixes.range::<[u8], _>(range).next_back()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns all strings of up to four letters out of three, two of which share their first byte.
    fn words() -> Vec<String> {
        let mut words = vec![String::new()];
        for at in 0..40 {
            words.extend(['a', 'ä', 'ö'].map(|letter| format!("{}{letter}", words[at])));
        }
        words
    }

    #[test]
    fn a_name_finds_the_subscribers_of_its_prefixes_and_no_others() {
        let words = words();
        for step in [1, 2, 3, 7] {
            let prefixes: Vec<_> = (0..).zip(&words).skip(step - 1).step_by(step).collect();
            let topic = |prefix: &str| Topic::Prefix(prefix.as_bytes().into());
            let mut index = Index::default();
            for (id, prefix) in &prefixes {
                index.insert(&topic(prefix), *id);
            }
            for name in &words {
                let mut found = index.matching(name, EventKind::Remove);
                found.sort_unstable();
                let expected = prefixes.iter().filter(|(_, it)| name.starts_with(*it));
                let expected: Vec<u64> = expected.map(|(id, _)| *id).collect();
                assert_eq!(found, expected, "{name}");
            }
            for (id, prefix) in &prefixes {
                index.remove(&topic(prefix), *id);
            }
            assert!(index.prefixes.is_empty());
        }
    }

    #[test]
    fn a_wait_wants_only_the_registrations_of_its_name() {
        let mut index = Index::default();
        index.insert(&Topic::Name(b"a".as_slice().into()), 1);
        assert_eq!(index.matching("a", EventKind::Register), [1]);
        assert!(index.matching("a", EventKind::Remove).is_empty());
        assert!(index.matching("ab", EventKind::Register).is_empty());
    }
}
