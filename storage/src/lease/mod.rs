//! Leases: sets of names that are removed together.
//!
//! Leases and their links are extra records, which [`hearth_records::lease`] draws. They have a duration and no
//! deadline: this crate has no clock, and a lease ends only by a command.

mod entries;
mod token;

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::Duration;

use hearth_records::lease::{
    COUNT_KEY, LEASE_PREFIX, LEN_KEY, LINK_PREFIX, LeaseRecord, Link, client_key, link_key, share,
    share_key,
};
pub use hearth_records::lease::{LeaseId, LeaseIdError};
use serde::{Deserialize, Serialize};

pub(crate) use self::entries::{Leased, LeasedEntries};
use crate::change::Change;
use crate::command::{Refusal, Reply};
use crate::earlier::has_shares;
use crate::error::StoreError;
use crate::model::{Extras, Name, Revision};
use crate::registry::Registry;
use crate::store::{Batch, View};

/// Maximum number of names of one lease. All nodes must agree on this value and the next two.
pub const NAME_COUNT_MAX: u64 = 10_000;

/// Maximum number of bytes that the links of all leases count for. They are in memory. A client
/// may have half of what the others leave.
pub const LINKS_LEN_MAX: u64 = 64 << 20;

/// Bytes that a link counts for besides its name.
const LINK_LEN: u64 = 128;

/// The content of [`Command::Lease`](crate::Command::Lease). Variants keep their position: logs identify them by number.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseCommand {
    /// Creates a lease without names. Refused with [`Refusal::LeaseLimit`], or with [`Refusal::Unmet`] if the id is in use.
    Grant {
        /// A random id.
        id: LeaseId,
        /// The time for which the grant and each renewal hold.
        duration: Duration,
        /// The client for whose share the lease counts. The IPv6 addresses of a /64 have one.
        client: String,
        /// Maximum number of all leases, with this one.
        count_max: u64,
        /// Maximum number of the client's leases, with this one.
        client_count_max: u64,
    },
    /// Removes a lease and its names. The reply is [`Reply::Removed`], or [`Refusal::UnknownLease`].
    Revoke {
        /// The lease.
        id: LeaseId,
    },
    /// Removes those of these leases that exist, and their names. The reply is [`Reply::Removed`].
    Expire {
        /// The leases.
        ids: Vec<LeaseId>,
        /// The clock by which their time is over. It means nothing here: the replication layer compares it with the
        /// author of the log entry.
        decided_by: (u64, u64),
    },
    /// As [`Self::Revoke`], for a proposer that has examined the names. Refused with [`Refusal::Changed`] if one of them
    /// was written since.
    RevokeIfUnchanged {
        /// The lease.
        id: LeaseId,
        /// Revision of the state that was examined.
        as_of: Revision,
    },
}

/// The limit that a command would exceed, with its value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum LeaseLimit {
    /// The number of all leases.
    #[error("too many leases, limit {0}; revoke some, or raise --max-leases")]
    Count(u64),
    /// The number of one client's leases.
    #[error(
        "too many leases of this client, limit {0}; register several names under one lease, or raise \
         --max-leases-per-client"
    )]
    ClientCount(u64),
    /// The number of one lease's names.
    #[error("too many names under this lease, limit {0}; grant another lease")]
    NameCount(u64),
    /// The bytes of all leased names.
    #[error(
        "too many leased names, limit {0} bytes, of which each name takes its length and {LINK_LEN}; revoke \
         some leases, or use shorter names"
    )]
    NamesLen(u64),
    /// The bytes of one client's leased names.
    #[error(
        "too many leased names of this client, limit {0} bytes (half of what other clients leave), of which each name \
         takes its length and {LINK_LEN}; revoke some leases, or use shorter names"
    )]
    ClientNamesLen(u64),
}

/// A lease and its names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lease {
    /// The time for which the grant and each renewal hold.
    pub duration: Duration,
    /// The client for whose share it counts.
    pub client: String,
    /// Its names, in ascending order.
    pub names: Vec<Name>,
}

impl Change {
    /// Returns the leases that the change so far has granted, with their duration, or ended, with `None`.
    ///
    /// # Errors
    /// [`StoreError::Corrupt`].
    pub fn lease_changes(&self) -> Result<Vec<(LeaseId, Option<Duration>)>, StoreError> {
        let mut changes = Vec::new();
        for (key, before, after) in self.extra_changes(LEASE_PREFIX) {
            if before.is_some() != after.is_some() {
                let after = after.map(read_lease).transpose()?;
                changes.push((read_id(key)?, after.map(|lease| lease.duration)));
            }
        }
        Ok(changes)
    }

