//! The rules of the name space: the effect of each [`Command`] on a registry.
//!
//! A [`Change`] accumulates the effects of [`Command`]s until they are committed. The effect of a command
//! depends only on the state and the command: no clock, no randomness, no order that differs between two nodes.
//! A refusal is a reply. A [`StoreError`] means that this node's storage is broken and says nothing about the
//! command.

mod removals;

use std::collections::{BTreeMap, btree_map};
use std::fmt;
use std::ops::Bound;
use std::sync::Arc;

use crate::command::{Command, IfTaken, Refusal, Reply};
use crate::earlier::has_shares;
use crate::edit::{Action, Edit};
use crate::error::StoreError;
use crate::format;
use crate::history::{EventKind, NewEvents};
use crate::model::{Entry, Extras, Name, Revision, Tags};
use crate::prepared::Prepared;
use crate::removal::Removal;
use crate::removed::Record;
use crate::rules::{self, InForce};
use crate::store::{Batch, EntryChange, Store};
use crate::summary::Summary;

pub(crate) use removals::Target;

/// The effects of a sequence of commands on the registry before they are written. Each command sees the effects
/// of the commands before it; readers see none of them until [`crate::Registry::commit`].
pub struct Change {
    store: Arc<dyn Store>,
    /// Number of writes to the registry when the change began.
    base: u64,
    /// Rules in force after the commands applied so far.
    in_force: InForce,
    /// Summary of the committed state, without the entries that `removal` removes from it.
    summary: Summary,
    /// Revision of the first command.
    first: Option<Revision>,
    entries: BTreeMap<Name, Slot>,
    /// Approximate bytes of the entries that were read from the store into `entries`.
    read_len: usize,
    /// Entries of the store that are removed as a whole, in addition to the changes in `entries`. They are
    /// already subtracted from `summary`.
    removal: Option<Removal>,
    /// Extra records of the committed state.
    extras_before: Arc<Extras>,
    /// Extra records that the change writes; `None` removes the record.
    extras: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    meta: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The events of the commands applied so far; `None` if the store keeps no history.
    events: Option<NewEvents>,
    prepared: Prepared,
    /// The chain to which the command that is being applied belongs.
    chain: Option<Chain>,
}

/// The commands behind a [`Command::Chain`].
#[derive(Clone, Copy)]
struct Chain {
    /// The revisions of that command, and of the last one in the chain.
    first: Revision,
    last: Revision,
    /// True once one of them was refused.
    is_broken: bool,
}

/// The entry of a name in the store, and its value after the change.
struct Slot {
    before: Option<Entry>,
    /// True if `before` is already subtracted from the summary.
    counted_out: bool,
    /// `None` while the entry is unchanged; `Some(None)` if it is removed.
    after: Option<Option<Entry>>,
}

impl Slot {
    fn current(&self) -> Option<&Entry> {
        match &self.after {
            Some(after) => after.as_ref(),
            None => self.before.as_ref(),
        }
    }
}

impl Change {
    /// Creates an empty change on the committed state of `store`, with events if the store keeps them.
    pub(crate) fn new(
        store: Arc<dyn Store>,
        base: u64,
        in_force: InForce,
        summary: Summary,
        extras_before: Arc<Extras>,
        keeps_events: bool,
        prepared: Prepared,
    ) -> Self {
        Self {
            store,
            base,
            in_force,
            summary,
            first: None,
            entries: BTreeMap::new(),
            read_len: 0,
            removal: None,
            extras_before,
            extras: BTreeMap::new(),
            meta: BTreeMap::new(),
            events: keeps_events.then(NewEvents::default),
            prepared,
            chain: None,
        }
    }

    pub(crate) fn base(&self) -> u64 {
        self.base
    }

    pub(crate) fn in_force(&self) -> InForce {
        self.in_force
    }

    /// Returns the [rules] by which the next command is applied.
    pub fn rules(&self) -> u32 {
        self.in_force.rules
    }

    /// Applies one command and returns its reply. `revision` is the revision of the entries that the command
    /// writes: the index of its log entry and its position in that entry. Revisions increase from one command
    /// to the next. All commands of a log entry must go into one change.
    ///
    /// # Errors
    /// [`StoreError`]; the change must then be dropped.
    pub fn apply(&mut self, revision: Revision, command: &Command) -> Result<Reply, StoreError> {
        self.first.get_or_insert(revision);
        self.chain.take_if(|chain| revision > chain.last);
        if self.chain.is_some_and(|chain| chain.is_broken) {
            return Ok(Reply::Refused(Refusal::Unmet));
        }
        let reply = self.carry_out(revision, command)?;
        if let Some(chain) = &mut self.chain {
            chain.is_broken = matches!(reply, Reply::Refused(_));
        }
        Ok(reply)
    }

