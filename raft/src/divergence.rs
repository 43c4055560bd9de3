//! Notices that this node has applied an entry which its leader's log does not have.
//!
//! Raft rules that out, unless a majority has forgotten entries, as when its machines are restored from earlier copies. openraft
//! takes each entry up to the applied index for the leader's, so the node would answer from a state that no longer changes.
//! Instead it takes no more part until it is restarted. Its data may be the newest copy, and stays as it is.

use std::cmp::Ordering;
use std::sync::Arc;

use tokio::sync::SetOnce;

use crate::types::LogId;

/// The reason for operators, once this node has diverged. Cheap to clone; all clones are the same one.
#[derive(Debug, Clone, Default)]
pub(crate) struct Divergence(pub(crate) Arc<SetOnce<String>>);

impl Divergence {
    /// Fails with the reason if this node has diverged.
    pub(crate) fn check(&self) -> Result<(), String> {
        self.0.get().cloned().map_or(Ok(()), Err)
    }

    /// Records that the log of node `leader` lacks the entry at the index `applied`.
    pub(crate) fn record(&self, applied: u64, leader: u64) {
        let reason = format!(
            "this node has diverged: it has applied log entry {applied}, which the log of its leader, node {leader}, does not \
             have. The other nodes were probably restored from earlier copies. This node serves no clients, and keeps its names, \
             which may be the newest. Save them with `nsctl snapshot save --stale` at this node, and see \"All machines were restored\" \
             in docs/guides/lost-nodes.md"
        );
        if self.0.set(reason.clone()).is_ok() {
            tracing::error!("{reason}");
        }
    }
}

/// Returns true if no log can have both entries. Within one log, the leader ids never decrease.
pub(crate) fn conflict(one: &LogId, other: &LogId) -> bool {
    let leaders = one.leader_id.cmp(&other.leader_id);
    leaders != Ordering::Equal && leaders != one.index.cmp(&other.index)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::log_id;

    #[test]
    fn entries_conflict_if_their_leaders_and_indexes_are_in_another_order() {
        let applied = log_id(2, 2, 66);
        for (term, node, expected) in [
            (1, 3, [false, true, true]),
            (2, 2, [false, false, false]),
            (2, 3, [true, true, false]),
            (3, 1, [true, true, false]),
        ] {
            let found = [65, 66, 67].map(|index| conflict(&applied, &log_id(term, node, index)));
            assert_eq!(found, expected, "{term}, {node}");
        }
    }
}
