//! Health checks: tag queries have every worker that runs.
//!
//! A worker is stopped only until a query has left it out. After its return it may stay hidden for
//! [`RETURN_MAX`] of [steady time](super::steady), and once a query has it again, all later ones must.

use std::collections::BTreeMap;
use std::fmt;

use super::steady::{Steady, WrongRates};
use super::{Verdict, Violation, seconds};
use crate::artifacts::FaultLine;
use crate::history::{Answer, Nanos, Operation, SECOND};

/// The kind of the note that a worker is registered and runs. Its text is the worker's name.
pub const RUNS: &str = "worker runs";

/// The kind of the note that a worker is about to be stopped. Its text is the worker's name.
pub const STOPS: &str = "worker stops";

/// The time within which a worker must be handed out again after its return.
pub const RETURN_MAX: Nanos = 10 * SECOND;

/// The figures of a history.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Found {
    /// Workers.
    pub workers: usize,
    /// Answered tag queries.
    pub queries: usize,
    /// The times that a stopped worker was hidden, and handed out again after its return.
    pub returns: u64,
    /// The most steady time for which a worker stayed hidden after its return.
    pub longest: Nanos,
}

impl fmt::Display for Found {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} tag queries for {} workers; {} times a stopped worker was hidden and returned, after at most {} \
             under a standing leader",
            self.queries,
            self.workers,
            self.returns,
            seconds(self.longest)
        )
    }
}

/// Checks all tag queries. The verdict is undecided unless a stopped worker was hidden and returned, because
/// nodes without health checks hide nothing either.
pub fn check(history: &[Operation], faults: &[FaultLine]) -> (Verdict, Found) {
    let is_query = |one: &&Operation| matches!(one.answer(), Some(Answer::Entries(_)));
    let mut queries: Vec<&Operation> = history.iter().filter(is_query).collect();
    queries.sort_by_key(|query| query.call);
    let mut notes: BTreeMap<&str, Vec<&Operation>> = BTreeMap::new();
    for note in history {
        if let Some(name) = note.action.text_of(RUNS).or(note.action.text_of(STOPS)) {
            notes.entry(name).or_default().push(note);
        }
    }
    let mut found = Found {
        workers: notes.len(),
        queries: queries.len(),
        ..Found::default()
    };
    let steady = Steady::of(history, &WrongRates::of(faults));
    for (name, notes) in notes {
        if let Err(violation) = check_worker(name, &notes, &queries, &steady, &mut found) {
            return (Verdict::Violated(violation), found);
        }
    }
    if found.returns == 0 {
        return (
            Verdict::Undecided(format!("too little happened: {found}")),
            found,
        );
    }
    (Verdict::Holds, found)
}

/// Checks one worker, whose notes alternate and begin with [`RUNS`].
fn check_worker(
    name: &str,
    notes: &[&Operation],
    queries: &[&Operation],
    steady: &Steady,
    found: &mut Found,
) -> Result<(), Violation> {
    let has_it = |query: &Operation| matches!(query.answer(), Some(Answer::Entries(it)) if it.contains_key(name));
    let mut was_hidden = false;
    for (at, &note) in notes.iter().enumerate() {
        let until = notes.get(at + 1).map_or(Nanos::MAX, |next| next.call);
        let later = queries[queries.partition_point(|query| query.call < note.end)..].iter();
        let later = later.copied().take_while(|query| query.call < until);
        let during = later.filter(|query| query.end < until);
        let (with, without): (Vec<&Operation>, Vec<&Operation>) = during.partition(|it| has_it(it));
        if note.action.kind() == STOPS {
            was_hidden = !without.is_empty();
            continue;
        }
        let shown = with.into_iter().min_by_key(|query| query.end);
        found.returns += u64::from(was_hidden && shown.is_some());
        let Some(&last) = without.last() else {
            continue;
        };
        let stayed = steady.longest(note.end, last.call);
        found.longest = found.longest.max(stayed);
        let reason = if at == 0 || shown.is_some_and(|shown| shown.end < last.call) {
            "it was hidden while it ran".to_owned()
        } else if stayed > RETURN_MAX {
            format!("it stayed hidden for {} after its return", seconds(stayed))
        } else {
            continue;
        };
        return Err(Violation::new(
            name,
            reason,
            shown.into_iter().chain([note, last]),
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::steady::tests::leader;
    use crate::check::tests::{assert_violated, at, entries};
    use crate::history::Action;

    fn query(ms: u64, names: &[&str]) -> Operation {
        at(ms, Action::Tagged { tag: "t".into() }, entries(names))
    }

    /// Returns the verdict on two workers, of which `b` is stopped from 1 to 3 s, and on more operations.
    fn verdict(more: impl IntoIterator<Item = Operation>) -> Verdict {
        let notes = [
            (0, RUNS, "a"),
            (0, RUNS, "b"),
            (1_000, STOPS, "b"),
            (3_000, RUNS, "b"),
        ];
        let notes = notes.map(|(ms, kind, name)| at(ms, Action::other(kind, name), Answer::Done));
        check(&notes.into_iter().chain(more).collect::<Vec<_>>(), &[]).0
    }

    #[test]
    fn a_history_in_which_no_worker_is_hidden_and_returns_is_refused() {
        let never_hidden = verdict([query(2_000, &["a", "b"]), query(4_000, &["a", "b"])]);
        let never_back = verdict([query(2_000, &["a"]), query(4_000, &["a"])]);
        for verdict in [check(&[], &[]).0, verdict([]), never_hidden, never_back] {
            assert!(matches!(verdict, Verdict::Undecided(_)), "{verdict:?}");
        }
    }

    #[test]
    fn a_worker_that_runs_is_not_hidden() {
        assert_violated(verdict([query(500, &["a"])]), "while it ran");
        assert_violated(verdict([query(2_000, &[])]), "while it ran");
        let again = [query(4_000, &["a", "b"]), query(5_000, &["a"])];
        assert_violated(verdict(again), "while it ran");
    }

    #[test]
    fn a_worker_returns_in_time_under_one_leader() {
        let hidden_until = |ms, leaders: Vec<Operation>| {
            let queries = [
                query(2_000, &["a"]),
                query(ms, &["a"]),
                query(ms + 10, &["a", "b"]),
            ];
            verdict(leaders.into_iter().chain(queries))
        };
        assert_eq!(
            hidden_until(13_000, leader(1, 0..20_000, 100)),
            Verdict::Holds
        );
        assert_violated(
            hidden_until(13_200, leader(1, 0..20_000, 100)),
            "after its return",
        );
        let two = [leader(1, 0..9_000, 100), leader(2, 9_000..20_000, 100)].concat();
        assert_eq!(hidden_until(18_000, two), Verdict::Holds);
    }
}
