//! Lists and entries as Python's values.

use hearth_storage::{Entry, Name, Tags, entries};
use hearth_wire::{Family, Uri, Value};

use crate::service::{Listed, Listing, Presence, ServiceError};

/// A result that is still to be made off the reactor threads.
#[derive(Debug)]
pub(crate) struct Later {
    pub listing: Listing,
    pub form: Form,
}

/// The form in which a client wants entries.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Form {
    pub with_tags: bool,
    pub family: Family,
    /// The port of a URI that has none.
    pub ns_port: u16,
}

/// A result, made as far as it needs to be before it is encoded.
#[derive(Debug)]
pub(crate) enum Made {
    /// A complete value.
    Value(Value),
    /// A dict whose items are made one by one.
    Dict(Items),
}

impl Made {
    /// Returns the complete value.
    pub(crate) fn into_value(self) -> Value {
        match self {
            Self::Value(value) => value,
            Self::Dict(items) => Value::Dict(items.collect()),
        }
    }
}

/// The items of a list. Each is made when it is requested. Until then it takes little more memory than its
/// bytes.
#[derive(Debug)]
pub(crate) struct Items {
    /// Always first, as in Pyro; the others follow in the order of their creation.
    own: Option<(Name, Entry)>,
    entries: entries::IntoIter,
    form: Form,
}

impl Items {
    /// Approximate length of the encoded dict in bytes, rarely less than the actual length.
    pub(crate) fn len_hint(&self) -> usize {
        self.entries.packed_len()
    }
}

impl Iterator for Items {
    type Item = (Value, Value);

    fn next(&mut self) -> Option<Self::Item> {
        let (name, entry) = self.own.take().or_else(|| self.entries.next())?;
        Some((
            Value::Str(name),
            self.form.entry(Value::Str(entry.uri), entry.tags),
        ))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        let left = usize::from(self.own.is_some()) + self.entries.len();
        (left, Some(left))
    }
}

impl ExactSizeIterator for Items {}

impl Later {
    /// Makes the result as [`Listing::make_within`] does.
    pub(crate) fn make_within(
        &self,
        len_max: usize,
        presence: &Presence,
    ) -> Result<Made, ServiceError> {
        self.form.made(self.listing.make_within(len_max, presence)?)
    }
}

impl Form {
    pub(crate) fn made(self, listed: Listed) -> Result<Made, ServiceError> {
        match listed {
            Listed::One(entry) => self.looked_up(entry).map(Made::Value),
            Listed::Many(own, entries) => Ok(Made::Dict(Items {
                own,
                entries: entries.into_iter(),
                form: self,
            })),
        }
    }

    /// Returns the result of a lookup of `entry`.
    pub(crate) fn looked_up(self, entry: Entry) -> Result<Value, ServiceError> {
        let uri = Uri::parse(&entry.uri, self.ns_port);
        let uri = uri.map_err(|error| ServiceError::InvalidUri(error.to_string()))?;
        Ok(self.entry(Value::Uri(Box::new(uri)), entry.tags))
    }

    fn entry(self, uri: Value, tags: Tags) -> Value {
        if !self.with_tags {
            return uri;
        }
        let tags = tags.into_iter().map(Value::Str).collect();
        let tags = match self.family {
            Family::Pyro4 => Value::List(tags),
            Family::Pyro5 => Value::Set(tags),
        };
        Value::Tuple(vec![uri, tags])
    }
}
