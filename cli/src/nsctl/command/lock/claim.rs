//! A name under a lease: winning, keeping and releasing it.

use std::time::Duration;

use hearth_cli::{ABSENT, ClientError, Nodes, Record};
use hearth_wire::NamingErrorKind::{Conflict, UnknownLease, UnknownName};
use hearth_wire::repr::str_repr;
use tokio::time::{sleep, timeout};

use super::group::{Guard, now};
use crate::nsctl::failover;
use crate::nsctl::output::error_line;
use crate::nsctl::session::Session;

/// Time between two looks at the name, and two renewals.
const INTERVAL: Duration = Duration::from_millis(500);

/// The longest time for revoking the lease, which otherwise expires.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Claim<'a> {
    name: &'a str,
    ttl: Duration,
    session: &'a Session,
    nodes: Nodes,
    lease: Option<String>,
    has_told_holder: bool,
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
            has_told_holder: false,
            has_told_outage: false,
        })
    }

    /// Waits until it holds the name. Returns its record, and the time at which the latest renewal was sent.
    pub(super) async fn win(&mut self) -> Result<(Record, Duration), ClientError> {
        loop {
            match self.try_to_win().await {
                Ok(Some(won)) => return Ok(won),
                Ok(None) => sleep(INTERVAL).await,
                Err(error) => match error.naming_kind() {
                    Some(UnknownLease) => self.lease = None,
                    Some(Conflict) => self.release().await,
                    _ => self.retry(error).await?,
                },
            }
        }
    }

    async fn try_to_win(&mut self) -> Result<Option<(Record, Duration)>, ClientError> {
        let record = match self.look().await? {
            Some(record) => record,
            None => self.register().await?,
        };
        // It may also be this claim's own registration, whose response was lost.
        let Some(lease) = self.lease.as_ref().filter(|_| record.lease == self.lease) else {
            if !std::mem::replace(&mut self.has_told_holder, true) {
                let note = record.lease.map_or(
                    " without a lease; remove the name if its program has exited",
                    |_| "",
                );
                error_line(&format!(
                    "Waiting for {}: held by {}{note}",
                    str_repr(self.name),
                    str_repr(&record.uri)
                ));
            }
            return Ok(None);
        };
        let sent = now();
        self.nodes.renew_lease(lease).await?;
        Ok((now() < sent + self.ttl / 3).then_some((record, sent)))
    }

    async fn register(&mut self) -> Result<Record, ClientError> {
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
        let lease = self.lease.as_deref();
        self.nodes
            .call_with_majority(async |it| {
                it.register(self.name, &uri, &[], lease, Some(ABSENT)).await
            })
            .await
    }

    /// Renews the lease, and tells `guard` of each renewal. Returns the reason once the name is lost.
    pub(super) async fn keep(&mut self, record: &Record, guard: &mut Guard) -> String {
        loop {
            let sent = now();
            let renewal = async {
                self.nodes
                    .renew_lease(record.lease.as_deref().unwrap_or_default())
                    .await?;
                guard.renewed(sent).await;
                self.has_told_outage = false;
                self.look().await
            };
            match renewal.await {
                // A restore keeps the lease, but not the revisions.
                Ok(Some(now)) if now.lease == record.lease && now.created == record.created => {
                    sleep(INTERVAL).await
                }
                Ok(Some(_)) => {
                    return "it was registered again; lock a name that no program registers"
                        .to_owned();
                }
                Ok(None) => return "it was removed".to_owned(),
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

    async fn look(&mut self) -> Result<Option<Record>, ClientError> {
        match self
            .nodes
            .call_with_majority(async |it| it.get(self.name).await)
            .await
        {
            Err(error) if error.naming_kind() == Some(UnknownName) => Ok(None),
            found => found.map(Some),
        }
    }

    async fn retry(&mut self, error: ClientError) -> Result<(), ClientError> {
        if !error.may_pass() {
            return Err(error);
        }
        failover::leave(&mut self.nodes, self.session, &error).await;
        let is_telling = self.nodes.outage().is_some() || error.exception().is_some();
        if is_telling && !std::mem::replace(&mut self.has_told_outage, true) {
            error_line(&format!("Waiting for the name server: {error}"));
        }
        Ok(())
    }
}
