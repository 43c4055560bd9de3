//! When each probe is due, and what its attempts amount to.
//!
//! One failed attempt proves nothing on a busy machine or during a restart. It makes the outcome unknown, and the probe has
//! failed once its attempts have kept failing for [`CONFIRMATION`].

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// Time between two attempts of a probe that passes, while nobody asks.
const INTERVAL: Duration = Duration::from_secs(14);

/// The same while somebody asks, and the time between two attempts of a probe that has failed, while nobody does.
const SHORT_INTERVAL: Duration = Duration::from_secs(5);

/// The shortest time between two attempts of any probe.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_millis(300);

/// The time from the first failed attempt to the beginning of the one that confirms it.
const CONFIRMATION: Duration = Duration::from_secs(4);

/// The time for which a passed attempt counts.
pub(in crate::service) const VALIDITY: Duration = Duration::from_secs(20);

/// The time for which a request for the health status waits for attempts.
pub(super) const USUAL_DURATION_MAX: Duration = Duration::from_secs(1);

/// The time after which an attempt is overdue, besides twice the time of the last one that passed. It ends within that
/// wait, so that an attempt which hangs is not covered by the one before it.
const OVERDUE_MIN: Duration = Duration::from_millis(500);

/// What a voter tries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Probe {
    /// A write and a sync in its data directory.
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
    /// The holder of the floating address. What was tried with another holder is void.
    pub(super) holder: Option<u64>,
    /// True if it is also made while nobody asks.
    pub(super) is_periodic: bool,
}

/// The result of one attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Attempt {
    Passed,
    Failed(Fault),
    /// There is nothing to try, or the other node is too old to take part.
    Skipped,
    /// It tells nothing, because the other node has gone or the address has moved meanwhile.
    Inconclusive,
}

/// The reason why an attempt has failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::service) enum Fault {
    Error(String),
    /// Another machine than the expected one has answered.
    Stranger,
}

/// What the latest attempts amount to.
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
    pub(in crate::service) const fn works(&self) -> bool {
        matches!(self, Self::Passed | Self::Skipped)
    }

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
    pub(super) is_asked: bool,
    /// True once [`Probe::Address`] has passed.
    pub(super) has_reached_address: bool,
}

#[derive(Debug, Default)]
struct Entry {
    holder: Option<u64>,
    /// The beginning of the attempt that is under way.
    running: Option<Instant>,
    /// The end of the last attempt.
    ended: Option<Instant>,
    state: State,
    /// The beginning of the first failed attempt since the last one that passed, with whichever holder.
    doubted: Option<Instant>,
}

#[derive(Debug, Default)]
enum State {
    #[default]
    Untried,
    Passed {
        at: Instant,
        took: Duration,
    },
    Skipped,
    Failing {
        since: Instant,
    },
    Failed(Fault),
}

impl Scheduler {
    /// Begins those of `tasks` that are due, and returns them. Forgets all other probes.
    pub(super) fn begin(&mut self, tasks: Vec<Task>) -> Vec<Task> {
        let is_asked = std::mem::take(&mut self.is_asked);
        self.entries.retain(|probe, entry| {
            let outlasts_a_holder = *probe == Probe::Address;
            outlasts_a_holder
                || entry.running.is_some()
                || tasks.iter().any(|it| it.probe == *probe)
        });
        if let Some(entry) = self.entries.get_mut(&Probe::Address)
            && !tasks.iter().any(|it| it.probe == Probe::Address)
        {
            entry.follow(None);
        }
        let is_due = |task: &Task| {
            let entry = self.entries.entry(task.probe).or_default();
            entry.follow(task.holder);
            let is_due = entry.is_due(task, is_asked);
            if is_due {
                entry.running = Some(Instant::now());
            }
            is_due
        };
        tasks.into_iter().filter(is_due).collect()
    }

    /// Records the result of a task that has begun.
    pub(super) fn end(&mut self, task: Task, attempt: Attempt) {
        let (entry, now) = (self.entries.entry(task.probe).or_default(), Instant::now());
        let began = entry.running.take().unwrap_or(now);
        if entry.holder != task.holder {
            return;
        }
        entry.ended = Some(now);
        entry.state = match (attempt, &entry.state) {
            (Attempt::Inconclusive, _) => State::Untried,
            (Attempt::Skipped, _) => State::Skipped,
            (Attempt::Passed, _) => {
                entry.doubted = None;
                self.has_reached_address |= task.probe == Probe::Address;
                let took = now - began;
                State::Passed { at: now, took }
            }
            (Attempt::Failed(fault), State::Failed(_)) => State::Failed(fault),
            (Attempt::Failed(fault), &State::Failing { since }) => {
                match began - since >= CONFIRMATION {
                    true => State::Failed(fault),
                    false => State::Failing { since },
                }
            }
            (Attempt::Failed(_), _) => {
                entry.doubted.get_or_insert(began);
                State::Failing { since: began }
            }
        };
    }

