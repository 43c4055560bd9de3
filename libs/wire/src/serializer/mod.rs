//! The serializers, their ids per family, and the choice between them.

mod builtin_exceptions;
mod classes;
mod collect;
mod json;
mod marshal;
mod msgpack;
pub mod pickle;
mod serpent;
mod text;
mod utf8;

use crate::{EncodeError, Exception, Family, Limits, Value};

/// A payload format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Serializer {
    /// Python literals in UTF-8.
    Serpent,
    /// JSON.
    Json,
    /// CPython's marshal.
    Marshal,
    /// MessagePack with Pyro's extension types.
    Msgpack,
    /// Python's pickle, read as data only.
    Pickle,
    /// Pickles as the package dill writes them.
    Dill,
    /// Pickles as the package cloudpickle writes them.
    Cloudpickle,
}

impl Serializer {
    /// The id in the header. The ids of json and marshal are swapped between the families.
    ///
    /// Pyro5 itself has no pickles. Its ids of pickle and dill are those of a fork that has them; no Pyro5 has
    /// cloudpickle.
    pub const fn id(self, family: Family) -> u16 {
        match (self, family) {
            (Self::Serpent, _) => 1,
            (Self::Json, Family::Pyro4) | (Self::Marshal, Family::Pyro5) => 2,
            (Self::Marshal, Family::Pyro4) | (Self::Json, Family::Pyro5) => 3,
            (Self::Msgpack, Family::Pyro4) => 6,
            (Self::Msgpack, Family::Pyro5) | (Self::Pickle, Family::Pyro4) => 4,
            (Self::Pickle, Family::Pyro5) | (Self::Dill, Family::Pyro4) => 5,
            (Self::Dill, Family::Pyro5) => 6,
            (Self::Cloudpickle, _) => 7,
        }
    }

    /// Returns the serializer with this id in `family`, and `None` for an unknown id. A server must check
    /// in addition that it accepts the serializer.
    pub const fn from_id(id: u16, family: Family) -> Option<Self> {
        match (id, family) {
            (1, _) => Some(Self::Serpent),
            (2, Family::Pyro4) | (3, Family::Pyro5) => Some(Self::Json),
            (3, Family::Pyro4) | (2, Family::Pyro5) => Some(Self::Marshal),
            (6, Family::Pyro4) | (4, Family::Pyro5) => Some(Self::Msgpack),
            (4, Family::Pyro4) | (5, Family::Pyro5) => Some(Self::Pickle),
            (5, Family::Pyro4) | (6, Family::Pyro5) => Some(Self::Dill),
            (7, Family::Pyro4) => Some(Self::Cloudpickle),
            _ => None,
        }
    }

    /// The name in Pyro's settings.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Serpent => "serpent",
            Self::Json => "json",
            Self::Marshal => "marshal",
            Self::Msgpack => "msgpack",
            Self::Pickle => "pickle",
            Self::Dill => "dill",
            Self::Cloudpickle => "cloudpickle",
        }
    }

    /// Returns true for pickle, dill and cloudpickle, which share one format.
    pub const fn is_pickle(self) -> bool {
        matches!(self, Self::Pickle | Self::Dill | Self::Cloudpickle)
    }
}

/// A serializer as one family and one major version of Python use it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Dialect {
    /// The family, which determines class names and the types that are kept.
    pub family: Family,
    /// The format.
    pub serializer: Serializer,
    /// True if the peer is Python 2, whose serpent reader has no set literals. The marshal writer always uses
    /// the version 2 codes that every Python reads.
    pub python2: bool,
    /// The highest pickle protocol that is written: [`pickle::PROTOCOL_MIN`] to [`pickle::PROTOCOL_MAX`]. Only
    /// pickles have protocols.
    pub pickle_protocol: u8,
}

