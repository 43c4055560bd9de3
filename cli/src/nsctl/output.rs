//! Standard output: text as the original tools print it, columns, or JSON.
//!
//! Text goes raw into pipes and files, whatever characters a name has, because scripts compare it with the names
//! that they registered. The characters that a terminal would obey are escaped on a terminal, and in columns and
//! JSON everywhere.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::io::{self, BufWriter, IsTerminal, Write};

use comfy_table::Table;
use comfy_table::presets::NOTHING;
use hearth_cli::{Listing, NameHealth, Record, Registration, list_repr, set_repr};
pub(crate) use hearth_text::counted;
use hearth_text::escape_if;
use serde_json::{Value as Json, json};

use crate::nsctl::args::Format;
use crate::nsctl::formats::fields::FIELDS;
use crate::nsctl::formats::{lines, sheet};
use crate::nsctl::outcome::{Outcome, TagStyle};
use crate::nsctl::records::Records;

/// Prints `outcome` on standard output.
pub(crate) fn show(outcome: &Outcome, format: Format) -> io::Result<()> {
    show_on(io::stdout().lock(), outcome, format)
}

/// Prints `outcome` on a standard stream.
pub(crate) fn show_on(
    mut out: impl Write + IsTerminal,
    outcome: &Outcome,
    format: Format,
) -> io::Result<()> {
    // The cells of CSV have their own escapes.
    if !out.is_terminal() || format == Format::Csv {
        return print(outcome, format, as_it_is, &mut out);
    }
    let mut raw = Vec::new();
    print(outcome, format, on_one_line, &mut raw)?;
    out.write_all(harmless(&String::from_utf8_lossy(&raw)).as_bytes())?;
    out.flush()
}

/// The form of a name or a URI in text output.
type Field = fn(&str) -> Cow<'_, str>;

fn as_it_is(text: &str) -> Cow<'_, str> {
    text.into()
}

/// Escapes the characters that [`harmless`] leaves, so that a name cannot add lines to a list.
fn on_one_line(text: &str) -> Cow<'_, str> {
    text.replace('\n', "\\n").replace('\t', "\\t").into()
}

/// Prints `outcome` and flushes `out`.
fn print(outcome: &Outcome, format: Format, field: Field, out: &mut impl Write) -> io::Result<()> {
    match format {
        Format::Text => print_text(outcome, field, out),
        Format::Table => print_table(outcome, out),
        Format::Json => print_json(outcome, out),
        Format::Csv => print_csv(outcome, out),
    }?;
    out.flush()
}

/// Prints one line and flushes `out`.
pub(crate) fn line(text: &str, out: &mut impl Write) -> io::Result<()> {
    writeln!(out, "{text}")?;
    out.flush()
}

/// Prints one line on standard error. It may quote a server or a registered URI, so a terminal gets it escaped.
/// A line that cannot be written is lost, and changes nothing else.
pub(crate) fn error_line(text: &str) {
    let _ = match io::stderr().is_terminal() {
        true => line(&harmless(text), &mut io::stderr()),
        false => line(text, &mut io::stderr()),
    };
}

fn print_text(outcome: &Outcome, field: Field, out: &mut impl Write) -> io::Result<()> {
    match outcome {
        Outcome::Message { text: None, .. } | Outcome::Exited(_) => Ok(()),
        Outcome::Message {
            text: Some(text), ..
        } => writeln!(out, "{text}"),
        Outcome::Report { lines, .. } => write_report(lines, out),
        Outcome::Table {
            heading,
            columns,
            rows,
            notes,
            ..
        } => {
            if let Some(heading) = heading {
                writeln!(out, "{}", visible(heading))?;
            }
            write_table(columns, rows, out)?;
            for note in notes {
                writeln!(out, "{}", visible(note))?;
            }
            Ok(())
        }
        Outcome::Entry {
            uri,
            metadata,
            tag_style,
            ..
        } => {
            writeln!(out, "{}", field(uri))?;
            if !metadata.is_empty() {
                writeln!(out, "metadata: {}", tags_repr(metadata, *tag_style))?;
            }
            Ok(())
        }
        Outcome::Lines(listing) => write_lines(listing, out),
        Outcome::Listing {
            title,
            listing,
            tag_style,
            ..
        } => {
            writeln!(out, "--------START LIST {title}")?;
            for (name, entry) in listing {
                writeln!(out, "{} --> {}", field(name), field(&entry.uri))?;
                if !entry.metadata.is_empty() {
                    writeln!(
                        out,
                        "    metadata: {}",
                        tags_repr(&entry.metadata, *tag_style)
                    )?;
                }
            }
            writeln!(out, "--------END LIST {title}")
        }
    }
}

