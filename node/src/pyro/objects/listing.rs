//! Lists and entries as Python's values.

use hearth_storage::{Entry, Name, Tags, entries};
use hearth_wire::{DictItems, Family, Uri, Value};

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
    Dict(Box<Items>),
}

impl Made {
    /// Returns the complete value.
    pub(crate) fn into_value(self) -> Value {
        match self {
            Self::Value(value) => value,
            Self::Dict(mut items) => {
                let next = || {
                    items
                        .next_item()
                        .map(|(key, value)| (key.clone(), value.clone()))
                };
                Value::Dict(std::iter::from_fn(next).collect())
            }
        }
    }
}

/// The items of a list. Each is written into the same two values when it is requested. Until then it takes little
/// more memory than its bytes.
#[derive(Debug)]
pub(crate) struct Items {
    /// Always first, as in Pyro; the others follow in the order of their creation.
    own: Option<(Name, Entry)>,
    entries: entries::IntoIter,
    /// The present name and its result.
    item: (Value, Value),
}

impl Items {
    /// Approximate length of the encoded dict in bytes, rarely less than the actual length.
    pub(crate) fn len_hint(&self) -> usize {
        self.entries.packed_len()
    }
}

impl DictItems for Items {
    fn left(&self) -> usize {
        usize::from(self.own.is_some()) + self.entries.len()
    }

    fn next_item(&mut self) -> Option<(&Value, &Value)> {
        let (key, value) = &mut self.item;
        let mut fill = |name: &str, uri: &str, tags: &mut dyn Iterator<Item = &str>| {
            set_text(key, name);
            let Value::Tuple(pair) = value else {
                return set_text(value, uri);
            };
            if let [text, Value::List(all) | Value::Set(all)] = &mut pair[..] {
                set_text(text, uri);
                set_texts(all, tags);
            }
        };
        match self.own.take() {
            Some((name, entry)) => fill(
                &name,
                &entry.uri,
                &mut entry.tags.iter().map(String::as_str),
            ),
            None => self.entries.read_next(fill)?,
        }
        Some((key, value))
    }
}

fn set_text(value: &mut Value, text: &str) {
    match value {
        Value::Str(old) => text.clone_into(old),
        _ => *value = text.into(),
    }
}

fn set_texts(values: &mut Vec<Value>, texts: &mut dyn Iterator<Item = &str>) {
    let mut count = 0;
    for text in texts {
        match values.get_mut(count) {
            Some(value) => set_text(value, text),
            None => values.push(text.into()),
        }
        count += 1;
    }
    values.truncate(count);
}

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
            Listed::Many(own, entries) => Ok(Made::Dict(Box::new(Items {
                own,
                entries: entries.into_iter(),
                item: ("".into(), self.entry("".into(), Tags::new())),
            }))),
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