impl Dialect {
    /// Creates the dialect of a Python 3 peer. Pickles are written in the protocol that every peer reads.
    pub const fn new(family: Family, serializer: Serializer) -> Self {
        Self {
            family,
            serializer,
            python2: false,
            pickle_protocol: pickle::PROTOCOL_MIN,
        }
    }

    /// Returns the dialect for the answer to `payload`, which a peer wrote in this dialect: with `python2` set if
    /// the payload says that the peer is Python 2, and with no pickle protocol that the peer may not know.
    #[must_use]
    pub fn answering(self, payload: &[u8]) -> Self {
        match self.serializer {
            Serializer::Serpent => Self {
                python2: self.python2 || serpent::is_from_python2(payload),
                ..self
            },
            serializer if serializer.is_pickle() => Self {
                pickle_protocol: self
                    .pickle_protocol
                    .min(pickle::protocol_of(payload))
                    .max(pickle::PROTOCOL_MIN),
                ..self
            },
            _ => self,
        }
    }

    /// Reads one payload that is not a call: a handshake or a result.
    ///
    /// # Errors
    /// The exception that the real server sends for this payload: class, text and arguments.
    pub fn decode(&self, payload: &[u8], limits: &Limits) -> Result<Value, Exception> {
        match self.serializer {
            Serializer::Msgpack => msgpack::decode(*self, payload, limits),
            _ => self.recreate(self.decode_plain(payload, limits)?),
        }
    }

    /// Replaces the class dicts in a plain value by the objects that they describe. Pickles have none: their
    /// reader makes the objects.
    pub(crate) fn recreate(&self, value: Value) -> Result<Value, Exception> {
        match self.serializer {
            Serializer::Msgpack
            | Serializer::Pickle
            | Serializer::Dill
            | Serializer::Cloudpickle => Ok(value),
            _ => classes::recreate(*self, value),
        }
    }

    /// Reads one call. Class dicts are still plain dicts, except in msgpack, whose reader replaces them as it
    /// reads.
    pub(crate) fn decode_plain(&self, payload: &[u8], limits: &Limits) -> Result<Value, Exception> {
        match self.serializer {
            Serializer::Serpent => serpent::decode(payload, limits),
            Serializer::Json => json::decode(payload, limits),
            Serializer::Marshal => marshal::decode(payload, limits),
            Serializer::Msgpack => msgpack::decode_call(*self, payload, limits),
            Serializer::Pickle | Serializer::Dill | Serializer::Cloudpickle => {
                pickle::decode(*self, payload, limits)
            }
        }
    }

    /// Appends `value` to `out` in the form in which the real peer of this family writes it.
    ///
    /// # Errors
    /// [`EncodeError::Unserializable`] for a value that the format cannot express, [`EncodeError::TooLarge`]
    /// for a length that does not fit its field. `out` is unchanged after an error.
    pub fn encode(&self, value: &Value, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let len_before = out.len();
        let result = match self.serializer {
            Serializer::Serpent => serpent::encode(*self, value, out),
            Serializer::Json => json::encode(*self, value, out),
            Serializer::Marshal => marshal::encode(*self, value, out),
            Serializer::Msgpack => msgpack::encode(*self, value, out),
            Serializer::Pickle | Serializer::Dill | Serializer::Cloudpickle => {
                pickle::encode(*self, value, out)
            }
        };
        if result.is_err() {
            out.truncate(len_before);
        }
        result
    }

    /// Appends the [`Value::Dict`] with these items as [`Self::encode`] does, without all items in memory. The
    /// keys must be distinct.
    ///
    /// # Errors
    /// Those of [`Self::encode`].
    pub fn encode_dict(&self, items: impl DictItems, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let len_before = out.len();
        let result = match self.serializer {
            Serializer::Serpent => serpent::encode_dict(*self, items, out),
            Serializer::Json => json::write_object(*self, items, out),
            Serializer::Marshal => marshal::write_dict(*self, items, out),
            Serializer::Msgpack => msgpack::write_map(*self, items, out),
            Serializer::Pickle | Serializer::Dill | Serializer::Cloudpickle => {
                pickle::encode_dict(*self, items, out)
            }
        };
        if result.is_err() {
            out.truncate(len_before);
        }
        result
    }
}

