//! A scenario that measures how soon `PYROMETA` stops handing out a failed worker, and how soon it resumes.
//!
//! Three nodes check a pool of Pyro4 and Pyro5 workers at the default interval. In each round, three workers of one
//! generation fail together: one is killed, one stopped, and one cut off. Another is cut off from the leader alone,
//! and must stay. A program at each node resolves `PYROMETA` without pause (`programs/resolver.py`), so the times are
//! those of the last and the first answer with a worker's URI. They are real times, which need a quiet machine.

use std::sync::Arc;
use std::time::Duration;

use crate::artifacts::Valid;
use crate::check::hidden::RETURN_MAX;
use crate::check::seconds;
use crate::cluster::{Cluster, RECOVERY_TIMEOUT};
use crate::error::{Result, RigError};
use crate::history::{Nanos, SECOND};
use crate::net::{Cut, Net};
use crate::node::Settings;
use crate::process::Process;
use crate::run::Run;
use crate::script::{self, Script, monotonic};
use crate::worker::{TAG, Worker};
use crate::workload::program::FAMILIES;

const RESOLVER: Script = Script(include_str!("../programs/resolver.py"));

const NODES: [u64; 3] = [1, 2, 3];

/// The time within which a failed worker must no longer be handed out.
const HIDING_MAX: Nanos = 20 * SECOND;

/// The number of answers in a row without a worker that count as hiding it. Among ten workers, the chance of that is
/// below 1 in 10^9.
const ABSENCE_MAX: usize = 200;

/// The fates of the workers of one generation in its rounds. Each worker has a place of its own.
const FATES: [Fate; 5] = [
    Fate::Killed,
    Fate::Stopped,
    Fate::CutOff,
    Fate::CutOffFromLeader,
    Fate::Spared,
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    Killed,
    Stopped,
    CutOff,
    CutOffFromLeader,
    Spared,
}

/// An answer to a resolver: its time, and the name of the worker.
type Resolved = (Nanos, String);

struct Pool {
    cluster: Cluster,
    net: Arc<Net>,
    workers: Vec<Worker>,
    resolvers: Vec<Process>,
}

/// Runs the rounds, in each of which the workers fail for the time `away`, and prints their times.
///
/// # Errors
/// A failure of the rig, or of a resolver.
pub async fn run(rounds: usize, away: Duration) -> Result<Valid> {
    let mut pool = Pool::start().await?;
    let mut valid = Valid::True;
    println!("round  worker  fate               hidden after  back after");
    for round in 0..rounds {
        // The faults fall anywhere between two checks.
        tokio::time::sleep(Duration::from_millis(rand::random_range(5_000..10_000))).await;
        let generation = round % FAMILIES.len();
        let failed = pool.fail(generation).await?;
        tokio::time::sleep(away).await;
        let returned = monotonic();
        pool.restore(generation).await?;
        tokio::time::sleep(Duration::from_nanos(RETURN_MAX + 2 * SECOND)).await;
        let answers = pool.answers_since(failed)?;
        for (number, worker) in pool.workers.iter().enumerate() {
            let is_hit = number / FATES.len() == generation;
            let fate = if is_hit {
                fate_of(number)
            } else {
                Fate::Spared
            };
            let (is_right, times) = judge(&answers, worker.name(), fate, failed, returned);
            if fate != Fate::Spared || !is_right {
                let (family, fate) = (family_of(number), format!("{fate:?}"));
                let mark = if is_right { "" } else { "  VIOLATED" };
                println!("{:>5}  {family:<7} {fate:<18} {times}{mark}", round + 1);
            }
            valid = valid.and(if is_right { Valid::True } else { Valid::False });
        }
    }
    println!("\nvalid: {valid}");
    Ok(valid)
}

impl Pool {
    async fn start() -> Result<Self> {
        let refused = |reason| RigError::Refused {
            what: "a pool of workers".into(),
            reason,
        };
        Net::why_not().map_or(Ok(()), |reason| Err(refused(reason)))?;
        let count = FAMILIES.len() * FATES.len();
        let run = Run::begin("pool")?;
        let net = Net::build(&run, place_of(count - 1))?;
        let mut settings = Settings::new()?;
        settings.options.push("--health-check=pyro".into());
        let mut cluster = Cluster::new(Arc::clone(&run), Some(net), settings);
        cluster.found_with(NODES.len() as u64).await?;
        cluster.wait_until_healthy(1, RECOVERY_TIMEOUT).await?;
        let net = cluster.shared_net();
        let mut pool = Self {
            net: net.ok_or_else(|| refused("the cluster has no network".into()))?,
            cluster,
            workers: Vec::new(),
            resolvers: Vec::new(),
        };
        for number in 0..count {
            let worker = pool.start_worker(number).await?;
            pool.workers.push(worker);
        }
        let nodes = pool.cluster.endpoints().into_iter();
        for ((node, address), family) in nodes.zip(FAMILIES.into_iter().cycle()) {
            let (name, uri) = (
                format!("resolver-{node}"),
                format!("PYROMETA:{TAG}@{address}"),
            );
            let resolver = RESOLVER.start(&run, None, &name, &[family, &uri])?;
            pool.resolvers.push(resolver);
        }
        Ok(pool)
    }

