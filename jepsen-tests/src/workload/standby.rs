//! The workloads `standby` and `lock`: programs with the default `ttl` compete for a name, and the one that holds it
//! appends a number of its term to a file again and again. The numbers there must never fall, although another client
//! takes the name away now and then.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use rustix::process::Signal;

use super::locks::Locks;
use super::meddler::meddle;
use super::observers::PAUSE;
use super::program::FAMILIES;
use super::{Stage, Work, Workload, at_once, judged};
use crate::artifacts::{CheckerVerdict, FaultLine, Network};
use crate::check::steady::WrongRates;
use crate::check::{Verdict, Violation};
use crate::error::Result;
use crate::history::{Action, Answer, Nanos, Operation, Outcome, SECOND};
use crate::programs;
use crate::script::{self, Script};

/// The workloads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standby {
    /// Two programs in `hearth.serve` (`programs/serving_standby.py`), which stop themselves now and then.
    Serve,
    /// Three of `nsctl lock`, which are stopped, terminated or killed now and then.
    Lock,
}

/// The name of [`Standby::Serve`].
pub const SERVE: &str = "standby";

/// The name of [`Standby::Lock`].
pub const LOCK: &str = "lock";

const STANDBY: Script = Script(include_str!("../../programs/serving_standby.py"));

/// The programs' `ttl`.
const TTL: Duration = Duration::from_secs(10);

/// The interval at which stopped programs are continued. It exceeds the `ttl`.
const WAKE_INTERVAL: Nanos = 25 * SECOND;

/// The longest time that the programs go on after the end of the work, until the name has changed hands.
const OVERTIME: Duration = Duration::from_secs(60);

impl Workload for Standby {
    fn name(&self) -> &'static str {
        match self {
            Self::Serve => SERVE,
            Self::Lock => LOCK,
        }
    }

    fn about(&self) -> &'static str {
        match self {
            Self::Serve => "two programs stand by with hearth.serve; they never serve at once",
            Self::Lock => {
                "three commands under nsctl lock append their tokens to one file; the tokens never fall"
            }
        }
    }

    fn why_not_here(&self, network: Network) -> Option<String> {
        let reason = "its programs need a machine of their own";
        (network == Network::Loopback)
            .then(|| reason.to_owned())
            .or(programs::python().err())
    }

    fn work(&self, stage: Arc<Stage>) -> Work {
        let meddler = meddle(self.name(), TTL, 1, Arc::clone(&stage));
        let all: [Work; 2] = [Box::pin(self.compete(stage)), Box::pin(meddler)];
        Box::pin(at_once(all.into_iter()))
    }

    fn check(&self, history: &[Operation]) -> Vec<CheckerVerdict> {
        self.check_under(history, &[])
    }

    fn check_under(&self, history: &[Operation], faults: &[FaultLine]) -> Vec<CheckerVerdict> {
        let (wrong_rates, text) = (WrongRates::of(faults), format!("{} terms", history.len()));
        let number = |term: &Operation| term.action.text_of("term")?.parse::<u64>().ok();
        let is_wrong = |pair: &&[Operation]| {
            number(&pair[1]) < number(&pair[0])
                && !wrong_rates.overlap(pair[1].call.saturating_sub(10 * SECOND), pair[1].end)
        };
        let verdict = match history.windows(2).find(is_wrong) {
            Some(pair) => Verdict::Violated(Violation::new(
                self.name(),
                "a holder acted after its successor".to_owned(),
                pair,
            )),
            None if history.len() < 2 => Verdict::Undecided(format!("too little happened: {text}")),
            None => Verdict::Holds,
        };
        vec![judged(
            "one holder acts at a time",
            self.name(),
            verdict,
            text,
        )]
    }
}

impl Standby {
    async fn compete(self, stage: Arc<Stage>) -> Result<()> {
        let path = stage
            .run
            .folder()
            .join(format!("{}.terms", self.name()))
            .display()
            .to_string();
        let (server, environment) = stage.one_host_name(self.name())?;
        let place = stage.net.as_deref().map(|it| (it, it.place_of_programs()));
        let locks = Locks::new(&stage, &server, &environment, &path);
        let start = |number: usize| {
            let name = format!("{}-{number}", self.name());
            if self == Self::Serve {
                let args = [
                    FAMILIES[number],
                    &server,
                    SERVE,
                    &format!("400{number}"),
                    &path,
                ];
                return STANDBY.start_with(&stage.run, place, &name, &args, environment.clone());
            }
            locks.start(number, &name)
        };
        let count = if self == Self::Serve { 2 } else { 3 };
        let mut all = (0..count).map(start).collect::<Result<Vec<_>>>()?;
        let (mut random, mut woken, mut overtime) = (stage.random(0), 0, Duration::ZERO);
        while !stage.is_over() || stage.recorder.count() < 2 && overtime < OVERTIME {
            tokio::time::sleep(5 * PAUSE).await;
            overtime += 5 * PAUSE * u32::from(stage.is_over());
            for (number, process) in all.iter_mut().enumerate() {
                match process.ended() {
                    Some(status)
                        if self == Self::Lock
                            && matches!(status.code(), None | Some(0 | 5 | 143)) =>
                    {
                        *process = start(number)?
                    }
                    Some(status) => return Err(process.ended_early(status)),
                    None => {}
                }
            }
            if stage.recorder.now() > woken + WAKE_INTERVAL {
                woken = stage.recorder.now();
                all.iter_mut().for_each(|it| it.signal(Signal::CONT));
                if self == Self::Lock {
                    let signal =
                        [Signal::STOP, Signal::KILL, Signal::TERM][random.random_range(0..3)];
                    all[random.random_range(0..count)].signal(signal);
                }
            }
            locks.tend_stray(&all[0]);
            record(&fs::read_to_string(&path).unwrap_or_default(), &stage);
        }
        Ok(())
    }
}

/// Records each change of the number in the file that is not recorded yet.
fn record(text: &str, stage: &Stage) {
    let mut numbers: Vec<&str> = script::lines(text).collect();
    numbers.dedup();
    for number in numbers.into_iter().skip(stage.recorder.count()) {
        let now = stage.recorder.now();
        stage.recorder.add(Operation {
            client: stage.first_process,
            node: 0,
            call: now,
            end: now,
            action: Action::other("term", number),
            outcome: Outcome::Ok(Answer::Done),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::artifacts::Valid;
    use crate::check::tests::ok;

    #[test]
    fn a_number_that_falls_is_a_violation() {
        let terms = ["9", "10", "9"].map(|it| ok(0, 0, 0, Action::other("term", it), Answer::Done));
        let verdicts = [1, 2, 3].map(|count| Standby::Lock.check(&terms[..count])[0].valid);
        assert_eq!(verdicts, [Valid::Unknown, Valid::True, Valid::False]);
    }
}