/// The items of a dict, one at a time. Unlike an iterator, it may use the memory of one item for the next.
pub trait DictItems {
    /// Returns the number of items that are still to come.
    fn left(&self) -> usize;

    /// Returns the next key and its value.
    fn next_item(&mut self) -> Option<(&Value, &Value)>;
}

impl DictItems for std::slice::Iter<'_, (Value, Value)> {
    fn left(&self) -> usize {
        self.len()
    }

    fn next_item(&mut self) -> Option<(&Value, &Value)> {
        self.next().map(|(key, value)| (key, value))
    }
}

/// Like [`write_separated`], for the items of a dict.
fn write_pairs(
    mut items: impl DictItems,
    separator: &[u8],
    out: &mut Vec<u8>,
    mut write: impl FnMut(&Value, &Value, &mut Vec<u8>) -> Result<(), EncodeError>,
) -> Result<(), EncodeError> {
    let mut before: &[u8] = b"";
    while let Some((key, value)) = items.next_item() {
        out.extend_from_slice(std::mem::replace(&mut before, separator));
        write(key, value, out)?;
    }
    Ok(())
}

/// Writes each item, with `separator` between them.
fn write_separated<T>(
    items: impl IntoIterator<Item = T>,
    separator: &[u8],
    out: &mut Vec<u8>,
    mut write: impl FnMut(T, &mut Vec<u8>) -> Result<(), EncodeError>,
) -> Result<(), EncodeError> {
    for (index, item) in items.into_iter().enumerate() {
        if index > 0 {
            out.extend_from_slice(separator);
        }
        write(item, out)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs `work` on a thread with the default stack of Rust's threads, with limits that allow any nesting.
    pub(super) fn with_a_small_stack(work: impl FnOnce(&Limits) + Send + 'static) {
        let limits = Limits {
            depth_max: usize::MAX,
            ..Limits::default()
        };
        let thread = std::thread::Builder::new().stack_size(2 << 20);
        let thread = thread.spawn(move || work(&limits)).unwrap();
        thread.join().unwrap();
    }

    #[test]
    fn a_dict_has_the_same_bytes_whole_and_item_by_item() {
        let item = |number: i64| {
            let tags = Value::List(vec!["t'1".into(), Value::None]);
            let value = Value::Tuple(vec!["PYRO:o@h:1".into(), Value::Int(number), tags]);
            (Value::Str(format!("name.{number}\n")), value)
        };
        for family in [Family::Pyro4, Family::Pyro5] {
            for serializer in [
                Serializer::Serpent,
                Serializer::Json,
                Serializer::Marshal,
                Serializer::Msgpack,
                Serializer::Pickle,
            ] {
                for count in [0, 1, 2, 15, 16, 300] {
                    let dialect = Dialect::new(family, serializer);
                    let items = || (0..count).map(|number| item(i64::from(number)));
                    let (mut whole, mut parts) = (vec![7], vec![7]);
                    dialect
                        .encode(&Value::Dict(items().collect()), &mut whole)
                        .unwrap();
                    dialect
                        .encode_dict(items().collect::<Vec<_>>().iter(), &mut parts)
                        .unwrap();
                    assert_eq!(whole, parts, "{family:?} {serializer:?} {count}");
                }
                let dialect = Dialect::new(family, serializer);
                let mut out = vec![7];
                let items = [item(1), (Value::from("n"), Value::Ellipsis)];
                let refused = dialect.encode_dict(items.iter(), &mut out);
                if !matches!(serializer, Serializer::Marshal | Serializer::Pickle) {
                    assert!(refused.is_err(), "{serializer:?}");
                    assert_eq!(out, [7], "{serializer:?}");
                }
            }
        }
    }
}
