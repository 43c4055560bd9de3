//! An entry that was read from a file or a name server.

use std::collections::BTreeSet;
use std::fmt;

use hearth_cli::{NAME_SERVER, Registration};
use hearth_text::DecodeError;
use hearth_wire::repr::str_repr;

/// Maximum length of a line, a row or a JSON record in bytes. Hearth's default limit of a registration is 1 MiB, and
/// JSON may need six bytes for one.
pub(super) const TEXT_LEN_MAX: usize = 16 << 20;

/// Maximum length of an entry of a sqlite or dbm file in bytes. No longer message is sent.
pub(super) const STORED_LEN_MAX: usize = 64 << 20;

/// Number of characters of a value that a message shows.
const SHOWN_COUNT_MAX: usize = 60;

/// An entry of a source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) name: String,
    pub(crate) registration: Registration,
    /// Number of the line that it stands on, from 1, if the source has lines.
    pub(crate) line: Option<u64>,
    /// True if the name has a lease in its source.
    pub(crate) is_leased: bool,
}

impl Entry {
    pub(crate) fn new(
        name: String,
        uri: String,
        metadata: BTreeSet<String>,
        line: Option<u64>,
    ) -> Self {
        Self {
            name,
            registration: Registration { uri, metadata },
            line,
            is_leased: false,
        }
    }

    pub(crate) fn leased_if(self, is_leased: bool) -> Self {
        Self { is_leased, ..self }
    }

    /// Number of bytes of name, URI and tags.
    pub(crate) fn len(&self) -> usize {
        let tags = &self.registration.metadata;
        self.name.len() + self.registration.uri.len() + tags.iter().map(String::len).sum::<usize>()
    }
}

/// Prints the place of the entry in its source: `line 7, 'sensor.1'`.
impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(line) = self.line {
            write!(f, "line {line}, ")?;
        }
        f.write_str(&str_repr(&self.name))
    }
}

/// An entry that cannot be read.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Unreadable {
    /// The place in the source.
    pub(crate) place: String,
    pub(crate) reason: String,
}

impl Unreadable {
    pub(super) fn at(line: u64, reason: impl Into<String>) -> Self {
        Self {
            place: format!("line {line}"),
            reason: reason.into(),
        }
    }
}

/// Returns the text of an error without the number of the line, which the place has.
pub(super) fn without_line(error: DecodeError, number: u64) -> String {
    let text = error.to_string();
    let reason = text.trim_start_matches(&format!("line {number} "));
    reason.trim_start_matches("is ").to_owned()
}

/// Returns the beginning of a text in quotes, for a message.
pub(super) fn shown(text: &str) -> String {
    match text.char_indices().nth(SHOWN_COUNT_MAX) {
        Some((len, _)) => str_repr(&text[..len]) + "...",
        None => str_repr(text),
    }
}

/// Returns true if a text begins as a Pyro URI does.
pub(super) fn is_uri_like(text: &str) -> bool {
    let begins_with = |scheme: &&str| {
        let start = text.get(..scheme.len());
        start.is_some_and(|start| start.eq_ignore_ascii_case(scheme))
    };
    ["PYRO:", "PYRONAME:", "PYROMETA:"].iter().any(begins_with)
}

/// Returns true if a line that is not an entry has a URI, so that it may be meant as one. Tools print that of the name server.
pub(super) fn mentions_uri(line: &str) -> bool {
    let mut words = line.split(|c: char| c.is_whitespace() || ",;|\"'".contains(c));
    words.any(|word| is_uri_like(word) && word.contains('@') && !word.contains(NAME_SERVER))
}

/// Returns true for a comment, and for the fence around text that was copied from Markdown.
pub(super) fn is_remark(line: &str) -> bool {
    ["#", "//", "```"]
        .iter()
        .any(|start| line.trim_start().starts_with(start))
}
