//! The fence of a node beside a second registry ([`crate::bootstrap`] decides when it stands).

use hearth_storage::{Command, LeaseCommand};
use tokio::sync::watch;

use crate::types::Proposal;

/// Keeps a leader from proposing changes and from renewing leases, whichever node asks. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Fence(pub(crate) watch::Receiver<Option<String>>);

impl Fence {
    /// Checks that the fence is down.
    ///
    /// # Errors
    /// The reason for the fence, for operators.
    pub(crate) fn check(&self) -> Result<(), String> {
        self.0.borrow().clone().map_or(Ok(()), Err)
    }

    /// Checks that `proposal` may pass. Sessions and rules do, so that nodes can start, and so do expiries: a holder
    /// that cannot renew must not be found here.
    ///
    /// # Errors
    /// The reason for the fence, for operators.
    pub(crate) fn admits(&self, proposal: &Proposal) -> Result<(), String> {
        let passes = |command: &Command| {
            matches!(
                command,
                Command::UseRules { .. } | Command::Lease(LeaseCommand::Expire { .. })
            )
        };
        match proposal {
            Proposal::Commands(list) if !list.iter().all(|it| passes(&it.command)) => self.check(),
            _ => Ok(()),
        }
    }
}
