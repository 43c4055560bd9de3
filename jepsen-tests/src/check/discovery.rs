//! Broadcasts: a node answers only while it can serve, with a tolerance of a few seconds, and with its own
//! address.
//!
//! Lookups at each node show when it could serve. An answer is wrong if all lookups at that node failed shortly
//! before and after it. Without lookups on both sides, the answer is not judged. Nor is it if the process
//! that gave it started, opened its port or exited within the tolerance: it may have served when no lookup reached it.
//!
//! Lookups also fail on a machine that is too slow for them. So they count against a node only if other nodes answered
//! promptly in the same time, or if a nemesis had taken the majority away.

use std::collections::{BTreeMap, BTreeSet};

use super::{Verdict, Violation};
use crate::artifacts::{FaultLine, FaultOutcome, healing_of};
use crate::history::{Action, Answer, Nanos, Operation, Outcome, SECOND};

/// The kind of an operation that sends a broadcast. Its answer has one line for each node that answered, with
/// the number and the address of the node, and the URI that it returned.
pub const BROADCAST: &str = "broadcast";

/// The kind of an operation that makes a program look for a name server. Its answer is one such line.
pub const LOCATE: &str = "locate";

/// The kind of the broadcast after all faults are healed. Its text contains the numbers of all nodes, which
/// must answer.
pub const LAST: &str = "last broadcast";

/// The kind of an operation that gives the time at which a process of its node started.
pub const START: &str = "process starts";

/// The kind of an operation that gives the time at which that process exited. It follows its start in the history.
pub const EXIT: &str = "process exits";

/// The tolerance: the time until a node detects that it has lost the leader, and the duration of a lookup.
pub const SLACK: Nanos = 5 * SECOND;

/// The longest lookup that counts as prompt: a tenth of the time after which the workload gives one up.
const PROMPT: Nanos = SECOND / 5;

/// The number of checked operations.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Found {
    /// Broadcasts, and searches of programs.
    pub asked: u64,
    /// Answers to them.
    pub answers: u64,
    /// Broadcasts that a node did not answer, summed over the nodes.
    pub silent: u64,
    /// Answers that are not judged, because all nodes were slow.
    pub excused: u64,
}

/// Checks all broadcasts. The lookups in the same history show which nodes could serve.
pub fn check(history: &[Operation], faults: &[FaultLine]) -> (Verdict, Found) {
    let mut probes: BTreeMap<u64, Vec<&Operation>> = BTreeMap::new();
    for operation in history {
        if matches!(operation.action, Action::Lookup { .. }) {
            probes.entry(operation.node).or_default().push(operation);
        }
    }
    let lives = lives(history);
    let mut found = Found::default();
    let mut last = None;
    for operation in history {
        let (Action::Other { kind, .. }, Some(Answer::Text(text))) =
            (&operation.action, operation.answer())
        else {
            continue;
        };
        if ![BROADCAST, LOCATE, LAST].contains(&kind.as_str()) {
            continue;
        }
        found.asked += 1;
        let mut answered = BTreeSet::new();
        for line in text.lines() {
            found.answers += 1;
            let (node, reason) = match parse(line) {
                Ok(node) => (node, None),
                Err(reason) => (0, Some(reason)),
            };
            answered.insert(node);
            let of_node = probes.get(&node).map_or(&[][..], Vec::as_slice);
            let mut unserved = wrong(operation, node, of_node, &lives);
            if unserved.is_some()
                && !any_was_prompt(operation, &probes)
                && !lacked_majority(operation, faults)
            {
                found.excused += 1;
                unserved = None;
            }
            let reason = reason.map(|reason| (reason, Vec::new()));
            if let Some((reason, mut evidence)) = reason.or(unserved) {
                evidence.push(operation.clone());
                evidence.sort_by_key(|one| one.call);
                return (violated(node, reason, evidence), found);
            }
        }
        if kind == BROADCAST {
            let silent = probes.keys().filter(|node| !answered.contains(node));
            found.silent += silent.count() as u64;
        }
        if kind == LAST {
            last = Some((operation, answered));
        }
    }
    if let Some((operation, answered)) = last
        && let Action::Other { text, .. } = &operation.action
    {
        let expected = text.split(' ').filter_map(|word| word.parse::<u64>().ok());
        for node in expected {
            if !answered.contains(&node) {
                let reason = format!(
                    "node {node} does not answer a broadcast although all faults are healed"
                );
                return (violated(node, reason, vec![operation.clone()]), found);
            }
        }
    }
    (Verdict::Holds, found)
}

