//! The receiver of what a reader finds.

use std::collections::HashSet;
use std::io;
use std::ops::ControlFlow;

use super::entry::{Entry, Unreadable, is_remark, shown};

/// Number of different warnings about one source. Each record may have keys of its own.
const WARNING_COUNT_MAX: usize = 100;

/// Something that a reader has found.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Found {
    Entry(Entry),
    Unreadable(Unreadable),
    /// A part of the source that is left out, or that may be meant otherwise than it is read.
    Warning(String),
}

/// The reason why a source was not read to its end.
#[derive(Debug)]
pub(crate) enum Stop {
    /// The receiver takes no more.
    Unwanted,
    Io(io::Error),
    /// The source is of another kind, damaged or incomplete.
    Fault {
        reason: String,
        /// The way out.
        hint: String,
    },
}

impl Stop {
    pub(super) fn fault(reason: impl Into<String>, hint: impl Into<String>) -> Self {
        Self::Fault {
            reason: reason.into(),
            hint: hint.into(),
        }
    }
}

impl From<io::Error> for Stop {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

/// Passes findings on, and each kind of warning once.
pub(crate) struct Sink<'a> {
    take: &'a mut dyn FnMut(Found) -> ControlFlow<()>,
    topics: HashSet<String>,
    /// True until there is an entry, readable or not.
    pub(super) is_empty: bool,
    /// The characters between the tags in a cell, if the user has chosen them.
    pub(crate) tag_separators: Option<String>,
}

impl<'a> Sink<'a> {
    pub(crate) fn new(take: &'a mut dyn FnMut(Found) -> ControlFlow<()>) -> Self {
        Self {
            take,
            topics: HashSet::new(),
            is_empty: true,
            tag_separators: None,
        }
    }

    pub(crate) fn put(&mut self, entry: Result<Entry, Unreadable>) -> Result<(), Stop> {
        self.is_empty = false;
        match (self.take)(entry.map_or_else(Found::Unreadable, Found::Entry)) {
            ControlFlow::Continue(()) => Ok(()),
            ControlFlow::Break(()) => Err(Stop::Unwanted),
        }
    }

    /// Warns about the source as a whole.
    pub(super) fn warn(&mut self, text: String) {
        let _ = (self.take)(Found::Warning(text));
    }

    /// Warns about a line, unless an earlier one had the same warning.
    pub(super) fn warn_once(&mut self, line: u64, text: &str) {
        self.warn_with_example(line, text, "");
    }

    /// Like [`Self::warn_once`], and quotes the first cell that causes the warning.
    pub(super) fn warn_with_example(&mut self, line: u64, text: &str, cell: &str) {
        if self.topics.len() > WARNING_COUNT_MAX || self.topics.contains(text) {
            return;
        }
        self.topics.insert(text.to_owned());
        self.warn(if self.topics.len() > WARNING_COUNT_MAX {
            format!("there are more than {WARNING_COUNT_MAX} different warnings; those from line {line} on are not shown")
        } else if cell.is_empty() {
            format!("{text} (first on line {line})")
        } else {
            format!("{text} (first on line {line}: {})", shown(cell))
        });
    }

    /// Warns about a name that may be meant otherwise, in a format that has no escapes.
    pub(super) fn check_name(&mut self, line: u64, name: &str) {
        if is_remark(name) {
            self.warn_once(line, "a name that starts like a comment is imported as it is; delete lines that you do not want");
        }
        if name.contains(|c: char| hearth_text::is_invisible(c) || "\u{a0}\u{202f}".contains(c)) {
            self.warn_once(
                line,
                "invisible characters, such as no-break spaces or colour codes, are part of a name",
            );
        }
    }
}
