//! The deadlines of leases, on this node's monotonic clock.
//!
//! Every node knows which leases exist, but deadlines count only on the leader, and are never replicated. A leader
//! starts with the full time for each lease. That is never too little: an earlier leader has acknowledged a renewal only
//! if a majority followed it after the renewal was sent, so this one was elected later than that.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use hearth_storage::LeaseId;
use tokio::time::Instant;

use crate::types::{LeaderId, Standing};

/// The longest duration that is added to a moment: ten years.
const DURATION_MAX: Duration = Duration::from_secs(10 * 366 * 24 * 3600);

/// The leases of the applied state, and their deadlines.
#[derive(Debug, Default)]
pub(crate) struct Deadlines {
    leases: BTreeMap<LeaseId, Timer>,
    /// Each lease with its deadline, the earliest first.
    order: BTreeSet<(Instant, LeaseId)>,
    /// The leadership of this node for which the deadlines count.
    leader: Option<LeaderId>,
}

#[derive(Debug)]
struct Timer {
    duration: Duration,
    deadline: Instant,
    /// True once the expiry may have been proposed. It cannot be taken back within the leadership.
    is_expiring: bool,
}

impl Deadlines {
    /// Returns the number of leases.
    pub(crate) fn len(&self) -> usize {
        self.leases.len()
    }

    /// Returns true if the lease exists.
    pub(crate) fn has(&self, id: LeaseId) -> bool {
        self.leases.contains_key(&id)
    }

    /// Returns the leases with these ids, and their durations.
    pub(crate) fn among(&self, ids: RangeInclusive<LeaseId>) -> Vec<(LeaseId, Duration)> {
        let leases = self.leases.range(ids);
        leases.map(|(&id, timer)| (id, timer.duration)).collect()
    }

    /// Adds a lease with its full time, or removes it if it has no duration.
    pub(crate) fn set(&mut self, id: LeaseId, duration: Option<Duration>, now: Instant) {
        if let Some(timer) = self.leases.remove(&id) {
            self.order.remove(&(timer.deadline, id));
        }
        if let Some(duration) = duration.map(|duration| duration.min(DURATION_MAX)) {
            let timer = Timer {
                duration,
                deadline: now + duration,
                is_expiring: false,
            };
            self.order.insert((timer.deadline, id));
            self.leases.insert(id, timer);
        }
    }

    /// Replaces all leases by these, with their full time.
    pub(crate) fn replace(&mut self, leases: Vec<(LeaseId, Duration)>, now: Instant) {
        *self = Self::default();
        for (id, duration) in leases {
            self.set(id, Some(duration), now);
        }
    }

    /// Gives each lease its full time if `leader` is a new leadership of this node. Returns false if it is a past one.
    pub(crate) fn lead(&mut self, leader: LeaderId, now: Instant) -> bool {
        if self.leader < Some(leader) {
            self.leader = Some(leader);
            self.reorder(|timer| {
                timer.deadline = now + timer.duration;
                timer.is_expiring = false;
            });
        }
        self.leader == Some(leader)
    }

    /// Gives back the time of an outage, in which no renewal could be acknowledged. No lease gets more than its full time.
    pub(crate) fn extend(&mut self, outage: Duration, now: Instant) {
        self.reorder(|timer| {
            if !timer.is_expiring {
                timer.deadline = (timer.deadline + outage).min(now + timer.duration);
            }
        });
    }

    /// Returns the standing of a lease, after it got its full time if `renews`.
    pub(crate) fn ask(&mut self, id: LeaseId, renews: bool, now: Instant) -> Standing {
        let Some(timer) = self.leases.get_mut(&id) else {
            return Standing::Unknown;
        };
        if timer.is_expiring {
            return Standing::Expiring;
        }
        if renews {
            self.order.remove(&(timer.deadline, id));
            timer.deadline = timer.deadline.max(now + timer.duration);
            self.order.insert((timer.deadline, id));
        }
        Standing::Left(timer.deadline.saturating_duration_since(now))
    }

    /// Decides the expiry of up to `count_max` leases whose deadline is not after `upto`, and returns them. They are
    /// returned again until they are removed.
    pub(crate) fn expire(&mut self, upto: Instant, count_max: usize) -> Vec<LeaseId> {
        let due = self.order.iter().take_while(|(at, _)| *at <= upto);
        let ids: Vec<LeaseId> = due.take(count_max).map(|&(_, id)| id).collect();
        for id in &ids {
            if let Some(timer) = self.leases.get_mut(id) {
                timer.is_expiring = true;
            }
        }
        ids
    }

    /// Returns true if a deadline is not after `upto`.
    pub(crate) fn has_due(&self, upto: Instant) -> bool {
        self.order.first().is_some_and(|(at, _)| *at <= upto)
    }

    fn reorder(&mut self, change: impl FnMut(&mut Timer)) {
        self.leases.values_mut().for_each(change);
        let leases = self.leases.iter();
        self.order = leases.map(|(&id, timer)| (timer.deadline, id)).collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEN: Duration = Duration::from_secs(10);
    const A: LeaseId = LeaseId(1);
    const B: LeaseId = LeaseId(2);

    fn leader(term: u64) -> LeaderId {
        LeaderId { term, node_id: 1 }
    }

    /// Returns two leases of ten seconds, and a function from seconds since their grant to moments.
    fn granted() -> (Deadlines, impl Fn(u64) -> Instant) {
        let (mut deadlines, start) = (Deadlines::default(), Instant::now());
        assert!(deadlines.lead(leader(1), start));
        deadlines.set(A, Some(TEN), start);
        deadlines.set(B, Some(TEN), start);
        (deadlines, move |secs| start + Duration::from_secs(secs))
    }

    #[test]
    fn a_decided_expiry_stands_until_another_leadership_begins() {
        let (mut deadlines, at) = granted();
        assert_eq!(deadlines.ask(B, true, at(4)), Standing::Left(TEN));
        assert_eq!(deadlines.expire(at(9), 9), []);
        assert_eq!(deadlines.expire(at(10), 9), [A]);
        assert!(deadlines.lead(leader(1), at(11)));
        deadlines.extend(TEN, at(11));
        assert_eq!(deadlines.ask(A, true, at(11)), Standing::Expiring);
        assert_eq!(deadlines.expire(at(11), 9), [A]);

        assert!(deadlines.lead(leader(2), at(30)));
        assert!(!deadlines.lead(leader(1), at(31)));
        assert!(!deadlines.has_due(at(39)));
        assert_eq!(deadlines.ask(A, false, at(35)), Standing::Left(TEN / 2));
        deadlines.set(A, None, at(35));
        assert_eq!(deadlines.ask(A, true, at(35)), Standing::Unknown);
        assert_eq!(deadlines.expire(at(40), 9), [B]);
    }

    #[test]
    fn an_outage_does_not_count() {
        let (mut deadlines, at) = granted();
        // The outage lasts from second 5 to second 60, and a renewal comes before it is noticed.
        deadlines.ask(B, true, at(60));
        deadlines.extend(Duration::from_secs(55), at(60));
        assert_eq!(deadlines.ask(A, false, at(60)), Standing::Left(TEN / 2));
        assert_eq!(deadlines.ask(B, false, at(60)), Standing::Left(TEN));
    }
}
