//! The measurements of a load, while it runs.

use std::collections::BTreeMap;
use std::time::Duration;

use hdrhistogram::Histogram;

use crate::LoadError;

/// A call that failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    /// The text by which faults are counted.
    pub kind: String,
    /// The whole text.
    pub text: String,
}

impl Fault {
    /// Returns the fault of a reply that is not the right one.
    pub fn wrong(text: String) -> Self {
        let kind = "wrong answer".to_owned();
        Self { kind, text }
    }
}

impl From<&LoadError> for Fault {
    fn from(error: &LoadError) -> Self {
        let text = error.to_string();
        let kind = match error {
            LoadError::Io { source, .. } => source.kind().to_string(),
            LoadError::Refused { .. } => "refused".to_owned(),
            LoadError::Answer { .. } | LoadError::Plan(_) => return Self::wrong(text),
        };
        Self { kind, text }
    }
}

/// The measurements of one connection or of several.
#[derive(Debug)]
pub struct Tally {
    /// The latencies of all calls in nanoseconds.
    pub latency: Histogram<u64>,
    /// The number of correct replies.
    pub right_count: u64,
    /// The number of faults of each kind.
    pub errors: BTreeMap<String, u64>,
    /// The text of the first fault.
    pub first_error: Option<String>,
    /// The longest gap of any single connection.
    pub longest_gap: Duration,
}

impl Default for Tally {
    fn default() -> Self {
        Self {
            latency: new_histogram(),
            right_count: 0,
            errors: BTreeMap::new(),
            first_error: None,
            longest_gap: Duration::ZERO,
        }
    }
}

impl Tally {
    /// Counts a fault.
    pub fn count(&mut self, fault: Fault) {
        *self.errors.entry(fault.kind).or_default() += 1;
        self.first_error.get_or_insert(fault.text);
    }

    /// Adds the measurements of other connections.
    pub fn add(&mut self, other: Self) {
        // Both histograms have the same bounds.
        let _ = self.latency.add(&other.latency);
        self.right_count += other.right_count;
        for (kind, count) in other.errors {
            *self.errors.entry(kind).or_default() += count;
        }
        self.first_error = self.first_error.take().or(other.first_error);
        self.longest_gap = self.longest_gap.max(other.longest_gap);
    }
}

/// Creates a histogram of latencies in nanoseconds, up to one minute, with three significant digits.
fn new_histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, 60_000_000_000, 3).expect("bounds that hdrhistogram allows")
}