    pub(super) fn outcome(&self, probe: Probe) -> Outcome {
        let Some(entry) = self.entries.get(&probe) else {
            return Outcome::NotKnown;
        };
        match &entry.state {
            State::Passed { at, took } => match entry.running {
                Some(began) if began.elapsed() >= OVERDUE_MIN + *took * 2 => Outcome::NotKnown,
                _ if at.elapsed() < VALIDITY => Outcome::Passed,
                _ => Outcome::NotKnown,
            },
            State::Skipped => Outcome::Skipped,
            State::Failed(fault) => Outcome::Failed(fault.clone()),
            _ => Outcome::NotKnown,
        }
    }

    /// Returns the holder that [`Probe::Address`] is about, and the time for which that probe has not passed.
    pub(super) fn address(&self) -> (Option<u64>, Option<Duration>) {
        let entry = self.entries.get(&Probe::Address);
        let doubted = entry.and_then(|it| it.doubted.or(it.running));
        (
            entry.and_then(|it| it.holder),
            doubted.map(|it| it.elapsed()),
        )
    }

    /// Returns true if an attempt at the present holder has failed, and none has passed since.
    pub(super) fn doubts_address(&self) -> bool {
        let entry = self.entries.get(&Probe::Address);
        entry.is_some_and(|it| matches!(it.state, State::Failing { .. } | State::Failed(_)))
    }

    /// Returns true if a voter's client port has been reached while the floating address was not.
    pub(super) fn is_admitted(&self) -> bool {
        let doubted = self.entries.get(&Probe::Address).and_then(|it| it.doubted);
        self.entries.iter().any(|(probe, entry)| {
            matches!((probe, &entry.state, doubted), (Probe::ClientPort(_), State::Passed { at, .. }, Some(since)) if *at >= since)
        })
    }

    /// Returns true if a probe needs a look before the next one is due.
    pub(super) fn is_unsettled(&self) -> bool {
        let is_open = |it: &Entry| matches!(it.state, State::Failing { .. } | State::Failed(_));
        self.entries.values().any(is_open)
    }

    /// Returns true while a request for the health status has reason to wait.
    pub(super) fn is_about_to_know(&self) -> bool {
        let is_young = |began: Instant| began.elapsed() < USUAL_DURATION_MAX;
        self.is_asked || (self.entries.values()).any(|it| it.running.is_some_and(is_young))
    }
}

impl Entry {
    fn follow(&mut self, holder: Option<u64>) {
        if std::mem::replace(&mut self.holder, holder) != holder {
            (self.ended, self.state) = (None, State::Untried);
        }
    }

    fn is_due(&self, task: &Task, is_asked: bool) -> bool {
        let pause = match (&self.state, is_asked, task.is_periodic) {
            (State::Failing { .. }, ..) => RETRY_INTERVAL,
            (_, false, false) => return false,
            (State::Untried, ..) | (State::Failed(_), true, _) => RETRY_INTERVAL,
            (State::Failed(_), ..) | (_, true, _) => SHORT_INTERVAL,
            // Such a probe is periodic only while it must tell whether the floating address is to blame.
            _ if matches!(task.probe, Probe::ClientPort(_)) => SHORT_INTERVAL,
            _ => INTERVAL,
        };
        self.running.is_none() && self.ended.is_none_or(|it| it.elapsed() >= pause)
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

    /// Looks ten times a second, and returns the number of attempts, each of which ends at once with `attempt`.
    async fn run(
        scheduler: &mut Scheduler,
        task: Task,
        seconds: u32,
        asks: bool,
        attempt: &Attempt,
    ) -> usize {
        let mut count = 0;
        for _ in 0..seconds * 10 {
            scheduler.is_asked = asks;
            for due in scheduler.begin(vec![task]) {
                scheduler.end(due, attempt.clone());
                count += 1;
            }
            advance(SECOND / 10).await;
        }
        count
    }

    #[tokio::test(start_paused = true)]
    async fn attempts_have_a_bounded_rate_and_the_disk_is_only_tried_on_request() {
        let (disk, peer) = (task(Probe::Disk, None), task(Probe::Peer(2), None));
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
        let (mut scheduler, peer) = (Scheduler::default(), task(Probe::Peer(2), None));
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
    async fn a_success_does_not_count_beside_an_overdue_attempt_or_when_it_is_old() {
        let (mut scheduler, disk) = (Scheduler::default(), task(Probe::Disk, None));
        let attempt = async |scheduler: &mut Scheduler, seconds| {
            advance(SHORT_INTERVAL).await;
            scheduler.is_asked = true;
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
    async fn a_new_holder_is_tried_anew_and_the_doubt_about_the_address_stays() {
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
        assert_eq!(scheduler.address(), (Some(2), Some(SECOND * 15)));
        assert_eq!(scheduler.begin(vec![second]).len(), 1);
        scheduler.end(second, Attempt::Passed);
        assert_eq!(scheduler.address(), (Some(2), None));
    }
}
