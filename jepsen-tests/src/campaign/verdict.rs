//! The verdict of a run: all checkers, run at its end or again on its artifacts.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::artifacts::{
    CheckerVerdict, FaultLine, FaultOutcome, HistoryLine, NodeFigures, OutcomeKind, RunDir, Valid,
    Verdict, count_faults,
};
use crate::check::{self, durable};
use crate::error::{Result, RigError};
use crate::history::Operation;
use crate::workload::{self, Workload};

use super::availability::{self, Timeline};
use super::liveness::LIVENESS;
use super::states;

/// The history of one workload.
pub struct History {
    /// The workload.
    pub workload: Arc<dyn Workload>,
    /// Its operations.
    pub operations: Vec<Operation>,
}

/// Judges a run. `results` are those of the checkers that need running nodes, and `nodes` the resource usage of
/// the nodes.
///
/// # Errors
/// [`RigError`] if the recorded states cannot be read, or a checker panics.
pub async fn judge(
    dir: &RunDir,
    histories: Vec<History>,
    faults: &[FaultLine],
    results: Vec<CheckerVerdict>,
    nodes: BTreeMap<u64, NodeFigures>,
    mut problems: Vec<String>,
) -> Result<Verdict> {
    let counted = histories
        .iter()
        .filter(|history| availability::counts(history.workload.name()));
    let timeline = Timeline::of(counted.flat_map(|history| &history.operations));
    let (overall, availability) = (timeline.overall(), timeline.by_nemesis(faults));
    let calm_gap_ms = timeline.calm_gap(faults);
    drop(timeline);
    let operations = histories
        .iter()
        .map(|history| {
            let name = history.workload.name().to_owned();
            (name, count(&history.operations))
        })
        .collect();
    let mut checkers = Vec::new();
    problems.extend(histories.iter().filter_map(answered_too_rarely));
    for history in histories {
        checkers.extend(run_checkers(history, faults.to_vec()).await?);
    }
    checkers.push(states::check(&states::read(dir)?));
    checkers.push(guarantees(faults));
    checkers.extend(results);
    let of_all = checkers
        .iter()
        .fold(Valid::True, |valid, one| valid.and(one.valid));
    let valid = if problems.is_empty() {
        of_all
    } else {
        of_all.and(Valid::Unknown)
    };
    Ok(Verdict {
        valid,
        problems,
        checkers,
        faults: count_faults(faults),
        operations,
        overall,
        availability,
        calm_gap_ms,
        nodes,
    })
}

/// Runs the checkers again on the artifacts of a run. The results of checkers that need running nodes come from
/// the existing verdict.
///
/// # Errors
/// [`RigError`] if the artifacts cannot be read; see also [`judge`].
pub async fn recheck(dir: &RunDir) -> Result<Verdict> {
    let before = dir.verdict()?;
    let mut operations: BTreeMap<String, Vec<Operation>> = BTreeMap::new();
    for line in dir.history()? {
        let name = line.workload.clone();
        let of_this = operations.entry(name).or_default();
        of_this.push(HistoryLine::into_operation(line));
    }
    let mut histories = Vec::new();
    let mut problems = Vec::new();
    for (name, operations) in operations {
        match workload::named(&name) {
            Some(workload) => histories.push(History {
                workload,
                operations,
            }),
            // These operations belong to no workload.
            None if name == LIVENESS => {}
            None => problems.push(format!("unknown workload {name:?}")),
        }
    }
    let faults = dir.faults()?;
    let results = match &before {
        Some(before) => {
            problems.extend(before.problems.iter().cloned());
            let of_nodes = |one: &&CheckerVerdict| {
                let is_repeated = [states::check(&[]).name, guarantees(&[]).name];
                one.workload.is_none() && !is_repeated.contains(&one.name)
            };
            before.checkers.iter().filter(of_nodes).cloned().collect()
        }
        None => {
            problems.push("the run did not reach its end".to_owned());
            Vec::new()
        }
    };
    let nodes = before.map(|before| before.nodes).unwrap_or_default();
    judge(dir, histories, &faults, results, nodes, problems).await
}

