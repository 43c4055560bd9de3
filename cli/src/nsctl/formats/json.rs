//! The shapes in which JSON holds an entry.
//!
//! | shape | example |
//! |---|---|
//! | record | `{"name": "a", "uri": "PYRO:o@h:1", "metadata": ["t"]}` |
//! | tuple | `["a", "PYRO:o@h:1", ["t"]]`, or an item of `ns.list()`: `["a", ["PYRO:o@h:1", ["t"]]]` |
//! | member of `ns.list()` | `"a": "PYRO:o@h:1"`, `"a": ["PYRO:o@h:1", ["t"]]`, `"a": {"uri": "PYRO:o@h:1"}` |

use std::collections::BTreeSet;
use std::fmt;

use hearth_cli::NAME_SERVER;
use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};

use super::entry::{Entry, is_uri_like, shown};
use super::record::{self, Field, Item, Role};
use super::sink::Sink;

/// Parses one value.
pub(super) fn parse(text: &str) -> Result<Item, String> {
    serde_json::from_str(text).map_err(|error| {
        // The parser has seen a part of the file only.
        let message = error.to_string();
        let reason = message.split(" at line ").next().unwrap_or_default();
        let line = text.lines().nth(error.line().saturating_sub(1));
        match line.and_then(|line| line.get(error.column().saturating_sub(1)..)) {
            Some(rest) if !error.is_eof() => format!("invalid JSON: {reason}, at {}", shown(rest)),
            _ => format!("invalid JSON: {reason}"),
        }
    })
}

/// Returns the entry in a record or a tuple.
pub(super) fn entry(item: Item, line: u64, sink: &mut Sink<'_>) -> Result<Entry, String> {
    let mut items = match item {
        Item::Object(members) => {
            if members.len() == 2 && members.iter().all(|(_, item)| is_uri(item)) {
                let doubt = "the name is a URI, too; if this is ns.list() with the two names 'name' and 'uri', save \
                             it with return_metadata=True";
                sink.warn_once(line, doubt);
            }
            return record::entry(members, Field::Key, line, sink);
        }
        Item::List(items) if matches!(items[..], [Item::Text(_), _] | [Item::Text(_), _, _]) => {
            items
        }
        other => {
            return Err(format!(
                "expected an object with name and uri, found {}",
                other.described()
            ));
        }
    };
    let rest = match items.split_off(1) {
        mut rest if rest.len() == 1 => rest.remove(0),
        rest => Item::List(rest),
    };
    match items.pop() {
        Some(Item::Text(name)) => member(name, rest, line, sink),
        _ => Err("no name".into()),
    }
}

/// Returns the entry in a member of `ns.list()`.
pub(super) fn member(
    name: String,
    item: Item,
    line: u64,
    sink: &mut Sink<'_>,
) -> Result<Entry, String> {
    let (uri, tags) = match item {
        Item::Text(uri) => (uri, BTreeSet::new()),
        Item::List(items) => match <[Item; 2]>::try_from(items) {
            Ok([Item::Text(uri), tags]) => (uri, record::tags_of(tags, line, sink)?),
            _ => return Err("expected a URI and a list of tags".into()),
        },
        Item::Object(mut members) => {
            members.insert(0, ("name".into(), Item::Text(name)));
            return record::entry(members, Field::Key, line, sink);
        }
        other => return Err(format!("expected a URI, found {}", other.described())),
    };
    Ok(Entry::new(name, uri, tags, Some(line)))
}

/// Returns true for a record or a tuple with a name and a URI.
pub(super) fn is_entry(item: &Item) -> bool {
    match item {
        Item::Object(members) => {
            let has = |role| members.iter().any(|(key, _)| Role::of(key) == role);
            has(Role::Name) && has(Role::Uri) && !is_list(members)
        }
        Item::List(items) => {
            matches!(&items[..], [Item::Text(_), rest, ..] if is_registration(rest))
        }
        _ => false,
    }
}

/// Returns true if these members of an object are those of `ns.list()`, and not those of a record. Its values decide,
/// because `name` and `uri` can be registered like any other name.
pub(super) fn is_list(members: &[(String, Item)]) -> bool {
    let (mut count, mut other_count) = (0, 0);
    let (mut has_name, mut has_uri) = (false, false);
    for (key, item) in members {
        let (role, is_registered) = (Role::of(key), is_registration(item));
        if is_registered && key == NAME_SERVER {
            return true;
        }
        has_name |= role == Role::Name && !is_registered;
        has_uri |= role == Role::Uri && is_uri(item);
        count += usize::from(is_registered);
        other_count += usize::from(is_registered && !matches!(role, Role::Name | Role::Uri));
    }
    match other_count {
        0 => count == members.len() && !has_uri,
        // Some entries may be invalid.
        _ => !has_name && (count == members.len() || other_count * 2 > members.len()),
    }
}

fn is_uri(item: &Item) -> bool {
    matches!(item, Item::Text(text) if is_uri_like(text))
}

/// Returns true for the value of a member of `ns.list()`.
fn is_registration(item: &Item) -> bool {
    match item {
        Item::List(items) => items.first().is_some_and(is_uri),
        Item::Object(members) => members
            .iter()
            .any(|(key, item)| is_uri(item) && Role::of(key) == Role::Uri),
        other => is_uri(other),
    }
}

impl<'de> Deserialize<'de> for Item {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ItemVisitor)
    }
}

struct ItemVisitor;

impl<'de> Visitor<'de> for ItemVisitor {
    type Value = Item;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_unit<E>(self) -> Result<Item, E> {
        Ok(Item::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Item, E> {
        Ok(Item::Scalar(value.to_string()))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Item, E> {
        Ok(Item::Scalar(value.to_string()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Item, E> {
        Ok(Item::Scalar(value.to_string()))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Item, E> {
        Ok(Item::Scalar(format!("{value:?}")))
    }

    fn visit_str<E>(self, text: &str) -> Result<Item, E> {
        Ok(Item::Text(text.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Item, A::Error> {
        let items = std::iter::from_fn(|| access.next_element().transpose());
        items.collect::<Result<_, _>>().map(Item::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Item, A::Error> {
        let members = std::iter::from_fn(|| access.next_entry().transpose());
        members.collect::<Result<_, _>>().map(Item::Object)
    }
}
