//! The commands that remove many names: one by one, or as a whole if they are too many.

use std::collections::BTreeSet;
use std::ops::{Bound, ControlFlow};

use super::{Change, Slot, covers};
use crate::command::{Refusal, Reply};
use crate::earlier::has_order;
use crate::error::StoreError;
use crate::format;
use crate::history::EventKind;
use crate::model::{Name, Revision};
use crate::name_set::NameSet;
use crate::prepared::{RemovalPart, scan_names, scan_prefixes};
use crate::removal::{Removal, minimal_prefixes};
use crate::removed::{REMOVED_COUNT_MAX, Record};
use crate::rules::InForce;
use crate::store::EntryVisitor;
use crate::summary::Summary;

/// Maximum number of names created after a command's `as_of` that are examined before the
/// command is refused. The value is part of the log's meaning: all nodes must agree on it.
const CREATED_COUNT_MAX: usize = 4096;

/// Limits up to which a removal is written as one change per name: the number of names, and the bytes of their
/// entries. A larger removal is a [`Removal`]. All nodes must agree on both values.
const SINGLE_COUNT_MAX: usize = 1000;
const SINGLE_LEN_MAX: usize = 64 << 10;

/// The limit of bytes for the names of leases that end. It is higher, so that their watchers get an event for each.
const LEASED_LEN_MAX: usize = 32 << 20;

