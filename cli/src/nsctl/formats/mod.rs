//! The files that hold a registry, for `nsctl import` and `export`.

pub(crate) mod entry;
pub(crate) mod lines;
pub(crate) mod sqlite;

use std::path::PathBuf;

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
