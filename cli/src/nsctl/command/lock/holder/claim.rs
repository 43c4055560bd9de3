//! A name under a lease: winning, keeping and releasing it.

use std::time::Duration;

use hearth_cli::{ABSENT, ClientError, Nodes, Record, Registry};
use hearth_wire::NamingErrorKind::{Conflict, UnknownLease, UnknownName};
use hearth_wire::repr::str_repr;
use tokio::time::{sleep, timeout};

use super::last_holder::LastHolder;
use super::link::{Order, Sender};
use super::notes::note;
use super::processes::now;
use crate::nsctl::failover;
use crate::nsctl::failure::{Failure, refused};
use crate::nsctl::output::error_line;
use crate::nsctl::session::Session;

/// Time between two looks at the name, and two renewals.
const INTERVAL: Duration = Duration::from_millis(500);

/// The longest time for revoking the lease, which otherwise expires.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);

/// The result of one attempt to take the name.
enum Try {
    Won(Record, Duration),
    Held(Record),
    Again,
}

pub(super) struct Claim<'a> {
    name: &'a str,
    ttl: Duration,
    session: &'a Session,
    nodes: Nodes,
    lease: Option<String>,
    last_holder: LastHolder,
    has_reached_node: bool,
    has_told_outage: bool,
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
            last_holder: LastHolder::new(ttl),
            has_reached_node: false,
            has_told_outage: false,
        })
    }

    /// Takes the name, and if `waits` waits for it and for the name server. Returns its record, and the time at which
    /// the latest renewal was sent.
    pub(super) async fn win(&mut self, waits: bool) -> Result<(Record, Duration), Failure> {
        let mut has_told_holder = false;
        loop {
            match self.try_to_win().await {
                Ok(Try::Won(record, sent)) => return Ok((record, sent)),
                Ok(Try::Held(record)) => {
                    let (name, holder) = (str_repr(self.name), holder(&record));
                    if !waits {
                        return Err(refused(
                            format!("conflict: {name} is {holder}"),
                            "without --no-wait, nsctl waits for the name",
                        ));
                    }
                    if !std::mem::replace(&mut has_told_holder, true) {
                        error_line(&format!("Waiting for {name}: {holder}"));
                    }
                    sleep(INTERVAL).await;
                }
                Ok(Try::Again) => sleep(INTERVAL).await,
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

    async fn try_to_win(&mut self) -> Result<Try, ClientError> {
        let (name, last) = (self.name, &mut self.last_holder);
        let looking = async |it: &mut Registry<'_>| {
            last.follow(it.run().await?, name);
            let record = get(it, name).await?;
            last.note(it, record.as_ref()).await?;
            Ok(record)
        };
        let found = self.nodes.call_with_majority(looking).await?;
        if !std::mem::replace(&mut self.has_reached_node, true) {
            self.session.warn_of_unnamed(&self.nodes.address());
        }
        // It may be this claim's own registration, whose response was lost.
        let record = match found {
            Some(record) if self.lease.is_none() || record.lease != self.lease => {
                return Ok(Try::Held(record));
            }
            _ if self.last_holder.may_still_run() => None,
            Some(record) => Some(record),
            None => self.register().await?,
        };
        let (Some(record), Some(lease)) = (record, &self.lease) else {
            return Ok(Try::Again);
        };
        let sent = now();
        self.nodes.renew_lease(lease).await?;
        Ok(match now() < sent + self.ttl / 3 {
            true => Try::Won(record, sent),
            false => Try::Again,
        })
    }

    /// Returns `None` if the registry is no longer the one in which the name was free.
    async fn register(&mut self) -> Result<Option<Record>, ClientError> {
        if self.lease.is_none() {
            self.lease = Some(
                self.nodes
                    .call_with_majority(async |it| it.grant_lease(self.ttl).await)
                    .await?,
            );
        }
        // It has no address, so no health check connects anywhere.
        let host = dns_lookup::get_hostname()
            .unwrap_or_default()
            .replace([' ', '@'], "-");
        let uri = format!("PYRONAME:nsctl-lock.{host}.{}", std::process::id());
        let (name, lease, last) = (self.name, self.lease.as_deref(), &mut self.last_holder);
        let registering = async |it: &mut Registry<'_>| {
            last.follow(it.run().await?, name);
            if last.may_still_run() {
                return Ok(None);
            }
            it.register(name, &uri, &[], lease, Some(ABSENT))
                .await
                .map(Some)
        };
        self.nodes.call_with_majority(registering).await
    }

    /// Renews the lease, and tells `guard` of each renewal. Returns the reason once the name is lost.
    pub(super) async fn keep(&mut self, record: &Record, guard: &Sender<Order>) -> String {
        loop {
            let sent = now();
            let renewal = async {
                self.nodes
                    .renew_lease(record.lease.as_deref().unwrap_or_default())
                    .await?;
                guard.send(&Order::Renewed(sent));
                self.has_told_outage = false;
                let name = self.name;
                self.nodes
                    .call_with_majority(async |it| get(it, name).await)
                    .await
            };
            match renewal.await {
                // A restore keeps the lease, but not the revisions.
                Ok(Some(now)) if now.lease == record.lease && now.created == record.created => {
                    sleep(INTERVAL).await
                }
                Ok(Some(now)) if now.lease == record.lease => {
                    return "the registry was restored or recovered".to_owned();
                }
                Ok(Some(_)) => {
                    return "it was registered again; lock a name that no program registers"
                        .to_owned();
                }
                Ok(None) => return "it was removed".to_owned(),
                // A lease from a learned node belongs to this machine's address, and not to `loopback` at the given one.
                Err(error) if error.is_denied() => self.move_on(&error).await,
                Err(error) => {
                    if let Err(error) = self.retry(error).await {
                        return error.to_string();
                    }
                }
            }
        }
    }

    /// Revokes the lease, which removes the name only if it is still under that lease.
    pub(super) async fn release(&mut self) {
        let Some(lease) = self.lease.take() else {
            return;
        };
        let revoking = async {
            while let Err(error) = self
                .nodes
                .call_with_majority(async |it| it.revoke_lease(&lease).await)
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

    /// Keeps the next holder waiting for as long as the lease lasts.
    pub(super) fn leave_to_expire(&mut self) {
        self.lease = None;
    }

    async fn retry(&mut self, error: ClientError) -> Result<(), ClientError> {
        if !error.may_pass() {
            return Err(error);
        }
        self.move_on(&error).await;
        Ok(())
    }

    async fn move_on(&mut self, error: &ClientError) {
        if self.session.verbose && !self.nodes.has_left() {
            note(format!("Trying again: {error}"));
        }
        self.nodes.leave().await;
        let is_telling = self.nodes.outage().is_some() || error.exception().is_some();
        if is_telling && !std::mem::replace(&mut self.has_told_outage, true) {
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

/// Returns true if a node that serves has said no, as for a full table of leases.
fn is_refusal(error: &ClientError) -> bool {
    error.exception().is_some() && !error.is_unserved() && !error.is_outcome_unknown()
}

fn holder(record: &Record) -> String {
    let note = match record.lease {
        Some(_) => "",
        None => " without a lease; remove the name if its program has exited",
    };
    format!("held by {}{note}", str_repr(&record.uri))
}
