//! Revisions as clients see them: [`hearth_raft::revision_base`] is added to the index of the log.
//!
//! Each registry counts in a range of its own. A revision of another one thus lies far in the future of this one, and its
//! reader gets a `reset`, without having to know that registries have an identity.

use std::time::Duration;

use hearth_raft::Replica;
use hearth_storage::{EventId, Revision, RevisionError};
use tokio::time::timeout;

/// Number of indexes before the first one that mean "from the beginning". `nsctl top` counts back from the latest
/// revision to show some earlier changes.
const LEAD_LEN: u64 = 1000;

/// Number of log entries by which no node lags behind another one.
const LAG_LEN_MAX: u64 = 1_000_000_000;

/// The longest time to wait until this node has a change that a client has seen on another one, and then until a majority
/// has confirmed that there is no such change.
const ARRIVAL_DURATION_MAX: Duration = Duration::from_secs(2);

/// Writes and reads the revisions of one registry.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Revisions {
    base: u64,
    /// The first half of the cluster id.
    run: u64,
}

impl crate::service::Service {
    /// Returns the revisions of this node's registry.
    pub(crate) fn revisions(&self) -> Revisions {
        Revisions::of(&self.replica)
    }
}

impl Revisions {
    /// Returns those of the registry of `replica`.
    pub(crate) fn of(replica: &Replica) -> Self {
        // It fails once the node has stopped, and so does every read of a revision.
        let cluster_id = replica.cluster_id().unwrap_or_default();
        let cluster_id = u128::from_str_radix(&cluster_id, 16).unwrap_or_default();
        Self {
            base: hearth_raft::revision_base(cluster_id),
            run: (cluster_id >> 64) as u64,
        }
    }

    /// Returns a text that is the same on all nodes of a registry, and another one for another registry.
    pub(crate) fn run(self) -> String {
        format!("{:016x}", self.run)
    }

    /// Returns the text of a revision.
    pub(crate) fn revision(self, revision: Revision) -> String {
        self.id(EventId::after_all_of(revision))
    }

    /// Returns the text of the id of an event.
    pub(crate) fn id(self, mut id: EventId) -> String {
        id.revision.index = id.revision.index.wrapping_add(self.base);
        id.to_string()
    }

    /// Reads the id of an event. `0.0` comes before all events of any registry.
    ///
    /// # Errors
    /// [`RevisionError`] if the text is no id.
    pub(crate) fn parse(self, text: &str) -> Result<EventId, RevisionError> {
        let mut id: EventId = text.parse()?;
        let index = id.revision.index;
        id.revision.index = match self.base.checked_sub(index) {
            Some(lead) if index == 0 || lead <= LEAD_LEN => 0,
            // What lies before the range wraps around into the far future.
            _ => index.wrapping_sub(self.base),
        };
        Ok(id)
    }
}

/// Returns true if this registry never had the change `id`, for whose successors a client would wait in vain.
pub(crate) async fn is_of_other_registry(replica: &Replica, id: EventId) -> bool {
    let index = id.revision.index;
    let mut applied = replica.applied_index();
    if index.saturating_sub(*applied.borrow()) > LAG_LEN_MAX {
        return true;
    }
    let arrival = async { applied.wait_for(|&applied| applied >= index).await.is_ok() };
    if timeout(ARRIVAL_DURATION_MAX, arrival).await.is_ok() {
        return false;
    }
    // After this, the node has all changes that the clients of any node had seen before.
    let is_current = replica.read_barrier(ARRIVAL_DURATION_MAX).await.is_ok();
    is_current && *replica.applied_index().borrow() < index
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revision_of_another_registry_lies_in_the_far_future() {
        let revisions = Revisions {
            base: 500_000_000_000,
            run: 0,
        };
        let index = |text| revisions.parse(text).unwrap().revision.index;
        assert_eq!(revisions.revision(Revision::new(7, 1)), "500000000007.1");
        assert_eq!(index("500000000007.1"), 7);
        assert_eq!((index("0.0"), index("499999999807.0")), (0, 0));
        for other in ["7.1", "400000000007.1", "600000000007.1:4"] {
            assert!(index(other) > LAG_LEN_MAX, "{other}");
            assert_eq!(revisions.id(revisions.parse(other).unwrap()), other);
        }
    }

    #[test]
    fn a_registry_of_an_earlier_release_keeps_its_revisions() {
        let revisions = Revisions::default();
        for text in ["0.0:0", "1.0", "81552.3", "81552.3:1"] {
            assert_eq!(revisions.parse(text), text.parse());
            assert_eq!(revisions.id(text.parse().unwrap()), text);
        }
    }
}