fn write_report(lines: &[String], out: &mut impl Write) -> io::Result<()> {
    lines
        .iter()
        .try_for_each(|line| writeln!(out, "{}", visible(line)))
}

/// Writes JSON lines. Standard output would pass each line on by itself.
pub(crate) fn write_lines(listing: &Listing, out: &mut impl Write) -> io::Result<()> {
    let mut out = BufWriter::new(out);
    lines::write(listing, &mut out)?;
    out.flush()
}

fn tags_repr(tags: &BTreeSet<String>, style: TagStyle) -> String {
    let tags = tags.iter().map(String::as_str);
    match style {
        TagStyle::List => list_repr(tags),
        TagStyle::Set => set_repr(tags),
    }
}

fn print_table(outcome: &Outcome, out: &mut impl Write) -> io::Result<()> {
    match outcome {
        Outcome::Message { text: None, .. } | Outcome::Exited(_) => Ok(()),
        Outcome::Message {
            text: Some(text), ..
        } => writeln!(out, "{}", visible(text)),
        Outcome::Report { lines, .. } => write_report(lines, out),
        Outcome::Table { columns, rows, .. } => write_table(columns, rows, out),
        Outcome::Entry {
            name,
            uri,
            metadata,
            ..
        } => write_rows(
            [(name.as_str(), uri.as_str(), metadata)],
            &Records::new(),
            out,
        ),
        Outcome::Lines(listing) => write_lines(listing, out),
        Outcome::Listing {
            listing, records, ..
        } => write_rows(rows(listing), records, out),
    }
}

fn print_csv(outcome: &Outcome, out: &mut impl Write) -> io::Result<()> {
    let lines: Vec<&str> = match outcome {
        Outcome::Message { text: None, .. } | Outcome::Exited(_) => {
            return Ok(());
        }
        Outcome::Message {
            text: Some(text), ..
        } => text.lines().collect(),
        Outcome::Report { lines, .. } => lines.iter().map(String::as_str).collect(),
        Outcome::Table { columns, rows, .. } => return sheet::write_table(columns, rows, out),
        Outcome::Entry {
            name,
            uri,
            metadata,
            ..
        } => {
            let entry = Registration {
                uri: uri.clone(),
                metadata: metadata.clone(),
            };
            return sheet::write(&[(name.clone(), entry)].into(), &Records::new(), out);
        }
        Outcome::Lines(listing) => return sheet::write(listing, &Records::new(), out),
        Outcome::Listing {
            listing, records, ..
        } => return sheet::write(listing, records, out),
    };
    let rows: Vec<_> = lines
        .into_iter()
        .map(|line| vec![line.to_owned()])
        .collect();
    sheet::write_table(&["result"], &rows, out)
}

fn rows(listing: &Listing) -> impl Iterator<Item = (&str, &str, &BTreeSet<String>)> {
    listing
        .iter()
        .map(|(name, entry)| (name.as_str(), entry.uri.as_str(), &entry.metadata))
}

