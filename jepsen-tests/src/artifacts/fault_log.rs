//! `faults.jsonl`: the injections and healings of all faults.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::history::Nanos;

/// A line of `faults.jsonl`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultLine {
    /// The number of the fault. Its injection and its healing have the same number.
    pub number: u64,
    /// The nemesis.
    pub name: String,
    /// Tells the injection from the healing.
    pub phase: FaultPhase,
    /// The outcome of the injection or healing.
    pub outcome: FaultOutcome,
    /// The details of the outcome, or the reason for it.
    pub what: String,
    /// The affected nodes; none if the fault affects the network between the nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<u64>,
    /// The time before the injection or healing.
    pub begin_ns: Nanos,
    /// The time after it.
    pub end_ns: Nanos,
}

impl FaultLine {
    /// Returns true if this line injects a fault of that nemesis, alone or in a pair.
    pub fn injects(&self, nemesis: &str) -> bool {
        // The text of a pair names both of its nemeses.
        self.phase == FaultPhase::Inject
            && (self.name == nemesis || self.what.contains(&format!("{nemesis}: ")))
    }
}

impl fmt::Display for FaultLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:>7.1} s  {}{}: {}{}",
            self.begin_ns as f64 / 1e9,
            match self.phase {
                FaultPhase::Inject => "",
                FaultPhase::Heal => "healed ",
            },
            self.name,
            match self.outcome {
                FaultOutcome::Installed => "",
                FaultOutcome::Skipped => "skipped, ",
                FaultOutcome::Indeterminate => "indeterminate, ",
                FaultOutcome::Broken => "GUARANTEE VIOLATED, ",
            },
            self.what
        )
    }
}

/// The two steps of a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FaultPhase {
    /// The injection.
    Inject,
    /// The healing.
    Heal,
}

/// The outcome of an injection or of a healing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FaultOutcome {
    /// The fault is in place, or it is healed.
    Installed,
    /// This machine cannot inject the fault, or there was nothing to inject or to heal.
    Skipped,
    /// The state of the fault is unknown.
    Indeterminate,
    /// The fault was in place, and a node violated a guarantee that Hearth gives for it.
    Broken,
}

/// The numbers of faults of one nemesis by outcome.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultCounts {
    /// Faults that were in place and were healed.
    pub installed: u64,
    /// Faults that were skipped.
    pub skipped: u64,
    /// Faults of which the injection or the healing is uncertain.
    pub indeterminate: u64,
}

/// Counts the faults by nemesis. A fault that was never healed counts as indeterminate.
pub fn count_faults(lines: &[FaultLine]) -> BTreeMap<String, FaultCounts> {
    let mut counts: BTreeMap<String, FaultCounts> = BTreeMap::new();
    for line in lines.iter().filter(|line| line.phase == FaultPhase::Inject) {
        let healed = healing_of(line, lines).map(|other| other.outcome);
        let of_this = counts.entry(line.name.clone()).or_default();
        match (line.outcome, healed) {
            (FaultOutcome::Skipped, _) => of_this.skipped += 1,
            (
                FaultOutcome::Installed | FaultOutcome::Broken,
                Some(FaultOutcome::Installed | FaultOutcome::Skipped | FaultOutcome::Broken),
            ) => of_this.installed += 1,
            _ => of_this.indeterminate += 1,
        }
    }
    counts
}

/// Returns the line about the healing of an injected fault.
pub fn healing_of<'a>(injected: &FaultLine, lines: &'a [FaultLine]) -> Option<&'a FaultLine> {
    let mut healed = lines.iter().filter(|line| line.phase == FaultPhase::Heal);
    healed.find(|line| line.number == injected.number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_fault_that_was_installed_and_healed_counts() {
        use {FaultOutcome as O, FaultPhase as P};
        let fault = |number, phase, outcome| FaultLine {
            number,
            name: "kill-one".into(),
            phase,
            outcome,
            what: String::new(),
            nodes: Vec::new(),
            begin_ns: 0,
            end_ns: 1,
        };
        let counts = count_faults(&[
            fault(1, P::Inject, O::Installed),
            fault(1, P::Heal, O::Installed),
            fault(2, P::Inject, O::Installed),
            fault(2, P::Heal, O::Indeterminate),
            fault(3, P::Inject, O::Skipped),
            fault(4, P::Inject, O::Installed),
            fault(5, P::Inject, O::Indeterminate),
            fault(5, P::Heal, O::Installed),
            fault(6, P::Inject, O::Broken),
            fault(6, P::Heal, O::Installed),
        ]);
        let expected = FaultCounts {
            installed: 2,
            skipped: 1,
            indeterminate: 3,
        };
        assert_eq!(counts["kill-one"], expected);
    }
}
