//! Leases: granting, renewing, revoking and showing them. `rights` decides who may. The leader lets them expire.
//! `locks`, `start` and `standbys` decide when a lease may take the name of a lock.

mod locks;
mod rights;
mod standbys;
mod start;

use std::ops::RangeInclusive;
use std::time::Duration;

use hearth_storage::{
    Command, Lease, LeaseCommand, LeaseId, Name, Refusal, Reply, Revision, StoreError,
};
use serde::Serialize;
use tokio::time::timeout_at;
use utoipa::ToSchema;

pub(super) use self::rights::Use;
pub(super) use self::standbys::Reservations;
pub(crate) use self::start::LeaseLoss;
pub(super) use self::start::Start;
use super::audit::audited::Audited;
use super::{
    AuditRecord, Caller, Change, Changed, Reader, Service, ServiceError, names::pages, names::reads,
};
use crate::logging::excerpt;

/// The durations that a lease may have, in seconds: up to a week.
const SECONDS: RangeInclusive<f64> = 2.0..=604_800.0;

/// Approximate maximum number of bytes of the names in the description of a lease.
const NAMES_LEN_MAX: usize = 1 << 20;

/// Maximum number of names of a lease that are read on a reactor thread, or revoked without waiting for a turn.
const INLINE_COUNT_MAX: u64 = 16;

/// Number of times that the right to revoke is checked, if the names of the lease change after each check.
const REVOKE_ATTEMPT_COUNT: usize = 8;

/// A lease.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct LeaseRecord {
    /// Its id.
    pub(crate) id: String,
    /// Its duration, which each renewal starts again.
    seconds: f64,
    /// The client that it was granted to: `cert:NAME`, an address, or for a local client an address and the id of its node.
    client: String,
    /// The number of its names.
    name_count: usize,
}

/// A lease with its time and its names.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct LeaseDetails {
    #[serde(flatten)]
    lease: LeaseRecord,
    /// The time until it expires, unless it is renewed.
    seconds_left: f64,
    /// Its first names. There may be fewer than `name_count`.
    names: Vec<String>,
}

/// A page of leases.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct LeasePage {
    /// The number of all leases.
    total: u64,
    /// `after` of the next page. `null` on the last one.
    next: Option<String>,
    /// The leases, in the order of their ids.
    leases: Vec<LeaseRecord>,
}

impl Change {
    /// Returns the grant of a new lease.
    pub(crate) fn grant_lease(seconds: f64) -> Self {
        Self::GrantLease(new_id(), seconds)
    }
}

impl LeaseRecord {
    fn new(id: LeaseId, lease: &Lease) -> Self {
        Self {
            id: id.to_string(),
            seconds: lease.duration.as_secs_f64(),
            client: rights::shown(&lease.client).to_owned(),
            name_count: lease.names.len(),
        }
    }
}

impl Service {
    /// Grants a lease without names.
    ///
    /// # Errors
    /// [`ServiceError::Invalid`] for seconds out of range, and [`ServiceError::Refused`] if there are too many leases.
    pub(crate) async fn grant_lease(
        &self,
        caller: &Caller,
        seconds: f64,
    ) -> Result<LeaseRecord, ServiceError> {
        self.grant_audited(caller, new_id(), seconds).await
    }

    async fn grant_audited(
        &self,
        caller: &Caller,
        id: LeaseId,
        seconds: f64,
    ) -> Result<LeaseRecord, ServiceError> {
        let audited = self.audited(caller, || Change::GrantLease(id, seconds).deed());
        let result = self.grant(caller, id, seconds).await;
        audited.end(&result);
        result
    }

    /// Checks a grant, and returns its command and the record of the lease.
    pub(super) fn plan_grant(
        &self,
        caller: &Caller,
        id: LeaseId,
        seconds: f64,
    ) -> Result<(Command, LeaseRecord), ServiceError> {
        let client = self.permit_grant(caller)?;
        let duration = duration(seconds)?;
        let record = LeaseRecord {
            id: id.to_string(),
            seconds: duration.as_secs_f64(),
            client: rights::shown(&client).to_owned(),
            name_count: 0,
        };
        let clients = &self.config.clients;
        let grant = Command::Lease(LeaseCommand::Grant {
            id,
            duration,
            client,
            count_max: clients.lease_count_max as u64,
            client_count_max: clients.lease_share_max as u64,
        });
        Ok((grant, record))
    }

