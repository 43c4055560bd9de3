//! Tells the format of a text by its first lines.

use std::io::{BufRead, Read};

use hearth_text::Utf8Stream;
use serde::de::IgnoredAny;

use super::entry::is_remark;
use super::sink::Stop;
use super::{csv, foreign, json, listing};

/// Number of bytes in which the first entry or the header must begin.
const HEAD_LEN_MAX: u64 = 1 << 20;

/// A format of text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TextFormat {
    Lines,
    Document {
        first_line: u64,
        /// True if the lines before it are more than comments.
        has_title: bool,
    },
    Listing,
    Csv {
        delimiter: u8,
    },
}

/// Reads no further than to the line that decides: the input may be a pipe whose writer takes its time.
///
/// # Errors
/// One message about a text of another kind.
pub(super) fn text_format(input: impl BufRead) -> Result<TextFormat, Stop> {
    let mut input = Utf8Stream::new(input)?.take(HEAD_LEN_MAX);
    let mut head = Head::default();
    let mut bytes = Vec::new();
    for number in 1.. {
        bytes.clear();
        if input.read_until(b'\n', &mut bytes)? == 0 {
            break;
        }
        // The readers say which lines are not UTF-8.
        for line in String::from_utf8_lossy(&bytes).split(['\r', '\n']) {
            if let Some(format) = head.push(number, line.trim_start_matches('\u{feff}')) {
                return Ok(format);
            }
        }
    }
    match head.document.or(head.header) {
        Some(format) => Ok(format),
        None if head.text.is_empty() && input.limit() > 0 => Ok(TextFormat::Lines),
        None => Err(foreign::text(&head.text)),
    }
}

/// The lines so far.
#[derive(Default)]
struct Head {
    /// Those that are neither blank nor a comment.
    text: String,
    /// The format if no later line decides.
    document: Option<TextFormat>,
    /// The last line, if it is the first that begins as JSON does.
    json_start: Option<String>,
    /// The format of the last line that is a header.
    header: Option<TextFormat>,
    declared_delimiter: Option<u8>,
}

impl Head {
    fn push(&mut self, number: u64, line: &str) -> Option<TextFormat> {
        let trimmed = line.trim();
        if trimmed.is_empty() {
            return None;
        }
        // A value that goes on over this line is a document. Otherwise, the line before may be a damaged entry.
        if let Some(start) = self.json_start.take()
            && is_unfinished(&start)
            && !is_invalid(&format!("{start}\n{line}"))
        {
            return self.document;
        }
        if is_entry(trimmed) {
            return Some(TextFormat::Lines);
        }
        if begins_as_json(trimmed) {
            // JSON in the script of a page is not the content of the file.
            if self.document.is_none() && !self.text.starts_with(foreign::MARKUP) {
                self.json_start = Some(trimmed.to_owned());
                self.document = Some(TextFormat::Document {
                    first_line: number,
                    has_title: !self.text.is_empty(),
                });
            }
        } else if listing::is_part(line) {
            return Some(TextFormat::Listing);
        } else if let Some(delimiter) = csv::delimiter_of_header(line, self.declared_delimiter) {
            self.header = Some(TextFormat::Csv { delimiter });
        }
        // A header behind `#` may be a comment in another format.
        if self.header.is_some() && !is_remark(trimmed) && !begins_as_json(trimmed) {
            return self.header;
        }
        self.declared_delimiter = self.declared_delimiter.or(csv::declared_delimiter(line));
        if !is_remark(trimmed) {
            self.text.extend([trimmed, "\n"]);
        }
        None
    }
}

fn is_entry(line: &str) -> bool {
    begins_as_json(line) && json::parse(line).is_ok_and(|item| json::is_entry(&item))
}

fn is_unfinished(text: &str) -> bool {
    serde_json::from_str::<IgnoredAny>(text).is_err_and(|error| error.is_eof())
}

fn is_invalid(text: &str) -> bool {
    serde_json::from_str::<IgnoredAny>(text).is_err_and(|error| !error.is_eof())
}

/// Returns false for `[section]` and for Python's `{'a': 1}`, too.
fn begins_as_json(line: &str) -> bool {
    let inner = line.trim_start_matches(['[', '{', ' ', '\t']);
    line.starts_with(['[', '{']) && (inner.is_empty() || inner.starts_with(['"', ']', '}']))
}
