//! The recent rounds, which tell how long an entry has existed. A name that is registered again is another entry.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use hearth_storage::Revision;

/// The time of each recent round, oldest first, and the registry's latest revision at that time.
#[derive(Debug, Default)]
pub(super) struct Rounds(VecDeque<(Instant, Revision)>);

impl Rounds {
    /// Returns the time since the last round.
    pub(super) fn gap(&self, now: Instant) -> Duration {
        let last = self.0.back();
        last.map_or(Duration::ZERO, |(time, _)| now.duration_since(*time))
    }

    /// Adds a round. Of those that are older than `age_max`, only the latest is kept.
    pub(super) fn add(&mut self, now: Instant, latest: Revision, age_max: Duration) {
        self.0.push_back((now, latest));
        let is_old = |(time, _): &(Instant, _)| now.duration_since(*time) >= age_max;
        while self.0.get(1).is_some_and(is_old) {
            self.0.pop_front();
        }
    }

    /// Returns the time of the first round in which the entry with `revision` existed.
    pub(super) fn first_with(&self, revision: Revision) -> Option<Instant> {
        let position = self.0.partition_point(|(_, latest)| *latest < revision);
        self.0.get(position).map(|(time, _)| *time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_as_old_as_the_first_round_that_had_it() {
        let (mut rounds, start) = (Rounds::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        for (seconds, index) in [(0, 1), (3, 5), (6, 5), (9, 8), (12, 9)] {
            rounds.add(at(seconds), Revision::new(index, 0), Duration::from_secs(8));
        }
        assert_eq!(rounds.gap(at(14)), Duration::from_secs(2));
        for (index, first) in [(1, Some(3)), (5, Some(3)), (6, Some(9)), (10, None)] {
            assert_eq!(rounds.first_with(Revision::new(index, 0)), first.map(at));
        }
    }
}