    async fn grant(
        &self,
        caller: &Caller,
        id: LeaseId,
        seconds: f64,
    ) -> Result<LeaseRecord, ServiceError> {
        let (grant, record) = self.plan_grant(caller, id, seconds)?;
        match self.replica.write(grant, self.deadline()).await? {
            // A contender has repeated its request.
            Reply::Refused(Refusal::Unmet) if locks::is_of_lock(id) => Ok(record),
            Reply::Refused(refusal) => Err(refused(refusal, id)),
            _ => Ok(record),
        }
    }

    /// Returns a lease with its names from this node's own copy.
    async fn read_lease(&self, caller: &Caller, id: LeaseId) -> Result<Option<Lease>, StoreError> {
        let head = self.replica.lease_head(id)?;
        if head.is_none_or(|(_, name_count)| name_count <= INLINE_COUNT_MAX) {
            return self.replica.lease(id);
        }
        let replica = self.replica.clone();
        let read = move |_: &_| replica.lease(id);
        self.long_work.run(caller.presence(), read).await
    }

    /// Gives a lease its full time again, and returns that time. Writes neither to the log nor to the audit log.
    ///
    /// # Errors
    /// [`ServiceError::UnknownLease`], also for a text that is no id.
    pub(crate) async fn renew_lease(
        &self,
        caller: &Caller,
        id: &str,
    ) -> Result<Duration, ServiceError> {
        let id = self.permit_lease(caller, id, Use::Renew).await?;
        let left = self.replica.renew_lease(id, self.deadline()).await;
        left.map_err(|it| reads::refusal(it, &self.replica))?
            .ok_or_else(|| unknown(id))
    }

    /// Returns once this node could renew a lease, whatever its read mode: it has a majority, all acknowledged writes,
    /// and no second registry beside it. Needs no right, because it tells no more than `/readyz`.
    pub(crate) async fn confirm(&self) -> Result<(), ServiceError> {
        let renewal = self.replica.renew_lease(LeaseId(0), self.deadline());
        renewal
            .await
            .map(drop)
            .map_err(|it| reads::refusal(it, &self.replica))
    }

    /// Ends a lease and removes its names in one step. Returns their number. The lease of a lock loses its names too, but
    /// ends only if `force` says that its holder has stopped.
    ///
    /// # Errors
    /// [`ServiceError::UnknownLease`], also for a text that is no id.
    pub(crate) async fn revoke_lease(
        &self,
        caller: &Caller,
        id: &str,
        force: bool,
    ) -> Result<u64, ServiceError> {
        let mut audited = self.audited(caller, || AuditRecord::new("revoke_lease").lease(id));
        let result = self.revoke(caller, id, force, &mut audited).await;
        audited.end_change(&result.clone().map(Changed::Removed));
        result
    }

    /// Returns the lease and the number of its names, if a plain command is enough to revoke it.
    pub(super) fn plain_revocation(
        &self,
        caller: &Caller,
        text: &str,
        force: bool,
    ) -> Option<(LeaseId, u64)> {
        let id = parse(text).ok()?;
        let (_, name_count) = self.replica.lease_head(id).ok()??;
        let is_plain = self.is_unrestricted(caller) && (force || !locks::is_of_lock(id));
        (is_plain && name_count <= INLINE_COUNT_MAX).then_some((id, name_count))
    }

    pub(super) async fn revoke(
        &self,
        caller: &Caller,
        text: &str,
        force: bool,
        audited: &mut Audited,
    ) -> Result<u64, ServiceError> {
        let (deadline, mut turn) = (self.deadline(), None);
        for _ in 0..REVOKE_ATTEMPT_COUNT {
            let as_of = Revision::end_of(*self.replica.applied_index().borrow());
            // Before the check, so that a change of the access rules cannot skip both the check and the condition.
            let is_unrestricted = self.is_unrestricted(caller);
            let id = self.permit_lease(caller, text, Use::Revoke).await?;
            if locks::is_of_lock(id) && !force {
                match Box::pin(self.remove_names_of(caller, id)).await {
                    Err(ServiceError::Unmet(_)) => continue,
                    result => return result,
                }
            }
            let head = self.replica.lease_head(id)?;
            if turn.is_none() && head.is_some_and(|(_, count)| count > INLINE_COUNT_MAX) {
                let waited = timeout_at(deadline.into(), self.large_revocation.lock()).await;
                turn = Some(waited.map_err(|_| {
                    let text = "too many large leases are being revoked; try again, or let this one expire";
                    ServiceError::TooMany(text.to_owned())
                })?);
            }
            let revoke = match is_unrestricted {
                true => LeaseCommand::Revoke { id },
                false => LeaseCommand::RevokeIfUnchanged { id, as_of },
            };
            match self
                .write(Command::Lease(revoke), deadline, audited)
                .await?
            {
                Reply::Refused(Refusal::Changed) => {}
                Reply::Refused(refusal) => return Err(refused(refusal, id)),
                Reply::Removed(count) => return Ok(count),
                Reply::Done => return Ok(0),
            }
        }
        Err(ServiceError::refused(
            "the names of the lease keep changing; stop changing them, or let the lease expire",
        ))
    }
}

