//! Large removals whose long part is done in advance, while the registry goes on serving.
//!
//! A removal must count its entries, and subtract their hashes from the [`Summary`]. All reads and writes behind it in
//! the log would wait for that scan. So a node is told of a large removal before it is proposed. It adds the entries up
//! in a view, and corrects the sum by each change that it commits since.
//!
//! The sum is no part of the replicated state. A node that lacks it scans when it applies the removal, and reaches the
//! same state.

use std::ops::ControlFlow;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::error::StoreError;
use crate::name_set::NameSet;
use crate::removal::{Removal, covering, minimal_prefixes};
use crate::store::{Batch, EntryVisitor, View};
use crate::summary::Summary;

/// Maximum number of sums. A further one replaces the oldest.
const COUNT_MAX: usize = 256;

/// Number of changes of names after which a sum is dropped, because its removal will not come any more.
const AGE_MAX: usize = 2_000_000;

/// Some of the names of a large removal, which are added up together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemovalPart(Names);

#[derive(Debug, Clone, PartialEq, Eq)]
enum Names {
    /// Sorted; no prefix covers another.
    Prefixes(Vec<String>),
    Set(NameSet),
}

impl RemovalPart {
    /// Returns the part of all names that begin with one of these prefixes.
    pub fn prefixes(prefixes: &[String]) -> Self {
        let minimal = minimal_prefixes(prefixes).into_iter();
        Self(Names::Prefixes(minimal.map(str::to_owned).collect()))
    }

    /// Returns the part of these names.
    pub fn set(set: NameSet) -> Self {
        Self(Names::Set(set))
    }

    pub(crate) fn covers(&self, name: &str) -> bool {
        match &self.0 {
            Names::Prefixes(prefixes) => covering(prefixes, name.as_bytes()).is_some(),
            Names::Set(set) => set.contains(name),
        }
    }

    /// Returns false if it is certain that no name is both in this part and in `removal`.
    pub(crate) fn may_overlap(&self, removal: &Removal) -> bool {
        match &self.0 {
            Names::Prefixes(prefixes) => removal.may_cover(prefixes),
            Names::Set(set) => removal.may_cover(&[set.common_prefix()]),
        }
    }

    /// Visits the entries of the part, in the order of their names.
    pub(crate) fn scan(
        &self,
        view: &dyn View,
        visit: &mut EntryVisitor<'_>,
    ) -> Result<(), StoreError> {
        match &self.0 {
            Names::Prefixes(prefixes) => scan_prefixes(view, prefixes, visit),
            Names::Set(set) => scan_names(view, set.names_from(b""), visit),
        }
    }
}

/// Visits the entries with these prefixes.
pub(crate) fn scan_prefixes(
    view: &dyn View,
    prefixes: &[impl AsRef<str>],
    visit: &mut EntryVisitor<'_>,
) -> Result<(), StoreError> {
    let mut flow = ControlFlow::Continue(());
    for prefix in prefixes {
        view.entries(prefix.as_ref(), "", &mut |name, entry| {
            flow = visit(name, entry)?;
            Ok(flow)
        })?;
        if flow.is_break() {
            break;
        }
    }
    Ok(())
}

/// Visits the entries of those of these sorted names that are registered.
pub(crate) fn scan_names(
    view: &dyn View,
    names: impl IntoIterator<Item: AsRef<str>>,
    visit: &mut EntryVisitor<'_>,
) -> Result<(), StoreError> {
    let mut cursor = view.cursor();
    for name in names {
        if let Some(entry) = cursor.entry(name.as_ref())?
            && visit(name.as_ref(), entry)?.is_break()
        {
            break;
        }
    }
    Ok(())
}

/// The sums of the parts that this node was told of. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Prepared(Arc<Mutex<Vec<Sum>>>);

struct Sum {
    /// The scan holds the same allocation, by which it finds its sum again.
    part: Arc<RemovalPart>,
    /// The entries of the part in the committed state. Until the scan has ended, only the changes since its view.
    summary: Summary,
    is_complete: bool,
    age: usize,
}

impl Prepared {
    /// Begins to follow the changes of a part. Nothing may be committed until the caller has its view.
    pub(crate) fn begin(&self, part: &Arc<RemovalPart>) {
        let mut sums = self.0.lock();
        if sums.len() == COUNT_MAX {
            sums.remove(0);
        }
        sums.push(Sum {
            part: Arc::clone(part),
            summary: Summary::default(),
            is_complete: false,
            age: 0,
        });
    }