    fn carry_out(&mut self, revision: Revision, command: &Command) -> Result<Reply, StoreError> {
        match command {
            Command::Register {
                name,
                uri,
                tags,
                if_taken,
            } => self.register(revision, name, uri, tags, *if_taken, None),
            Command::SetMetadata { name, tags } => self.set_metadata(revision, name, tags),
            Command::Remove { name } => self.remove_if(revision, name, |_| true),
            Command::RemoveIf { name, uri } => self.remove_if_at(revision, name, uri),
            Command::RemovePrefix { prefixes } => self.remove_prefixes(revision, prefixes),
            Command::RemoveRegex { pattern } => self.remove_regex(revision, pattern),
            Command::UseRules { rules } => self.use_rules(revision, *rules),
            Command::RemoveIfUnchanged {
                name,
                revision: known,
            } => self.remove_if(revision, name, |entry| entry.revision == *known),
            Command::RemoveListed {
                names,
                prefix,
                as_of,
            } => self.remove_listed(revision, names, prefix, *as_of),
            Command::RegisterOwn {
                name,
                uri,
                tags,
                if_taken,
                owner,
            } => {
                if *if_taken == IfTaken::Replace && self.is_own(name, owner)? == Some(false) {
                    return Ok(Reply::Refused(Refusal::NotOwner));
                }
                self.register(revision, name, uri, tags, *if_taken, Some(owner))
            }
            Command::SetOwnMetadata { name, tags, owner } => {
                if self.is_own(name, owner)? == Some(false) {
                    return Ok(Reply::Refused(Refusal::NotOwner));
                }
                self.set_metadata(revision, name, tags)
            }
            Command::RemoveOwn { names, owner } => self.remove_own(revision, names, owner),
            Command::Edit(edit) => self.edit(revision, edit),
            Command::Lease(command) => self.apply_lease(revision, command),
            Command::MarkHealth(marks) => self.mark_health(marks),
            Command::Chain { count } => {
                self.chain = Some(Chain {
                    first: revision,
                    last: Revision::new(revision.index, revision.position.saturating_add(*count)),
                    is_broken: false,
                });
                Ok(Reply::Done)
            }
            Command::RemovePacked {
                prefixes,
                sets,
                prefix,
                as_of,
            } => self.remove_packed(revision, (prefixes, sets), prefix, *as_of),
        }
    }

    fn edit(&mut self, revision: Revision, edit: &Edit) -> Result<Reply, StoreError> {
        let (name, lease) = (&edit.name, edit.lease());
        if lease.is_some_and(|id| !self.has_lease(id)) {
            return Ok(Reply::Refused(Refusal::UnknownLease));
        }
        if let Some(reply) = edit.reply_without_effect(self.slot(name)?.0.current()) {
            return Ok(reply);
        }
        match &edit.action {
            Action::Register { uri, tags } => {
                if let Some(id) = lease
                    && let Some(limit) = self.link_limit(name, id)?
                {
                    return Ok(Reply::Refused(Refusal::LeaseLimit(limit)));
                }
                let reply =
                    self.register(revision, name, uri, tags, IfTaken::Replace, edit.owner())?;
                if let Some(id) = lease {
                    self.attach(edit, id, self.in_force.stamp(revision, None).0)?;
                }
                Ok(reply)
            }
            Action::Remove => self.remove_if(revision, name, |_| true),
        }
    }

    /// Returns true if `name` belongs to `owner`; `None` if it is not registered.
    fn is_own(&self, name: &str, owner: &str) -> Result<Option<bool>, StoreError> {
        let entry = self.entry(name)?;
        Ok(entry.map(|entry| entry.owner.as_deref() == Some(owner)))
    }

    /// Returns the entry of `name` after the commands applied so far.
    ///
    /// # Errors
    /// [`StoreError`].
    pub fn entry(&self, name: &str) -> Result<Option<Entry>, StoreError> {
        match self.entries.get(name) {
            Some(slot) => Ok(slot.current().cloned()),
            None if covers(&self.removal, name) => Ok(None),
            None => self.store.entry(name),
        }
    }

