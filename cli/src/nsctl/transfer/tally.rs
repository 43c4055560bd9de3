//! The account of an import: what became of each entry.

use std::fmt;
use std::io::{self, IsTerminal};

use indicatif::{ProgressBar, ProgressStyle};
use parking_lot::Mutex;
use serde::Serialize;

use crate::nsctl::formats::entry::Entry;
use crate::nsctl::output::{counted, error_line, visible};

/// Numbers of entries by their outcome. Each entry that was dealt with counts once. In a dry run they are the
/// outcomes that the entries would have.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Counts {
    /// Names that the name server did not have.
    pub(crate) added: u64,
    /// Names that it had with the same URI and tags.
    pub(crate) equal: u64,
    /// Names that it had with another entry, which was replaced.
    pub(crate) overwritten: u64,
    /// Names that it had with another entry, which was kept.
    pub(crate) skipped: u64,
    /// Names that it had with another entry, where that is an error.
    pub(crate) conflicts: u64,
    /// Entries that are not valid, or that the name server refused.
    pub(crate) refused: u64,
    /// Names with a lease. They are left out, because nothing would remove them when their program is gone.
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) leased: u64,
    /// True if the source is cut off or damaged, so that it has lost an unknown number of entries.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) incomplete: bool,
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

impl Counts {
    pub(super) fn total(&self) -> u64 {
        self.added
            + self.equal
            + self.overwritten
            + self.skipped
            + self.conflicts
            + self.refused
            + self.leased
    }
}

/// Prints the numbers as a sentence. Conflicts and leased names are mentioned if there are any.
impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            added,
            equal,
            overwritten,
            skipped,
            conflicts,
            refused,
            leased,
            incomplete,
        } = self;
        write!(
            f,
            "{added} added, {equal} equal, {overwritten} overwritten, {skipped} skipped, {refused} refused"
        )?;
        if *conflicts > 0 {
            write!(f, ", {conflicts} in conflict")?;
        }
        if *leased > 0 {
            write!(f, ", {} left out", counted(*leased, "leased name"))?;
        }
        if *incomplete {
            f.write_str("; the source is incomplete")?;
        }
        Ok(())
    }
}

/// Counts outcomes, shows progress on a terminal, and reports entries on standard error.
#[derive(Debug)]
pub(crate) struct Tally {
    counts: Mutex<Counts>,
    bar: ProgressBar,
    /// True to report skipped, overwritten and leased names as well, and those that a dry run would add.
    is_verbose: bool,
}

impl Tally {
    /// Creates the account of an import of `count` entries, if their number is known.
    pub(super) fn new(count: Option<u64>, is_verbose: bool) -> Self {
        let (bar, template) = match count {
            _ if !io::stderr().is_terminal() => (ProgressBar::hidden(), ""),
            Some(count) => (
                ProgressBar::new(count),
                "{wide_bar} {human_pos}/{human_len} names, {per_sec}",
            ),
            None => (
                ProgressBar::no_length(),
                "{spinner} {human_pos} names, {per_sec}",
            ),
        };
        if let Ok(style) = ProgressStyle::with_template(template) {
            bar.set_style(style);
        }
        Self {
            counts: Mutex::default(),
            bar,
            is_verbose,
        }
    }

    /// The numbers so far.
    pub(super) fn counts(&self) -> Counts {
        *self.counts.lock()
    }

    /// Removes the progress bar.
    pub(super) fn finish(&self) {
        self.bar.finish_and_clear();
    }

    pub(super) fn added(&self) {
        self.count(|counts| &mut counts.added);
    }

    pub(super) fn would_add(&self, entry: &Entry) {
        self.added();
        if self.is_verbose {
            self.say("would add", entry, &visible(&entry.registration.uri));
        }
    }

    pub(super) fn equal(&self) {
        self.count(|counts| &mut counts.equal);
    }

    pub(super) fn overwritten(&self, place: &dyn ToString) {
        self.count(|counts| &mut counts.overwritten);
        if self.is_verbose {
            self.say(
                "overwritten",
                place,
                "registered with another URI or other tags",
            );
        }
    }

    pub(super) fn skipped(&self, place: &dyn ToString) {
        self.count(|counts| &mut counts.skipped);
        if self.is_verbose {
            self.say(
                "skipped",
                place,
                "registered with another URI or other tags",
            );
        }
    }

    pub(super) fn conflict(&self, place: &dyn ToString) {
        self.count(|counts| &mut counts.conflicts);
        self.say(
            "conflict",
            place,
            "registered with another URI or other tags",
        );
    }

    pub(super) fn refused(&self, place: &dyn ToString, reason: &str) {
        self.count(|counts| &mut counts.refused);
        self.say("refused", place, reason);
    }

    pub(super) fn leased(&self, place: &dyn ToString) {
        self.count(|counts| &mut counts.leased);
        if self.is_verbose {
            self.say("left out", place, "it has a lease");
        }
    }

    pub(super) fn warn(&self, text: &str) {
        self.bar.suspend(|| error_line(&format!("warning: {text}")));
    }

    fn count(&self, field: impl FnOnce(&mut Counts) -> &mut u64) {
        *field(&mut self.counts.lock()) += 1;
        self.bar.inc(1);
    }

    fn say(&self, outcome: &str, place: &dyn ToString, reason: &str) {
        let place = place.to_string();
        self.bar
            .suspend(|| error_line(&format!("{outcome}: {place}: {reason}")));
    }
}
