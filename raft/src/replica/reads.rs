//! Reads of this node's own copy.

use super::Replica;
use crate::report;
use crate::store::saved_state::SavedState;
use hearth_storage::removed::Removed;
use hearth_storage::{
    Answer, Bounds, Entries, Event, EventId, Events, Filter, FoundPage, ListRefusal, Name, Pattern,
    Query, RemovalPart, Revision, Selection, StoreError,
};
use std::ops::RangeInclusive;
use std::sync::Arc;
use tokio::sync::watch;

/// Bytes of texts after which [`Replica::events_of`] returns no further event.
const EVENTS_OF_LEN_MAX: usize = 4 << 20;

impl Replica {
    /// Answers a query from this node's own copy. Blocks on the disk. Call [`Self::read_barrier`] first for a
    /// linearizable answer. Point lookups and counts are fast enough for a reactor thread; lists are not.
    ///
    /// # Errors
    /// [`StoreError`]; [`StoreError::Stopped`] after [`Self::shutdown`].
    pub fn answer(&self, query: &Query) -> Result<Answer, StoreError> {
        self.shared.storage()?.registry.answer(query)
    }

    /// Lists the entries that `filter` selects, within `bounds`. Otherwise like [`Self::answer`].
    ///
    /// # Errors
    /// [`StoreError`]; [`StoreError::Stopped`] after [`Self::shutdown`].
    pub fn list(&self, filter: &Filter, bounds: Bounds<'_>) -> Result<Answer, StoreError> {
        self.shared.storage()?.registry.list(filter, bounds)
    }

    /// Lists as [`Self::list`] does if that takes few enough steps for a reactor thread, and returns `None` otherwise.
    ///
    /// # Errors
    /// [`StoreError`]; [`StoreError::Stopped`] after [`Self::shutdown`].
    pub fn list_briefly(
        &self,
        filter: &Filter,
        bounds: Bounds<'_>,
    ) -> Result<Option<Answer>, StoreError> {
        self.shared.storage()?.registry.list_briefly(filter, bounds)
    }

    /// Returns a part of this node's own copy in the order of names: the entries from the name `from` on, up to
    /// `count_max` entries or about `len_max` bytes, but at least one. Also returns the name at which the next part
    /// begins, if there is one. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError`]; [`StoreError::Stopped`] after [`Self::shutdown`].
    pub fn page(
        &self,
        from: &str,
        count_max: usize,
        len_max: usize,
    ) -> Result<(Entries, Option<Name>), StoreError> {
        let registry = &self.shared.storage()?.registry;
        registry.page(from, count_max, len_max)
    }

    /// Returns a page of the entries in this node's own copy that `selection` selects, in the order of names: those
    /// whose name is strictly above `after`, up to `count_max` or about `bounds.len_max` bytes. The cost of a call is
    /// bounded, so a page may be short or empty although another one follows. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError`]; [`StoreError::Stopped`] after [`Self::shutdown`]. The inner error says which of the
    /// `bounds` was exceeded.
    pub fn find(
        &self,
        selection: &Selection,
        after: Option<&str>,
        count_max: usize,
        bounds: Bounds<'_>,
    ) -> Result<Result<FoundPage, ListRefusal>, StoreError> {
        let registry = &self.shared.storage()?.registry;
        registry.find(selection, after, count_max, bounds)
    }

    /// Returns a page as [`Self::find`] does, but counts no name outside of it, so that it costs what it returns.
    ///
    /// # Errors
    /// Those of [`Self::find`].
    pub fn find_without_total(
        &self,
        selection: &Selection,
        after: Option<&str>,
        count_max: usize,
        bounds: Bounds<'_>,
    ) -> Result<Result<FoundPage, ListRefusal>, StoreError> {
        let registry = &self.shared.storage()?.registry;
        registry.find_without_total(selection, after, count_max, bounds)
    }

    /// Returns the changes of names after `after`, up to `count_max` of them with about `len_max` bytes. All nodes give
    /// a change the same id, so a reader may continue on another node. Without [`crate::Tuning::keeps_events`] the
    /// answer is always [`Events::Reset`]. Blocks on the disk.
    ///
    /// An id from the future is one that another node has seen, and the reader waits for this node to get there. On a
    /// node alone it comes from a registry that is gone, and the answer is [`Events::Reset`].
    ///
    /// # Errors
    /// [`StoreError`]; [`StoreError::Stopped`] after [`Self::shutdown`].
    pub fn events(
        &self,
        after: EventId,
        count_max: usize,
        len_max: usize,
    ) -> Result<Events, StoreError> {
        let from = self.latest_event()?;
        match self.shared.storage()?.registry.history() {
            Some(history) if after <= from || !self.shared.is_alone => {
                history.events(after, count_max, len_max)
            }
            _ => Ok(Events::Reset { from }),
        }
    }