    /// Returns the approximate bytes of the entries that were read from the store for the commands applied so
    /// far. These entries are in memory and can be much larger than the commands.
    pub fn read_len(&self) -> usize {
        self.read_len
    }

    /// Writes a meta record with the change.
    pub fn put_meta(&mut self, key: &[u8], value: Vec<u8>) {
        self.meta.insert(key.to_vec(), value);
    }

    /// Writes an extra record with the change. Extra records are part of the replicated state: they count in
    /// its hash and are part of its snapshots.
    pub fn put_extra(&mut self, key: &[u8], value: Vec<u8>) {
        self.extras.insert(key.to_vec(), Some(value));
    }

    /// Removes the extra record under `key` with the change, if there is one.
    pub fn remove_extra(&mut self, key: &[u8]) {
        self.extras.insert(key.to_vec(), None);
    }

    /// Returns the extra record under `key` after the change so far.
    pub fn extra(&self, key: &[u8]) -> Option<&[u8]> {
        match self.extras.get(key) {
            Some(after) => after.as_deref(),
            None => self.extras_before.get(key).map(Vec::as_slice),
        }
    }

    /// Returns the extra records whose keys start with `prefix` after the change so far.
    pub fn extras(&self, prefix: &[u8]) -> Extras {
        let mut found: Extras = with_prefix(&self.extras_before, prefix)
            .map(|(key, value)| (key.to_vec(), value.clone()))
            .collect();
        for (key, after) in with_prefix(&self.extras, prefix) {
            match after {
                Some(value) => found.insert(key.to_vec(), value.clone()),
                None => found.remove(key),
            };
        }
        found
    }

