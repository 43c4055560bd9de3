//! Registries as JSON lines, the format of `nsctl export` and `hearthd dump`.
//!
//! Each line is an object: `{"name":"a","uri":"PYRO:obj@host:4000","metadata":["tag"]}`. Names are in the order of
//! their code points, and so are the tags of a name. Text is UTF-8 and escaped only where JSON requires it. So equal
//! registries give equal bytes.

use std::collections::BTreeSet;
use std::io::{self, BufRead, Write};
use std::ops::ControlFlow;

use hearth_cli::{Listing, Registration};
use hearth_text::{DecodeError, Lines};
use serde::{Deserialize, Serialize};

use super::entry::{Entry, Unreadable};

/// Maximum length of a line in bytes. Hearth's default limit of a registration is 1 MiB, and JSON may need six
/// bytes for one.
const LINE_LEN_MAX: usize = 16 << 20;

#[derive(Serialize)]
struct Line<'a> {
    name: &'a str,
    uri: &'a str,
    metadata: &'a BTreeSet<String>,
}

#[derive(Deserialize)]
struct OwnedLine {
    name: String,
    uri: String,
    /// Python's `None` means no tags.
    metadata: Option<BTreeSet<String>>,
}

/// Writes one line for each entry.
pub(crate) fn write(listing: &Listing, out: &mut impl Write) -> io::Result<()> {
    for (name, entry) in listing {
        let line = Line {
            name,
            uri: &entry.uri,
            metadata: &entry.metadata,
        };
        serde_json::to_writer(&mut *out, &line)?;
        out.write_all(b"\n")?;
    }
    Ok(())
}

/// Passes the entry of each line to `take`, until it breaks. Blank lines are ignored, and so are unknown items of
/// an object. The input may be UTF-8 or UTF-16.
///
/// # Errors
/// The error of reading. A line that is not an entry is passed to `take` as such.
pub(crate) fn read(
    input: impl BufRead,
    take: &mut dyn FnMut(Result<Entry, Unreadable>) -> ControlFlow<()>,
) -> io::Result<()> {
    for line in Lines::new(input, LINE_LEN_MAX)? {
        let hearth_text::Line { number, text } = line?;
        let entry = match text {
            Ok(text) if text.trim().is_empty() => continue,
            Ok(text) => parse(&text),
            Err(error) => Err(without_line(error, number)),
        };
        let entry = entry.map(|line| Entry {
            name: line.name,
            registration: Registration {
                uri: line.uri,
                metadata: line.metadata.unwrap_or_default(),
            },
            line: Some(number),
        });
        let entry = entry.map_err(|reason| Unreadable {
            place: format!("line {number}"),
            reason,
        });
        if take(entry).is_break() {
            break;
        }
    }
    Ok(())
}

/// Returns the text of an error without the number of the line, which the place has.
fn without_line(error: DecodeError, number: u64) -> String {
    let text = error.to_string();
    let reason = text.trim_start_matches(&format!("line {number} "));
    reason.trim_start_matches("is ").to_owned()
}

fn parse(line: &str) -> Result<OwnedLine, String> {
    serde_json::from_str(line).map_err(|error| {
        // The parser has seen one line only.
        let text = error.to_string();
        let reason = text.split(" at line ").next().unwrap_or_default();
        format!("{reason} (column {})", error.column())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_all(text: &[u8]) -> Vec<Result<Entry, Unreadable>> {
        let mut found = Vec::new();
        read(text, &mut |entry| {
            found.push(entry);
            ControlFlow::Continue(())
        })
        .unwrap();
        found
    }

    #[test]
    fn lines_are_written_in_one_form_and_read_back() {
        let mut listing = Listing::new();
        for (name, tags) in [
            ("ö\n", &["b", "a"][..]),
            ("", &[]),
            ("\u{10ffff}", &["\"\0"]),
        ] {
            let registration = Registration {
                uri: "PYRO:o@h:1".into(),
                metadata: tags.iter().map(|tag| (*tag).to_owned()).collect(),
            };
            listing.insert(name.into(), registration);
        }
        let mut bytes = Vec::new();
        write(&listing, &mut bytes).unwrap();
        assert_eq!(
            String::from_utf8_lossy(&bytes),
            "{\"name\":\"\",\"uri\":\"PYRO:o@h:1\",\"metadata\":[]}\n\
             {\"name\":\"ö\\n\",\"uri\":\"PYRO:o@h:1\",\"metadata\":[\"a\",\"b\"]}\n\
             {\"name\":\"\u{10ffff}\",\"uri\":\"PYRO:o@h:1\",\"metadata\":[\"\\\"\\u0000\"]}\n"
        );
        let entries = read_all(&bytes).into_iter().map(Result::unwrap);
        let again: Listing = entries
            .map(|entry| (entry.name, entry.registration))
            .collect();
        assert_eq!(again, listing);
    }

    #[test]
    fn a_line_that_is_not_an_entry_is_named() {
        let long = vec![b'x'; LINE_LEN_MAX + 9];
        let text = [
            b"\n{\"name\": 1}\n\xff\n".as_slice(),
            &long,
            b"\n{\"name\": \"a\", \"uri\": \"u\", \"more\": {}}",
        ];
        let found = read_all(&text.concat());
        let places: Vec<_> = found
            .iter()
            .map(|entry| match entry {
                Ok(entry) => entry.to_string(),
                Err(unreadable) => format!("{}: {}", unreadable.place, unreadable.reason),
            })
            .collect();
        assert_eq!(
            places,
            [
                "line 2: invalid type: integer `1`, expected a string (column 10)",
                "line 3: not UTF-8: it has the byte 0xff, perhaps in Windows-1252 or Latin-1; save the text as UTF-8",
                "line 4: longer than 16777216 bytes",
                "line 5, 'a'",
            ]
        );
    }
}
