//! An entry that was read from a file or a name server.

use std::fmt;

use hearth_cli::Registration;
use hearth_wire::repr::str_repr;

/// An entry of a source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) name: String,
    pub(crate) registration: Registration,
    /// Number of the line that it stands on, from 1, if the source has lines.
    pub(crate) line: Option<u64>,
}

impl Entry {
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