    pub(crate) fn apply_lease(
        &mut self,
        revision: Revision,
        command: &LeaseCommand,
    ) -> Result<Reply, StoreError> {
        match command {
            LeaseCommand::Grant {
                id,
                duration,
                client,
                count_max,
                client_count_max,
            } => {
                let client_key = count_key(self.rules(), client);
                let (count, client_count) = (self.number(COUNT_KEY)?, self.number(&client_key)?);
                let refusal = if self.has_lease(*id) {
                    Refusal::Unmet
                } else if count >= *count_max {
                    Refusal::LeaseLimit(LeaseLimit::Count(*count_max))
                } else if client_count >= *client_count_max {
                    Refusal::LeaseLimit(LeaseLimit::ClientCount(*client_count_max))
                } else {
                    let lease = LeaseRecord {
                        duration: *duration,
                        name_count: 0,
                        client: client.clone(),
                    };
                    self.put_extra(&id.key(), lease.encode());
                    self.put_number(COUNT_KEY, count + 1);
                    self.put_number(&client_key, client_count + 1);
                    return Ok(Reply::Done);
                };
                Ok(Reply::Refused(refusal))
            }
            LeaseCommand::Revoke { id } | LeaseCommand::RevokeIfUnchanged { id, .. }
                if !self.has_lease(*id) =>
            {
                Ok(Reply::Refused(Refusal::UnknownLease))
            }
            LeaseCommand::Revoke { id } => self.end_leases(revision, &[*id]),
            LeaseCommand::RevokeIfUnchanged { id, as_of } => {
                for name in self.names_of(*id)? {
                    if self.link_of(&name)?.is_some_and(|it| it.revision > *as_of) {
                        return Ok(Reply::Refused(Refusal::Changed));
                    }
                }
                self.end_leases(revision, &[*id])
            }
            LeaseCommand::Expire { ids, .. } => self.end_leases(revision, ids),
        }
    }

    fn end_leases(&mut self, revision: Revision, ids: &[LeaseId]) -> Result<Reply, StoreError> {
        let mut names = Vec::new();
        for id in ids {
            names.extend(self.names_of(*id)?);
        }
        let reply = self.remove_leased(revision, &names)?;
        for id in ids {
            if let Some(lease) = self.extra(&id.key()).map(read_lease).transpose()? {
                self.remove_extra(&id.key());
                self.subtract(COUNT_KEY, 1)?;
                self.subtract(&count_key(self.rules(), &lease.client), 1)?;
            }
        }
        Ok(reply)
    }

    pub(crate) fn names_of(&self, id: LeaseId) -> Result<Vec<Name>, StoreError> {
        let prefix = id.name_key("");
        let keys = self.extras(&prefix).into_keys();
        keys.map(|key| read_name(&key, &prefix)).collect()
    }

    /// Returns true if the lease exists after the change so far.
    pub fn has_lease(&self, id: LeaseId) -> bool {
        self.extra(&id.key()).is_some()
    }

    /// Returns the limit that a link from `name` to the lease would exceed.
    pub(crate) fn link_limit(
        &self,
        name: &str,
        id: LeaseId,
    ) -> Result<Option<LeaseLimit>, StoreError> {
        let (present, lease) = (self.link_of(name)?, self.linked_lease(id)?);
        if present.is_some_and(|link| link.lease == id) {
            return Ok(None);
        }
        if lease.name_count >= NAME_COUNT_MAX {
            return Ok(Some(LeaseLimit::NameCount(NAME_COUNT_MAX)));
        }
        let total = self.number(LEN_KEY)? + present.map_or(link_len(name), |_| 0);
        if total > LINKS_LEN_MAX {
            return Ok(Some(LeaseLimit::NamesLen(LINKS_LEN_MAX)));
        }
        let own = share(&lease.client);
        let earlier = present
            .map(|link| self.linked_lease(link.lease))
            .transpose()?;
        if !has_shares(self.rules()) || earlier.is_some_and(|it| share(&it.client) == own) {
            return Ok(None);
        }
        let len = self.number(&share_key(&own))? + link_len(name);
        let len_max = (LINKS_LEN_MAX - total + len) / 2;
        Ok((len > len_max).then_some(LeaseLimit::ClientNamesLen(len_max)))
    }

