//! Lets one node campaign at a time, where syncs or the network are slow.
//!
//! A candidate asks for votes only after it has synced its own. A second one that starts meanwhile costs each voter another
//! sync, and may depose the first. So a node that has granted pre-votes yields to their receivers: to one that is syncing its
//! vote, and to one with a higher id that asked at the same time. Pre-votes change nothing, so this cannot affect safety.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The time for which a granted pre-vote makes its receiver a rival.
const AGE_MAX: Duration = Duration::from_secs(2);

/// The nodes that got a pre-vote from this node since it last heard a leader, with the times. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct PreVotes(Arc<Mutex<BTreeMap<u64, Instant>>>);

impl PreVotes {
    /// Records a pre-vote. Repeated ones keep the first time: a node that cannot win must not keep others from it.
    pub(crate) fn grant(&self, to: u64) {
        let mut all = self.0.lock();
        all.retain(|_, at| at.elapsed() < AGE_MAX);
        all.entry(to).or_insert_with(Instant::now);
    }

    pub(crate) fn clear(&self) {
        self.0.lock().clear();
    }

    pub(super) fn rivals(&self) -> Vec<u64> {
        let all = self.0.lock();
        all.iter()
            .filter(|(_, at)| at.elapsed() < AGE_MAX)
            .map(|(id, _)| *id)
            .collect()
    }

    /// Returns true if a node with an id above `id` has become a rival since `began`.
    pub(super) fn has_higher(&self, id: u64, began: Instant) -> bool {
        self.0
            .lock()
            .iter()
            .any(|(rival, at)| *rival > id && *at >= began)
    }
}
