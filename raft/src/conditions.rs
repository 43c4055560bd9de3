//! What is wrong with a node at present, and what the node can still do. `Reporter::conditions` finds the conditions.

use serde::{Deserialize, Serialize};

use self::Condition::{
    Behind, ClusterIdMismatch, CutOff, DiskFull, DiskHung, DiskNearlyFull, Diverged, Starting,
    Stopping,
};

/// A condition of a node. This is a wire format: a new variant goes at the end, and needs a new protocol version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition {
    /// It has applied an entry that its leader's log does not have.
    Diverged,
    /// It refuses writes, because another cluster has the same name and key.
    ClusterIdMismatch,
    /// Its syncs do not finish, or the probe of its disk fails.
    DiskHung,
    /// Its disk has no room for log entries.
    DiskFull,
    /// It has not caught up since its start.
    Starting,
    /// It has begun to stop.
    Stopping,
    /// It reaches no leader with a majority.
    CutOff,
    /// It lacks entries that were committed a while ago.
    Behind,
    /// Its disk has room only for removals.
    DiskNearlyFull,
}

/// The conditions of a node. A cause stands before its consequences.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Conditions(pub Vec<Condition>);

impl Conditions {
    /// Returns true if clients should be sent to the node. `allows_stale` is true if they accept its own copy.
    pub fn serves_clients(&self, allows_stale: bool) -> bool {
        self.0.iter().all(|condition| match condition {
            DiskFull | DiskNearlyFull => true,
            CutOff | Behind | DiskHung => allows_stale,
            Diverged | ClusterIdMismatch | Starting | Stopping => false,
        })
    }

    /// Returns true if the node can acknowledge any write, also as the leader.
    pub fn can_take_writes(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns true if the node cannot take writes for a fault of its own, so that it is no use to wait for it.
    pub fn needs_repair(&self) -> bool {
        self.has(&[Diverged, ClusterIdMismatch, DiskHung, DiskFull])
    }

    /// Returns true if the node has any of these conditions.
    pub fn has(&self, any: &[Condition]) -> bool {
        any.iter().any(|condition| self.0.contains(condition))
    }

    /// Returns those of the conditions that hold.
    pub(crate) fn of<const N: usize>(all: [(Condition, bool); N]) -> Self {
        Self(all.iter().filter(|it| it.1).map(|it| it.0).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_condition_keeps_its_byte_and_its_consequences() {
        for (byte, condition, linearizable, stale) in [
            (0, Diverged, false, false),
            (1, ClusterIdMismatch, false, false),
            (2, DiskHung, false, true),
            (3, DiskFull, true, true),
            (4, Starting, false, false),
            (5, Stopping, false, false),
            (6, CutOff, false, true),
            (7, Behind, false, true),
            (8, DiskNearlyFull, true, true),
        ] {
            let (one, mut bytes) = (Conditions(vec![condition]), Vec::new());
            crate::codec::encode_message(&one, &mut bytes);
            assert_eq!(bytes, [1, byte]);
            let serves = [false, true].map(|it| one.serves_clients(it));
            assert_eq!(serves, [linearizable, stale], "{condition:?}");
            assert!(!one.can_take_writes(), "{condition:?}");
        }
    }
}