impl Reader<'_> {
    /// Describes a lease. The leader tells its time.
    pub(crate) async fn lease(self, id: &str) -> Result<LeaseDetails, ServiceError> {
        let (service, id) = (self.service, parse(id)?);
        let left = service.replica.lease_time_left(id, service.deadline());
        let left = left
            .await
            .map_err(|it| reads::refusal(it, &service.replica))?;
        service.catch_up().await?;
        let lease = service.read_lease(self.caller, id).await?;
        let (left, lease) = left.zip(lease).ok_or(unknown(id))?;
        let mut len = 0;
        let fits = |name: &Name| {
            len += name.len();
            len <= NAMES_LEN_MAX
        };
        let record = LeaseRecord::new(id, &lease);
        let names = lease.names.into_iter().take(pages::COUNT_MAX);
        Ok(LeaseDetails {
            lease: record,
            seconds_left: left.as_millis() as f64 / 1000.0,
            names: names.take_while(fits).collect(),
        })
    }

    /// Returns a page of the leases whose ids come after `after`.
    pub(crate) async fn leases(
        self,
        after: Option<&str>,
        limit: Option<i64>,
    ) -> Result<LeasePage, ServiceError> {
        let count_max = pages::count_max(limit)?;
        let invalid = |_| ServiceError::Invalid("invalid after: expected the id of a lease".into());
        let after = after.map(parse).transpose().map_err(invalid)?;
        self.service.read_point().await?;
        let replica = self.service.replica.clone();
        let make = move |_: &_| {
            let found = replica.leases(after, count_max + 1)?;
            let records = found.iter().map(|(id, lease)| LeaseRecord::new(*id, lease));
            let leases: Vec<_> = records.take(count_max).collect();
            let last = leases.last().filter(|_| found.len() > count_max);
            Ok(LeasePage {
                total: replica.lease_count(),
                next: last.map(|lease| lease.id.clone()),
                leases,
            })
        };
        let turns = &self.service.pages;
        turns.run_soon(self.caller.presence(), make).await?
    }
}

/// Returns a random id that is not that of a lock's lease.
fn new_id() -> LeaseId {
    loop {
        let id = LeaseId(rand::random());
        if !locks::is_of_lock(id) {
            return id;
        }
    }
}

/// Returns the duration of a lease, rounded up to milliseconds.
fn duration(seconds: f64) -> Result<Duration, ServiceError> {
    if !SECONDS.contains(&seconds) {
        let (min, max) = SECONDS.into_inner();
        return Err(ServiceError::Invalid(format!(
            "invalid duration of a lease {seconds:?}: expected {min} to {max} seconds"
        )));
    }
    Ok(Duration::from_millis((seconds * 1000.0).ceil() as u64))
}

fn parse(id: &str) -> Result<LeaseId, ServiceError> {
    id.parse()
        .map_err(|_| ServiceError::UnknownLease(excerpt(id).into_owned()))
}

/// Returns the error for a command about the lease `id` that the registry has refused.
pub(super) fn refused(refusal: Refusal, id: LeaseId) -> ServiceError {
    match refusal {
        Refusal::UnknownLease => unknown(id),
        Refusal::LeaseLimit(limit) => ServiceError::refused(limit),
        other => ServiceError::Refused(format!("{other:?}")),
    }
}

fn unknown(id: LeaseId) -> ServiceError {
    ServiceError::UnknownLease(id.to_string())
}
