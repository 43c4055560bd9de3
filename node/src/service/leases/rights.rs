//! The rights that leases need.
//!
//! The id of a lease is no secret: every record shows it. A lease belongs to its holder, the client that it was granted to,
//! which is recognised as the owner of names is. Whoever may change all of its names may renew and revoke it. So only the
//! holder may add names: another client could otherwise add one that the holder may not change, or the only one.
//!
//! A client is unrestricted if it may change every name, as all are without access rules. It may renew and revoke every
//! lease, and add names to that of another unrestricted client, so that it can move between nodes that see it at different
//! addresses.

use hearth_storage::{Lease, LeaseId};
use hearth_wire::access::Ask;

use super::{parse, unknown};
use crate::service::permission::Reach;
use crate::service::{Caller, Service, ServiceError};

/// Precedes the holder in [`Lease::client`] if it was unrestricted.
const UNRESTRICTED: &str = "* ";

/// A call about a lease that exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::service) enum Use {
    Attach,
    Renew,
    Revoke,
}

impl Use {
    const fn what(self) -> &'static str {
        match self {
            Self::Attach => "adding a name to the lease",
            Self::Renew => "renewing the lease",
            Self::Revoke => "revoking the lease",
        }
    }
}

impl Service {
    /// Checks that `caller` may be granted a lease, and returns it as [`Lease::client`].
    pub(super) fn permit_grant(&self, caller: &Caller) -> Result<String, ServiceError> {
        if self.is_unrestricted(caller) {
            return Ok(format!("{UNRESTRICTED}{}", self.owner(caller).text));
        }
        self.permit_any_change(caller, "granting a lease", None)?;
        Ok(self.owner(caller).text)
    }

    /// Checks that `caller` may use the lease with this id. The lease may be unknown even then.
    pub(in crate::service) async fn permit_lease(
        &self,
        caller: &Caller,
        id: &str,
        purpose: Use,
    ) -> Result<LeaseId, ServiceError> {
        if !self.is_unrestricted(caller) {
            self.permit_any_change(caller, purpose.what(), Some(id))?;
        } else if purpose != Use::Attach || self.config.clients.access_file.is_none() {
            return parse(id);
        }
        let id = parse(id)?;
        let is_allowed = |lease: &Lease| self.may_use(caller, lease, purpose);
        // This node's copy may be behind. That is good enough to allow what removes nothing, but not to refuse it.
        if purpose != Use::Revoke && self.replica.lease(id)?.is_some_and(|it| is_allowed(&it)) {
            return Ok(id);
        }
        self.catch_up().await?;
        let lease = self.replica.lease(id)?.ok_or_else(|| unknown(id))?;
        if is_allowed(&lease) {
            return Ok(id);
        }
        let verdict = match purpose {
            Use::Renew | Use::Revoke if !lease.names.is_empty() => {
                "do not let this client change all of its names"
            }
            _ => "leave that to the client that it was granted to",
        };
        let text = id.to_string();
        let denied = self.gate.deny(caller, purpose.what(), Some(&text), verdict);
        // A client that may not read is not told that the lease of another one exists.
        let may_know = self.holds(caller, &lease) || self.may_read(caller);
        Err(if may_know { denied } else { unknown(id) })
    }

    fn may_use(&self, caller: &Caller, lease: &Lease, purpose: Use) -> bool {
        if purpose == Use::Attach {
            let is_shared = lease.client.starts_with(UNRESTRICTED) && self.is_unrestricted(caller);
            return is_shared || self.holds(caller, lease);
        }
        if lease.names.is_empty() {
            return self.holds(caller, lease);
        }
        let mut names = lease.names.iter();
        names.all(|name| match self.reach(caller, Ask::Write(name)) {
            Reach::Nothing => false,
            Reach::All => true,
            Reach::Own(owner) => match self.applied_entry(name.clone()) {
                Ok((_, entry)) => entry.owner == Some(owner),
                Err(error) => matches!(error, ServiceError::UnknownName(_)),
            },
        })
    }

    fn holds(&self, caller: &Caller, lease: &Lease) -> bool {
        self.owner(caller).is(holder(&lease.client))
    }

    fn is_unrestricted(&self, caller: &Caller) -> bool {
        self.reach(caller, Ask::WriteAll("")) == Reach::All
    }
}

fn holder(client: &str) -> &str {
    client.strip_prefix(UNRESTRICTED).unwrap_or(client)
}

/// Returns [`Lease::client`] for people: without the facts that recognise the machine of a local client.
pub(super) fn shown(client: &str) -> &str {
    let holder = holder(client);
    match holder.split_once(' ') {
        Some((address, _)) if !holder.starts_with("cert:") => address,
        _ => holder,
    }
}
