//! Several tags in one string.

use std::collections::BTreeSet;

use hearth_wire::{Dialect, Family, Limits, Serializer, Value};

use super::entry::shown;
use super::sink::Sink;

/// What people and programs put into a cell that has no value.
pub(super) const PLACEHOLDERS: [&str; 7] = ["-", "n/a", "#n/a", "na", "nan", "none", "null"];

/// The opening and closing quotes that people and word processors put around a tag.
const QUOTES: [(char, char); 6] = [
    ('"', '"'),
    ('\'', '\''),
    ('“', '”'),
    ('‘', '’'),
    ('„', '“'),
    ('«', '»'),
];

/// Returns the tags in a cell: a list as JSON or Python write it, or words between separators or line breaks.
pub(super) fn from_cell(
    text: &str,
    line: u64,
    sink: &mut Sink<'_>,
) -> Result<BTreeSet<String>, String> {
    let text = text.trim();
    let starts = ["[", "{", "('", "(u'", "(\"", "()", "set(", "frozenset("];
    if starts.iter().any(|start| text.starts_with(start)) {
        return serde_json::from_str(text).or_else(|_| from_python(text));
    }
    let chosen = sink.tag_separators.clone();
    let separates = |c: char| c == '\n' || chosen.as_deref().unwrap_or(",;").contains(c);
    let (mut tags, mut rest) = (BTreeSet::new(), text);
    loop {
        rest = rest.trim_start_matches(|c: char| separates(c) || c.is_whitespace());
        if rest.is_empty() {
            return Ok(tags);
        }
        let (tag, after, doubt) = match quoted(rest, separates) {
            Some((tag, after)) => (
                tag,
                after,
                Some(
                    "quotes around a tag are removed; to keep them, write the cell as a JSON list",
                ),
            ),
            None => {
                let (tag, after) = rest.split_at(rest.find(separates).unwrap_or(rest.len()));
                (
                    tag.trim_end(),
                    after,
                    doubt(tag.trim_end(), after).filter(|_| chosen.is_none()),
                )
            }
        };
        if let Some(doubt) = doubt {
            sink.warn_with_example(line, doubt, text);
        }
        tags.extend((!tag.is_empty()).then(|| tag.to_owned()));
        rest = after;
    }
}

/// Returns the tag in quotes at the start of `text`, and the rest.
fn quoted(text: &str, separates: impl Fn(char) -> bool) -> Option<(&str, &str)> {
    let inside = |&(open, close): &(char, char)| text.strip_prefix(open)?.split_once(close);
    let (tag, rest) = QUOTES.iter().find_map(inside)?;
    let next = rest.chars().find(|&c| separates(c) || c != ' ');
    next.is_none_or(separates).then_some((tag, rest))
}

/// Describes how an ambiguous tag is read, and how to get the other reading. `after` is the rest of its cell.
fn doubt(tag: &str, after: &str) -> Option<&'static str> {
    let digit = |c: char| c.is_ascii_digit();
    if tag.ends_with(digit)
        && after
            .strip_prefix(',')
            .is_some_and(|it| it.starts_with(digit))
    {
        Some(
            "a comma between digits separates two tags; if it is a decimal comma, use --tag-separators ';'",
        )
    } else if tag.starts_with('#') {
        Some(
            "# is part of a tag; if it only marks where each tag starts, use --tag-separators ',;#'",
        )
    } else if tag.contains('|') {
        Some("| is part of a tag; to split there, use --tag-separators ',;|'")
    } else if tag.contains(char::is_whitespace) {
        Some(
            "words with spaces between them are one tag; to split there, use --tag-separators ',; '",
        )
    } else {
        None
    }
}

/// Returns the tags in a set, list or tuple as Python 2 or 3 prints it.
pub(super) fn from_python(text: &str) -> Result<BTreeSet<String>, String> {
    let invalid = || {
        format!(
            "the tags {} are not a list of quoted strings, such as ['a', 'b']",
            shown(text)
        )
    };
    let call = text.trim_prefix("frozen");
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