    /// Returns the extra records with this prefix that differ from the committed ones: key, old value and new value.
    pub(crate) fn extra_changes<'a>(
        &'a self,
        prefix: &'a [u8],
    ) -> impl Iterator<Item = (&'a [u8], Option<&'a [u8]>, Option<&'a [u8]>)> {
        with_prefix(&self.extras, prefix).filter_map(|(key, after)| {
            let before = self.extras_before.get(key).map(Vec::as_slice);
            (before != after.as_deref()).then_some((key, before, after.as_deref()))
        })
    }

    /// Returns the number in the extra record under `key`, a big-endian u64; 0 if there is no record.
    pub(crate) fn number(&self, key: &[u8]) -> Result<u64, StoreError> {
        let bytes = self.extra(key).map_or(Ok([0; 8]), <[u8; 8]>::try_from);
        bytes.map(u64::from_be_bytes).map_err(|_| {
            StoreError::corrupt(
                format!("the record {}", key.escape_ascii()),
                "it is not a number",
            )
        })
    }

    /// Writes what [`Self::number`] reads.
    pub(crate) fn put_number(&mut self, key: &[u8], number: u64) {
        let value = (number > 0).then(|| number.to_be_bytes().to_vec());
        self.extras.insert(key.to_vec(), value);
    }

    fn register(
        &mut self,
        revision: Revision,
        name: &str,
        uri: &str,
        tags: &Tags,
        if_taken: IfTaken,
        owner: Option<&str>,
    ) -> Result<Reply, StoreError> {
        let in_force = self.in_force;
        let (slot, events) = self.slot(name)?;
        if if_taken == IfTaken::Refuse && slot.current().is_some() {
            return Ok(Reply::Refused(Refusal::name_taken()));
        }
        if let Some(events) = events {
            events.add(revision, EventKind::Register, name, uri, tags);
        }
        let (revision, created) = in_force.stamp(revision, slot.current());
        slot.after = Some(Some(Entry {
            uri: uri.to_owned(),
            tags: tags.clone(),
            revision,
            created,
            owner: owner.map(str::to_owned),
        }));
        self.unlink(name)?;
        Ok(Reply::Done)
    }

    fn set_metadata(
        &mut self,
        revision: Revision,
        name: &str,
        tags: &Tags,
    ) -> Result<Reply, StoreError> {
        let in_force = self.in_force;
        let (slot, events) = self.slot(name)?;
        let Some(entry) = slot.current() else {
            return Ok(Reply::Refused(Refusal::UnknownName));
        };
        if let Some(events) = events {
            events.add(revision, EventKind::Metadata, name, &entry.uri, tags);
        }
        let (revision, created) = in_force.stamp(revision, Some(entry));
        slot.after = Some(Some(Entry {
            uri: entry.uri.clone(),
            tags: tags.clone(),
            revision,
            created,
            owner: entry.owner.clone(),
        }));
        if let Some(mut link) = self.unlink(name)? {
            link.revision = revision;
            self.link(name, link)?;
        }
        Ok(Reply::Done)
    }

    fn use_rules(&mut self, revision: Revision, rules: u32) -> Result<Reply, StoreError> {
        if rules > self.in_force.rules {
            let since = revision.index;
            let in_force = InForce {
                rules,
                since,
                ..self.in_force
            };
            let had_shares = has_shares(self.in_force.rules);
            self.put_in_force(in_force.check()?);
            if !had_shares && has_shares(rules) {
                self.count_by_share()?;
            }
        }
        Ok(Reply::Done)
    }

    fn put_in_force(&mut self, in_force: InForce) {
        self.in_force = in_force;
        self.put_extra(rules::RECORD_KEY, in_force.to_record());
    }

    pub(crate) fn remove_if(
        &mut self,
        revision: Revision,
        name: &str,
        condition: impl FnOnce(&Entry) -> bool,
    ) -> Result<Reply, StoreError> {
        let is_leased = self.link_of(name)?.is_some();
        let (slot, events) = self.slot(name)?;
        let Some(entry) = slot.current().filter(|entry| condition(entry)) else {
            return Ok(Reply::Removed(0));
        };
        if let Some(events) = events {
            events.add(revision, EventKind::Remove, name, &entry.uri, &entry.tags);
            let mut record = Record::default();
            record.add(name, entry, is_leased);
            events.add_record(revision, record);
        }
        slot.after = Some(None);
        self.unlink(name)?;
        Ok(Reply::Removed(1))
    }

    /// Returns the slot of `name`, and the events to which its change belongs, if the store keeps them.
    fn slot(&mut self, name: &str) -> Result<(&mut Slot, Option<&mut NewEvents>), StoreError> {
        let slot = match self.entries.entry(name.to_owned()) {
            btree_map::Entry::Occupied(slot) => slot.into_mut(),
            btree_map::Entry::Vacant(place) => {
                let before = self.store.entry(name)?;
                self.read_len += before.as_ref().map_or(0, format::entry_len);
                let is_removed = covers(&self.removal, name);
                place.insert(Slot {
                    before,
                    counted_out: is_removed,
                    after: is_removed.then_some(None),
                })
            }
        };
        Ok((slot, self.events.as_mut()))
    }

    pub(crate) fn into_batch(self) -> Batch {
        let mut summary = self.summary;
        let mut batch = Batch {
            removal: self.removal,
            meta: self.meta,
            events: self.events.unwrap_or_default(),
            ..Batch::default()
        };
        for (name, slot) in self.entries {
            let Some(after) = slot.after else { continue };
            if let Some(entry) = slot.before.as_ref().filter(|_| !slot.counted_out) {
                summary.remove_entry(&name, entry);
            }
            if let Some(entry) = &after {
                summary.add_entry(&name, entry);
            }
            if slot.before != after {
                let before = slot.before;
                batch.entries.insert(name, EntryChange { before, after });
            }
        }
        for (key, after) in self.extras {
            let before = self.extras_before.get(&key);
            if before == after.as_ref() {
                continue;
            }
            if let Some(value) = before {
                summary.remove_extra(&key, value);
            }
            if let Some(value) = &after {
                summary.add_extra(&key, value);
            }
            batch.extras.insert(key, after);
        }
        batch.summary = summary;
        batch
    }
}

impl fmt::Debug for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Change")
            .field("entries", &self.entries.len())
            .field("extras", &self.extras.len())
            .finish_non_exhaustive()
    }
}

/// Returns the records whose keys start with `prefix`.
pub(crate) fn with_prefix<'a, V>(
    records: &'a BTreeMap<Vec<u8>, V>,
    prefix: &'a [u8],
) -> impl Iterator<Item = (&'a [u8], &'a V)> {
    records
        .range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded))
        .take_while(move |(key, _)| key.starts_with(prefix))
        .map(|(key, value)| (key.as_slice(), value))
}

fn covers(removal: &Option<Removal>, name: &str) -> bool {
    removal.as_ref().is_some_and(|removal| removal.covers(name))
}
