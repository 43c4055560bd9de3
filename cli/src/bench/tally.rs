//! The measurements of a load, while it runs.

use std::collections::BTreeMap;
use std::time::Duration;

use hdrhistogram::Histogram;

use super::workload::Fault;

/// The measurements of one connection or of several.
pub(super) struct Tally {
    pub(super) latency: Histogram<u64>,
    pub(super) right_count: u64,
    pub(super) errors: BTreeMap<String, u64>,
    pub(super) first_error: Option<String>,
    /// The longest gap of any single connection.
    pub(super) longest_gap: Duration,
}

impl Tally {
    pub(super) fn new() -> Self {
        Self {
            latency: new_histogram(),
            right_count: 0,
            errors: BTreeMap::new(),
            first_error: None,
            longest_gap: Duration::ZERO,
        }
    }

    pub(super) fn count(&mut self, fault: Fault) {
        *self.errors.entry(fault.kind).or_default() += 1;
        self.first_error.get_or_insert(fault.text);
    }

    pub(super) fn add(&mut self, other: Self) {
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
