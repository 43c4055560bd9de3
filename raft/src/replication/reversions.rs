//! Notices members that have lost log entries which they had confirmed as durable.
//!
//! That happens to a data directory that is put back from a copy, to a virtual machine that is rolled back, and on a disk
//! that does not keep what it has synced. The leader sends the entries again, at once: until the member has them, it
//! could help to elect a leader that lacks them. But a voter that forgets can lose acknowledged writes, so it is an alarm.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The time for which the alarm lasts, unless the member is removed.
const ALARM_DURATION: Duration = Duration::from_secs(10 * 60);

/// What the members have confirmed to this node as their leader. Cheap to clone; all clones are the same one.
#[derive(Debug, Clone, Default)]
pub(crate) struct Reversions(Arc<Mutex<BTreeMap<u64, Follower>>>);

#[derive(Debug, Default)]
struct Follower {
    /// The term, and the index up to which the member has confirmed entries in it.
    confirmed: Option<(u64, u64)>,
    /// The index up to which confirmed entries are committed. No leader replaces them.
    kept: Option<u64>,
    /// The entry that it lost, and when that was noticed.
    lost: Option<(u64, Instant)>,
}

impl Reversions {
    /// Returns the index up to which member `id` must have all entries, before a request to append. `committed` is the
    /// leader's commit index in `term`.
    pub(crate) fn must_have(&self, id: u64, term: u64, committed: Option<u64>) -> Option<u64> {
        let mut followers = self.0.lock();
        let follower = followers.get_mut(&id)?;
        let confirmed = follower.confirmed.filter(|&(of, _)| of == term);
        let confirmed = confirmed.map(|(_, index)| index);
        follower.kept = follower.kept.max(confirmed.min(committed));
        follower.kept.max(confirmed)
    }

    /// Records that member `id` has synced the entries up to `index`, which the leader of `term` sent.
    pub(crate) fn confirmed(&self, id: u64, term: u64, index: u64) {
        let mut followers = self.0.lock();
        let follower = followers.entry(id).or_default();
        follower.confirmed = follower.confirmed.max(Some((term, index)));
    }

    /// Records that member `id` lacks the entry `index`, which it must have.
    pub(crate) fn lost(&self, id: u64, index: u64) {
        let lost = Follower {
            lost: Some((index, Instant::now())),
            ..Follower::default()
        };
        let before = self.0.lock().insert(id, lost);
        if before.is_some_and(|it| it.confirmed.is_some()) {
            tracing::error!("{}", alarm(id, index));
        }
    }

    /// Forgets the nodes that are no members any more.
    pub(crate) fn keep(&self, is_member: impl Fn(u64) -> bool) {
        self.0.lock().retain(|&id, _| is_member(id));
    }

    /// Returns the alarms about those members that vote.
    pub(crate) fn alarms(&self, votes: impl Fn(u64) -> bool) -> Vec<String> {
        let followers = self.0.lock();
        let lost = followers.iter().filter_map(|(&id, follower)| {
            let (index, at) = follower.lost?;
            (at.elapsed() < ALARM_DURATION && votes(id)).then(|| alarm(id, index))
        });
        lost.collect()
    }
}

fn alarm(id: u64, index: u64) -> String {
    format!(
        "node {id} has gone back in time: it has lost log entry {index}, which it had confirmed, and is sent its entries \
         again. Its data directory is an earlier copy, or its disk does not keep what it has synced. Replace it: nsctl \
         cluster remove {id}, empty its data directory, and start it with --join. Otherwise this alarm ends after {} \
         minutes",
        ALARM_DURATION.as_secs() / 60
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_was_committed_must_outlast_a_term() {
        let reversions = Reversions::default();
        assert_eq!(reversions.must_have(2, 1, Some(5)), None);
        reversions.confirmed(2, 1, 9);
        assert_eq!(reversions.must_have(2, 1, Some(7)), Some(9));
        assert_eq!(reversions.must_have(2, 3, Some(20)), Some(7));
    }

    #[tokio::test(start_paused = true)]
    async fn the_alarm_is_for_voters_and_ends() {
        let reversions = Reversions::default();
        reversions.confirmed(2, 1, 9);
        reversions.lost(2, 9);
        assert_eq!(reversions.must_have(2, 1, Some(9)), None);
        assert!(reversions.alarms(|_| false).is_empty());
        assert_eq!(reversions.alarms(|_| true), [alarm(2, 9)]);
        tokio::time::advance(ALARM_DURATION).await;
        assert!(reversions.alarms(|_| true).is_empty());
    }
}