/// Writes a table of entries. It has columns for their health if that of any is known.
fn write_rows<'a>(
    rows: impl IntoIterator<Item = (&'a str, &'a str, &'a BTreeSet<String>)>,
    records: &Records,
    out: &mut impl Write,
) -> io::Result<()> {
    let has_health = records.values().any(|it| it.health != NameHealth::Unknown);
    let mut columns = vec!["NAME", "URI", "METADATA"];
    if has_health {
        columns.extend(["HEALTH", "SINCE"]);
    }
    let rows: Vec<_> = rows
        .into_iter()
        .map(|(name, uri, metadata)| {
            let tags: Vec<&str> = metadata.iter().map(String::as_str).collect();
            let tags = match tags.iter().any(|tag| tag.contains(',')) {
                true => list_repr(tags),
                false => tags.join(","),
            };
            let mut row = vec![name.to_owned(), uri.to_owned(), tags];
            if let Some(record) = records.get(name).filter(|_| has_health) {
                row.push(record.health.to_string());
                row.extend(record.health_since.clone());
            }
            row
        })
        .collect();
    write_table(&columns, &rows, out)
}

fn write_table(columns: &[&str], rows: &[Vec<String>], out: &mut impl Write) -> io::Result<()> {
    let mut table = Table::new();
    table.load_style(NOTHING);
    table.set_header(columns);
    for row in rows {
        table.add_row(
            row.iter()
                .map(|cell| escape_if(cell, hearth_text::is_invisible)),
        );
    }
    if let Some(column) = table.column_mut(0) {
        column.set_padding((0, 1));
    }
    for line in table.lines() {
        writeln!(out, "{}", line.trim_end())?;
    }
    Ok(())
}

/// Returns true for control characters, and for those that turn the direction of the text after them.
fn is_obeyed(character: char) -> bool {
    character.is_control()
        || matches!(
            character,
            '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{206f}'
        )
}

/// The text with the characters that a terminal would obey escaped.
pub(crate) fn visible(text: &str) -> String {
    escape_if(text, is_obeyed)
}

fn print_json(outcome: &Outcome, out: &mut impl Write) -> io::Result<()> {
    let document = match outcome {
        Outcome::Message { json, .. }
        | Outcome::Report { json, .. }
        | Outcome::Table { json, .. } => json.clone(),
        Outcome::Entry {
            name,
            uri,
            metadata,
            ..
        } => json!({"name": name, "uri": uri, "metadata": metadata}),
        Outcome::Lines(listing) => return write_lines(listing, out),
        Outcome::Exited(_) => return Ok(()),
        Outcome::Listing {
            listing, records, ..
        } => rows(listing)
            .map(|(name, uri, metadata)| {
                let entry = json!({"name": name, "uri": uri, "metadata": metadata});
                with_record(entry, records.get(name))
            })
            .collect(),
    };
    let document = serde_json::to_string_pretty(&document)?;
    writeln!(out, "{}", harmless(&document))
}

/// Adds to an entry the fields that apply to it.
fn with_record(mut entry: Json, record: Option<&Record>) -> Json {
    let Some(record) = record else { return entry };
    for field in FIELDS.iter().filter(|field| (field.applies)(record)) {
        entry[field.key] = json!((field.value)(record));
    }
    entry
}

/// Returns the text with JSON's escapes for the characters that a terminal would obey, apart from line feeds and tabs.
/// A JSON document keeps its meaning.
pub(crate) fn harmless(document: &str) -> String {
    let mut harmless = String::with_capacity(document.len());
    for character in document.chars() {
        if is_obeyed(character) && !matches!(character, '\n' | '\t') {
            // None of them needs more than four digits.
            harmless.push_str(&format!("\\u{:04x}", u32::from(character)));
        } else {
            harmless.push(character);
        }
    }
    harmless
}

#[cfg(test)]
mod tests {
    use hearth_cli::Registration;

    use super::*;

