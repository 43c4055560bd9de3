//! Decides when each probe is due, and derives its outcome from its attempts.
//!
//! One failed attempt proves nothing on a busy machine or during a restart. It makes the outcome unknown, and the probe has
//! failed once its attempts have kept failing for [`CONFIRMATION`].

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// Time between two attempts of a periodic probe that passes.
const INTERVAL: Duration = Duration::from_secs(14);

/// Time between two attempts of a periodic probe that has failed, and of a passing one while the health status is requested.
const SHORT_INTERVAL: Duration = Duration::from_secs(5);

/// The shortest time between two attempts of any probe.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_millis(300);

/// The time from the first failed attempt to the beginning of the one that confirms it.
const CONFIRMATION: Duration = Duration::from_secs(4);

/// The time for which a passed attempt counts.
pub(in crate::service) const VALIDITY: Duration = Duration::from_secs(20);

/// The time for which a request for the health status waits for attempts.
pub(super) const USUAL_DURATION_MAX: Duration = Duration::from_secs(1);

/// An attempt is overdue after this time plus twice the duration of the last one that passed, and the outcome is then not
/// known. This is below [`USUAL_DURATION_MAX`], so that a request does not get an old success while the new attempt hangs.
const OVERDUE_MIN: Duration = Duration::from_millis(500);

/// A kind of probe, with the id of the voter at which it is aimed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Probe {
    /// A write and a sync in this node's data directory.
    Disk,
    /// A new connection to the peer port of this voter.
    Peer(u64),
    /// A connection to the name service of this voter.
    ClientPort(u64),
    /// A connection to the floating address, at which its holder must answer.
    Address,
    /// A connection to a floating address without a holder, at which nobody may answer.
    AddressConflict,
}

/// A probe that this node is to make.
#[derive(Debug, Clone, Copy)]
pub(super) struct Task {
    pub(super) probe: Probe,
    /// For [`Probe::Address`], the holder of the floating address. Results for another holder are discarded.
    pub(super) holder: Option<u64>,
    /// True if it also runs while nobody requests the health status.
    pub(super) is_periodic: bool,
}

/// The result of one attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Attempt {
    Passed,
    Failed(Fault),
    /// There is nothing to probe, or the other node is too old to take part.
    Skipped,
    /// Neither a success nor a failure: for example, the other node has gone, or the address has moved meanwhile.
    Inconclusive,
}

/// The reason why an attempt has failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::service) enum Fault {
    Error(String),
    /// Another machine than the expected one has answered.
    #[serde(rename = "Stranger")]
    WrongResponder,
}

/// The result of a probe, derived from its latest attempts. A variant of a later release is read as `NotKnown`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::service) enum Outcome {
    Passed,
    Failed(Fault),
    Skipped,
    #[default]
    #[serde(other)]
    NotKnown,
}

impl Outcome {
    /// Returns true if the probe has passed, or does not apply.
    pub(in crate::service) const fn works(&self) -> bool {
        matches!(self, Self::Passed | Self::Skipped)
    }

    pub(super) const fn has_failed(&self) -> bool {
        matches!(self, Self::Failed(_))
    }

    /// Returns the reason if the probe has failed with an error.
    pub(in crate::service) fn error(&self) -> Option<&str> {
        match self {
            Self::Failed(Fault::Error(reason)) => Some(reason),
            _ => None,
        }
    }
}

/// The state of all probes of this node.
#[derive(Debug, Default)]
pub(super) struct Scheduler {
    entries: BTreeMap<Probe, Entry>,
    /// True from a request for the health status until the probes that are due for it have begun.
    pub(super) is_requested: bool,
    /// True once [`Probe::Address`] has passed.
    pub(super) has_reached_address: bool,
}