    async fn start_worker(&self, number: usize) -> Result<Worker> {
        let (run, nodes) = (self.cluster.run(), self.cluster.endpoints());
        let (place, family) = (place_of(number), family_of(number));
        let number = u16::try_from(number).unwrap_or(0);
        Worker::start(run, Some(&self.net), place, number, family, &nodes).await
    }

    /// Makes the workers of a generation fail. Returns the time before the first failure.
    async fn fail(&mut self, generation: usize) -> Result<Nanos> {
        let leader = self.cluster.leader().await?;
        let (mut cut, failed) = (Cut::default(), monotonic());
        for number in numbers_of(generation) {
            let place = [place_of(number)];
            match fate_of(number) {
                Fate::Killed => self.workers[number].kill(),
                Fate::Stopped => self.workers[number].pause(),
                Fate::CutOff => cut = cut.and(Cut::halves(&place, &NODES)),
                Fate::CutOffFromLeader => cut = cut.and(Cut::halves(&place, &[leader])),
                Fate::Spared => {}
            }
        }
        self.net.cut(&cut)?;
        Ok(failed)
    }

    async fn restore(&mut self, generation: usize) -> Result<()> {
        self.net.heal()?;
        for number in numbers_of(generation).rev() {
            match fate_of(number) {
                Fate::Killed => self.workers[number] = self.start_worker(number).await?,
                _ => self.workers[number].resume(),
            }
        }
        Ok(())
    }

    /// Returns the answers to all resolvers, in order.
    fn answers_since(&mut self, since: Nanos) -> Result<Vec<Resolved>> {
        let mut answers = Vec::new();
        for resolver in &mut self.resolvers {
            if let Some(status) = resolver.ended() {
                return Err(resolver.ended_early(status));
            }
            let parse = |line: &str| serde_json::from_str::<Resolved>(line).ok();
            answers.extend(script::lines(&resolver.printed()).filter_map(parse));
        }
        answers.retain(|&(time, _)| time >= since);
        answers.sort_unstable();
        Ok(answers)
    }
}

fn numbers_of(generation: usize) -> std::ops::Range<usize> {
    generation * FATES.len()..(generation + 1) * FATES.len()
}

fn family_of(number: usize) -> &'static str {
    FAMILIES[number / FATES.len()]
}

fn fate_of(number: usize) -> Fate {
    FATES[number % FATES.len()]
}

fn place_of(number: usize) -> u64 {
    (NODES.len() + 1 + number) as u64
}

/// Returns true if a worker was handed out as promised in a round, and its times as text.
fn judge(
    answers: &[Resolved],
    name: &str,
    fate: Fate,
    failed: Nanos,
    returned: Nanos,
) -> (bool, String) {
    let is_it = |answer: &Resolved| answer.1 == name;
    let longest_absence =
        |answers: &[Resolved]| answers.split(is_it).map(<[_]>::len).max().unwrap_or(0);
    if matches!(fate, Fate::CutOffFromLeader | Fate::Spared) {
        let stayed = answers.len() > ABSENCE_MAX && longest_absence(answers) < ABSENCE_MAX;
        return (
            stayed,
            format!("{:>12}", if stayed { "never" } else { "hidden" }),
        );
    }
    let (away, back) = answers.split_at(answers.partition_point(|answer| answer.0 < returned));
    let last = away.iter().rposition(is_it);
    let hidden = last.map_or(0, |at| away[at].0 - failed);
    let is_hidden = away.len() - last.unwrap_or(0) > ABSENCE_MAX && hidden <= HIDING_MAX;
    let first = back.iter().position(is_it);
    let again = first.map(|at| back[at].0 - returned);
    let is_back = again.is_some_and(|again| again <= RETURN_MAX)
        && first.is_some_and(|at| longest_absence(&back[at..]) < ABSENCE_MAX);
    let again = again.map_or_else(|| "never".into(), seconds);
    (
        is_hidden && is_back,
        format!("{:>12} {again:>11}", seconds(hidden)),
    )
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    /// Judges a round of 45 s, with the return at 30 s, in which the worker is missing in these seconds.
    fn is_right(fate: Fate, missing: Range<u64>) -> bool {
        let answer = |tick: u64| {
            let name = if missing.contains(&(tick / 100)) {
                "other"
            } else {
                "it"
            };
            (tick * SECOND / 100, name.to_owned())
        };
        let answers: Vec<Resolved> = (0..4_500).map(answer).collect();
        judge(&answers, "it", fate, 0, 30 * SECOND).0
    }

    #[test]
    fn a_failed_worker_goes_and_returns_in_time_and_the_others_stay() {
        assert!(is_right(Fate::Killed, 20..40));
        for missing in [0..0, 21..40, 20..41, 20..45] {
            assert!(!is_right(Fate::Killed, missing.clone()), "{missing:?}");
        }
        assert!(is_right(Fate::CutOffFromLeader, 0..0));
        assert!(!is_right(Fate::CutOffFromLeader, 10..13));
        for fate in FATES {
            assert!(!judge(&[], "it", fate, 0, 30 * SECOND).0);
        }
    }
}
