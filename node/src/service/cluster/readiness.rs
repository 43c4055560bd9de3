//! Decides from this node's conditions and read mode whether clients should be sent to it, and watches its disk.

use std::time::Duration;

use hearth_raft::Condition::{self, DiskFull, DiskHung, DiskNearlyFull};
use hearth_raft::Conditions;

use super::health_status::serves_linearizable_reads;
use crate::config::ReadMode;
use crate::service::Service;

/// Poll interval of the conditions, and the timeout of the other members' reports.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

impl Service {
    /// Returns true if clients should be sent to this node, which has these conditions.
    pub(crate) fn serves_clients(&self, conditions: &Conditions) -> bool {
        conditions.serves_clients(self.read_mode() != ReadMode::Linearizable)
            && self.why_closed().is_none()
    }

    /// Returns the reason if this node serves only the cluster key. That is none of its conditions, which the other members
    /// count: it still votes, and a rollout of a protection must be able to restart them.
    pub(crate) fn why_closed(&self) -> Option<String> {
        self.gate.door.borrow().why_closed().map(str::to_owned)
    }

    /// Returns the conditions, but leaves a fault of the disk out if no voter is in a better state. Clients would otherwise
    /// be sent to no node at all.
    pub(crate) fn conditions_as_last_resort(&self) -> Conditions {
        let Conditions(mut conditions) = self.replica.conditions();
        let ignored_fault = *self.ignored_fault.lock();
        conditions.retain(|condition| Some(*condition) != ignored_fault);
        Conditions(conditions)
    }

    /// Asks the voters, and returns the fault that [`Self::conditions_as_last_resort`] is to leave out.
    async fn find_ignored_fault(&self) -> Option<Condition> {
        let Conditions(own_conditions) = self.replica.conditions();
        // The first condition is the cause of the others.
        let fault = *own_conditions.first()?;
        let is_leader = self.replica.known_leader() == Some(self.replica.node_id());
        let has_floating_address = self.floating.get().is_some();
        let is_better: fn(&Conditions) -> bool = match fault {
            // A leader needs no sync for a lookup, so it stays in service unless another voter is ready.
            DiskHung if is_leader => serves_linearizable_reads,
            // A node without space still answers lookups, so it attracts the address unless another voter takes writes.
            DiskFull | DiskNearlyFull if has_floating_address => Conditions::can_take_writes,
            _ => return None,
        };
        let (_, conditions_by_id) = self.replica.survey(POLL_INTERVAL).await.ok()?;
        let has_better_voter = self
            .voters()
            .iter()
            .filter_map(|voter| conditions_by_id.get(&voter.id))
            .any(is_better);
        (!has_better_voter).then_some(fault)
    }

    /// Logs when the disk fails and recovers, and keeps [`Self::conditions_as_last_resort`] up to date.
    pub(crate) async fn watch_disk(&self) -> ! {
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
            let ignored_fault = self.find_ignored_fault().await;
            *self.ignored_fault.lock() = ignored_fault;
        }
    }
}