/// Collects the violations that the nemeses themselves have observed.
fn guarantees(faults: &[FaultLine]) -> CheckerVerdict {
    let violations: Vec<String> = faults
        .iter()
        .filter(|line| line.outcome == FaultOutcome::Broken)
        .map(|line| format!("fault {}, {}: {}", line.number, line.name, line.what))
        .collect();
    let name = "guarantees under faults";
    if violations.is_empty() {
        return CheckerVerdict::new(name, Valid::True, "no nemesis observed a violation");
    }
    CheckerVerdict::new(name, Valid::False, violations.join("; "))
}

/// Returns a problem if so few operations were answered that the checkers had little to check.
fn answered_too_rarely(history: &History) -> Option<String> {
    let all = history.operations.len();
    let answered = |is_write: bool| {
        let counts = |one: &&Operation| one.answer().is_some() && one.action.is_write() == is_write;
        history.operations.iter().filter(counts).count()
    };
    let (writes, reads) = (answered(true), answered(false));
    // A workload may consist of reads alone.
    let has_writes = history.operations.iter().any(|one| one.action.is_write());
    let is_enough = (writes > 0 || !has_writes) && reads > 0 && (writes + reads) * 4 >= all;
    (!is_enough).then(|| {
        format!(
            "workload {}: only {writes} writes and {reads} reads of {all} operations were answered, too few for a \
             meaningful verdict",
            history.workload.name()
        )
    })
}

async fn run_checkers(history: History, faults: Vec<FaultLine>) -> Result<Vec<CheckerVerdict>> {
    let name = history.workload.name();
    let checked = tokio::task::spawn_blocking(move || {
        let mut verdicts = history.workload.check_under(&history.operations, &faults);
        verdicts.extend(durability(name, &history.operations));
        verdicts
    });
    checked.await.map_err(|error| RigError::Panicked {
        what: format!("a checker of workload {name}"),
        reason: error.to_string(),
    })
}

/// Compares the acknowledged changes with the final reads. Returns `None` for a workload without final reads.
fn durability(workload: &str, history: &[Operation]) -> Option<CheckerVerdict> {
    let mut all = durable::Found::default();
    let mut verdict = check::Verdict::Holds;
    for operations in workload::by_family(history).values() {
        let (of_family, found) = durable::check(operations);
        all.present += found.present;
        all.absent += found.absent;
        all.open += found.open;
        all.lists += found.lists;
        if !of_family.holds() {
            verdict = of_family;
            break;
        }
    }
    let text = format!(
        "the {2} final lists contain {0} acknowledged entries and none of {1} removed names; {3} names may or may not \
         exist",
        all.present, all.absent, all.lists, all.open
    );
    let is_judged = all.lists > 0 || !verdict.holds();
    is_judged.then(|| workload::judged("nothing acknowledged is lost", workload, verdict, text))
}

fn count(operations: &[Operation]) -> BTreeMap<OutcomeKind, u64> {
    let mut counts = BTreeMap::new();
    for operation in operations {
        *counts.entry((&operation.outcome).into()).or_default() += 1;
    }
    counts
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::tests::{entry, ok, unknown};
    use crate::history::{Action, Answer};

    #[test]
    fn a_workload_that_was_hardly_answered_is_a_problem() {
        let register = Action::Register {
            name: "names.0.1".into(),
            entry: entry("u", &[]),
            safe: false,
        };
        let lookup = Action::Lookup {
            name: "names.0.1".into(),
        };
        let told = |operations: &[Operation]| {
            answered_too_rarely(&History {
                workload: Arc::new(workload::names::Names),
                operations: operations.to_vec(),
            })
        };
        let write = ok(1, 0, 1, register.clone(), Answer::Done);
        let read = ok(1, 2, 3, lookup, Answer::Entry(None));
        let lost = unknown(1, 4, 5, register);
        assert_eq!(told(&[write.clone(), read.clone(), lost.clone()]), None);
        assert!(told(&[write.clone(), lost.clone()]).is_some());
        let mut many = vec![write, read];
        many.extend(std::iter::repeat_n(lost, 9));
        assert!(told(&many).is_some());
        // A history without any writes.
        assert_eq!(told(&[many[1].clone()]), None);
    }
}
