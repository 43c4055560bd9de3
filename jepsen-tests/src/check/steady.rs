//! Steady time: the time in which one leader stood and the cluster wrote promptly.
//!
//! A promise such as "within 2 s while a leader stands" cannot be judged by the clock alone, because a busy
//! machine delays everything. So two clients of the workload testify. One writes a pulse ten times a second, and
//! one asks for the term. Time counts only between two prompt pulses within one term. Load can thus make a
//! checker more lenient, and never stricter.

use std::collections::BTreeMap;

use crate::artifacts::{FaultLine, healing_of};
use crate::history::{Answer, Nanos, Operation, SECOND};

/// The end of the name that the pulse registers.
pub const PULSE: &str = ".pulse";

/// The kind of an operation that makes a linearizable read at a node, and then asks it for the term of its leader.
pub const TERM: &str = "term";

/// The longest time from the call of a pulse to the end of the next one that counts as prompt.
const PROMPT: Nanos = SECOND / 2;

/// The longest interruption after which the count goes on.
const GAP_MAX: Nanos = 2 * SECOND;

/// The times in which the clocks of some nodes ran slow or fast. Promises about durations do not hold in them.
#[derive(Debug)]
pub struct WrongRates(Vec<(Nanos, Nanos)>);

impl WrongRates {
    /// Reads them from a fault log.
    pub fn of(faults: &[FaultLine]) -> Self {
        let is_rate = |line: &&FaultLine| line.injects("clock-rate");
        let span = |line: &FaultLine| {
            let healing = healing_of(line, faults).unwrap_or(line);
            (line.begin_ns, healing.end_ns)
        };
        Self(faults.iter().filter(is_rate).map(span).collect())
    }

    /// Returns true if a clock had a wrong rate at some time between `from` and `to`.
    pub fn overlap(&self, from: Nanos, to: Nanos) -> bool {
        self.0.iter().any(|&(begin, end)| begin < to && from < end)
    }
}

/// The steady time of a history.
#[derive(Debug)]
pub struct Steady(Vec<Step>);

/// The time between the ends of two prompt pulses.
#[derive(Debug)]
struct Step {
    from: Nanos,
    to: Nanos,
    term: u64,
}

impl Steady {
    /// Reads the pulses and terms of a history.
    pub fn of(history: &[Operation], wrong_rates: &WrongRates) -> Self {
        // A term has certainly lasted from the end of its first report to the call of its last one.
        let mut terms: BTreeMap<u64, (Nanos, Nanos)> = BTreeMap::new();
        for operation in history {
            if operation.action.text_of(TERM).is_some()
                && let Some(Answer::Text(text)) = operation.answer()
                && let Ok(term) = text.parse()
            {
                let (from, to) = terms.entry(term).or_insert((Nanos::MAX, 0));
                (*from, *to) = (operation.end.min(*from), operation.call.max(*to));
            }
        }
        let is_pulse = |one: &&Operation| {
            let name = one.action.subject().map(|subject| subject.text());
            name.is_some_and(|name| name.ends_with(PULSE)) && one.answer().is_some()
        };
        let pulses: Vec<&Operation> = history.iter().filter(is_pulse).collect();
        let steps = pulses.iter().zip(pulses.iter().skip(1));
        let steps = steps.filter_map(|(first, second)| {
            let (from, to) = (first.end, second.end);
            let mut terms = terms.iter();
            let (&term, _) = terms.find(|(_, span)| span.0 <= from && to <= span.1)?;
            let counts = to - first.call <= PROMPT && !wrong_rates.overlap(from, to);
            counts.then_some(Step { from, to, term })
        });
        Self(steps.collect())
    }

    /// Returns the most steady time that one leader had between `from` and `to`.
    pub fn longest(&self, from: Nanos, to: Nanos) -> Nanos {
        let first = self.0.partition_point(|step| step.from < from);
        let (mut longest, mut sum, mut before) = (0, 0, None::<&Step>);
        for step in self.0[first..].iter().take_while(|step| step.to <= to) {
            if before.is_some_and(|it| it.term != step.term || step.from - it.to > GAP_MAX) {
                sum = 0;
            }
            sum += step.to - step.from;
            longest = longest.max(sum);
            before = Some(step);
        }
        longest
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::ops::Range;

    use super::*;
    use crate::artifacts::{FaultOutcome, FaultPhase};
    use crate::check::tests::{MS, at, entry, ok};
    use crate::history::Action;

    /// Returns the testimony for a leader that stands in these milliseconds, with a pulse every `period`.
    pub(crate) fn leader(term: u64, time: Range<u64>, period: usize) -> Vec<Operation> {
        let report = |ms| at(ms, Action::other(TERM, ""), Answer::Text(term.to_string()));
        let pulse = |ms| {
            let action = Action::Register {
                name: format!("w{PULSE}"),
                entry: entry("u", &[]),
                safe: false,
            };
            ok(9, ms * MS, (ms + 1) * MS, action, Answer::Done)
        };
        let reports = [report(time.start), report(time.end)];
        time.step_by(period).map(pulse).chain(reports).collect()
    }

    /// Returns the log of a fault that is in place in these milliseconds.
    pub(crate) fn fault(name: &str, what: &str, time: Range<u64>) -> [FaultLine; 2] {
        let phases = [
            (FaultPhase::Inject, time.start),
            (FaultPhase::Heal, time.end),
        ];
        phases.map(|(phase, ms)| FaultLine {
            number: 1,
            name: name.into(),
            phase,
            outcome: FaultOutcome::Installed,
            what: what.into(),
            nodes: Vec::new(),
            begin_ns: ms * MS,
            end_ns: ms * MS,
        })
    }

    fn longest_ms(history: &[Operation], faults: &[FaultLine]) -> u64 {
        Steady::of(history, &WrongRates::of(faults)).longest(0, Nanos::MAX) / MS
    }

    #[test]
    fn only_the_prompt_time_of_one_leader_counts() {
        let two = |term, from| [leader(1, 0..3_000, 100), leader(term, from..9_000, 100)].concat();
        assert_eq!(longest_ms(&two(1, 3_000), &[]), 8_900);
        assert_eq!(longest_ms(&two(1, 4_000), &[]), 2_900 + 4_900);
        assert_eq!(longest_ms(&two(1, 6_000), &[]), 2_900);
        assert_eq!(longest_ms(&two(2, 3_000), &[]), 5_900);
        assert_eq!(longest_ms(&leader(1, 0..9_000, 600), &[]), 0);
    }

    #[test]
    fn time_counts_while_clocks_jump_and_not_while_they_run_wrong() {
        let under =
            |name, what| longest_ms(&leader(1, 0..9_000, 100), &fault(name, what, 0..6_000));
        assert_eq!(under("clock-jump", ""), 8_900);
        assert_eq!(under("clock-rate", ""), 2_900);
        assert_eq!(under("pair", "slow: 5 ms + clock-rate: node 1"), 2_900);
    }
}
