//! Registries on their way from one place to another: the formats of files, and the import into a name server.

mod batches;
mod import;
pub(crate) mod lines;
mod patience;
mod source;
pub(crate) mod sqlite;
mod tally;

use std::fmt;
use std::path::PathBuf;

use hearth_cli::Registration;
use hearth_wire::repr::str_repr;

pub(crate) use batches::{OnConflict, Rules};
pub(crate) use import::import;
pub(crate) use patience::in_turn;
pub(crate) use source::Source;
pub(crate) use tally::{Counts, Tally};

/// The reason why a `dbm:` file is neither read nor written, with the way around it.
pub(crate) const NO_DBM: &str = "nsctl does not open dbm files; run `hearthd -n localhost -p 9099 -s dbm:FILE` and use \
     pyro4://localhost:9099";

/// Returns the path of a file of JSON lines. `forms` are the other forms that the argument may have.
///
/// # Errors
/// The text begins as another form, which nobody knows.
pub(crate) fn lines_path(text: &str, forms: &str) -> Result<PathBuf, String> {
    let is_word = |start: &str| {
        start.starts_with(|c: char| c.is_ascii_alphabetic())
            && start.chars().all(|c| c.is_ascii_alphanumeric())
    };
    match text.split_once(':') {
        Some((start, _)) if is_word(start) => Err(format!(
            "unknown form '{start}:'; expected {forms}, or a file of JSON lines, which may be ./{text}"
        )),
        _ => Ok(text.into()),
    }
}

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
    fn len(&self) -> usize {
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
    place: String,
    reason: String,
}
