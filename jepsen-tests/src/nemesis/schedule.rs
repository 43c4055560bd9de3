//! The schedule of the faults in a run.
//!
//! Each selected nemesis is injected once per round, in an order that the seed decides, so that all are injected
//! about equally often. Before each fault there is a pause. In three of four cases the schedule also waits for a
//! healthy cluster; otherwise the next fault hits nodes that are still recovering. When the time is over, the schedule
//! goes on with those nemeses that have not injected their minimum number of faults.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rand::RngExt;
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

/// Number of attempts that a nemesis gets for each fault that it must inject. An attempt may be skipped, for example
/// while the cluster has no leader.
const ATTEMPT_COUNT_MAX: u64 = 5;

/// Injects and heals faults, one after the other.
pub struct Schedule<'a> {
    /// The selected nemeses.
    pub nemeses: &'a mut [Box<dyn Nemesis>],
    /// Decides the order of the nemeses, their pauses and their choices.
    pub random: SmallRng,
    /// The end of the time.
    pub until: Instant,
    /// The minimum number of faults of each nemesis.
    pub min_installed: u64,
    /// The clock of the run.
    pub clock: Arc<Recorder>,
    /// The fault log.
    pub log: JsonLines,
    /// Everything that was written to the fault log.
    pub faults: Vec<FaultLine>,
}

impl Schedule<'_> {
    /// Injects faults until the time is over and no nemesis is due, or until `interrupted` becomes true. All faults are
    /// healed then.
    ///
    /// # Errors
    /// [`RigError::System`](crate::RigError::System) if the fault log cannot be written.
    pub async fn run(
        &mut self,
        cluster: &mut Cluster,
        interrupted: &mut watch::Receiver<bool>,
    ) -> Result<()> {
        let mut round: Vec<usize> = Vec::new();
        for number in 1.. {
            let pause = self.random.random_range(PAUSE);
            sleep_until(Instant::now() + pause, interrupted).await;
            if self.random.random_ratio(3, 4) {
                self.wait_until_healthy(cluster, interrupted).await;
            }
            let next = self.next_fault(&mut round);
            let Some((nemesis, hold)) = next.filter(|_| !*interrupted.borrow()) else {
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

    /// Takes the next nemesis from `round`, which holds those that this round has not had yet. Also returns the time for
    /// which its fault stays. Returns `None` if the time is over and no nemesis is due.
    fn next_fault(&mut self, round: &mut Vec<usize>) -> Option<(usize, Duration)> {
        let hold = self.random.random_range(HOLD);
        let left = self.until.saturating_duration_since(Instant::now());
        let has_time = left >= HOLD.start;
        let due = self.due();
        let may_run = |nemesis: &usize| has_time || due.contains(nemesis);
        round.retain(may_run);
        if round.is_empty() {
            round.extend((0..self.nemeses.len()).filter(may_run));
            round.shuffle(&mut self.random);
        }
        let nemesis = round.pop()?;
        Some((nemesis, if has_time { hold.min(left) } else { hold }))
    }

    /// Returns the nemeses that have not injected their minimum number of faults, and have attempts left.
    fn due(&self) -> Vec<usize> {
        let counts = count_faults(&self.faults);
        let is_due = |&nemesis: &usize| {
            let name = self.nemeses[nemesis].name();
            let count = counts.get(name).copied().unwrap_or_default();
            let attempt_count = count.installed + count.skipped + count.indeterminate;
            count.installed < self.min_installed
                && attempt_count < self.min_installed.saturating_mul(ATTEMPT_COUNT_MAX)
        };
        (0..self.nemeses.len()).filter(is_due).collect()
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
        let mut timeout = HEALTHY_TIMEOUT;
        if self.due().is_empty() {
            timeout = timeout.min(self.until.saturating_duration_since(Instant::now()));
        }
        if let Some(&node) = cluster.running().first() {
            // The next fault follows even if the cluster does not recover in time.
            let healthy = cluster.wait_until_healthy(node, timeout);
            unless_interrupted(healthy, interrupted).await;
        }
    }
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

    /// Returns the nemeses and times of the faults that a schedule tries, if its time stays at `seconds` from the end and
    /// each attempt of `kill-all` is skipped. It stops after 20 faults.
    fn tried(seconds: u64, min_installed: u64) -> Vec<(&'static str, Duration)> {
        let directory = tempfile::tempdir().expect("a directory");
        let names = ["kill-one", "kill-all", "halves"].map(str::to_owned);
        let mut nemeses = crate::nemesis::named(&names).expect("they exist");
        let mut schedule = Schedule {
            nemeses: &mut nemeses,
            random: SmallRng::seed_from_u64(1),
            until: Instant::now(),
            min_installed,
            clock: Arc::default(),
            log: JsonLines::create(&directory.path().join("faults")).expect("a file"),
            faults: Vec::new(),
        };
        let (mut round, mut tried) = (Vec::new(), Vec::new());
        for number in 1..=20 {
            schedule.until = Instant::now() + Duration::from_secs(seconds);
            let Some((nemesis, hold)) = schedule.next_fault(&mut round) else {
                break;
            };
            let name = schedule.nemeses[nemesis].name();
            let outcome = match name {
                "kill-all" => Outcome::Skipped(String::new()),
                _ => Outcome::Installed(String::new()),
            };
            for phase in [FaultPhase::Inject, FaultPhase::Heal] {
                schedule.record(number, name, phase, outcome.clone(), Vec::new(), 0);
            }
            tried.push((name, hold));
        }
        tried
    }

    #[test]
    fn a_fault_is_shortened_to_the_time_that_is_left() {
        let allowed = HOLD.start..=Duration::from_secs(5);
        assert!(tried(5, 0).iter().all(|(_, hold)| allowed.contains(hold)));
        assert_eq!(tried(2, 0), []);
    }

    #[test]
    fn after_its_time_a_run_tries_only_the_nemeses_that_are_due() {
        let tried = tried(0, 2);
        let count = |name| tried.iter().filter(|fault| fault.0 == name).count() as u64;
        assert_eq!((count("kill-one"), count("halves")), (2, 2));
        assert_eq!(count("kill-all"), 2 * ATTEMPT_COUNT_MAX);
    }

    #[test]
    fn a_nemesis_that_was_injected_too_rarely_is_reported() {
        let selected = ["kill-one".to_owned()];
        assert!(missing(&[], &selected, 0).is_empty());
        assert!(missing(&[], &selected, 1)[0].contains("kill-one was installed 0 times"));
    }
}