/// The state of one probe.
#[derive(Debug, Default)]
struct Entry {
    /// See [`Task::holder`].
    holder: Option<u64>,
    /// The beginning of the attempt that is under way.
    running_since: Option<Instant>,
    /// The end of the last attempt.
    ended_at: Option<Instant>,
    state: State,
    /// The beginning of the first failed attempt since the last one that passed, with whichever holder.
    first_failure_at: Option<Instant>,
}

#[derive(Debug, Default)]
enum State {
    #[default]
    NoResult,
    Passed {
        at: Instant,
        took: Duration,
    },
    Skipped,
    /// Its attempts fail, but have not for [`CONFIRMATION`] yet.
    Failing {
        since: Instant,
    },
    Failed(Fault),
}

impl Scheduler {
    /// Marks those of `tasks` that are due as running, and returns them. Forgets the probes that are not among `tasks`.
    pub(super) fn begin(&mut self, tasks: Vec<Task>) -> Vec<Task> {
        let is_requested = std::mem::take(&mut self.is_requested);
        let has_task = |probe: Probe| tasks.iter().any(|task| task.probe == probe);
        // Keep the entry of the floating address while that moves, because its first failure counts across holders.
        self.entries.retain(|probe, entry| {
            *probe == Probe::Address || entry.running_since.is_some() || has_task(*probe)
        });
        if let Some(entry) = self.entries.get_mut(&Probe::Address)
            && !has_task(Probe::Address)
        {
            entry.set_holder(None);
        }
        let mut due = Vec::new();
        for task in tasks {
            let entry = self.entries.entry(task.probe).or_default();
            entry.set_holder(task.holder);
            if entry.is_due(&task, is_requested) {
                entry.running_since = Some(Instant::now());
                due.push(task);
            }
        }
        due
    }

    /// Records the result of a task that has begun.
    pub(super) fn end(&mut self, task: Task, attempt: Attempt) {
        let now = Instant::now();
        let entry = self.entries.entry(task.probe).or_default();
        let began = entry.running_since.take().unwrap_or(now);
        // Discard the result if the floating address has moved during the attempt.
        if entry.holder != task.holder {
            return;
        }
        entry.ended_at = Some(now);
        entry.state = match (attempt, &entry.state) {
            (Attempt::Inconclusive, _) => State::NoResult,
            (Attempt::Skipped, _) => State::Skipped,
            (Attempt::Passed, _) => {
                entry.first_failure_at = None;
                if task.probe == Probe::Address {
                    self.has_reached_address = true;
                }
                let took = now - began;
                State::Passed { at: now, took }
            }
            (Attempt::Failed(fault), State::Failed(_)) => State::Failed(fault),
            (Attempt::Failed(fault), &State::Failing { since }) => {
                if began - since >= CONFIRMATION {
                    State::Failed(fault)
                } else {
                    State::Failing { since }
                }
            }
            (Attempt::Failed(_), _) => {
                entry.first_failure_at.get_or_insert(began);
                State::Failing { since: began }
            }
        };
    }

    pub(super) fn outcome(&self, probe: Probe) -> Outcome {
        let Some(entry) = self.entries.get(&probe) else {
            return Outcome::NotKnown;
        };
        match &entry.state {
            State::Passed { at, took } => {
                let overdue_after = OVERDUE_MIN + *took * 2;
                let is_overdue = entry
                    .running_since
                    .is_some_and(|began| began.elapsed() >= overdue_after);
                if is_overdue || at.elapsed() >= VALIDITY {
                    Outcome::NotKnown
                } else {
                    Outcome::Passed
                }
            }
            State::Skipped => Outcome::Skipped,
            State::Failed(fault) => Outcome::Failed(fault.clone()),
            State::NoResult | State::Failing { .. } => Outcome::NotKnown,
        }
    }

    /// Returns the holder that [`Probe::Address`] is about.
    pub(super) fn address_holder(&self) -> Option<u64> {
        self.entries.get(&Probe::Address)?.holder
    }

