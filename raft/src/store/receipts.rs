//! The revisions that a command has given its entry, on their way from the state machine to this node's writer.
//!
//! A [`Reply`](hearth_storage::Reply) has no revisions: replies are replicated, so nodes of all versions must give the
//! same ones. But a node answers its client only after it has applied the command itself, so its state machine can note
//! the revisions for the commands whose callers want them. It does so when it executes the command, which happens
//! once, however often the command is proposed.
//!
//! A node that gets the effect of the command inside a snapshot executes nothing. [`Receipt::revisions`] then concludes
//! them from the place of the command in the log, where that is possible.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

use hearth_storage::{Entry, Revision, StoreError};

/// The session of a command, and its number there.
pub(crate) type Number = (u64, u64);

/// The receipts of the commands that are under way and have one.
#[derive(Debug, Clone, Default)]
pub(crate) struct Receipts(Arc<Mutex<BTreeMap<Number, Arc<Receipt>>>>);

/// What this node has learned about one group of commands.
#[derive(Debug, Default)]
pub(crate) struct Receipt {
    /// For each command, the revision and the creation of the entry that this node's state machine wrote. Empty if the
    /// caller does not want them.
    written: Vec<OnceLock<(Revision, Revision)>>,
    /// The place in the log at which the first command was executed, if that is known.
    place: OnceLock<Revision>,
}

/// Keeps a receipt among the [`Receipts`] until it is dropped.
#[derive(Debug)]
pub(crate) struct Filed {
    receipts: Receipts,
    number: Number,
}

impl Receipts {
    /// Has the state machine fill in `receipt` when it executes the group that begins with this number.
    pub(crate) fn file(&self, number: Number, receipt: Arc<Receipt>) -> Filed {
        self.0.lock().insert(number, receipt);
        let receipts = self.clone();
        Filed { receipts, number }
    }

    /// Returns the receipt of the command with this number, if it has one, and the command's position in its group.
    pub(crate) fn get(&self, (session, seq): Number) -> Option<(Arc<Receipt>, u32)> {
        let receipts = self.0.lock();
        let ((_, first), receipt) = receipts.range((session, 0)..=(session, seq)).next_back()?;
        let offset = u32::try_from(seq - first).ok()?;
        (offset == 0 || receipt.wants_entry(offset)).then(|| (Arc::clone(receipt), offset))
    }
}

impl Drop for Filed {
    fn drop(&mut self) {
        self.receipts.0.lock().remove(&self.number);
    }
}

impl Receipt {
    /// Creates a receipt that also takes the entries of so many commands.
    pub(crate) fn with_entries(count: usize) -> Self {
        let written = vec![OnceLock::new(); count];
        Self {
            written,
            ..Self::default()
        }
    }

    pub(crate) fn wants_entry(&self, offset: u32) -> bool {
        (offset as usize) < self.written.len()
    }

    /// Notes the entry that a command has left, which must be wanted.
    pub(crate) fn note_entry(&self, offset: u32, entry: &Entry) {
        // A command is executed once.
        let _ = self.written[offset as usize].set((entry.revision, entry.created));
    }

    /// Notes the place at which the first command was executed.
    pub(crate) fn note_place(&self, place: Revision) {
        // The state machine may have noted it before the writer.
        let _ = self.place.set(place);
    }

    /// Returns the place of the command that is `offset` places behind the first.
    pub(crate) fn place(&self, offset: u32) -> Option<Revision> {
        let first = self.place.get()?;
        Some(Revision::new(first.index, first.position + offset))
    }

    /// Returns the revision and the creation of the entry that an applied registration wrote. `present` reads the entry
    /// that the name has now, and is called only if this node has not executed the command. The result is `None` if,
    /// moreover, the command was proposed twice or the name was removed since.
    ///
    /// # Errors
    /// Those of `present`.
    pub(crate) fn revisions(
        &self,
        offset: u32,
        present: impl FnOnce() -> Result<Option<Entry>, StoreError>,
    ) -> Result<Option<(Revision, Revision)>, StoreError> {
        if let Some(&written) = self.written.get(offset as usize).and_then(OnceLock::get) {
            return Ok(Some(written));
        }
        let Some(place) = self.place(offset) else {
            return Ok(None);
        };
        // An entry that has existed since then still has the creation that it had then.
        let lasted = |entry: &Entry| (entry.created..=entry.revision).contains(&place);
        let entry = present()?.filter(lasted);
        Ok(entry.map(|entry| (place, entry.created)))
    }
}
