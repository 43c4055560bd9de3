//! What follows from this node's conditions, given its read mode.

use std::convert::Infallible;
use std::time::Duration;

use hearth_raft::Condition::{self, DiskFull, DiskHung, DiskNearlyFull};
use hearth_raft::Conditions;

use crate::config::ReadMode;
use crate::service::Service;

/// Poll interval of the conditions, and the timeout of the other members' reports.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

impl Service {
    /// Returns true if clients should be sent to this node, which has these conditions.
    pub(crate) fn serves_clients(&self, conditions: &Conditions) -> bool {
        conditions.serves_clients(self.read_mode() != ReadMode::Linearizable)
    }

    /// Returns the conditions, without a fault of the disk if clients have no better node than this one.
    pub(crate) fn conditions_as_last_resort(&self) -> Conditions {
        let (mut conditions, excused) = (self.replica.conditions(), *self.excused.lock());
        conditions.0.retain(|it| Some(*it) != excused);
        conditions
    }

    /// Finds that fault. A leader needs no sync for a lookup, and a node without space is better for the floating address
    /// than one that serves nothing.
    async fn find_excused(&self) -> Option<Condition> {
        let (replica, fault) = (&self.replica, *self.replica.conditions().0.first()?);
        let is_better: fn(&Conditions) -> bool = match fault {
            DiskHung if replica.known_leader()? == replica.node_id() => {
                |it| it.serves_clients(false)
            }
            DiskFull | DiskNearlyFull if self.floating.get().is_some() => {
                Conditions::can_take_writes
            }
            _ => return None,
        };
        let (_, all) = replica.survey(POLL_INTERVAL).await.ok()?;
        let mut voters = self.voters().into_iter().filter_map(|it| all.get(&it.id));
        (!voters.any(is_better)).then_some(fault)
    }

    /// Logs when the disk fails and recovers, and keeps [`Self::conditions_as_last_resort`] up to date.
    pub(crate) async fn watch_disk(&self) -> Infallible {
        let mut had_failed = false;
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
            let excused = self.find_excused().await;
            *self.excused.lock() = excused;
        }
    }
}
