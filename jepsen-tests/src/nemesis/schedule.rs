//! The schedule of the faults in a run.
//!
//! Each selected nemesis is injected once per round, in an order that the seed decides, so that all are injected
//! about equally often. Before each fault there is a pause. In three of four cases the schedule also waits for a
//! healthy cluster; otherwise the next fault hits nodes that are still recovering.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rand::Rng;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom;
use tokio::sync::watch;

use super::{Nemesis, Outcome};
use crate::artifacts::{FaultLine, FaultOutcome, FaultPhase, JsonLines, count_faults};
use crate::client::Recorder;
use crate::cluster::Cluster;
use crate::error::Result;
use crate::history::Nanos;

/// The time that a fault stays in place.
const HOLD: Range<Duration> = Duration::from_secs(3)..Duration::from_secs(9);

/// The pause before a fault.
const PAUSE: Range<Duration> = Duration::from_secs(1)..Duration::from_secs(4);

/// The longest wait for a healthy cluster before a fault.
const HEALTHY_TIMEOUT: Duration = Duration::from_secs(20);

/// Number of faults that a run gets even on a slow machine, if their pauses and holds fit into its time.
const OWED_COUNT: u32 = 2;

/// Number of attempts after which no fault is owed any more: the nemeses may all be skipped.
const OWED_ATTEMPTS_MAX: u64 = 10;

/// Injects and heals faults, one after the other.
pub struct Schedule<'a> {
    /// The selected nemeses.
    pub nemeses: &'a mut [Box<dyn Nemesis>],
    /// Decides the order of the nemeses, their pauses and their choices.
    pub random: SmallRng,
    /// The end of the time. Only a fault that the run is owed stays in place longer.
    pub until: Instant,
    /// The clock of the run.
    pub clock: Arc<Recorder>,
    /// The fault log.
    pub log: JsonLines,
    /// Everything that was written to the fault log.
    pub faults: Vec<FaultLine>,
}

impl Schedule<'_> {
    /// Injects faults until the time is over or `interrupted` becomes true. All faults are healed then.
    ///
    /// # Errors
    /// [`RigError::System`](crate::RigError::System) if the fault log cannot be written.
    pub async fn run(
        &mut self,
        cluster: &mut Cluster,
        interrupted: &mut watch::Receiver<bool>,
    ) -> Result<()> {
        let mut round: Vec<usize> = Vec::new();
        let has_room = self.until > Instant::now() + (PAUSE.end + HOLD.end) * OWED_COUNT;
        for number in 1.. {
            let pause = self.random.random_range(PAUSE);
            sleep_until(Instant::now() + pause, interrupted).await;
            if self.random.random_ratio(3, 4) {
                self.wait_until_healthy(cluster, interrupted).await;
            }
            let mut left = self.until.saturating_duration_since(Instant::now());
            let counts = count_faults(&self.faults);
            let installed: u64 = counts.values().map(|counts| counts.installed).sum();
            if has_room && installed < OWED_COUNT.into() && number <= OWED_ATTEMPTS_MAX {
                left = left.max(HOLD.start);
            }
            let hold = hold_within(left, &mut self.random);
            if round.is_empty() {
                round = (0..self.nemeses.len()).collect();
                round.shuffle(&mut self.random);
            }
            let next = round.pop().zip(hold).filter(|_| !*interrupted.borrow());
            let Some((nemesis, hold)) = next else {
                break;
            };
            if self.inject(number, nemesis, cluster).await {
                sleep_until(Instant::now() + hold, interrupted).await;
                self.heal(number, nemesis, cluster).await;
            }
            self.log.flush()?;
        }
        sleep_until(self.until, interrupted).await;
        self.log.flush()
    }

    /// Injects a fault. Returns false if it was skipped.
    async fn inject(&mut self, number: u64, nemesis: usize, cluster: &mut Cluster) -> bool {
        let begin_ns = self.clock.now();
        let nemesis = &mut self.nemeses[nemesis];
        let outcome = nemesis.inject(cluster, &mut self.random).await;
        let (name, nodes) = (nemesis.name(), nemesis.nodes());
        let is_skipped = matches!(outcome, Outcome::Skipped(_));
        self.record(number, name, FaultPhase::Inject, outcome, nodes, begin_ns);
        !is_skipped
    }

    async fn heal(&mut self, number: u64, nemesis: usize, cluster: &mut Cluster) {
        let begin_ns = self.clock.now();
        let nemesis = &mut self.nemeses[nemesis];
        let outcome = nemesis.heal(cluster).await;
        let name = nemesis.name();
        self.record(
            number,
            name,
            FaultPhase::Heal,
            outcome,
            Vec::new(),
            begin_ns,
        );
    }

    /// Writes a line to the fault log, and prints it.
    fn record(
        &mut self,
        number: u64,
        name: &str,
        phase: FaultPhase,
        outcome: Outcome,
        nodes: Vec<u64>,
        begin_ns: Nanos,
    ) {
        let (outcome, what) = match outcome {
            Outcome::Installed(what) => (FaultOutcome::Installed, what),
            Outcome::Skipped(reason) => (FaultOutcome::Skipped, reason),
            Outcome::Indeterminate(reason) => (FaultOutcome::Indeterminate, reason),
            Outcome::Broken(violation) => (FaultOutcome::Broken, violation),
        };
        let line = FaultLine {
            number,
            name: name.to_owned(),
            phase,
            outcome,
            what,
            nodes,
            begin_ns,
            end_ns: self.clock.now(),
        };
        eprintln!("{line}");
        self.log.add(&line);
        self.faults.push(line);
    }

    async fn wait_until_healthy(
        &self,
        cluster: &mut Cluster,
        interrupted: &mut watch::Receiver<bool>,
    ) {
        let left = self.until.saturating_duration_since(Instant::now());
        if let Some(&node) = cluster.running().first() {
            // The next fault follows even if the cluster does not recover in time.
            let healthy = cluster.wait_until_healthy(node, left.min(HEALTHY_TIMEOUT));
            unless_interrupted(healthy, interrupted).await;
        }
    }
}

