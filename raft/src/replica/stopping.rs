//! What a stopping node need not wait for. When all nodes are stopped at once, the last one has writes under way that no
//! majority will ever confirm.

use std::time::Duration;

use futures::future::join_all;

use super::Replica;

/// The pause before each question to the other nodes. Most stops are over before the first one.
const ASK_INTERVAL: Duration = Duration::from_millis(200);
/// The longest time that another node may take to answer. One that has exited fails at once.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);
/// Number of questions in a row that a majority must fail to answer.
const FAILURE_COUNT: usize = 3;

impl Replica {
    /// Resolves when half of the voters or more no longer answer. Asks all voters several times a second, so it is meant
    /// for the short time in which a node stops. Pending forever on a node alone.
    pub async fn majority_lost(&self) {
        if self.shared.is_alone {
            return std::future::pending().await;
        }
        let mut failure_count = 0;
        while failure_count < FAILURE_COUNT {
            tokio::time::sleep(ASK_INTERVAL).await;
            let Ok(members) = self.members() else {
                return;
            };
            let voters = members.iter().filter(|it| it.voter);
            let reports = join_all(voters.map(|it| self.member_report(it.id, ASK_TIMEOUT))).await;
            failure_count = match reports.iter().flatten().count() * 2 > reports.len() {
                true => 0,
                false => failure_count + 1,
            };
        }
    }

    /// Gives up the writes under way, so that [`Self::shutdown`] does not wait for them, and accepts no more. They fail by
    /// the end of the shutdown; the outcome of those that were proposed is unknown.
    pub fn abandon_writes(&self) {
        if let Some((_, running)) = &*self.shared.running.lock() {
            running.batcher.abort();
        }
    }
}
