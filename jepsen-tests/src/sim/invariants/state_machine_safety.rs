//! State machine safety: if a node has applied an entry at an index, no node applies another one there.

use std::collections::BTreeMap;

use hearth_raft::inspect::LogId;
use hearth_storage::Summary;

use super::{DiskId, LogEntry, Violation, term};

pub(super) const NAME: &str = "state machine safety";

/// The entry that was applied at each index, and the state that followed.
#[derive(Debug, Default)]
pub(super) struct StateMachineSafety {
    entries: BTreeMap<u64, (DiskId, LogEntry)>,
    states: BTreeMap<u64, (DiskId, LogId, Summary)>,
    pub(super) check_count: u64,
}

impl StateMachineSafety {
    /// Returns the id of the entry that was applied at `index`.
    pub(super) fn entry(&self, index: u64) -> Option<LogId> {
        self.entries.get(&index).map(|(_, entry)| entry.id)
    }

    /// Checks an entry that the node on `disk` has applied.
    pub(super) fn applied(&mut self, disk: DiskId, entry: &LogEntry) -> Result<(), Violation> {
        self.check_count += 1;
        let known = self.entries.entry(entry.id.index);
        let (first, other) = known.or_insert_with(|| (disk, entry.clone()));
        if other == entry {
            return Ok(());
        }
        Err(violation((*first, disk), other.id, entry.id))
    }

    /// Checks the state of the node on `disk` after entry `last`, which may come from a snapshot.
    pub(super) fn reached(
        &mut self,
        disk: DiskId,
        last: LogId,
        summary: &Summary,
    ) -> Result<(), Violation> {
        self.check_count += 1;
        let known = self.states.entry(last.index);
        let (first, other, state) = *known.or_insert((disk, last, *summary));
        if other != last {
            return Err(violation((first, disk), other, last));
        }
        if state == *summary {
            return Ok(());
        }
        Err(Violation {
            invariant: NAME,
            nodes: (first, disk),
            reason: format!(
                "different states after index {}, {}: {state:?} and {summary:?}",
                last.index,
                term(last.leader)
            ),
        })
    }
}

fn violation(nodes: (DiskId, DiskId), one: LogId, other: LogId) -> Violation {
    Violation {
        invariant: NAME,
        nodes,
        reason: format!(
            "different entries applied at index {}, of {} and of {}",
            one.index,
            term(one.leader),
            term(other.leader)
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{ONE, TWO, entry};
    use super::*;

    #[test]
    fn another_entry_at_an_applied_index_is_a_violation() {
        let mut safety = StateMachineSafety::default();
        assert_eq!(safety.applied(ONE, &entry(2, 5)), Ok(()));
        assert_eq!(safety.applied(TWO, &entry(2, 5)), Ok(()));
        let violation = safety.applied(TWO, &entry(3, 5)).unwrap_err();
        assert_eq!(violation.nodes, (ONE, TWO));
        assert!(violation.reason.contains("index 5"), "{violation}");
        let other = LogEntry {
            digest: 8,
            ..entry(2, 5)
        };
        assert!(safety.applied(TWO, &other).is_err());
    }

    #[test]
    fn another_state_after_the_same_entry_is_a_violation() {
        let mut safety = StateMachineSafety::default();
        let last = entry(2, 5).id;
        let (empty, full) = (
            Summary::default(),
            Summary {
                entry_count: 1,
                ..Summary::default()
            },
        );
        assert_eq!(safety.reached(ONE, last, &empty), Ok(()));
        assert_eq!(safety.reached(TWO, last, &empty), Ok(()));
        assert!(safety.reached(TWO, last, &full).is_err());
        let snapshot_of_another_history = safety.reached(TWO, entry(3, 5).id, &empty);
        assert!(snapshot_of_another_history.is_err());
    }
}
