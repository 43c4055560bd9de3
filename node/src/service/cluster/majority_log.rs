//! Logs when this node loses its majority, and when the majority is back.

use std::time::Duration;

use hearth_raft::{Condition, Conditions};
use tokio::time::{Instant, sleep};

use crate::service::Service;

/// Poll interval of the node's conditions.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Number of polls in a row at which the node must be cut off. An election is over sooner. Polls are counted instead of
/// seconds, so that a process that was paused has time to hear from its leader.
const CUT_OFF_POLL_COUNT_MIN: u32 = 5;

/// The shortest time between two lines about a loss. It bounds the log while the network flaps.
const LOSS_INTERVAL_MIN: Duration = Duration::from_secs(60);

/// Faults of the node itself that also cut it off. They have their own messages, and neither the other voters nor the
/// network are to blame.
const OWN_FAULTS: [Condition; 3] = [
    Condition::Diverged,
    Condition::ClusterIdMismatch,
    Condition::DiskHung,
];

/// A change that gets a line in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Change {
    Lost,
    Back,
}

/// Debounces the condition [`Condition::CutOff`].
#[derive(Debug, Default)]
struct MajorityLog {
    /// Number of the latest polls at which the node was cut off.
    cut_off_poll_count: u32,
    /// True if the last line was about a loss.
    is_loss_logged: bool,
    last_loss_logged_at: Option<Instant>,
}

impl MajorityLog {
    /// Records a poll, and returns the change to log now.
    fn record(&mut self, conditions: &Conditions) -> Option<Change> {
        if conditions.has(&OWN_FAULTS) {
            self.cut_off_poll_count = 0;
            return None;
        }
        if !conditions.has(&[Condition::CutOff]) {
            self.cut_off_poll_count = 0;
            let was_loss_logged = std::mem::take(&mut self.is_loss_logged);
            return was_loss_logged.then_some(Change::Back);
        }
        self.cut_off_poll_count = self.cut_off_poll_count.saturating_add(1);
        let has_lasted = self.cut_off_poll_count >= CUT_OFF_POLL_COUNT_MIN;
        let is_rate_limited = self
            .last_loss_logged_at
            .is_some_and(|at| at.elapsed() < LOSS_INTERVAL_MIN);
        if self.is_loss_logged || !has_lasted || is_rate_limited {
            return None;
        }
        self.is_loss_logged = true;
        self.last_loss_logged_at = Some(Instant::now());
        Some(Change::Lost)
    }
}

impl Service {
    /// Logs each lasting loss of the majority, and its end.
    pub(crate) async fn watch_majority(&self) -> ! {
        let mut log = MajorityLog::default();
        loop {
            sleep(POLL_INTERVAL).await;
            match log.record(&self.replica.conditions()) {
                Some(Change::Lost) => tracing::warn!(
                    fix = "start the voters that are down, or repair the network; `nsctl cluster status` names them",
                    "this node has lost its majority, and takes no writes"
                ),
                Some(Change::Back) => tracing::warn!("the majority is back"),
                None => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Change::{Back, Lost};
    use super::*;

    /// Polls once for each letter, of which `x` means cut off, and `d` that the node has also diverged. Returns
    /// the changes with the numbers of their polls.
    async fn changes(polls: &str) -> Vec<(usize, Change)> {
        let mut log = MajorityLog::default();
        let mut changes = Vec::new();
        for (number, letter) in polls.chars().enumerate() {
            let conditions = match letter {
                'x' => vec![Condition::CutOff],
                'd' => vec![Condition::Diverged, Condition::CutOff],
                _ => Vec::new(),
            };
            if let Some(change) = log.record(&Conditions(conditions)) {
                changes.push((number, change));
            }
            tokio::time::advance(POLL_INTERVAL).await;
        }
        changes
    }

    #[tokio::test(start_paused = true)]
    async fn elections_are_not_logged_as_a_loss_of_the_majority() {
        assert_eq!(changes("-xxxx-xxxx-xx-").await, []);
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_loss_of_the_majority_gets_one_line_and_so_does_its_end() {
        let polls = "x".repeat(200) + "---";
        assert_eq!(changes(&polls).await, [(4, Lost), (200, Back)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_fault_of_the_node_itself_is_logged_neither_as_a_loss_nor_as_its_end() {
        assert_eq!(changes("xxdddddddddx-").await, []);
        assert_eq!(changes("xxxxxddd").await, [(4, Lost)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_flapping_majority_gets_two_lines_a_minute_and_a_loss_that_stays_is_logged() {
        let polls = "xxxxx-".repeat(12) + &"x".repeat(100);
        let expected = [(4, Lost), (5, Back), (64, Lost), (65, Back), (124, Lost)];
        assert_eq!(changes(&polls).await, expected);
    }
}
