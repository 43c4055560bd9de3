//! The text that `pyro4-nsc list`, `pyro5-nsc list` and `nsctl list` print.
//! ```text
//! --------START LIST
//! sensor.1 --> PYRO:obj_1@bench:4000
//!     metadata: {'fast', 'indoor'}
//! --------END LIST
//! ```
//! Names are printed as they are, so one may contain the arrow, and one with a line break cannot be read back.

use std::collections::BTreeSet;
use std::io::BufRead;

use hearth_text::Lines;

use super::entry::{
    Entry, TEXT_LEN_MAX, Unreadable, is_remark, is_uri_like, mentions_uri, shown, without_line,
};
use super::sink::{Sink, Stop};
use super::tags;

const START: &str = "--------START LIST";
const END: &str = "--------END LIST";
const ARROW: &str = " --> ";

/// Returns true for a line that only a listing has.
pub(super) fn is_part(line: &str) -> bool {
    line.trim_start_matches(is_margin).starts_with(START)
        || split(line).is_some_and(|(_, uri)| is_uri_like(uri))
}

/// Returns true for what a document or a quoted mail puts before each line.
fn is_margin(c: char) -> bool {
    c == '>' || c.is_whitespace()
}

/// Returns name and URI. Of several arrows, the last one before a URI separates them.
fn split(line: &str) -> Option<(&str, &str)> {
    let parts = |(at, _)| (&line[..at], line[at + ARROW.len()..].trim());
    let mut splits = line.rmatch_indices(ARROW).map(parts);
    let last = splits.clone().next();
    splits.find(|(_, uri)| is_uri_like(uri)).or(last)
}

pub(super) fn read(input: impl BufRead, sink: &mut Sink<'_>) -> Result<(), Stop> {
    let mut reader = Reader {
        sink,
        indent: None,
        last: None,
        stray: None,
    };
    let mut lines = Lines::new(input, TEXT_LEN_MAX)?;
    while let Some(line) = lines.next() {
        let hearth_text::Line { number, text } = line?;
        match text {
            Ok(text) => reader.line(number, &text, None)?,
            Err(error) => {
                reader.line(number, &lines.damaged(), Some(without_line(error, number)))?
            }
        }
    }
    if reader.indent.is_none() {
        return reader.flush();
    }
    reader.cut_off()?;
    Err(Stop::fault(
        "the listing is cut off: it has no line END LIST",
        "list the names again, completely, and import that",
    ))
}

struct Reader<'a, 'b> {
    sink: &'a mut Sink<'b>,
    /// Between START and END: the white space before START, which a listing in a document has on each line.
    indent: Option<String>,
    /// The last entry, whose tags may still follow.
    last: Option<Result<Entry, Unreadable>>,
    /// The first of the lines since then that are no part of a listing.
    stray: Option<Unreadable>,
}

impl Reader<'_, '_> {
    /// Takes a line. `damage` is the reason why its text is not exact.
    fn line(&mut self, number: u64, text: &str, damage: Option<String>) -> Result<(), Stop> {
        let trimmed = text.trim_start_matches(is_margin).trim_end();
        let parts = split(text);
        let is_entry = parts.is_some_and(|(_, uri)| is_uri_like(uri));
        let literal = trimmed.strip_prefix("metadata:");
        let tags = literal.map(|literal| tags::from_python(literal.trim_start()));
        if let Some(tags) = tags.filter(|tags| tags.is_ok() || !is_entry) {
            self.tags(number, damage.map_or(tags, Err))
        } else if !is_entry && trimmed.starts_with(START) {
            if self.indent.is_some() {
                self.cut_off()?;
                let reason = "the listing before this one is cut off: it has no line END LIST";
                self.sink.put(Err(Unreadable::at(number, reason)))?;
            }
            self.indent = text.split_once(START).map(|(indent, _)| indent.to_owned());
            self.flush()
        } else if !is_entry && trimmed.starts_with(END) {
            self.indent = None;
            self.flush()
        } else if let Some((name, uri)) = parts.filter(|_| is_entry || self.indent.is_some()) {
            self.entry(number, name, uri, damage)
        } else if mentions_uri(text) {
            self.flush()?;
            self.last = Some(Err(no_entry(number, text)));
            Ok(())
        } else {
            if self.indent.is_some() && !trimmed.is_empty() && !is_remark(trimmed) {
                self.stray.get_or_insert_with(|| no_entry(number, text));
            }
            Ok(())
        }
    }

    fn entry(
        &mut self,
        number: u64,
        name: &str,
        uri: &str,
        damage: Option<String>,
    ) -> Result<(), Stop> {
        let stray = self.stray.take().map(|Unreadable { place, .. }| {
            format!("{place} is not an entry, and may be the start of this name; `nsctl export` keeps line breaks in names")
        });
        self.flush()?;
        let name = match &self.indent {
            Some(indent) => name.trim_prefix(indent),
            None => {
                let warning = "there are entries without START LIST; check that no line is missing or cut off";
                self.sink.warn_once(number, warning);
                let unquoted = name.trim_start_matches(is_margin);
                if name[..name.len() - unquoted.len()].contains("> ") {
                    let warning = "'> ' before a name is removed, as the mark of a quoted mail; to keep it, add the lines START LIST and END LIST";
                    self.sink.warn_once(number, warning);
                    unquoted
                } else {
                    name
                }
            }
        };
        self.sink.check_name(number, name);
        if name.trim() != name {
            self.sink
                .warn_once(number, "spaces around a name are part of the name");
        }
        self.last = Some(match damage.or(stray) {
            Some(reason) => Err(Unreadable::at(number, reason)),
            None => Ok(Entry::new(
                name.into(),
                uri.into(),
                BTreeSet::new(),
                Some(number),
            )),
        });
        Ok(())
    }

    fn tags(&mut self, number: u64, tags: Result<BTreeSet<String>, String>) -> Result<(), Stop> {
        match (&mut self.last, tags) {
            (Some(Err(_)), _) => {}
            (Some(Ok(entry)), Ok(tags))
                if self.stray.is_none() && entry.registration.metadata.is_empty() =>
            {
                entry.registration.metadata = tags;
            }
            (Some(Ok(entry)), tags) => {
                let reason = tags
                    .err()
                    .unwrap_or_else(|| "these tags may belong to another entry".into());
                let place = entry.to_string();
                let reason = format!("line {number}: {reason}");
                self.last = Some(Err(Unreadable { place, reason }));
            }
            (None, _) => self.last = Some(Err(Unreadable::at(number, "tags without an entry"))),
        }
        self.stray
            .take()
            .map_or(Ok(()), |stray| self.sink.put(Err(stray)))
    }

    /// Ends a listing whose last entry may lack its tags, or digits of its port.
    fn cut_off(&mut self) -> Result<(), Stop> {
        if let Some(Ok(entry)) = &self.last
            && entry.registration.metadata.is_empty()
        {
            self.last = Some(Err(Unreadable {
                place: entry.to_string(),
                reason: "its URI or its tags may be cut off".into(),
            }));
        }
        self.flush()
    }

    fn flush(&mut self) -> Result<(), Stop> {
        let mut found = self
            .last
            .take()
            .into_iter()
            .chain(self.stray.take().map(Err));
        found.try_for_each(|entry| self.sink.put(entry))
    }
}

fn no_entry(number: u64, text: &str) -> Unreadable {
    Unreadable::at(
        number,
        format!("expected NAME --> URI, found {}", shown(text)),
    )
}