    /// Returns the time since [`Probe::Address`] began to fail, or else since its running attempt began.
    pub(super) fn address_unreached_for(&self) -> Option<Duration> {
        let entry = self.entries.get(&Probe::Address)?;
        let since = entry.first_failure_at.or(entry.running_since)?;
        Some(since.elapsed())
    }

    /// Returns true if the last attempt to reach the present holder of the floating address has failed.
    pub(super) fn is_address_failing(&self) -> bool {
        self.entries
            .get(&Probe::Address)
            .is_some_and(Entry::is_failing)
    }

    /// Returns true if a voter's client port has been reached since [`Probe::Address`] began to fail. The firewalls then admit
    /// this node as a client, so the fault is that of the floating address.
    pub(super) fn is_admitted(&self) -> bool {
        let address_entry = self.entries.get(&Probe::Address);
        let Some(first_failure_at) = address_entry.and_then(|entry| entry.first_failure_at) else {
            return false;
        };
        self.entries
            .iter()
            .any(|(probe, entry)| match (probe, &entry.state) {
                (Probe::ClientPort(_), State::Passed { at, .. }) => *at >= first_failure_at,
                _ => false,
            })
    }

    /// Returns true if the last attempt of any probe has failed.
    pub(super) fn has_failing_probe(&self) -> bool {
        self.entries.values().any(Entry::is_failing)
    }

    /// Returns true while a request for the health status should wait: its attempts have not begun, or may end soon.
    pub(super) fn expects_results(&self) -> bool {
        let may_end_soon = |entry: &Entry| {
            entry
                .running_since
                .is_some_and(|began| began.elapsed() < USUAL_DURATION_MAX)
        };
        self.is_requested || self.entries.values().any(may_end_soon)
    }
}

impl Entry {
    /// Sets the holder of the floating address. A new one resets the result.
    fn set_holder(&mut self, holder: Option<u64>) {
        if self.holder != holder {
            self.holder = holder;
            self.ended_at = None;
            self.state = State::NoResult;
        }
    }

    const fn is_failing(&self) -> bool {
        matches!(self.state, State::Failing { .. } | State::Failed(_))
    }

