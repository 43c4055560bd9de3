//! Checkers. Each decides whether one name server that never fails can have produced a history, and returns the
//! contradicting operations if not.
//!
//! | checker | verifies |
//! |---|---|
//! | [`wgl`] | linearizability of any model, by search |
//! | [`name`] | linearizability of each name: register, safe register, set_metadata, lookup, removal |
//! | [`group`] | linearizability of all names with one prefix: lists, tag queries and removals by prefix are atomic |
//! | [`set`] | lists of a set that only grows, in O(n log n) |
//! | [`list_order`] | lists of names whose values only grow: one order of all writes, in O(n log n) |
//! | [`once`] | names of a single client: all answers are known in advance, and no command is executed twice |
//! | [`durable`] | acknowledged changes are present at the end |
//! | [`monotonic`] | stale reads at one node never go back in time |
//! | [`discovery`] | nodes answer broadcasts only while they can serve |
//! | [`health`] | a node says "healthy" only while all voters serve one registry |
//! | [`kept`] | an operator's steps lose only the writes that they must lose |
//! | [`leases`] | leases end neither early nor late, and their names go in one step |
//! | [`elect`] | an election has one holder at a time, and its tokens grow |
//! | [`watch`] | all watchers get each change once and in order |
//! | [`hidden`] | health checks hide no worker that runs |
//!
//! `name` and `group` also detect commands that are executed twice: a safe register is then refused because of
//! its own entry, or a removal finds nothing to remove. An acknowledged change that is lost is detected by the
//! next read; every workload ends with reads.

pub mod discovery;
pub mod durable;
pub mod elect;
pub mod group;
pub mod health;
pub mod hidden;
pub mod kept;
pub mod leases;
pub mod list_order;
pub mod monotonic;
pub mod name;
pub mod once;
pub mod set;
pub mod steady;
pub mod watch;
pub mod wgl;

use crate::history::{Nanos, Operation};
use wgl::{Budget, Model, Search, Span};

/// The result of a checker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// One name server can have produced the history.
    Holds,
    /// No name server can have produced it.
    Violated(Violation),
    /// The search was abandoned; the reason.
    Undecided(String),
}

impl Verdict {
    /// Returns true for [`Self::Holds`].
    pub fn holds(&self) -> bool {
        matches!(self, Self::Holds)
    }
}

/// A contradiction in a history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The name, the prefix or the node that it concerns.
    pub subject: String,
    /// A description for readers of the report.
    pub reason: String,
    /// The operations that contradict each other, in the order of their calls. There may be more than
    /// necessary.
    pub evidence: Vec<Operation>,
}

impl Violation {
    pub(crate) fn new<'a>(
        subject: impl Into<String>,
        reason: String,
        evidence: impl IntoIterator<Item = &'a Operation>,
    ) -> Self {
        let mut evidence: Vec<Operation> = evidence.into_iter().cloned().collect();
        evidence.sort_by_key(|operation| operation.call);
        Self {
            subject: subject.into(),
            reason,
            evidence,
        }
    }
}

/// Formats a duration.
pub(crate) fn seconds(duration: Nanos) -> String {
    format!("{:.3} s", duration as f64 / 1e9)
}

/// Checks one object, the `subject`, by search. `spans` are the steps that `operations` mean for it. The
/// evidence of a violation contains the operations that were called before the history became impossible.
fn by_search<M: Model>(
    model: &M,
    subject: String,
    operations: &[&Operation],
    spans: &[Span<M::Step>],
    budget: &mut Budget,
) -> Verdict
where
    M::Step: Clone,
{
    match wgl::search(model, spans, budget) {
        Search::Linearizable => Verdict::Holds,
        Search::GaveUp => Verdict::Undecided(format!(
            "{subject}: no order of {} operations was found, and not all were tried",
            spans.len()
        )),
        Search::Impossible => {
            let until = wgl::first_impossible(model, spans, budget).unwrap_or(u64::MAX);
            let known = operations.iter().filter(|one| one.call <= until);
            let mut evidence: Vec<Operation> = known.map(|&one| one.clone()).collect();
            evidence.sort_by_key(|operation| operation.call);
            Verdict::Violated(Violation {
                subject,
                reason: "no order of these operations gives these answers".to_owned(),
                evidence,
            })
        }
    }
}

/// Returns the first violation, otherwise an undecided verdict if there is one.
pub fn worst(verdicts: impl Iterator<Item = Verdict>) -> Verdict {
    let mut undecided = None;
    for verdict in verdicts {
        match verdict {
            Verdict::Holds => {}
            Verdict::Undecided(_) => undecided = Some(verdict),
            Verdict::Violated(_) => return verdict,
        }
    }
    undecided.unwrap_or(Verdict::Holds)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::Verdict;
    use crate::history::{Action, Answer, Entry, Nanos, Operation, Outcome};

    pub(crate) const MS: Nanos = 1_000_000;

    #[track_caller]
    pub(crate) fn assert_violated(verdict: Verdict, reason: &str) {
        let Verdict::Violated(violation) = verdict else {
            panic!("{verdict:?}");
        };
        assert!(violation.reason.contains(reason), "{}", violation.reason);
        assert!(!violation.evidence.is_empty());
    }

    /// Returns an answered operation that begins at a millisecond, and takes one.
    pub(crate) fn at(ms: u64, action: Action, answer: Answer) -> Operation {
        ok(1, ms * MS, (ms + 1) * MS, action, answer)
    }

    pub(crate) fn entries(names: &[&str]) -> Answer {
        let named = |&name: &&str| (name.to_owned(), entry("u", &[]));
        Answer::Entries(names.iter().map(named).collect())
    }

    pub(crate) fn entry(uri: &str, tags: &[&str]) -> Entry {
        Entry {
            uri: uri.to_owned(),
            tags: tags.iter().map(|&tag| tag.to_owned()).collect(),
        }
    }

    fn operation(
        client: u32,
        call: Nanos,
        end: Nanos,
        action: Action,
        outcome: Outcome,
    ) -> Operation {
        Operation {
            client,
            node: 1,
            call,
            end,
            action,
            outcome,
        }
    }

    pub(crate) fn ok(
        client: u32,
        call: Nanos,
        end: Nanos,
        action: Action,
        answer: Answer,
    ) -> Operation {
        operation(client, call, end, action, Outcome::Ok(answer))
    }

    pub(crate) fn failed(client: u32, call: Nanos, end: Nanos, action: Action) -> Operation {
        operation(
            client,
            call,
            end,
            action,
            Outcome::Failed("no quorum".to_owned()),
        )
    }

    pub(crate) fn unknown(client: u32, call: Nanos, end: Nanos, action: Action) -> Operation {
        operation(
            client,
            call,
            end,
            action,
            Outcome::Unknown("reset".to_owned()),
        )
    }
}