    /// Adds the entries in that view.
    pub(crate) fn complete(
        &self,
        part: &Arc<RemovalPart>,
        view: &dyn View,
    ) -> Result<(), StoreError> {
        let mut scanned = Summary::default();
        part.scan(view, &mut |name, entry| {
            scanned.add_stored(name, &entry).map(ControlFlow::Continue)
        })?;
        let mut sums = self.0.lock();
        if let Some(sum) = sums.iter_mut().find(|sum| Arc::ptr_eq(&sum.part, part)) {
            sum.summary.add_entries(scanned);
            sum.is_complete = true;
        }
        Ok(())
    }

    /// Returns the summary of a part's entries in the committed state, if it is known.
    pub(crate) fn summary_of(&self, part: &RemovalPart) -> Option<Summary> {
        let sums = self.0.lock();
        let sum = sums
            .iter()
            .find(|sum| sum.is_complete && *sum.part == *part);
        sum.map(|sum| sum.summary)
    }

    /// Corrects the sums by a batch that is being committed. Drops those from which it removes an unknown amount.
    pub(crate) fn follow(&self, batch: &Batch) {
        self.0.lock().retain_mut(|sum| {
            for (name, change) in batch.entries.iter().filter(|it| sum.part.covers(it.0)) {
                if let Some(entry) = &change.before {
                    sum.summary.remove_entry(name, entry);
                }
                if let Some(entry) = &change.after {
                    sum.summary.add_entry(name, entry);
                }
            }
            sum.age += batch.entries.len();
            sum.age < AGE_MAX
                && !batch
                    .removal
                    .as_ref()
                    .is_some_and(|it| sum.part.may_overlap(it))
        });
    }

    /// Drops all sums, because the state has changed in another way than by a batch.
    pub(crate) fn clear(&self) {
        self.0.lock().clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::memory::MemoryStore;
    use crate::{Change, Command, IfTaken, RULES, Reply, Revision, Store};

    /// Applies commands as a registry does, but lets the test choose the moments of a preparation.
    fn apply(store: &MemoryStore, prepared: &Prepared, index: u64, commands: &[Command]) -> Reply {
        let in_force = crate::rules::InForce {
            rules: RULES,
            ..Default::default()
        };
        let (shared, summary) = (Arc::new(store.clone()), store.summary().unwrap());
        let mut change = Change::new(
            shared,
            0,
            in_force,
            summary,
            Arc::default(),
            false,
            prepared.clone(),
        );
        let replies = (0..)
            .zip(commands)
            .map(|(at, it)| change.apply(Revision::new(index, at), it).unwrap());
        let last = Vec::from_iter(replies).pop().unwrap();
        let batch = change.into_batch();
        prepared.follow(&batch);
        store.commit(batch).unwrap();
        last
    }

    fn register(number: u32) -> Command {
        Command::Register {
            name: format!("n{number}"),
            uri: "PYRO:o@h:1".to_owned(),
            tags: [].into(),
            if_taken: IfTaken::Replace,
        }
    }

    #[test]
    fn changes_during_the_scan_count() {
        let (store, prepared) = (MemoryStore::default(), Prepared::default());
        apply(&store, &prepared, 1, &[1, 2, 3].map(register));
        let part = Arc::new(RemovalPart::prefixes(&["n".to_owned()]));
        prepared.begin(&part);
        let view = store.view().unwrap();
        let removal = Command::Remove {
            name: "n1".to_owned(),
        };
        apply(
            &store,
            &prepared,
            2,
            &[removal, register(2), register(4), register(5)],
        );
        assert_eq!(prepared.summary_of(&part), None);
        prepared.complete(&part, &*view).unwrap();
        assert_eq!(prepared.summary_of(&part), Some(store.summary().unwrap()));
    }

    #[test]
    fn a_removal_uses_its_sum_once_and_does_not_scan() {
        let (store, prepared) = (MemoryStore::default(), Prepared::default());
        apply(
            &store,
            &prepared,
            1,
            &Vec::from_iter((0..1500).map(register)),
        );
        let prefixes = vec!["n".to_owned()];
        let part = Arc::new(RemovalPart::prefixes(&prefixes));
        // Only a sum of the wrong view shows whether it was used.
        let other = MemoryStore::default();
        apply(&other, &Prepared::default(), 1, &[1, 2].map(register));
        prepared.begin(&part);
        prepared.complete(&part, &*other.view().unwrap()).unwrap();
        let reply = apply(&store, &prepared, 2, &[Command::RemovePrefix { prefixes }]);
        assert_eq!(
            (reply, prepared.summary_of(&part)),
            (Reply::Removed(2), None)
        );
    }
}
