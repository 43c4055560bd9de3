//! The files that hold a registry, for `nsctl import` and `export`.
//!
//! [`mod@file`] opens a source, [`recognise`] tells its format, and the reader of that format passes what it finds to a
//! [`sink::Sink`].

mod csv;
mod dbm;
mod document;
pub(crate) mod entry;
pub(crate) mod fields;
pub(crate) mod file;
mod foreign;
mod json;
pub(crate) mod lines;
mod listing;
mod recognise;
mod record;
mod scanner;
pub(crate) mod sheet;
pub(crate) mod sink;
mod snapshot;
mod spool;
pub(crate) mod sqlite;
mod steady;
mod tags;

#[cfg(test)]
mod sheet_test;
#[cfg(test)]
mod text_test;

use std::path::PathBuf;

/// Returns the path of a file that is given without a prefix. `forms` are the other forms that the argument may have.
///
/// # Errors
/// The text begins as another form, which nobody knows.
pub(crate) fn plain_path(text: &str, forms: &str) -> Result<PathBuf, String> {
    // One letter is a drive of Windows.
    let is_word = |start: &str| {
        start.len() > 1
            && start.starts_with(|c: char| c.is_ascii_alphabetic())
            && start.chars().all(|c| c.is_ascii_alphanumeric())
    };
    match text.split_once(':') {
        Some((start, _)) if is_word(start) => Err(format!(
            "unknown form '{start}:'; expected {forms}, or a file, which may be ./{text}"
        )),
        _ => Ok(text.into()),
    }
}