/// The time in which one process of a node ran.
struct Life {
    node: u64,
    start: Nanos,
    exit: Nanos,
}

fn lives(history: &[Operation]) -> Vec<Life> {
    let mut lives = Vec::new();
    for operation in history {
        let (node, time) = (operation.node, operation.call);
        if operation.action.text_of(START).is_some() {
            lives.push(Life {
                node,
                start: time,
                exit: Nanos::MAX,
            });
        } else if operation.action.text_of(EXIT).is_some()
            && let Some(life) = lives.iter_mut().rfind(|life| life.node == node)
        {
            life.exit = time;
        }
    }
    lives
}

/// Returns the number of the node that a line is about.
///
/// # Errors
/// The reason if the line is invalid, or if the URI is neither that of the node nor that of the floating address.
fn parse(line: &str) -> Result<u64, String> {
    let mut words = line.splitn(3, ' ');
    let (Some(node), Some(address), Some(uri)) = (words.next(), words.next(), words.next()) else {
        return Err(format!("invalid answer {line:?}"));
    };
    let subnet = address.rsplit_once('.').unwrap_or_default().0;
    let hosts = [
        address.to_owned(),
        format!("{subnet}.{}", crate::floating::PLACE),
    ];
    if !hosts
        .iter()
        .any(|host| uri == format!("PYRO:Pyro.NameServer@{host}:9090"))
    {
        return Err(format!("{address} answers a broadcast with {uri:?}"));
    }
    node.parse()
        .map_err(|_| format!("{address} is not the address of a node"))
}

/// Returns the reason if `node` should not have answered, with the lookups that show it.
fn wrong(
    answered: &Operation,
    node: u64,
    probes: &[&Operation],
    lives: &[Life],
) -> Option<(String, Vec<Operation>)> {
    let from = answered.call.saturating_sub(SLACK);
    let to = answered.end.saturating_add(SLACK);
    let near: Vec<&&Operation> = probes
        .iter()
        .filter(|probe| probe.end >= from && probe.call <= to)
        .collect();
    let served = near.iter().any(|probe| probe.answer().is_some());
    let tried_before = near.iter().any(|probe| probe.end <= answered.call);
    let tried_after = near.iter().any(|probe| probe.call >= answered.end);
    let is_cut_short = lives.iter().any(|life| {
        let may_have_answered =
            life.node == node && life.start <= answered.end && answered.call <= life.exit;
        may_have_answered && (from < life.start || life.exit < to)
    });
    let has_just_opened = near
        .windows(2)
        .any(|pair| pair[0].call <= answered.end && was_refused(pair[0]) && !was_refused(pair[1]));
    (!served && !is_cut_short && !has_just_opened && tried_before && tried_after).then(|| {
        let reason = format!(
            "node {node} answers a broadcast, but no lookup within {} s before or after",
            SLACK / SECOND
        );
        (
            reason,
            near.into_iter().map(|probe| (*probe).clone()).collect(),
        )
    })
}

fn was_refused(probe: &Operation) -> bool {
    matches!(&probe.outcome, Outcome::Failed(reason) if reason.contains("Connection refused"))
}

