//! Makes an entry of named fields: the keys of a JSON object, or the columns of a row.

use std::collections::BTreeSet;

use hearth_records::lease::LeaseId;

use super::entry::{Entry, shown};
use super::sink::Sink;
use super::tags;

/// The value of a field. Unlike `serde_json::Value`, an object keeps keys that it has twice.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Item {
    Null,
    Text(String),
    List(Vec<Item>),
    Object(Vec<(String, Item)>),
    /// A number or a truth value, as it is printed.
    Scalar(String),
}

impl Item {
    /// Returns a few words for a message.
    pub(super) fn described(&self) -> String {
        match self {
            Self::Null => "null".into(),
            Self::Text(text) => shown(text),
            Self::List(_) => "a list".into(),
            Self::Object(_) => "an object".into(),
            Self::Scalar(text) => text.clone(),
        }
    }
}

/// The meaning of a key or a column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Name,
    Uri,
    Tags,
    Lease,
    /// Hearth prints it, and the name server assigns it anew.
    Assigned,
    Unknown,
}

impl Role {
    /// Letter case, separators between words and a `#` in front do not count.
    pub(super) fn of(key: &str) -> Self {
        Self::of_plain(key).unwrap_or_else(|| {
            let letters = key
                .chars()
                .filter(|&c| !c.is_whitespace() && !"_-#:()".contains(c));
            let plain: String = letters.map(|c| c.to_ascii_lowercase()).collect();
            Self::of_plain(&plain).unwrap_or(Self::Unknown)
        })
    }

    fn of_plain(key: &str) -> Option<Self> {
        match key {
            "name" | "pyroname" => Some(Self::Name),
            "uri" | "pyrouri" => Some(Self::Uri),
            "lease" => Some(Self::Lease),
            "revision" | "created" | "changedat" | "health" | "healthsince" | "healthreason" => {
                Some(Self::Assigned)
            }
            // A sheet may have the columns `Tag 1` and `Tag 2`.
            _ => match key.trim_end_matches(|c: char| c.is_ascii_digit()) {
                "metadata" | "meta" | "tags" | "tag" | "metadatatags" => Some(Self::Tags),
                _ => None,
            },
        }
    }
}

/// The word for a field in its format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Field {
    Key,
    Column,
}

/// Returns the entry in the fields, or the reason why they are none. The tags of all fields for tags are joined.
///
/// Releases read the keys `name`, `uri` and `metadata` and ignored all others. So no other key makes a record with these
/// keys invalid: it causes a warning.
pub(super) fn entry<K: AsRef<str>>(
    fields: Vec<(K, Item)>,
    kind: Field,
    line: u64,
    sink: &mut Sink<'_>,
) -> Result<Entry, String> {
    let noun = if kind == Field::Key { "key" } else { "column" };
    let (mut names, mut uris, mut metadata) = (Vec::new(), Vec::new(), BTreeSet::new());
    let (mut unknown, mut warnings) = (Vec::new(), Vec::new());
    let mut is_leased = false;
    for (key, item) in fields {
        match Role::of(key.as_ref()) {
            Role::Name => names.push((key, item)),
            Role::Uri => uris.push((key, item)),
            Role::Tags => match tags_of(item, line, sink) {
                Ok(mut tags) => metadata.append(&mut tags),
                Err(reason) if kind == Field::Column || key.as_ref() == "metadata" => {
                    return Err(reason);
                }
                Err(_) => warnings.push(format!(
                    "the key {} is ignored where it is not a list of strings",
                    shown(key.as_ref())
                )),
            },
            Role::Lease => match item {
                Item::Text(id) if id.parse::<LeaseId>().is_ok() => is_leased = true,
                Item::Text(text) if text.is_empty() => {}
                Item::Null => {}
                // An inventory may use the word for something else.
                _ => unknown.push(shown(key.as_ref())),
            },
            Role::Assigned => {}
            Role::Unknown
                if key.as_ref() == "token" && (is_leased || matches!(item, Item::Null)) => {}
            Role::Unknown => unknown.push(shown(key.as_ref())),
        }
    }
    let missing = |what: &str| match unknown.get(..5).unwrap_or(&unknown) {
        keys @ [_, ..] if kind == Field::Key => {
            format!(
                "no {what}: expected the keys name and uri, found {}",
                keys.join(", ")
            )
        }
        _ => format!("no {what}"),
    };
    let name = single("name", names, noun, &mut warnings)?.ok_or_else(|| missing("name"))?;
    let uri = single("uri", uris, noun, &mut warnings)?.ok_or_else(|| missing("URI"))?;
    for key in unknown {
        warnings.push(format!(
            "the {noun} {key} is ignored: only name, uri and metadata (or tags) are imported"
        ));
    }
    for warning in warnings {
        sink.warn_once(line, &warning);
    }
    Ok(Entry::new(name, uri, metadata, Some(line)).leased_if(is_leased))
}

/// Returns the one string that the fields for the key `exact` give.
fn single<K: AsRef<str>>(
    exact: &str,
    mut fields: Vec<(K, Item)>,
    noun: &str,
    warnings: &mut Vec<String>,
) -> Result<Option<String>, String> {
    fields.retain(|(_, item)| *item != Item::Null);
    fields.sort_by_key(|(key, _)| key.as_ref() != exact);
    let mut fields = fields.into_iter();
    let Some((key, item)) = fields.next() else {
        return Ok(None);
    };
    for (other_key, other) in fields.filter(|(_, other)| *other != item) {
        if key.as_ref() != exact || other_key.as_ref() == exact {
            let (one, other) = (item.described(), other.described());
            return Err(format!("two values for {exact}: {one} and {other}"));
        }
        let other_key = shown(other_key.as_ref());
        warnings.push(format!(
            "the {noun} {other_key} is ignored where it differs from '{exact}'"
        ));
    }
    match item {
        Item::Text(text) => Ok(Some(text)),
        other => Err(format!(
            "{exact} is {}, expected a string",
            other.described()
        )),
    }
}

/// Returns the tags in a list of strings, or in one string.
pub(super) fn tags_of(
    item: Item,
    line: u64,
    sink: &mut Sink<'_>,
) -> Result<BTreeSet<String>, String> {
    let tag = |item| match item {
        Item::Text(tag) => Ok(tag),
        other => Err(format!("a tag is {}, expected a string", other.described())),
    };
    match item {
        Item::Null => Ok(BTreeSet::new()),
        Item::List(items) => items.into_iter().map(tag).collect(),
        Item::Text(text) => tags::from_cell(&text, line, sink),
        other => Err(format!(
            "the tags are {}, expected a list of strings",
            other.described()
        )),
    }
}
