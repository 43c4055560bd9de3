//! Writes CSV that spreadsheets open as text, and that [`super::csv`] reads back exactly.
//!
//! The file is UTF-8 with a byte order mark, and has commas, quotes and CRLF as in RFC 4180. A cell that a spreadsheet
//! would evaluate, convert or split is *marked*: it is an apostrophe, followed by the inside of a JSON string. Tags are
//! joined by a comma and a space, or are a JSON list if that would be ambiguous.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufWriter, Write};

use hearth_cli::{Listing, Record};

use super::fields::FIELDS;
use super::tags::PLACEHOLDERS;

/// Tells Excel that a file is UTF-8.
pub(crate) const BYTE_ORDER_MARK: &str = "\u{feff}";

const TRUTH_VALUES: &str = "true false wahr falsch vrai faux verdadero vero falso waar onwaar";
const MONTHS: &str = "january february march april may june july august september october november december \
                      märz mrz mai juni juli oktober dezember";

/// Writes entries. The fields of records get columns if one of them applies to any name.
pub(crate) fn write(
    listing: &Listing,
    records: &BTreeMap<String, Record>,
    out: &mut impl Write,
) -> io::Result<()> {
    let mut fields: Vec<_> = FIELDS.iter().filter(|field| field.is_in_csv).collect();
    if !fields.iter().any(|it| records.values().any(it.applies)) {
        fields.clear();
    }
    let mut columns = vec!["name", "uri", "tags"];
    columns.extend(fields.iter().map(|field| field.key));
    let rows = listing.iter().map(|(name, entry)| {
        let mut row = vec![text(name), text(&entry.uri), tags(&entry.metadata)];
        let values = fields.iter().map(|it| records.get(name).and_then(it.value));
        row.extend(values.map(|value| value.map(text).unwrap_or_default()));
        row
    });
    write_rows(&columns, rows, out)
}

/// Writes any other table. Empty cells stay empty, and counts stay numbers.
pub(crate) fn write_table(
    columns: &[&str],
    rows: &[Vec<String>],
    out: &mut impl Write,
) -> io::Result<()> {
    let cell = |it: &String| match it.is_empty()
        || it
            .parse::<u32>()
            .is_ok_and(|count| count.to_string() == *it)
    {
        true => it.clone(),
        false => text(it),
    };
    write_rows(
        columns,
        rows.iter().map(|row| row.iter().map(cell).collect()),
        out,
    )
}

fn write_rows(
    columns: &[&str],
    rows: impl Iterator<Item = Vec<String>>,
    out: &mut impl Write,
) -> io::Result<()> {
    let mut out = BufWriter::new(out);
    write!(out, "{BYTE_ORDER_MARK}{}\r\n", columns.join(","))?;
    for cells in rows {
        write!(out, "{}\r\n", row(&cells))?;
    }
    out.flush()
}

/// Joins cells from [`text`] and [`tags`].
pub(crate) fn row(cells: &[String]) -> String {
    let quoted = |cell: &String| match cell.contains([',', '"', ' ']) {
        true => format!("\"{}\"", cell.replace('"', "\"\"")),
        false => cell.clone(),
    };
    cells.iter().map(quoted).collect::<Vec<_>>().join(",")
}

/// Returns the cell for a string.
pub(crate) fn text(value: &str) -> String {
    match is_plain(value) {
        true => value.to_owned(),
        false => format!("'{}", escaped(value)),
    }
}

/// Returns the string in a marked cell. Any other apostrophe is part of its cell.
pub(super) fn unmarked(cell: &str) -> Option<String> {
    let value: String = serde_json::from_str(&format!("\"{}\"", cell.strip_prefix('\'')?)).ok()?;
    (!is_plain(&value)).then_some(value)
}

/// Returns the cell for a set of tags.
pub(crate) fn tags(tags: &BTreeSet<String>) -> String {
    let tags: Vec<&str> = tags.iter().map(String::as_str).collect();
    let is_word = |tag: &&str| {
        !tag.is_empty()
            && tag
                .chars()
                .all(|c| hearth_text::is_alphanumeric(c) || "._-:/=+".contains(c))
    };
    let joined = tags.join(", ");
    let is_placeholder = PLACEHOLDERS.contains(&joined.to_ascii_lowercase().as_str());
    if tags.is_empty() || tags.iter().all(is_word) && is_plain(&joined) && !is_placeholder {
        return joined;
    }
    let quoted: Vec<_> = tags
        .iter()
        .map(|tag| format!("\"{}\"", escaped(tag)))
        .collect();
    format!("[{}]", quoted.join(", "))
}

/// Returns true if a spreadsheet keeps a string as it is.
fn is_plain(value: &str) -> bool {
    let lower = value.to_lowercase();
    let word = lower.trim_end_matches(|c: char| c.is_ascii_digit() || " .,-/:".contains(c));
    let is_date =
        word.len() >= 3 && word != lower && MONTHS.split(' ').any(|month| month.starts_with(word));
    value.starts_with(|c: char| hearth_text::is_alphabetic(c) || c == '_')
        && !value.ends_with(' ')
        && !value.contains(needs_escape)
        && !TRUTH_VALUES.split(' ').any(|it| it == lower)
        && !is_date
}

/// Excel splits rows at semicolons in many countries, and the rest of the cell could then be a formula.
fn needs_escape(c: char) -> bool {
    c == ';'
        || c.is_control()
        || c.is_whitespace() && c != ' '
        || matches!(c, '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}')
}

fn escaped(value: &str) -> String {
    let mut out = String::with_capacity(value.len());
    for (at, c) in value.char_indices() {
        match c {
            '"' | '\\' => out.extend(['\\', c]),
            // A spreadsheet saves a last space without quotes, and readers then trim it.
            _ if needs_escape(c) || c == ' ' && at + 1 == value.len() => {
                out += &format!("\\u{:04x}", u32::from(c))
            }
            _ => out.push(c),
        }
    }
    out
}