/// Returns true if most seconds of the tolerance before and after an answer had a prompt lookup, at any node.
fn any_was_prompt(answered: &Operation, probes: &BTreeMap<u64, Vec<&Operation>>) -> bool {
    let from = answered.call.saturating_sub(SLACK);
    let is_prompt = |probe: &&&Operation| {
        (from..from + 2 * SLACK).contains(&probe.call)
            && probe.answer().is_some()
            && probe.end - probe.call <= PROMPT
    };
    let prompt = probes.values().flatten().filter(is_prompt);
    let seconds: BTreeSet<_> = prompt.map(|probe| (probe.call - from) / SECOND).collect();
    seconds.len() as Nanos > SLACK / SECOND
}

/// Returns true if a majority was killed or paused for the whole tolerance before an answer.
fn lacked_majority(answered: &Operation, faults: &[FaultLine]) -> bool {
    faults.iter().any(|line| {
        (line.injects("kill-majority") || line.injects("pause-majority"))
            && line.outcome == FaultOutcome::Installed
            && line.end_ns + SLACK <= answered.call
            && healing_of(line, faults).is_some_and(|healing| answered.end <= healing.begin_ns)
    })
}

fn violated(node: u64, reason: String, evidence: Vec<Operation>) -> Verdict {
    Verdict::Violated(Violation {
        subject: format!("node {node}"),
        reason,
        evidence,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::artifacts::FaultPhase;
    use crate::check::tests::{failed, ok};

    /// Checks a history without faults, beside node 3, which serves promptly.
    fn check(history: &[Operation]) -> (Verdict, Found) {
        let prompt = (0..40).map(|second| probe(3, second * SECOND, true));
        let history: Vec<_> = history.iter().cloned().chain(prompt).collect();
        super::check(&history, &[])
    }

    fn asked(kind: &str, text: &str, at: Nanos, answer: &str) -> Operation {
        let action = Action::Other {
            kind: kind.into(),
            text: text.into(),
        };
        ok(9, at, at + 1, action, Answer::Text(answer.into()))
    }

    fn answer_of(node: u64) -> String {
        format!("{node} 198.18.1.{node} PYRO:Pyro.NameServer@198.18.1.{node}:9090")
    }

    fn probe(node: u64, at: Nanos, is_answered: bool) -> Operation {
        let action = Action::Lookup { name: "n".into() };
        let probe = if is_answered {
            ok(1, at, at + 1, action, Answer::Entry(None))
        } else {
            failed(1, at, at + 1, action)
        };
        Operation { node, ..probe }
    }

    #[test]
    fn a_node_that_cannot_serve_and_answers_is_found() {
        let at = 20 * SECOND;
        let broadcast = || {
            asked(
                BROADCAST,
                "",
                at,
                &format!("{}\n{}", answer_of(1), answer_of(2)),
            )
        };
        let around = |is_answered: [bool; 4]| {
            let times = [at - 6 * SECOND, at - SECOND, at + SECOND, at + 6 * SECOND];
            let of_two = times.into_iter().zip(is_answered);
            let of_two = of_two.map(|(at, is_answered)| probe(2, at, is_answered));
            let mut history: Vec<Operation> = of_two.collect();
            history.push(probe(1, at, true));
            history.push(broadcast());
            check(&history).0
        };
        assert!(around([true; 4]).holds());
        // The node stopped serving shortly before, or began shortly after.
        assert!(around([true, true, false, false]).holds());
        assert!(around([false, false, true, true]).holds());
        // The node served earlier and later, but not within the tolerance.
        let Verdict::Violated(violation) = around([true, false, false, true]) else {
            panic!("not found");
        };
        assert_eq!(violation.subject, "node 2");
        assert_eq!(violation.evidence.len(), 3);
        // Without a lookup afterwards, the answer is not judged.
        let history = [probe(2, at - SECOND, false), broadcast()];
        assert!(check(&history).0.holds());
    }

    #[test]
    fn a_process_is_not_judged_by_lookups_outside_its_life() {
        // Node 1 answers at second 20, and all lookups fail.
        let holds = |node, start: Nanos, exit: Nanos| {
            let life = [(START, start), (EXIT, exit)].map(|(kind, second)| Operation {
                node,
                ..asked(kind, "", second * SECOND, "")
            });
            let probes = (0..40).map(|second| probe(1, second * SECOND, false));
            let answer = asked(BROADCAST, "", 20 * SECOND, &answer_of(1));
            check(&probes.chain([answer]).chain(life).collect::<Vec<_>>())
                .0
                .holds()
        };
        assert!(holds(1, 19, 21) && holds(1, 0, 21) && holds(1, 19, 40));
        assert!(!holds(1, 14, 26), "it ran for the whole tolerance");
        assert!(!holds(1, 0, 19) && !holds(1, 21, 40), "it did not run");
        assert!(!holds(2, 19, 21), "that is another node");
    }

    #[test]
    fn a_node_may_be_cut_off_as_soon_as_it_has_opened_its_port() {
        // Node 1 answers at second 20. Its port is closed before `opened`, and later lookups fail too.
        let holds = |opened: Nanos| {
            let closed = (0..opened).map(|second| Operation {
                outcome: Outcome::Failed("not sent: [Errno 111] Connection refused".into()),
                ..probe(1, second * SECOND, false)
            });
            let open = (opened..40).map(|second| probe(1, second * SECOND, false));
            let answer = asked(BROADCAST, "", 20 * SECOND, &answer_of(1));
            check(&closed.chain(open).chain([answer]).collect::<Vec<_>>())
                .0
                .holds()
        };
        assert!(holds(16) && holds(21));
        assert!(!holds(15), "it was open for the whole tolerance");
        assert!(!holds(22) && !holds(40), "it answered with a closed port");
    }

    /// Node 1 answers at second 20, and all its lookups fail. Node 2 answers one every `step` seconds, in `time`.
    fn beside(step: usize, time: Nanos, faults: &[FaultLine]) -> (bool, u64) {
        let failing = (0..40).map(|second| probe(1, second * SECOND, false));
        let others = (0..40).step_by(step).map(|second| Operation {
            end: second * SECOND + time,
            ..probe(2, second * SECOND, true)
        });
        let answer = asked(BROADCAST, "", 20 * SECOND, &answer_of(1));
        let history: Vec<_> = failing.chain(others).chain([answer]).collect();
        let (verdict, found) = super::check(&history, faults);
        (verdict.holds(), found.excused)
    }

    #[test]
    fn failed_lookups_count_only_beside_prompt_ones() {
        assert_eq!(beside(1, PROMPT, &[]), (false, 0));
        assert_eq!(beside(1, PROMPT + 1, &[]), (true, 1));
        assert_eq!(beside(2, PROMPT, &[]), (true, 1));
    }

    #[test]
    fn failed_lookups_count_on_a_slow_machine_if_the_majority_is_gone() {
        let holds = |name: &str, from: Nanos, to: Nanos| {
            let phases = [(FaultPhase::Inject, from), (FaultPhase::Heal, to)];
            let faults = phases.map(|(phase, second)| FaultLine {
                number: 1,
                name: name.into(),
                phase,
                outcome: FaultOutcome::Installed,
                what: String::new(),
                nodes: Vec::new(),
                begin_ns: second * SECOND,
                end_ns: second * SECOND,
            });
            beside(1, SECOND, &faults).0
        };
        assert!(!holds("kill-majority", 15, 21) && !holds("pause-majority", 15, 21));
        assert!(holds("kill-majority", 16, 21) && holds("kill-majority", 10, 19));
        assert!(holds("kill-minority", 15, 21));
    }

    #[test]
    fn a_foreign_address_and_silence_at_the_end_are_found() {
        let foreign = "2 198.18.1.2 PYRO:Pyro.NameServer@localhost:9090";
        assert!(!check(&[asked(LOCATE, "Pyro4", 0, foreign)]).0.holds());
        let last = |answer: &str| check(&[asked(LAST, "1 2", 0, answer)]);
        let both = format!("{}\n{}", answer_of(1), answer_of(2));
        let (verdict, found) = last(&both);
        assert!(verdict.holds());
        assert_eq!((found.asked, found.answers), (1, 2));
        assert!(!last(&answer_of(1)).0.holds());
    }
}