/// The names that a command removes.
pub(crate) enum Target<'a> {
    /// All names that start with one of these prefixes. Sorted; no prefix covers another.
    Prefixes(Vec<&'a str>),
    /// These names. Sorted, without duplicates.
    Names(Vec<&'a str>),
    Set(&'a NameSet),
}

impl Target<'_> {
    /// Returns the part by which the target may have been prepared.
    fn part(&self) -> Option<RemovalPart> {
        match self {
            Self::Prefixes(prefixes) => {
                let prefixes: Vec<_> = prefixes.iter().map(|&it| it.to_owned()).collect();
                Some(RemovalPart::prefixes(&prefixes))
            }
            Self::Names(_) => None,
            Self::Set(set) => Some(RemovalPart::set((*set).clone())),
        }
    }
}

impl Change {
    pub(super) fn remove_listed(
        &mut self,
        revision: Revision,
        names: &[Name],
        prefix: &str,
        as_of: Revision,
    ) -> Result<Reply, StoreError> {
        if self.may_have_gained(prefix, as_of)? {
            return Ok(Reply::Refused(Refusal::Changed));
        }
        let names: BTreeSet<&str> = names.iter().map(String::as_str).collect();
        self.remove_all(revision, &Target::Names(names.into_iter().collect()))
    }

    pub(super) fn remove_packed(
        &mut self,
        revision: Revision,
        (prefixes, sets): (&[String], &[NameSet]),
        prefix: &str,
        as_of: Revision,
    ) -> Result<Reply, StoreError> {
        if self.may_have_gained(prefix, as_of)? {
            return Ok(Reply::Refused(Refusal::Changed));
        }
        let mut targets = vec![Target::Prefixes(minimal_prefixes(prefixes))];
        targets.extend(sets.iter().map(Target::Set));
        self.remove_at_once(revision, &targets)
    }

    pub(super) fn remove_own(
        &mut self,
        revision: Revision,
        names: &[Name],
        owner: &str,
    ) -> Result<Reply, StoreError> {
        let mut own = BTreeSet::new();
        let mut has_foreign = false;
        for name in names {
            match self.is_own(name, owner)? {
                Some(true) => {
                    own.insert(name.as_str());
                }
                Some(false) => has_foreign = true,
                None => {}
            }
        }
        if own.is_empty() && has_foreign {
            return Ok(Reply::Refused(Refusal::NotOwner));
        }
        self.remove_all(revision, &Target::Names(own.into_iter().collect()))
    }

    /// Returns true if a name with this prefix was created after `as_of`, or if finding out would take too
    /// long. The result is the same on every node, however the commands are grouped into changes: names are
    /// counted as they are after the commands applied so far.
    fn may_have_gained(&self, prefix: &str, as_of: Revision) -> Result<bool, StoreError> {
        // Entries created before these rules may be ordered differently on another node.
        let InForce {
            rules,
            since,
            emptied,
        } = self.in_force;
        if !has_order(rules) || as_of < Revision::end_of(since) || as_of < emptied {
            return Ok(true);
        }
        let is_changed = |slot: &Slot| slot.after.is_some();
        let is_new =
            |created| created > as_of && self.chain.is_none_or(|chain| created < chain.first);
        let mut count = 0;
        let mut gained = false;
        for (name, slot) in &self.entries {
            let new = slot.current().is_some_and(|entry| is_new(entry.created));
            if is_changed(slot) && new {
                count += 1;
                gained |= name.starts_with(prefix);
            }
        }
        self.store.view()?.created_since(as_of, &mut |_, name| {
            if !self.entries.get(name).is_some_and(is_changed) && !covers(&self.removal, name) {
                count += 1;
                gained |= name.starts_with(prefix);
            }
            Ok(if gained || count > CREATED_COUNT_MAX {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            })
        })?;
        Ok(gained || count > CREATED_COUNT_MAX)
    }

    pub(super) fn remove_prefixes(
        &mut self,
        revision: Revision,
        prefixes: &[String],
    ) -> Result<Reply, StoreError> {
        self.remove_all(revision, &Target::Prefixes(minimal_prefixes(prefixes)))
    }

    /// Removes the names of leases that end.
    pub(crate) fn remove_leased(
        &mut self,
        revision: Revision,
        names: &[Name],
    ) -> Result<Reply, StoreError> {
        let names: BTreeSet<&str> = names.iter().map(String::as_str).collect();
        let target = Target::Names(names.into_iter().collect());
        self.remove_within(revision, &target, (usize::MAX, LEASED_LEN_MAX))
    }

    pub(crate) fn remove_all(
        &mut self,
        revision: Revision,
        target: &Target<'_>,
    ) -> Result<Reply, StoreError> {
        self.remove_within(revision, target, (SINGLE_COUNT_MAX, SINGLE_LEN_MAX))
    }

    /// Removes the entries that `target` covers: name by name, or as a whole if their number or their bytes exceed the
    /// `limits`.
    fn remove_within(
        &mut self,
        revision: Revision,
        target: &Target<'_>,
        limits: (usize, usize),
    ) -> Result<Reply, StoreError> {
        // Without positions, the entries of one log entry cannot be ordered by age.
        if has_order(self.in_force.rules) && self.is_large(target, limits)? {
            return self.remove_at_once(revision, std::slice::from_ref(target));
        }
        let names: Vec<Name> = match target {
            Target::Names(names) => names.iter().map(|&name| name.to_owned()).collect(),
            Target::Set(set) => set.names_from(b"").collect(),
            Target::Prefixes(prefixes) => {
                let mut names = Vec::new();
                for prefix in prefixes {
                    names.append(&mut self.names(prefix)?);
                }
                names
            }
        };
        // The first rules remove any number of names one by one.
        let has_events = has_order(self.in_force.rules) || names.len() <= SINGLE_COUNT_MAX;
        let (mut removed, mut record) = (0, Record::default());
        for name in names {
            let is_leased = self.link_of(&name)?.is_some();
            let (slot, events) = self.slot(&name)?;
            let Some(entry) = slot.current() else {
                continue;
            };
            if events.is_some() && record.fits() {
                record.add(&name, entry, is_leased);
            }
            if let Some(events) = events.filter(|_| has_events) {
                events.add(revision, EventKind::Remove, &name, &entry.uri, &entry.tags);
            }
            slot.after = Some(None);
            self.unlink(&name)?;
            removed += 1;
        }
        if removed > 0
            && let Some(events) = &mut self.events
        {
            events.add_record(revision, record);
            if !has_events {
                events.add_many_removed(revision);
            }
        }
        Ok(Reply::Removed(removed))
    }

    /// Returns true if `target` covers more than is removed name by name. Stops as soon as a limit is exceeded.
    fn is_large(
        &self,
        target: &Target<'_>,
        (count_max, len_max): (usize, usize),
    ) -> Result<bool, StoreError> {
        let (mut count, mut len) = (0, 0);
        let mut add = |entry_len: usize| {
            count += 1;
            len += entry_len;
            count > count_max || len > len_max
        };
        let changed = |(_, slot): (&Name, &Slot)| slot.current().map(format::entry_len);
        if self.slots(target).filter_map(changed).any(&mut add) {
            return Ok(true);
        }
        let mut large = false;
        self.for_each_stored(target, &mut |_, entry| {
            large = add(entry.len());
            Ok(if large {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            })
        })?;
        Ok(large)
    }

    /// Removes any number of names in little memory, and in little time if the targets were [prepared](crate::prepared).
    /// No name may be in two targets.
    fn remove_at_once(
        &mut self,
        revision: Revision,
        targets: &[Target<'_>],
    ) -> Result<Reply, StoreError> {
        let (stored, record) = self.survey(targets)?;
        self.summary.remove_entries(stored);
        let mut removed = stored.entry_count;
        for target in targets {
            let names: Vec<Name> = self.slots(target).map(|(name, _)| name.clone()).collect();
            for name in names {
                let slot = self.slot(&name)?.0;
                if slot.current().is_some() {
                    slot.after = Some(None);
                    removed += 1;
                }
            }
            // Every entry in the store was created before this change.
            let before = self.first.unwrap_or(revision);
            let removal = self.removal.get_or_insert_with(|| Removal::new(before));
            match target {
                Target::Prefixes(all) => {
                    removal.add_prefixes(all.iter().copied());
                    all.iter()
                        .try_for_each(|one| self.unlink_among(one, |_| true))?;
                }
                Target::Names(all) => {
                    removal.add_names(all.iter().copied());
                    all.iter().try_for_each(|one| self.unlink(one).map(drop))?;
                }
                Target::Set(set) => {
                    removal.add_set(set);
                    self.unlink_among(&set.common_prefix(), |name| set.contains(name))?;
                }
            }
        }
        if let Some(events) = &mut self.events {
            events.add_many_removed(revision);
            events.add_record(revision, record);
        }
        self.put_in_force(InForce {
            emptied: revision,
            ..self.in_force
        });
        Ok(Reply::Removed(removed))
    }

    /// Returns the sum of the entries that [`Self::for_each_stored`] visits, and the record for `undo`. The record is empty
    /// if the store keeps none, or if the entries are too many.
    fn survey(&self, targets: &[Target<'_>]) -> Result<(Summary, Record), StoreError> {
        let mut known = Vec::from_iter(targets.iter().map(|it| self.prepared_sum(it)));
        let known_count: u64 = known.iter().flatten().map(|it| it.entry_count).sum();
        let records = self.events.is_some() && known_count <= REMOVED_COUNT_MAX as u64;
        if records {
            known.fill(None);
        }
        let (mut sum, mut record) = (Summary::default(), Record::default());
        for (target, known) in targets.iter().zip(known) {
            match known {
                Some(known) => sum.add_entries(known),
                None => self.for_each_stored(target, &mut |name, entry| {
                    if records && record.fits() {
                        let entry = entry.read()?;
                        sum.add_entry(name, &entry);
                        record.add(name, &entry, self.link_of(name)?.is_some());
                    } else {
                        sum.add_stored(name, &entry)?;
                    }
                    Ok(ControlFlow::Continue(()))
                })?,
            }
            for (name, slot) in self.slots(target) {
                if let Some(entry) = slot.current().filter(|_| records && record.fits()) {
                    record.add(name, entry, self.link_of(name)?.is_some());
                }
            }
        }
        Ok((sum, record))
    }

    /// Returns the sum of the entries that [`Self::for_each_stored`] would visit, if the target was prepared.
    fn prepared_sum(&self, target: &Target<'_>) -> Option<Summary> {
        let is_whole =
            |part: &RemovalPart| !self.removal.as_ref().is_some_and(|it| part.may_overlap(it));
        let mut sum = self.prepared.summary_of(&target.part().filter(is_whole)?)?;
        for (name, slot) in self.slots(target) {
            if let Some(entry) = &slot.before {
                sum.remove_entry(name, entry);
            }
        }
        Some(sum)
    }

    /// Returns the slots of the names that `target` covers.
    fn slots<'a>(
        &'a self,
        target: &'a Target<'_>,
    ) -> Box<dyn Iterator<Item = (&'a Name, &'a Slot)> + 'a> {
        let slots = &self.entries;
        match target {
            Target::Prefixes(prefixes) => Box::new(prefixes.iter().flat_map(move |&prefix| {
                slots
                    .range::<str, _>((Bound::Included(prefix), Bound::Unbounded))
                    .take_while(move |(name, _)| name.starts_with(prefix))
            })),
            Target::Names(names) => {
                Box::new(names.iter().filter_map(|&name| slots.get_key_value(name)))
            }
            Target::Set(set) => Box::new(slots.iter().filter(|(name, _)| set.contains(name))),
        }
    }

    /// Visits the entries of the store that `target` covers and that no command so far has touched.
    fn for_each_stored(
        &self,
        target: &Target<'_>,
        visit: &mut EntryVisitor<'_>,
    ) -> Result<(), StoreError> {
        let view = &*self.store.view()?;
        let visit: &mut EntryVisitor<'_> = &mut |name, entry| match self.entries.contains_key(name)
            || covers(&self.removal, name)
        {
            true => Ok(ControlFlow::Continue(())),
            false => visit(name, entry),
        };
        match target {
            Target::Prefixes(prefixes) => scan_prefixes(view, prefixes, visit),
            Target::Names(names) => scan_names(view, names, visit),
            Target::Set(set) => scan_names(view, set.names_from(b""), visit),
        }
    }

    /// Returns the names with this prefix after the change so far, in ascending order.
    pub(crate) fn names(&self, prefix: &str) -> Result<Vec<Name>, StoreError> {
        let mut names = Vec::new();
        self.store.view()?.entries(prefix, "", &mut |name, _| {
            // A name that was touched after its removal is handled below.
            if self.entries.contains_key(name) || !covers(&self.removal, name) {
                names.push(name.to_owned());
            }
            Ok(ControlFlow::Continue(()))
        })?;
        let changed = self
            .entries
            .range::<str, _>((Bound::Included(prefix), Bound::Unbounded))
            .take_while(|(name, _)| name.starts_with(prefix))
            .filter(|(_, slot)| slot.after.is_some());
        let mut gone = BTreeSet::new();
        let mut new = Vec::new();
        for (name, slot) in changed {
            match (&slot.before, slot.current()) {
                (Some(_), None) => {
                    gone.insert(name.as_str());
                }
                (None, Some(_)) => new.push(name.clone()),
                (Some(_), Some(_)) | (None, None) => {}
            }
        }
        if !gone.is_empty() {
            names.retain(|name| !gone.contains(name.as_str()));
        }
        if !new.is_empty() {
            names.append(&mut new);
            names.sort_unstable();
        }
        Ok(names)
    }
}
