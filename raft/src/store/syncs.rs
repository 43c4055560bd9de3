//! The syncs of the log: how long they took, and for how long one has been under way.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use hearth_storage::Durations;

use crate::time::Moment;

/// The writes that wait for a sync, and the times of the appends that have had theirs.
#[derive(Debug, Default)]
pub(crate) struct Syncs {
    /// The times from an append until it was durable.
    pub(crate) durations: Durations,
    waiting_count: AtomicU64,
    /// The end of the last sync, or a later write that was the first to wait.
    progress: Moment,
    /// The last of the durations, in milliseconds.
    last_millis: AtomicU64,
}

impl Syncs {
    /// Records a write that waits for a sync.
    pub(super) fn begin(&self) {
        if self.waiting_count.load(Ordering::Acquire) == 0 {
            self.progress.set();
        }
        self.waiting_count.fetch_add(1, Ordering::AcqRel);
    }

    /// Records that a write is durable.
    pub(super) fn end(&self) {
        self.progress.set();
        self.waiting_count.fetch_sub(1, Ordering::AcqRel);
    }

    /// Records that an append is durable after `duration`.
    pub(super) fn add(&self, duration: Duration) {
        self.durations.add(duration);
        let millis = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        self.last_millis.store(millis, Ordering::Relaxed);
        self.end();
    }

    /// Returns the time that the last append has taken, or the present wait if that is longer.
    pub(crate) fn present_duration(&self) -> Duration {
        Duration::from_millis(self.last_millis.load(Ordering::Relaxed)).max(self.stall())
    }

    /// Returns the time for which writes have waited without any of them becoming durable.
    pub(crate) fn stall(&self) -> Duration {
        match self.waiting_count.load(Ordering::Acquire) {
            0 => Duration::ZERO,
            _ => self.progress.age().unwrap_or_default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_wait_without_progress_is_a_stall() {
        let (syncs, second) = (Syncs::default(), Duration::from_secs(1));
        let mut seen = Vec::new();
        for step in "-bb-ebee-b".chars() {
            match step {
                'b' => syncs.begin(),
                'e' => syncs.end(),
                _ => {}
            }
            tokio::time::advance(second).await;
            seen.push(syncs.stall().as_secs());
        }
        assert_eq!(seen, [0, 1, 2, 3, 1, 2, 1, 0, 0, 1]);
    }
}
