//! The workload `elect`: programs with the real Pyro4 and Pyro5 contend for one name with `hearth.elect`
//! (`programs/contender.py`). A holder leaves, exits without a word, or is stopped with SIGSTOP for a while. Another
//! client takes the name away now and then.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use rustix::process::Signal;

use super::meddler::meddle;
use super::observers::PAUSE;
use super::program::FAMILIES;
use super::{Stage, Work, Workload, at_once, judged};
use crate::artifacts::{CheckerVerdict, FaultLine, Network};
use crate::check::elect::{self, HOLD, TTL};
use crate::client::NO_ADDRESS;
use crate::error::{Result, RigError};
use crate::history::{Action, Answer, Nanos, Operation, Outcome, SECOND};
use crate::programs;
use crate::script::{self, Script};

/// The workload.
#[derive(Debug)]
pub struct Elect;

/// The name of the workload.
pub const NAME: &str = "elect";

const CONTENDER: Script = Script(include_str!("../../programs/contender.py"));

/// The number of contenders.
const CONTENDER_COUNT: u32 = 4;

/// The interval at which contenders that have stopped themselves are continued. So some stay stopped for less
/// than their lease, and some for longer.
const WAKE_INTERVAL: Nanos = 2 * TTL;

/// The longest time that a contender goes on after the end of the work, until its generation has had a term.
const OVERTIME: Duration = Duration::from_secs(60);

impl Workload for Elect {
    fn name(&self) -> &'static str {
        NAME
    }

    fn about(&self) -> &'static str {
        "programs with the real Pyro4 and Pyro5 contend with hearth.elect, and leave, exit or hang; there is one \
         holder at a time, and tokens grow"
    }

    fn why_not_here(&self, _network: Network) -> Option<String> {
        programs::python().err()
    }

    fn work(&self, stage: Arc<Stage>) -> Work {
        let contender = |number| -> Work { Box::pin(contend(number, Arc::clone(&stage))) };
        let mut all: Vec<Work> = (0..CONTENDER_COUNT).map(contender).collect();
        let ttl = Duration::from_nanos(TTL);
        all.push(Box::pin(meddle(NAME, ttl, CONTENDER_COUNT, stage)));
        Box::pin(at_once(all.into_iter()))
    }

    fn check(&self, history: &[Operation]) -> Vec<CheckerVerdict> {
        self.check_under(history, &[])
    }

    fn check_under(&self, history: &[Operation], faults: &[FaultLine]) -> Vec<CheckerVerdict> {
        let (verdict, text) = elect::check(history, faults);
        vec![judged("one holder, growing tokens", NAME, verdict, text)]
    }
}

/// Runs a contender, and starts it again whenever it exits.
async fn contend(number: u32, stage: Arc<Stage>) -> Result<()> {
    let mut random = stage.random(number);
    let at = usize::try_from(number).unwrap_or(0);
    let family = FAMILIES[at % FAMILIES.len()];
    let mut nodes: Vec<String> = stage.endpoints.iter().map(|it| it.1.to_string()).collect();
    let has_held = |one: &Operation| one.action.text_of(HOLD) == Some(family);
    while !stage.is_over() {
        let first = random.random_range(0..nodes.len().max(1));
        nodes.rotate_left(first);
        let (seed, ttl) = (
            random.random::<u32>().to_string(),
            (TTL / SECOND).to_string(),
        );
        let args = [family, &nodes.join(","), NAME, NO_ADDRESS, &ttl, &seed];
        let name = format!("contender-{number}");
        let environment = stage.swarm.client_environment(&stage.run);
        let mut process = CONTENDER.start_with(&stage.run, None, &name, &args, environment)?;
        let (mut woken, mut overtime) = (stage.recorder.now(), Duration::ZERO);
        while process.ended().is_none() {
            if stage.is_over() {
                let recorded = stage.recorder.operations().iter().any(has_held);
                if recorded || !process.printed().is_empty() || overtime > OVERTIME {
                    break;
                }
                overtime += PAUSE;
            }
            if stage.recorder.now() - woken > WAKE_INTERVAL {
                process.signal(Signal::CONT);
                woken = stage.recorder.now();
            }
            tokio::time::sleep(PAUSE).await;
        }
        record(&process.printed(), number, family, &stage)?;
        if let Some(status) = process.ended().filter(|status| !status.success()) {
            return Err(process.ended_early(status));
        }
    }
    Ok(())
}

/// Records the terms in the output of a contender. A later line about a term replaces an earlier one.
fn record(printed: &str, number: u32, family: &str, stage: &Stage) -> Result<()> {
    // A pause between the two readings makes the difference too small.
    let begins = (0..5).map(|_| script::monotonic() - stage.recorder.now());
    let begin = begins.max().unwrap_or_default();
    let mut terms = BTreeMap::new();
    for line in script::lines(printed) {
        let term = serde_json::from_str::<(Nanos, Nanos, u128)>(line);
        let (from, to, token) = term.map_err(|error| RigError::Unreadable {
            what: format!("the term of a {family} contender"),
            reason: error.to_string(),
            text: line.to_owned(),
        })?;
        terms.insert(from, (to, token));
    }
    for (from, (to, token)) in terms {
        stage.recorder.add(Operation {
            client: stage.first_process + number,
            node: 0,
            call: from.saturating_sub(begin),
            end: to.saturating_sub(begin),
            action: Action::other(HOLD, family),
            outcome: Outcome::Ok(Answer::Text(token.to_string())),
        });
    }
    Ok(())
}
