//! Lets a lock have one holder at a time, whatever happens to its name.
//!
//! Anyone may remove a name, so the name cannot tell that its holder has stopped. The holder's lease can. A lock's lease
//! is an ordinary one, whose id the contender chooses so that it stands for the name:
//! ```text
//! MARK (24 bits), the first 56 bits of the SHA-256 of the name in UTF-8, 48 random bits
//! ```
//! While such a lease exists, no other lease takes the name on the condition that it is absent. A revocation removes its
//! names, but only a forced one ends it, as the holder asks for once it has stopped. Otherwise it expires. So the lock is
//! as durable as any lease, and the rules of the registry know nothing of it.
//!
//! A contender has its lease before it looks for others. Of two contenders, at least the later one thus sees the other.
//! If both do, the one with the higher id gives way.

use std::ops::RangeInclusive;
use std::time::Duration;

use hearth_admin::access::Ask;
use hearth_storage::{LeaseId, Name, Term};
use sha2::{Digest, Sha256};
use tokio::time::{Instant, timeout_at};

use super::{duration, unknown};
use crate::logging::excerpt;
use crate::service::{Caller, Change, Changed, Service, ServiceError};

/// The first bits of the id of a lock's lease.
const MARK: u128 = 0x10_cced;
const MARK_SHIFT: u32 = 104;
const RANDOM_BITS: u32 = 48;

/// The time for which a registration waits for other leases of its lock to end. It also paces the contenders of release
/// 0.8.0, which try again at once after a conflict.
const RIVAL_TIMEOUT: Duration = Duration::from_secs(1);

/// The start of the URI that `nsctl lock` registers. That of release 0.8.0 can be recognised by nothing else.
const NSCTL_URI: &str = "PYRONAME:nsctl-lock.";

/// Returns true for the id of a lock's lease.
pub(super) const fn is_of_lock(id: LeaseId) -> bool {
    id.0 >> MARK_SHIFT == MARK
}

/// Returns the ids that stand for the lock `name`.
fn ids_of(name: &str) -> RangeInclusive<LeaseId> {
    let digest = Sha256::digest(name);
    let bytes = digest.iter().take(7);
    let first = bytes.fold(MARK, |bits, &byte| bits << 8 | u128::from(byte)) << RANDOM_BITS;
    LeaseId(first)..=LeaseId(first | ((1 << RANDOM_BITS) - 1))
}

impl Service {
    /// Grants the lease `id` of the lock `name`, unless it exists. Returns `None`, and writes nothing, if this node's own
    /// copy has the name or another client is about to take it.
    ///
    /// # Errors
    /// [`ServiceError::Held`] if an earlier holder may still run, and those of [`Self::grant_lease`].
    pub(crate) async fn grant_lock(
        &self,
        caller: &Caller,
        seconds: f64,
        name: Name,
        id: &str,
    ) -> Result<Option<LeaseId>, ServiceError> {
        self.permit(caller, Ask::Read)?;
        self.check_change(caller, &name)?;
        let lasts = duration(seconds)?;
        let Some(id) = id.parse().ok().filter(|id| ids_of(&name).contains(id)) else {
            let first = ids_of(&name).start().to_string();
            return Err(ServiceError::Invalid(format!(
                "invalid id '{}': expected 32 hexadecimal digits that start with {first:.20}, for the lock '{}'",
                excerpt(id),
                excerpt(&name)
            )));
        };
        // The response to an earlier request was lost.
        if self.replica.lease_head(id)?.is_some() {
            return Ok(Some(id));
        }
        if self.has_name(&name)? {
            return Ok(None);
        }
        self.check_start(lasts).await?;
        if let Some(other) = self.other_lock_lease(&name, id) {
            return Err(held_by(other));
        }
        let granted = self.grant_reserved(caller, seconds, name, id).await?;
        Ok(granted.map(|_| id))
    }

    /// Checks that the lease `id` may take `name` if that is absent. Waits a moment for other contenders to give way.
    ///
    /// # Errors
    /// [`ServiceError::Held`] if an earlier holder may still run, and [`ServiceError::Unmet`] if another was faster.
    pub(in crate::service) async fn check_lock(
        &self,
        name: &Name,
        uri: &str,
        id: LeaseId,
    ) -> Result<(), ServiceError> {
        let own = || self.replica.leases_among(id..=id).pop();
        if own().is_none() {
            self.catch_up().await?;
        }
        let (_, lasts) = own().ok_or_else(|| unknown(id))?;
        let (deadline, mut applied) =
            (Instant::now() + RIVAL_TIMEOUT, self.replica.applied_index());
        if !is_of_lock(id)
            && uri.starts_with(NSCTL_URI)
            && let Err(too_early) = self.check_start(lasts).await
        {
            tokio::time::sleep_until(deadline).await;
            return Err(too_early);
        }
        loop {
            applied.mark_unchanged();
            let Some(other) = self.other_lock_lease(name, id) else {
                return Ok(());
            };
            if self.has_name(name)? {
                return Err(ServiceError::Unmet(name.clone()));
            }
            let gives_way = is_of_lock(id) && other < id;
            if gives_way || !matches!(timeout_at(deadline, applied.changed()).await, Ok(Ok(()))) {
                return Err(held_by(other));
            }
        }
    }

    /// Returns true if [`Self::check_lock`] may wait for a lock.
    pub(in crate::service) fn lock_check_may_wait(&self, name: &str, uri: &str) -> bool {
        uri.starts_with(NSCTL_URI) || !self.replica.leases_among(ids_of(name)).is_empty()
    }

    /// Returns the first lease of the lock `name` in this node's own copy, apart from `own`.
    pub(super) fn other_lock_lease(&self, name: &str, own: LeaseId) -> Option<LeaseId> {
        let leases = self.replica.leases_among(ids_of(name));
        leases.into_iter().map(|it| it.0).find(|id| *id != own)
    }

    /// Removes the names of a lease, but not the lease. Returns their number.
    pub(super) async fn remove_names_of(
        &self,
        caller: &Caller,
        id: LeaseId,
    ) -> Result<u64, ServiceError> {
        self.catch_up().await?;
        let lease = self.read_lease(caller, id).await?;
        let mut count = 0;
        for name in lease.ok_or_else(|| unknown(id))?.names {
            let (name, entry) = match self.applied_entry(name) {
                Err(ServiceError::UnknownName(_)) => continue,
                found => found?,
            };
            if self.replica.lease_of(&entry) == Some(id) {
                let removal = Change::Remove(name, vec![Term::RevisionIn(vec![entry.revision])]);
                if let Changed::Removed(removed) = self.change(caller, removal).await? {
                    count += removed;
                }
            }
        }
        Ok(count)
    }

    /// Returns true if this node's own copy has the name.
    pub(super) fn has_name(&self, name: &Name) -> Result<bool, ServiceError> {
        match self.applied_entry(name.clone()) {
            Err(ServiceError::UnknownName(_)) => Ok(false),
            found => found.map(|_| true),
        }
    }
}

fn held_by(lease: LeaseId) -> ServiceError {
    ServiceError::Held(format!(
        "the last holder has lost the name, but may run until its lease ends; if it has stopped, run `nsctl lease revoke \
         --force {lease}`"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ids_of_a_lock_follow_from_its_name() {
        let (first, last) = ids_of("abc").into_inner();
        assert_eq!(first.to_string(), "10ccedba7816bf8f01cf000000000000");
        assert_eq!(last.to_string(), "10ccedba7816bf8f01cfffffffffffff");
        assert!(is_of_lock(first) && is_of_lock(last) && !is_of_lock(LeaseId(first.0 << 1)));
    }
}