    /// Returns true if the next attempt should begin now. `is_requested` is true if a health status waits for it.
    fn is_due(&self, task: &Task, is_requested: bool) -> bool {
        let interval = match self.state {
            // Confirm or clear a first failure quickly, even if nobody asks any longer.
            State::Failing { .. } => RETRY_INTERVAL,
            _ if !is_requested && !task.is_periodic => return false,
            State::NoResult => RETRY_INTERVAL,
            State::Failed(_) if is_requested => RETRY_INTERVAL,
            State::Failed(_) => SHORT_INTERVAL,
            _ if is_requested => SHORT_INTERVAL,
            // A client port is probed periodically only while the floating address fails, and that alarm waits for the result.
            _ if matches!(task.probe, Probe::ClientPort(_)) => SHORT_INTERVAL,
            _ => INTERVAL,
        };
        self.running_since.is_none() && self.ended_at.is_none_or(|at| at.elapsed() >= interval)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn task(probe: Probe, holder: Option<u64>) -> Task {
        Task {
            probe,
            holder,
            is_periodic: probe != Probe::Disk,
        }
    }

    fn refused() -> Fault {
        Fault::Error("refused".into())
    }

    /// Polls ten times a second, and returns the number of attempts, each of which ends at once with `attempt`.
    async fn run(
        scheduler: &mut Scheduler,
        task: Task,
        seconds: u32,
        asks: bool,
        attempt: &Attempt,
    ) -> usize {
        let mut count = 0;
        for _ in 0..seconds * 10 {
            scheduler.is_requested = asks;
            for due in scheduler.begin(vec![task]) {
                scheduler.end(due, attempt.clone());
                count += 1;
            }
            advance(SECOND / 10).await;
        }
        count
    }

    #[tokio::test(start_paused = true)]
    async fn attempts_have_a_bounded_rate_and_the_disk_is_only_probed_on_request() {
        let disk = task(Probe::Disk, None);
        let peer = task(Probe::Peer(2), None);
        let failed = Attempt::Failed(refused());
        for (task, asks, attempt, expected) in [
            (disk, false, &Attempt::Passed, 0),
            (disk, true, &Attempt::Passed, 12),
            (peer, false, &Attempt::Passed, 5),
            (peer, true, &Attempt::Passed, 12),
            (peer, false, &failed, 26),
            (peer, true, &failed, 200),
        ] {
            let count = run(&mut Scheduler::default(), task, 60, asks, attempt).await;
            assert_eq!(count, expected, "{task:?}, {asks}, {attempt:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_failure_counts_once_it_has_lasted_and_ends_with_the_first_success() {
        let mut scheduler = Scheduler::default();
        let peer = task(Probe::Peer(2), None);
        let failed = Attempt::Failed(refused());
        assert_eq!(scheduler.outcome(peer.probe), Outcome::NotKnown);
        for (seconds, attempt, expected) in [
            (5, &Attempt::Passed, Outcome::Passed),
            (3, &failed, Outcome::NotKnown),
            (1, &Attempt::Passed, Outcome::Passed),
            (10, &failed, Outcome::Failed(refused())),
            (1, &Attempt::Passed, Outcome::Passed),
            (6, &Attempt::Inconclusive, Outcome::NotKnown),
        ] {
            run(&mut scheduler, peer, seconds, true, attempt).await;
            assert_eq!(scheduler.outcome(peer.probe), expected, "{attempt:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_success_expires_with_age_or_when_the_next_attempt_is_overdue() {
        let mut scheduler = Scheduler::default();
        let disk = task(Probe::Disk, None);
        let attempt = async |scheduler: &mut Scheduler, seconds| {
            advance(SHORT_INTERVAL).await;
            scheduler.is_requested = true;
            assert_eq!(scheduler.begin(vec![disk]).len(), 1);
            advance((SECOND * seconds).saturating_sub(SECOND / 100)).await;
            let meanwhile = scheduler.outcome(disk.probe);
            scheduler.end(disk, Attempt::Passed);
            meanwhile
        };
        assert_eq!(attempt(&mut scheduler, 0).await, Outcome::NotKnown);
        assert_eq!(attempt(&mut scheduler, 0).await, Outcome::Passed);
        assert_eq!(attempt(&mut scheduler, 1).await, Outcome::NotKnown);
        assert_eq!(
            attempt(&mut scheduler, 2).await,
            Outcome::Passed,
            "a slow disk"
        );
        advance(VALIDITY).await;
        assert_eq!(scheduler.outcome(disk.probe), Outcome::NotKnown);
        assert_eq!(attempt(&mut scheduler, 1).await, Outcome::NotKnown);
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_holder_resets_the_outcome_but_not_the_time_of_the_first_failure() {
        let mut scheduler = Scheduler::default();
        let [first, second] = [1, 2].map(|id| task(Probe::Address, Some(id)));
        run(
            &mut scheduler,
            first,
            10,
            false,
            &Attempt::Failed(refused()),
        )
        .await;
        assert_eq!(
            scheduler.outcome(Probe::Address),
            Outcome::Failed(refused())
        );
        advance(SHORT_INTERVAL).await;
        assert_eq!(scheduler.begin(vec![first]).len(), 1);
        assert!(scheduler.begin(vec![second]).is_empty(), "one at a time");
        scheduler.end(first, Attempt::Passed);
        assert_eq!(scheduler.outcome(Probe::Address), Outcome::NotKnown);
        assert_eq!(scheduler.address_holder(), Some(2));
        assert_eq!(scheduler.address_unreached_for(), Some(SECOND * 15));
        assert_eq!(scheduler.begin(vec![second]).len(), 1);
        scheduler.end(second, Attempt::Passed);
        assert_eq!(scheduler.address_holder(), Some(2));
        assert_eq!(scheduler.address_unreached_for(), None);
    }
}
