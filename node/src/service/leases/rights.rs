//! The rights that leases need.
//!
//! The id of a lease is no secret: every record shows it. A lease belongs to its holder, the client that it was granted to,
//! which is recognised as the owner of names is. The holder renews it by that identity alone, so that nothing that others
//! do can delay or deny a renewal. Another client may renew it if it may change all of its names.
//!
//! Only the holder adds names, and only the holder revokes, if it may still change them all. Clients at one address
//! are one holder with different rights, so the revocation is refused if a name was added after that check.
//!
//! A client is unrestricted if it may change every name, as all are without access rules. It may renew and revoke every
//! lease, and add names to that of another unrestricted client, so that it can move between nodes that see it at different
//! addresses.

use hearth_admin::access::Ask;
use hearth_storage::{LeaseId, Name};

use super::{parse, unknown};
use crate::service::access::permission::Reach;
use crate::service::{Caller, Service, ServiceError};

/// Precedes the holder in [`Lease::client`](hearth_storage::Lease::client) if it was unrestricted.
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
    /// Checks that `caller` may be granted a lease, and returns it as [`Lease::client`](hearth_storage::Lease::client).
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
        // This node's copy may be behind. That is good enough to allow what removes nothing, but not to refuse it.
        if purpose != Use::Revoke && self.may_use(caller, id, purpose).await? {
            return Ok(id);
        }
        self.catch_up().await?;
        if self.may_use(caller, id, purpose).await? {
            return Ok(id);
        }
        let (client, name_count) = self.replica.lease_head(id)?.ok_or_else(|| unknown(id))?;
        let verdict = match purpose {
            Use::Renew if name_count > 0 => "do not let this client change all of its names",
            Use::Revoke if self.holds(caller, &client) => {
                "do not let this client change all of its names"
            }
            _ => "leave that to the client that it was granted to",
        };
        let text = id.to_string();
        let denied = self.gate.deny(caller, purpose.what(), Some(&text), verdict);
        // A client that may not read is not told that the lease of another one exists.
        let may_know = self.holds(caller, &client) || self.may_read(caller);
        Err(if may_know { denied } else { unknown(id) })
    }

    /// Returns true if this node's own copy has the lease, and `caller` may use it.
    async fn may_use(
        &self,
        caller: &Caller,
        id: LeaseId,
        purpose: Use,
    ) -> Result<bool, ServiceError> {
        let Some((client, name_count)) = self.replica.lease_head(id)? else {
            return Ok(false);
        };
        match (purpose, self.holds(caller, &client)) {
            (Use::Attach | Use::Renew, true) => return Ok(true),
            (Use::Attach, false) => {
                return Ok(client.starts_with(UNRESTRICTED) && self.is_unrestricted(caller));
            }
            (Use::Renew, false) if name_count > 0 => {}
            (Use::Revoke, true) => {}
            (Use::Renew | Use::Revoke, false) => return Ok(false),
        }
        let Some(lease) = self.read_lease(caller, id).await? else {
            return Ok(false);
        };
        for name in lease.names {
            if !self.may_change(caller, name) {
                return Ok(false);
            }
            // A lease may have thousands of names.
            tokio::task::coop::consume_budget().await;
        }
        Ok(true)
    }

    fn may_change(&self, caller: &Caller, name: Name) -> bool {
        match self.reach(caller, Ask::Write(&name)) {
            Reach::Nothing => false,
            Reach::All => true,
            Reach::Own(owner) => match self.applied_entry(name) {
                Ok((_, entry)) => entry.owner == Some(owner),
                Err(error) => matches!(error, ServiceError::UnknownName(_)),
            },
        }
    }

    fn holds(&self, caller: &Caller, client: &str) -> bool {
        self.owner(caller).is(holder(client))
    }

    pub(super) fn is_unrestricted(&self, caller: &Caller) -> bool {
        self.reach(caller, Ask::WriteAll("")) == Reach::All
    }
}

fn holder(client: &str) -> &str {
    client.trim_prefix(UNRESTRICTED)
}

/// Returns [`Lease::client`](hearth_storage::Lease::client) for people: without the facts that recognise the machine of a local client.
pub(super) fn shown(client: &str) -> &str {
    let holder = holder(client);
    match holder.split_once(' ') {
        Some((address, _)) if !holder.starts_with("cert:") => address,
        _ => holder,
    }
}
