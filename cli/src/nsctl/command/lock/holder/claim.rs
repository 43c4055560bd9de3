//! The lock at the name server, which is a name under a lease: acquiring, renewing and releasing it.

use std::mem::replace;
use std::time::Duration;

use hearth_cli::{ABSENT, ClientError, Nodes, Record, Registry};
use hearth_wire::NamingErrorKind::{Conflict, UnknownLease, UnknownName};
use hearth_wire::repr::str_repr;
use tokio::time::{sleep, timeout};

use super::last_holder::LastHolder;
use super::link::{Sender, ToGuard};
use super::notes::note;
use super::processes::now;
use crate::nsctl::failover;
use crate::nsctl::failure::{Failure, refused};
use crate::nsctl::output::error_line;
use crate::nsctl::session::Session;

/// Time between two polls of the name, and between two renewals.
const INTERVAL: Duration = Duration::from_millis(500);

/// The longest time for revoking the lease, which otherwise expires.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);

/// A lock that this process holds.
pub(super) struct Acquired {
    pub(super) record: Record,
    /// The time at which the last successful renewal was sent.
    pub(super) renewed_at: Duration,
}

/// The result of one attempt to acquire the lock.
enum Attempt {
    Acquired(Acquired),
    HeldByAnother(Record),
    /// The name is absent, but for this reason an earlier holder may still run.
    KeptBack(String),
    Retry,
}

/// This process's claim to a lock, before and while it holds it.
pub(super) struct Claim<'a> {
    name: &'a str,
    ttl: Duration,
    session: &'a Session,
    nodes: Nodes,
    lease: Option<String>,
    /// The id for the next lease.
    next_lease: String,
    /// True if that lease may exist, because a request for it got no response.
    is_in_doubt: bool,
    last_holder: LastHolder,
    has_reached_node: bool,
    has_reported_outage: bool,
}

impl<'a> Claim<'a> {
    pub(super) fn new(
        name: &'a str,
        ttl: Duration,
        session: &'a Session,
    ) -> Result<Self, ClientError> {
        let nodes = failover::nodes(session)?;
        Ok(Self {
            name,
            ttl,
            session,
            nodes,
            lease: None,
            next_lease: Registry::new_lock_lease(name),
            is_in_doubt: false,
            last_holder: LastHolder::new(ttl),
            has_reached_node: false,
            has_reported_outage: false,
        })
    }

    /// Acquires the lock. If `waits`, waits while another process holds it or the name server is down.
    pub(super) async fn acquire(&mut self, waits: bool) -> Result<Acquired, Failure> {
        let name = str_repr(self.name);
        let (mut has_reported_holder, mut last_reason, mut reported_reason) = (false, None, None);
        loop {
            let earlier_reason = last_reason.take();
            match self.try_acquire().await {
                Ok(Attempt::Acquired(acquired)) => return Ok(acquired),
                Ok(Attempt::HeldByAnother(record)) => {
                    let holder = describe_holder(&record);
                    if !waits {
                        return Err(refused(
                            format!("conflict: {name} is {holder}"),
                            "without --no-wait, nsctl waits for the name",
                        ));
                    }
                    if !replace(&mut has_reported_holder, true) {
                        error_line(&format!("Waiting for {name}: {holder}"));
                    }
                    sleep(INTERVAL).await;
                }
                Ok(Attempt::KeptBack(reason)) => {
                    // A reason that does not last was another contender, in the moment before it registered.
                    let is_lasting = earlier_reason.as_ref() == Some(&reason);
                    if is_lasting && !waits {
                        return Err(refused(
                            format!("conflict: {name} is not free yet: {reason}"),
                            "without --no-wait, nsctl waits for the name",
                        ));
                    }
                    if is_lasting && reported_reason.replace(reason.clone()) != earlier_reason {
                        error_line(&format!("Waiting for {name}: {reason}"));
                    }
                    last_reason = Some(reason);
                    sleep(INTERVAL).await;
                }
                Ok(Attempt::Retry) => sleep(INTERVAL).await,
                Err(error) => match error.naming_kind() {
                    Some(UnknownLease) => self.lease = None,
                    Some(Conflict) => self.release().await,
                    _ if !waits && (self.nodes.outage().is_some() || is_refusal(&error)) => {
                        return Err(Failure::located(error));
                    }
                    _ => self.retry(error).await.map_err(Failure::located)?,
                },
            }
        }
    }