    fn listing(tag_style: TagStyle) -> Outcome {
        let entry = |uri: &str, tags: &[&str]| Registration {
            uri: uri.into(),
            metadata: tags.iter().map(|tag| (*tag).to_owned()).collect(),
        };
        Outcome::Listing {
            title: "- prefix 'a'".into(),
            listing: Listing::from([
                ("a\u{1b}\nb".into(), entry("PYRO:a@h:1", &["y", "it's"])),
                ("aa".into(), entry("PYRO:long.object.id@h:2", &[])),
            ]),
            records: Records::new(),
            tag_style,
        }
    }

    fn printed(outcome: &Outcome, format: Format) -> String {
        let mut out = Vec::new();
        print(outcome, format, as_it_is, &mut out).expect("memory takes all");
        String::from_utf8(out).expect("text")
    }

    #[test]
    fn text_is_raw_and_shows_tags_as_python_does() {
        let expected = |tags: &str| {
            format!(
                "--------START LIST - prefix 'a'\na\u{1b}\nb --> PYRO:a@h:1\n    metadata: {tags}\n\
                 aa --> PYRO:long.object.id@h:2\n--------END LIST - prefix 'a'\n"
            )
        };
        let list = printed(&listing(TagStyle::List), Format::Text);
        assert_eq!(list, expected("[\"it's\", 'y']"));
        let set = printed(&listing(TagStyle::Set), Format::Text);
        assert_eq!(set, expected("{\"it's\", 'y'}"));
    }

    #[test]
    fn columns_escape_what_a_terminal_would_obey() {
        let table = printed(&listing(TagStyle::Set), Format::Table);
        insta::assert_snapshot!(table, @r"
        NAME        URI                      METADATA
        a\u{1b}\nb  PYRO:a@h:1               it's,y
        aa          PYRO:long.object.id@h:2
        ");
    }

    #[test]
    fn nothing_that_a_terminal_obeys_is_in_columns_or_json() {
        let name = "a\u{1b}b\u{7f}c\u{9b}31md\u{202e}e\u{2066}f\u{200f}Größe 灯";
        let outcome = Outcome::Listing {
            title: String::new(),
            listing: Listing::from([(
                name.into(),
                Registration {
                    uri: "PYRO:a@h:1".into(),
                    metadata: BTreeSet::new(),
                },
            )]),
            records: Records::new(),
            tag_style: TagStyle::Set,
        };
        for (format, escaped) in [
            (
                Format::Table,
                r"a\u{1b}b\u{7f}c\u{9b}31md\u{202e}e\u{2066}f\u{200f}Größe 灯",
            ),
            (
                Format::Json,
                r"a\u001bb\u007fc\u009b31md\u202ee\u2066f\u200fGröße 灯",
            ),
        ] {
            let text = printed(&outcome, format);
            assert!(text.contains(escaped), "{text:?}");
            let is_raw = |character: char| character != '\n' && is_obeyed(character);
            assert!(!text.contains(is_raw), "{text:?}");
        }
        let document = printed(&outcome, Format::Json);
        let document: serde_json::Value = serde_json::from_str(&document).expect("json");
        assert_eq!(document[0]["name"], name);
    }

    #[test]
    fn json_is_an_array_of_entries() {
        let document = printed(&listing(TagStyle::Set), Format::Json);
        let document: serde_json::Value = serde_json::from_str(&document).expect("json");
        assert_eq!(
            document,
            json!([
                {"name": "a\u{1b}\nb", "uri": "PYRO:a@h:1", "metadata": ["it's", "y"]},
                {"name": "aa", "uri": "PYRO:long.object.id@h:2", "metadata": []},
            ])
        );
    }

    #[test]
    fn a_table_shows_characters_without_width() {
        let (name, mut out) = ("la\u{200b}mp\u{e0041}", Vec::new());
        write_table(&["NAME"], &[vec![name.to_owned()]], &mut out).unwrap();
        assert_eq!(out, b"NAME\nla\\u{200b}mp\\u{e0041}\n");
        assert_eq!(visible(name), name, "scripts read the other formats");
    }
}
