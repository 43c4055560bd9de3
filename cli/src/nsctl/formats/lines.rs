//! Registries as JSON lines, the format of `nsctl export` and `hearthd dump`.
//!
//! Each line is an object: `{"name":"a","uri":"PYRO:obj@host:4000","metadata":["tag"]}`. Names are in the order of
//! their code points, and so are the tags of a name. Text is UTF-8 and escaped only where JSON requires it. So equal
//! registries give equal bytes.

use std::collections::BTreeSet;
use std::io::{self, BufRead, Write};

use hearth_cli::Listing;
use hearth_text::Lines;
use serde::Serialize;

use super::entry::{TEXT_LEN_MAX, Unreadable, is_remark, without_line};
use super::json;
use super::sink::{Sink, Stop};

#[derive(Serialize)]
struct Line<'a> {
    name: &'a str,
    uri: &'a str,
    metadata: &'a BTreeSet<String>,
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

/// Reads one entry from each line that is neither blank nor a comment.
pub(super) fn read(input: impl BufRead, sink: &mut Sink<'_>) -> Result<(), Stop> {
    for line in Lines::new(input, TEXT_LEN_MAX)? {
        let hearth_text::Line { number, text } = line?;
        let entry = match text {
            Ok(text) if text.trim().is_empty() || is_remark(&text) => continue,
            Ok(text) => json::parse(&text).and_then(|item| json::entry(item, number, sink)),
            Err(error) => Err(without_line(error, number)),
        };
        sink.put(entry.map_err(|reason| Unreadable::at(number, reason)))?;
    }
    Ok(())
}