    /// Links `name`, whose entry was just written and which has no link, to an existing lease.
    pub(crate) fn link(&mut self, name: &str, link: Link) -> Result<(), StoreError> {
        let mut lease = self.linked_lease(link.lease)?;
        lease.name_count += 1;
        self.put_extra(&link.lease.key(), lease.encode());
        self.put_extra(&link.lease.name_key(name), Vec::new());
        self.put_extra(&link_key(name), link.encode());
        len_keys(self.rules(), &lease.client).try_for_each(|key| self.add(&key, link_len(name)))
    }

    /// Drops the link of `name`, and returns it.
    pub(crate) fn unlink(&mut self, name: &str) -> Result<Option<Link>, StoreError> {
        let Some(link) = self.link_of(name)? else {
            return Ok(None);
        };
        let mut lease = self.linked_lease(link.lease)?;
        lease.name_count = lease.name_count.saturating_sub(1);
        self.put_extra(&link.lease.key(), lease.encode());
        self.remove_extra(&link.lease.name_key(name));
        self.remove_extra(&link_key(name));
        for key in len_keys(self.rules(), &lease.client) {
            self.subtract(&key, link_len(name))?;
        }
        Ok(Some(link))
    }

    /// Drops the links of the wanted names with this prefix.
    pub(crate) fn unlink_among(
        &mut self,
        prefix: &str,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<(), StoreError> {
        for key in self.extras(&link_key(prefix)).keys() {
            let name = read_name(key, LINK_PREFIX)?;
            if is_wanted(&name) {
                self.unlink(&name)?;
            }
        }
        Ok(())
    }

    pub(crate) fn link_of(&self, name: &str) -> Result<Option<Link>, StoreError> {
        // Every change of a name comes here, and allocates nothing while no name is leased.
        if self.extra(LEN_KEY).is_none() {
            return Ok(None);
        }
        self.extra(&link_key(name)).map(read_link).transpose()
    }

    fn linked_lease(&self, id: LeaseId) -> Result<LeaseRecord, StoreError> {
        let missing = || StoreError::corrupt(format!("the lease {id}"), "it is missing");
        read_lease(self.extra(&id.key()).ok_or_else(missing)?)
    }

    pub(crate) fn add(&mut self, key: &[u8], amount: u64) -> Result<(), StoreError> {
        self.put_number(key, self.number(key)? + amount);
        Ok(())
    }

    pub(crate) fn subtract(&mut self, key: &[u8], amount: u64) -> Result<(), StoreError> {
        self.put_number(key, self.number(key)?.saturating_sub(amount));
        Ok(())
    }
}

impl Registry {
    /// Returns a lease of the committed state.
    ///
    /// # Errors
    /// [`StoreError`].
    pub fn lease(&self, id: LeaseId) -> Result<Option<Lease>, StoreError> {
        let key = id.key();
        Ok(self.scan_leases(&key, &key, 1)?.pop().map(|found| found.1))
    }

    /// Returns the client of a lease and the number of its names, without reading those.
    ///
    /// # Errors
    /// [`StoreError`].
    pub fn lease_head(&self, id: LeaseId) -> Result<Option<(String, u64)>, StoreError> {
        let value = self.store().extra(&id.key())?;
        let record = value.as_deref().map(read_lease).transpose()?;
        Ok(record.map(|record| (record.client, record.name_count)))
    }

    /// Returns up to `count_max` leases in the order of their ids, from the first one above `after`.
    ///
    /// # Errors
    /// [`StoreError`].
    pub fn leases(
        &self,
        after: Option<LeaseId>,
        count_max: usize,
    ) -> Result<Vec<(LeaseId, Lease)>, StoreError> {
        let from = after.map_or_else(Vec::new, |id| [id.key(), vec![0]].concat());
        self.scan_leases(LEASE_PREFIX, &from, count_max)
    }

    /// Returns all leases with their durations.
    ///
    /// # Errors
    /// [`StoreError`].
    pub fn lease_durations(&self) -> Result<Vec<(LeaseId, Duration)>, StoreError> {
        let records = self.extras(LEASE_PREFIX)?.into_iter();
        records
            .map(|(key, value)| Ok((read_id(&key)?, read_lease(&value)?.duration)))
            .collect()
    }

