//! Several tags in one string.

use std::collections::BTreeSet;

use hearth_wire::{Dialect, Family, Limits, Serializer, Value};

use super::entry::shown;

/// Returns the tags in a cell: a list as JSON or Python write it, or words between commas, semicolons or line breaks.
pub(super) fn from_cell(text: &str) -> Result<BTreeSet<String>, String> {
    let text = text.trim();
    let starts = ["[", "{", "('", "(u'", "(\"", "()", "set(", "frozenset("];
    if starts.iter().any(|start| text.starts_with(start)) {
        return serde_json::from_str(text).or_else(|_| from_python(text));
    }
    let words = text.split([',', ';', '\n']).map(str::trim);
    Ok(words
        .filter(|word| !word.is_empty())
        .map(str::to_owned)
        .collect())
}

/// Returns the tags in a set, list or tuple as Python 2 or 3 prints it.
pub(super) fn from_python(text: &str) -> Result<BTreeSet<String>, String> {
    let invalid = || {
        format!(
            "the tags {} are not a list of quoted strings, such as ['a', 'b']",
            shown(text)
        )
    };
    let call = text.strip_prefix("frozen").unwrap_or(text);
    let literal = match call
        .strip_prefix("set(")
        .and_then(|rest| rest.strip_suffix(')'))
    {
        Some("") => return Ok(BTreeSet::new()),
        Some(inner) => inner,
        None => text,
    };
    let serpent = Dialect::new(Family::Pyro4, Serializer::Serpent);
    let items = match serpent.decode(literal.as_bytes(), &Limits::default()) {
        Ok(Value::List(items) | Value::Tuple(items) | Value::Set(items)) => items,
        Ok(Value::Dict(items)) if items.is_empty() => Vec::new(),
        _ => return Err(invalid()),
    };
    let is_escaped = literal.is_ascii() && literal.contains("\\x");
    let tag = |item| match item {
        Value::Str(tag) if is_escaped => Ok(from_python2_bytes(&tag).unwrap_or(tag)),
        Value::Str(tag) => Ok(tag),
        _ => Err(invalid()),
    };
    items.into_iter().map(tag).collect()
}

/// Decodes a `str` of Python 2, which prints UTF-8 as `'\xc3\xa4'`. Python 3 escapes no such letters.
fn from_python2_bytes(tag: &str) -> Option<String> {
    let bytes = tag.chars().map(|char| u8::try_from(char).ok());
    String::from_utf8(bytes.collect::<Option<_>>()?).ok()
}
