//! What follows from this node's conditions, given its read mode.

use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hearth_raft::{Condition, Conditions};

use crate::config::ReadMode;
use crate::service::Service;

/// Poll interval of the conditions, and the timeout of the other members' reports.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

impl Service {
    /// Returns true if clients should be sent to this node, which has these conditions.
    pub(crate) fn serves_clients(&self, conditions: &Conditions) -> bool {
        conditions.serves_clients(self.read_mode() != ReadMode::Linearizable)
    }

    /// Returns true if this node serves clients, or if they have no other: a leader needs no sync for a lookup.
    pub(crate) fn answers_broadcasts(&self) -> bool {
        let mut conditions = self.replica.conditions();
        if self.is_last_resort.load(Ordering::Relaxed) {
            conditions.0.retain(|it| *it != Condition::DiskHung);
        }
        self.serves_clients(&conditions)
    }

    /// Logs when the disk fails and recovers, and finds out meanwhile whether this leader is the last resort of clients.
    pub(crate) async fn watch_disk(&self) -> Infallible {
        let (replica, mut had_failed) = (&self.replica, false);
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let fault = self.disk_fault();
            match (&fault, had_failed) {
                (Some(reason), false) => tracing::error!(
                    fix = "check the disk of the data directory, and the kernel's log",
                    "this node cannot acknowledge writes: {reason}"
                ),
                (None, true) => tracing::warn!("the disk of this node works again"),
                _ => {}
            }
            had_failed = fault.is_some();
            let mut is_last = had_failed && replica.known_leader() == Some(replica.node_id());
            if is_last && let Ok(status) = replica.cluster_status(POLL_INTERVAL).await {
                let voters = status.members.into_iter().filter(|it| it.member.voter);
                is_last = !voters.filter_map(|it| it.report).any(|it| it.ready);
            }
            self.is_last_resort.store(is_last, Ordering::Relaxed);
        }
    }
}