    fn scan_leases(
        &self,
        prefix: &[u8],
        from: &[u8],
        count_max: usize,
    ) -> Result<Vec<(LeaseId, Lease)>, StoreError> {
        let view = self.store().view()?;
        let mut leases = Vec::new();
        view.extras(prefix, from, &mut |key, value| {
            if leases.len() >= count_max {
                return Ok(ControlFlow::Break(()));
            }
            let (id, record) = (read_id(key)?, read_lease(value)?);
            let lease = Lease {
                duration: record.duration,
                client: record.client,
                names: names_of(&*view, id)?,
            };
            leases.push((id, lease));
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(leases)
    }

    /// Compares the records of leases with each other and with the entries. Returns the numbers of leases and of leased
    /// names.
    ///
    /// # Errors
    /// [`StoreError::Corrupt`] with the first disagreement, and errors of the store.
    pub fn verify_leases(&self) -> Result<(u64, u64), StoreError> {
        let (rules, found) = (self.rules()?, self.extras(b"lease/")?);
        let mut expected = Extras::new();
        let mut numbers = BTreeMap::<Vec<u8>, u64>::new();
        let (leases, mut name_count) = (self.leases(None, usize::MAX)?, 0);
        for (id, lease) in &leases {
            for name in &lease.names {
                let Some(entry) = self.store().entry(name)? else {
                    let reason = format!("its name {name:?} is not registered");
                    return Err(StoreError::corrupt(format!("the lease {id}"), reason));
                };
                let stored = found.get(&link_key(name)).map(|value| read_link(value));
                let link = Link {
                    lease: *id,
                    revision: entry.revision,
                    token: stored.transpose()?.and_then(|link| link.token),
                };
                expected.insert(link_key(name), link.encode());
                expected.insert(id.name_key(name), Vec::new());
                for key in len_keys(rules, &lease.client) {
                    *numbers.entry(key).or_default() += link_len(name);
                }
            }
            let record = LeaseRecord {
                duration: lease.duration,
                name_count: lease.names.len() as u64,
                client: lease.client.clone(),
            };
            name_count += record.name_count;
            expected.insert(id.key(), record.encode());
            for key in [COUNT_KEY.to_vec(), count_key(rules, &lease.client)] {
                *numbers.entry(key).or_default() += 1;
            }
        }
        let numbers = numbers.into_iter();
        expected.extend(numbers.map(|(key, number)| (key, number.to_be_bytes().to_vec())));
        let mut keys = found.keys().chain(expected.keys());
        match keys.find(|key| found.get(*key) != expected.get(*key)) {
            Some(key) => Err(StoreError::corrupt(
                format!("the record {}", key.escape_ascii()),
                "it does not match the leases and their names",
            )),
            None => Ok((leases.len() as u64, name_count)),
        }
    }
}

fn names_of(view: &dyn View, id: LeaseId) -> Result<Vec<Name>, StoreError> {
    let (prefix, mut names) = (id.name_key(""), Vec::new());
    view.extras(&prefix, &[], &mut |key, _| {
        names.push(read_name(key, &prefix)?);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(names)
}

/// Returns the key and the new value of each link that a batch changes.
pub(crate) fn changed_links(batch: &Batch) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
    crate::change::with_prefix(&batch.extras, LINK_PREFIX)
        .map(|(key, after)| (key, after.as_deref()))
}

/// Returns the key of the number of leases that count against the limit of `client`.
fn count_key(rules: u32, client: &str) -> Vec<u8> {
    match has_shares(rules) {
        true => client_key(&share(client)),
        false => client_key(client),
    }
}

/// Returns the keys of the sums to which a link of `client` adds.
fn len_keys(rules: u32, client: &str) -> impl Iterator<Item = Vec<u8>> + use<> {
    let own = has_shares(rules).then(|| share_key(&share(client)));
    own.into_iter().chain([LEN_KEY.to_vec()])
}

pub(crate) fn link_len(name: &str) -> u64 {
    name.len() as u64 + LINK_LEN
}

pub(crate) fn read_id(key: &[u8]) -> Result<LeaseId, StoreError> {
    LeaseId::from_key(key).ok_or_else(|| StoreError::corrupt("a lease", "its key has no id"))
}

fn read_name(key: &[u8], prefix: &[u8]) -> Result<Name, StoreError> {
    String::from_utf8(key.get(prefix.len()..).unwrap_or_default().to_vec())
        .map_err(|error| StoreError::corrupt("a leased name", error.to_string()))
}

pub(crate) fn read_lease(value: &[u8]) -> Result<LeaseRecord, StoreError> {
    LeaseRecord::decode(value).map_err(|reason| StoreError::corrupt("a lease", reason))
}

fn read_link(value: &[u8]) -> Result<Link, StoreError> {
    Link::decode(value).map_err(|reason| StoreError::corrupt("the link to a lease", reason))
}
