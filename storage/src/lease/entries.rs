//! An index in memory that tells a reader which lease an entry belongs to.

use std::collections::{BTreeMap, VecDeque};

use hearth_records::lease::{LeaseId, leased_name};

use super::{changed_links, read_link};
use crate::error::StoreError;
use crate::model::{Extras, Revision};
use crate::store::Batch;

/// Number of replaced and removed entries whose link is still known, besides those of the latest batch.
const PAST_COUNT_MAX: usize = 32_768;

/// The lease and the stored fencing token of an entry.
pub(crate) type Leased = (LeaseId, Option<u64>);

/// The leases of entries, by the entries' revisions. A reader has its entry before it asks, so a link is added before
/// its entry is written, and stays for a while after the entry is gone.
#[derive(Debug, Default)]
pub(crate) struct LeasedEntries {
    leases: BTreeMap<Revision, Leased>,
    /// The revisions in `leases` whose entries are gone, oldest first.
    past: VecDeque<Revision>,
}

impl LeasedEntries {
    /// Reads the links among `extras`.
    pub(crate) fn load(extras: &Extras) -> Result<Self, StoreError> {
        let mut leased = Self::default();
        for (_, value) in extras.iter().filter(|(key, _)| leased_name(key).is_some()) {
            let link = read_link(value)?;
            leased
                .leases
                .insert(link.revision, (link.lease, link.token));
        }
        Ok(leased)
    }

    pub(crate) fn get(&self, revision: Revision) -> Option<Leased> {
        self.leases.get(&revision).copied()
    }

    /// Takes the links of a batch that is about to be written over the extra records `before`.
    pub(crate) fn update(&mut self, before: &Extras, batch: &Batch) -> Result<(), StoreError> {
        // First, because readers still find the entries that this batch removes.
        let excess = self.past.len().saturating_sub(PAST_COUNT_MAX);
        for revision in self.past.drain(..excess) {
            self.leases.remove(&revision);
        }
        for (key, after) in changed_links(batch) {
            if let Some(before) = before.get(key) {
                self.past.push_back(read_link(before)?.revision);
            }
            if let Some(link) = after.map(read_link).transpose()? {
                self.leases.insert(link.revision, (link.lease, link.token));
            }
        }
        Ok(())
    }
}
