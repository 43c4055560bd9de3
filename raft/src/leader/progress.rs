//! Whether a follower keeps up with what the leader commits.
//!
//! A follower under load is always a little behind the newest committed index. So it is measured against a target: an
//! index that was committed a moment ago, and is replaced only when it is applied. A leader whose window is full sends
//! further entries only once earlier ones are durable, so the time of a sync comes on top.

use std::time::Duration;

use tokio::time::Instant;

/// An index that the leader has called committed, and when it did.
#[derive(Debug, Clone, Copy)]
struct Commit {
    index: u64,
    at: Instant,
}

/// The progress of this node. See the module's documentation.
#[derive(Debug)]
pub(super) struct Progress {
    /// The longest time that this node may take to apply a committed index.
    lag_max: Duration,
    /// The time that its syncs take at present.
    pub(super) sync_duration: Duration,
    /// The target and the newest commit. `None` before the first append.
    commits: Option<[Commit; 2]>,
    /// The last moment at which one of them was known to be applied in time. A node that needs one snapshot after
    /// another applies each target, but none in time.
    kept_up: Option<Instant>,
}

impl Progress {
    pub(super) fn new(lag_max: Duration) -> Self {
        Self {
            lag_max,
            sync_duration: Duration::ZERO,
            commits: None,
            kept_up: None,
        }
    }

    /// Records an append: the leader has committed up to `committed`, and this node has applied up to `applied`.
    pub(super) fn heard(&mut self, committed: u64, applied: u64) {
        let at = Instant::now();
        self.note(applied, at);
        let commit = |index| Commit { index, at };
        self.commits = Some(match self.commits {
            Some([target, newest]) if at - newest.at <= self.lag_max => {
                let newest = commit(committed.max(newest.index));
                let is_reached = applied >= target.index;
                [if is_reached { newest } else { target }, newest]
            }
            // After a silence, the old target says nothing about what was committed meanwhile.
            _ => [commit(committed); 2],
        });
    }

    /// Returns true if this node lacks committed commands, and has not kept up for a while.
    pub(super) fn is_behind(&mut self, applied: u64) -> bool {
        let now = Instant::now();
        self.note(applied, now);
        self.commits
            .is_some_and(|[_, newest]| applied < newest.index)
            && self.kept_up.is_none_or(|at| now - at > self.allowance())
    }

    fn allowance(&self) -> Duration {
        self.lag_max + self.sync_duration
    }

    fn note(&mut self, applied: u64, now: Instant) {
        let is_in_time =
            |commit: &Commit| applied >= commit.index && now - commit.at <= self.allowance();
        if self.commits.iter().flatten().any(is_in_time) {
            self.kept_up = Some(now);
        }
    }
}