    async fn try_acquire(&mut self) -> Result<Attempt, ClientError> {
        let name = self.name;
        let last_holder = &mut self.last_holder;
        let reading = async |registry: &mut Registry<'_>| {
            last_holder.observe_registry(registry.run().await?);
            let record = get(registry, name).await?;
            last_holder
                .observe_record(registry, record.as_ref())
                .await?;
            Ok(record)
        };
        let found = self.nodes.call_with_majority(reading).await?;
        if !replace(&mut self.has_reached_node, true) {
            self.session.warn_of_unnamed(&self.nodes.address());
        }
        // A record under this claim's lease is its own registration, whose response was lost.
        let record = match found {
            Some(record) if self.lease.is_none() || record.lease != self.lease => {
                // A lease that it does not renew would keep the next holder back.
                self.release().await;
                return Ok(Attempt::HeldByAnother(record));
            }
            _ if let Some(reason) = self.last_holder.reason_to_wait() => {
                self.release().await;
                return Ok(Attempt::KeptBack(reason.to_owned()));
            }
            Some(record) => Some(record),
            None => match self.grant().await {
                Ok(true) => self.register().await?,
                Ok(false) => None,
                Err(error) if error.naming_kind() == Some(Conflict) => {
                    let text = error.exception().map(|it| it.text()).unwrap_or_default();
                    let reason = text.trim_prefix(Conflict.prefix());
                    return Ok(Attempt::KeptBack(reason.to_owned()));
                }
                Err(error) => return Err(error),
            },
        };
        let (Some(record), Some(lease)) = (record, &self.lease) else {
            return Ok(Attempt::Retry);
        };
        let renewed_at = now();
        self.nodes.renew_lease(lease).await?;
        // After a slow renewal, too little of the lease is left to start the job. Renew it again first.
        if now() >= renewed_at + self.ttl / 3 {
            return Ok(Attempt::Retry);
        }
        Ok(Attempt::Acquired(Acquired { record, renewed_at }))
    }

    /// Gets a lease, unless it has one. Returns false if another contender is about to take the name.
    async fn grant(&mut self) -> Result<bool, ClientError> {
        if self.lease.is_some() {
            return Ok(true);
        }
        let (ttl, name, id) = (self.ttl, self.name, &self.next_lease);
        let is_in_doubt = &mut self.is_in_doubt;
        let granting = async |registry: &mut Registry<'_>| {
            // A signal may end the wait for the response.
            let was_in_doubt = replace(is_in_doubt, true);
            let result = registry.grant_lock_lease(ttl, name, id).await;
            *is_in_doubt =
                was_in_doubt || result.as_ref().is_err_and(ClientError::is_outcome_unknown);
            result
        };
        self.lease = self.nodes.call_with_majority(granting).await?;
        if self.lease.as_ref() == Some(&self.next_lease) {
            self.take_next_lease();
        }
        Ok(self.lease.is_some())
    }

    fn take_next_lease(&mut self) -> String {
        self.is_in_doubt = false;
        replace(&mut self.next_lease, Registry::new_lock_lease(self.name))
    }

    /// Registers the name if it is free. Returns `None` if the registry is no longer the one in which the name was free.
    async fn register(&mut self) -> Result<Option<Record>, ClientError> {
        // Use a PYRONAME URI. It names this process, but has no address to which a health check could connect.
        let host = dns_lookup::get_hostname()
            .unwrap_or_default()
            .replace([' ', '@'], "-");
        let uri = format!("PYRONAME:nsctl-lock.{host}.{}", std::process::id());
        let name = self.name;
        let lease = self.lease.as_deref();
        let last_holder = &mut self.last_holder;
        let registering = async |registry: &mut Registry<'_>| {
            last_holder.observe_registry(registry.run().await?);
            if last_holder.reason_to_wait().is_some() {
                return Ok(None);
            }
            registry
                .register(name, &uri, &[], lease, Some(ABSENT))
                .await
                .map(Some)
        };
        self.nodes.call_with_majority(registering).await
    }

    /// Renews the lease, and tells `guard` of each renewal. Returns the reason once the name is lost.
    pub(super) async fn keep_alive(&mut self, record: &Record, guard: &Sender<ToGuard>) -> String {
        loop {
            let sent = now();
            let renewal = async {
                self.nodes
                    .renew_lease(record.lease.as_deref().unwrap_or_default())
                    .await?;
                guard.send(&ToGuard::Renewed(sent));
                self.has_reported_outage = false;
                let name = self.name;
                self.nodes
                    .call_with_majority(async |registry| get(registry, name).await)
                    .await
            };
            match renewal.await {
                // Compare the revision too, to notice a restore. That keeps the lease, but changes the revisions.
                Ok(Some(current))
                    if current.lease == record.lease && current.created == record.created =>
                {
                    sleep(INTERVAL).await
                }
                Ok(Some(current)) if current.lease == record.lease => {
                    return "the registry was restored or recovered".to_owned();
                }
                Ok(Some(_)) => {
                    return "it was registered again; lock a name that no program registers"
                        .to_owned();
                }
                Ok(None) => return "it was removed".to_owned(),
                // Try another node. The lease belongs to the address from which it was granted, and a node on this machine
                // may see this process as `loopback` instead.
                Err(error) if error.is_denied() => self.fail_over(&error).await,
                Err(error) => {
                    if let Err(error) = self.retry(error).await {
                        return error.to_string();
                    }
                }
            }
        }
    }

    /// Ends the lease, which removes the name only if it is still under that lease.
    pub(super) async fn release(&mut self) {
        if let Some(lease) = self.lease.clone() {
            self.end(&lease).await;
            self.lease = None;
        }
        if self.is_in_doubt {
            self.end(&self.next_lease.clone()).await;
            self.take_next_lease();
        }
    }

    async fn end(&mut self, lease: &str) {
        let revoking = async {
            while let Err(error) = self
                .nodes
                .call_with_majority(async |registry| registry.release_lease(lease).await)
                .await
            {
                if !error.may_pass() {
                    return error.naming_kind() == Some(UnknownLease);
                }
                self.nodes.leave().await;
            }
            true
        };
        if timeout(RELEASE_TIMEOUT.min(self.ttl / 2), revoking).await != Ok(true) {
            error_line("warning: cannot revoke the lease, which expires by itself");
        }
    }

    /// Keeps [`Self::release`] from revoking the lease, so that the next holder waits until it expires.
    pub(super) fn leave_to_expire(&mut self) {
        self.lease = None;
    }

    /// Fails over if the error may be temporary, and otherwise returns it.
    async fn retry(&mut self, error: ClientError) -> Result<(), ClientError> {
        if !error.may_pass() {
            return Err(error);
        }
        self.fail_over(&error).await;
        Ok(())
    }

    /// Switches to the next node. Reports an outage once, but not the failed connection to a single node.
    async fn fail_over(&mut self, error: &ClientError) {
        if self.session.verbose && !self.nodes.has_left() {
            note(format!("Trying again: {error}"));
        }
        self.nodes.leave().await;
        let is_outage = self.nodes.outage().is_some() || error.exception().is_some();
        if is_outage && !replace(&mut self.has_reported_outage, true) {
            note(format!("Waiting for the name server: {error}"));
        }
    }
}

async fn get(registry: &mut Registry<'_>, name: &str) -> Result<Option<Record>, ClientError> {
    match registry.get(name).await {
        Err(error) if error.naming_kind() == Some(UnknownName) => Ok(None),
        found => found.map(Some),
    }
}

/// Returns true if a working node has refused the request, as when its table of leases is full.
fn is_refusal(error: &ClientError) -> bool {
    error.exception().is_some() && !error.is_unserved() && !error.is_outcome_unknown()
}

fn describe_holder(record: &Record) -> String {
    let note = match record.lease {
        Some(_) => "",
        None => " without a lease; remove the name if its program has exited",
    };
    format!("held by {}{note}", str_repr(&record.uri))
}
