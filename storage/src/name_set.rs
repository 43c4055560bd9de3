//! Many names as few bytes, which are copied, compared and searched without being unpacked.
//!
//! The bytes are a set of the crate `fst`, in version 3 of its format.

use std::fmt;
use std::sync::Arc;

use fst::{IntoStreamer, Set, SetBuilder, Streamer};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::model::Name;

/// Bytes after which [`NameSet::pack`] begins another set, so that a message between nodes with one is short.
const LEN_MAX: usize = 256 << 10;

/// A set of names. Clones are cheap.
#[derive(Clone)]
pub struct NameSet(Set<Arc<[u8]>>);

impl NameSet {
    /// Packs names into as many sets as they need.
    ///
    /// # Panics
    /// If the names are not sorted.
    pub fn pack<'a>(names: impl IntoIterator<Item = &'a str>) -> Vec<Self> {
        let (mut names, mut sets) = (names.into_iter().peekable(), Vec::new());
        while names.peek().is_some() {
            let mut builder = SetBuilder::memory();
            while builder.get_ref().len() < LEN_MAX
                && let Some(name) = names.next()
            {
                builder.insert(name).expect("the names are sorted");
            }
            let set = builder.into_set().map_data(Arc::from);
            sets.push(Self(set.expect("it was built here")));
        }
        sets
    }

    /// Reads what [`Self::as_bytes`] returned.
    ///
    /// # Errors
    /// The problem with the bytes.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, String> {
        let set = Set::new(Arc::from(bytes)).map_err(|error| error.to_string())?;
        set.as_fst().verify().map_err(|error| error.to_string())?;
        Ok(Self(set))
    }

    /// Returns the bytes of the set.
    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_fst().as_bytes()
    }

    /// Returns the number of names.
    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// Returns true if the set has this name.
    pub fn contains(&self, name: &str) -> bool {
        self.0.contains(name)
    }

    /// Returns the names that are not below `from`, in order.
    pub fn names_from(&self, from: &[u8]) -> impl Iterator<Item = Name> + use<'_> {
        let mut stream = self.0.range().ge(from).into_stream();
        std::iter::from_fn(move || Some(String::from_utf8_lossy(stream.next()?).into_owned()))
    }

    /// Returns the longest text with which all names begin.
    pub(crate) fn common_prefix(&self) -> String {
        let fst = self.0.as_fst();
        let (mut node, mut prefix) = (fst.root(), Vec::new());
        while node.len() == 1 && !node.is_final() {
            let transition = node.transition(0);
            prefix.push(transition.inp);
            node = fst.node(transition.addr);
        }
        // It may end within a character.
        prefix.utf8_chunks().map(|chunk| chunk.valid()).collect()
    }
}

impl PartialEq for NameSet {
    fn eq(&self, other: &Self) -> bool {
        self.as_bytes() == other.as_bytes()
    }
}

impl Eq for NameSet {}

impl fmt::Debug for NameSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "NameSet({} names)", self.count())
    }
}

impl Serialize for NameSet {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.as_bytes())
    }
}

impl<'de> Deserialize<'de> for NameSet {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes: Vec<u8> = serde_bytes::deserialize(deserializer)?;
        Self::from_bytes(&bytes).map_err(de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_do_not_compress_take_several_sets() {
        let name = |number: u64| {
            format!(
                "{:x}",
                u128::from(number).wrapping_mul(u128::MAX / 1_000_003)
            )
        };
        let mut names: Vec<Name> = (0..30_000).map(name).collect();
        names.sort_unstable();
        let sets = NameSet::pack(names.iter().map(String::as_str));
        assert!(sets.len() > 1);
        assert!(sets.iter().all(|set| set.as_bytes().len() < LEN_MAX + 1000));
        assert!(sets.iter().flat_map(|set| set.names_from(b"")).eq(names));
    }

    #[test]
    fn the_common_prefix_ends_between_characters() {
        for (names, prefix) in [(["aä", "aö"], "a"), (["ab", "abc"], "ab"), (["", "a"], "")] {
            assert_eq!(NameSet::pack(names)[0].common_prefix(), prefix);
        }
    }

    #[test]
    fn damaged_bytes_are_refused() {
        let set = NameSet::pack(["a", "bc"]).remove(0);
        assert_eq!(NameSet::from_bytes(set.as_bytes()), Ok(set.clone()));
        for at in 0..set.as_bytes().len() {
            let mut bytes = set.as_bytes().to_vec();
            bytes[at] ^= 1;
            assert!(NameSet::from_bytes(&bytes).is_err(), "{at}");
            assert!(NameSet::from_bytes(&set.as_bytes()[..at]).is_err(), "{at}");
        }
    }
}