    /// Returns up to `count` of the changes of `name` that this node keeps, newest first, with about 4 MiB at most.
    /// There are none without [`crate::Tuning::keeps_events`]. May read all that the node keeps, and blocks on the
    /// disk.
    ///
    /// # Errors
    /// [`StoreError`]; [`StoreError::Stopped`] after [`Self::shutdown`].
    pub fn events_of(&self, name: &str, count: usize) -> Result<Vec<Event>, StoreError> {
        match self.shared.storage()?.registry.history() {
            Some(history) => history.events_of(name, count, EVENTS_OF_LEN_MAX),
            None => Ok(Vec::new()),
        }
    }

    /// Returns the names with `prefix` that the removals at `revisions` took. May read all that the node keeps, and blocks
    /// on the disk.
    ///
    /// # Errors
    /// Those of [`Self::events_of`].
    pub fn removed_at(
        &self,
        revisions: RangeInclusive<Revision>,
        prefix: &str,
    ) -> Result<Removed, StoreError> {
        match self.shared.storage()?.registry.history() {
            Some(history) => history.removed(revisions, prefix),
            None => Ok(Removed::BeyondHistory(*revisions.end())),
        }
    }

    /// Returns the id of the latest change of a name that this node's own copy includes, with all changes before it.
    /// To follow the registry, take this id, then list, and then call [`Self::events`] with the id. Cheap.
    ///
    /// # Errors
    /// [`StoreError::Stopped`] after [`Self::shutdown`].
    pub fn latest_event(&self) -> Result<EventId, StoreError> {
        Ok(match self.shared.storage()?.registry.history() {
            Some(history) => history.latest(),
            None => {
                let applied = self.shared.services.counters.applied.index();
                EventId::after_all_of(Revision::end_of(applied))
            }
        })
    }

    /// Returns the index of the last applied log entry, as a receiver that is notified whenever entries were applied.
    /// It does not fail while there is a clone of the replica.
    pub fn applied_index(&self) -> watch::Receiver<u64> {
        self.shared.services.counters.applied.subscribe()
    }

    /// Returns the names in this node's own copy that match `pattern`, and the revision up to which they are complete,
    /// for [`hearth_storage::Command::RemoveListed`]. If `since` is given, only names that were created after it are
    /// returned. [`hearth_storage::Registry::matching`] explains `prefixes`. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError`]; [`StoreError::Stopped`] after [`Self::shutdown`]. The inner error says which of the
    /// `bounds` was exceeded.
    pub fn matching(
        &self,
        pattern: &Pattern,
        since: Option<Revision>,
        prefixes: &mut Vec<String>,
        bounds: Bounds<'_>,
    ) -> Result<Result<(Vec<Name>, Revision), ListRefusal>, StoreError> {
        let open = self.shared.storage()?;
        // Read the revision before the names: the state may be newer by the time the names are read, and a
        // revision that is too old is safe.
        let (applied, _) = report::applied(&open.registry)?;
        let names = open.registry.matching(pattern, since, prefixes, bounds)?;
        Ok(names.map(|names| (names, Revision::end_of(applied))))
    }

    /// Returns the number of names of a part in this node's own copy, up to `count_max`. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError`]; [`StoreError::Stopped`] after [`Self::shutdown`].
    pub fn count_upto(&self, part: &RemovalPart, count_max: usize) -> Result<usize, StoreError> {
        self.shared.storage()?.registry.count_upto(part, count_max)
    }

    /// Does the long work for a part of a large removal before that is proposed, so that no read or write of this node
    /// waits for it. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError`]; [`StoreError::Stopped`] after [`Self::shutdown`].
    pub fn prepare_removal(&self, part: RemovalPart) -> Result<(), StoreError> {
        self.shared.storage()?.registry.prepare_removal(part)
    }

    /// Returns the version of the [rules](hearth_storage::rules) by which this node applies the next command.
    /// It only increases, so commands that need this version may be written from now on: every member can read
    /// them.
    ///
    /// # Errors
    /// [`StoreError`]; [`StoreError::Stopped`] after [`Self::shutdown`].
    pub fn rules(&self) -> Result<u32, StoreError> {
        self.shared.storage()?.registry.rules()
    }

    /// Returns the applied state of this moment, to be written to a file. Call [`Self::read_barrier`] first for
    /// a state with every acknowledged write.
    ///
    /// # Errors
    /// [`StoreError`]; [`StoreError::Stopped`] after [`Self::shutdown`].
    pub fn save_state(&self) -> Result<SavedState, StoreError> {
        let open = self.shared.storage()?;
        SavedState::take(&open.registry, Arc::clone(&open.reporter.node.me))
    }
}