/// Returns the time for which the next fault stays, at most `left`; `None` if that is too short for any fault.
fn hold_within(left: Duration, random: &mut SmallRng) -> Option<Duration> {
    let hold = random.random_range(HOLD).min(left);
    HOLD.contains(&hold).then_some(hold)
}

async fn sleep_until(deadline: Instant, interrupted: &mut watch::Receiver<bool>) {
    unless_interrupted(tokio::time::sleep_until(deadline.into()), interrupted).await;
}

/// Waits for the end of `work`, or for the interruption of the run.
async fn unless_interrupted<T>(
    work: impl Future<Output = T>,
    interrupted: &mut watch::Receiver<bool>,
) {
    if *interrupted.borrow() {
        return;
    }
    tokio::select! {
        _ = work => {}
        // An error means that the sender is gone, so that nothing can interrupt the run any more.
        Ok(()) = interrupted.changed() => {}
    }
}

/// Returns a text for each of the selected nemeses that was installed fewer than `min` times.
pub fn missing(faults: &[FaultLine], selected: &[String], min: u64) -> Vec<String> {
    let counts = count_faults(faults);
    let missing = selected.iter().filter_map(|name| {
        let count = counts.get(name).copied().unwrap_or_default();
        (count.installed < min).then(|| {
            format!(
                "nemesis {name} was installed {} times instead of {min} ({} skipped, {} indeterminate)",
                count.installed, count.skipped, count.indeterminate
            )
        })
    });
    missing.collect()
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    #[test]
    fn a_fault_is_shortened_to_the_time_that_is_left() {
        let random = &mut SmallRng::seed_from_u64(1);
        for _ in 0..100 {
            assert_eq!(hold_within(HOLD.start, random), Some(HOLD.start));
            assert_eq!(hold_within(HOLD.start / 2, random), None);
        }
    }

    #[test]
    fn a_nemesis_that_was_injected_too_rarely_is_reported() {
        let selected = ["kill-one".to_owned()];
        assert!(missing(&[], &selected, 0).is_empty());
        assert!(missing(&[], &selected, 1)[0].contains("kill-one was installed 0 times"));
    }
}
