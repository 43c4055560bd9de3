//! Lets one standby at a time try for a free name, so that the others write nothing.
//!
//! The removal of a name wakes all of its standbys, and each asks for a lease. The first gets one, and with it a
//! reservation, during which the others get none. Each node decides that for its own clients, in memory. A learner also asks
//! its leader, because there may be one for each standby. Exclusion does not depend on any of this: the conditional
//! registration and [`locks`](super::locks) decide who holds the name.

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::time::{Duration, Instant};

use hearth_admin::access::Ask;
use hearth_storage::{LeaseId, Name};
use parking_lot::Mutex;

use super::{LeaseRecord, duration, new_id};
use crate::service::access::permission::Reach;
use crate::service::cluster::messages::{NO, Request};
use crate::service::{Caller, Service, ServiceError};

/// A reservation lasts a fifth of its lease, within these bounds. A standby that dies in it delays the others so long.
const RESERVATION_MIN: Duration = Duration::from_secs(1);
const RESERVATION_MAX: Duration = Duration::from_secs(10);

/// Maximum number of reservations. The standbys of further names all get a lease.
const COUNT_MAX: usize = 4096;

/// The time after which a learner does without its leader's answer.
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);

/// The latest reservations, by the hash of the name, which may be long.
#[derive(Debug, Default)]
pub(in crate::service) struct Reservations(Mutex<HashMap<u64, Reservation>>);

#[derive(Debug)]
struct Reservation {
    lease: LeaseId,
    /// True until the grant has succeeded or failed.
    is_granting: bool,
    until: Instant,
}

impl Service {
    /// Grants a lease with which `caller` means to take `name`. Returns `None`, and writes nothing, if this node's own
    /// copy has the name or a lease of its lock, or another client has a reservation.
    ///
    /// # Errors
    /// Those of [`Self::grant_lease`], and [`ServiceError::Store`].
    pub(crate) async fn grant_lease_for(
        &self,
        caller: &Caller,
        seconds: f64,
        name: Name,
    ) -> Result<Option<LeaseRecord>, ServiceError> {
        // Any other client must neither learn of the name nor delay its standbys.
        let may_compete =
            self.may_read(caller) && self.reach(caller, Ask::Write(&name)) != Reach::Nothing;
        if duration(seconds).is_err() || !may_compete {
            return self.grant_lease(caller, seconds).await.map(Some);
        }
        let id = new_id();
        if self.other_lock_lease(&name, id).is_some() {
            return Ok(None);
        }
        self.grant_reserved(caller, seconds, name, id).await
    }

    /// Grants the lease `id` if `caller` gets the reservation of `name`.
    pub(super) async fn grant_reserved(
        &self,
        caller: &Caller,
        seconds: f64,
        name: Name,
        LeaseId(id): LeaseId,
    ) -> Result<Option<LeaseRecord>, ServiceError> {
        let length = (duration(seconds)? / 5).clamp(RESERVATION_MIN, RESERVATION_MAX);
        if !self.reserve(name.clone(), id, length)? {
            return Ok(None);
        }
        let (mut result, request) = (None, Request::Reserve(name.clone(), id, length));
        if self.leader_agrees(request).await {
            result = Some(self.grant_audited(caller, LeaseId(id), seconds).await);
            let request = Request::EndGranting(name.clone(), id, length);
            self.leader_agrees(request).await;
        }
        self.end_granting(&name, id, length);
        result.transpose()
    }

    /// Returns false if this node is a learner, and its leader says no.
    async fn leader_agrees(&self, request: Request) -> bool {
        let (replica, request) = (&self.replica, request.encode());
        let Some(leader) = replica.known_leader().filter(|_| !self.votes()) else {
            return true;
        };
        let response = replica.ask_member(leader, request, LEADER_TIMEOUT).await;
        !response.is_ok_and(|it| it == NO)
    }

    pub(in crate::service) fn end_granting(&self, name: &Name, lease: u128, length: Duration) {
        let mut reservations = self.hub.reservations.0.lock();
        let key = reservations.hasher().hash_one(name);
        if let Some(held) = reservations.get_mut(&key).filter(|it| it.lease.0 == lease) {
            held.is_granting = false;
            held.until = Instant::now() + length.min(RESERVATION_MAX);
        }
    }

    /// Returns false if the name is taken or about to be.
    pub(in crate::service) fn reserve(
        &self,
        name: Name,
        lease: u128,
        length: Duration,
    ) -> Result<bool, ServiceError> {
        let mut reservations = self.hub.reservations.0.lock();
        let (key, now) = (reservations.hasher().hash_one(&name), Instant::now());
        // A reservation is over once its lease has ended or has a name. So the name must be read after the lease.
        if let Some(held) = reservations.get(&key).filter(|it| now < it.until)
            && (held.is_granting || matches!(self.replica.lease_head(held.lease)?, Some((_, 0))))
        {
            return Ok(false);
        }
        if self.has_name(&name)? {
            return Ok(false);
        }
        if reservations.len() >= COUNT_MAX {
            reservations.retain(|_, it| now < it.until);
        }
        if reservations.len() < COUNT_MAX || reservations.contains_key(&key) {
            let held = Reservation {
                lease: LeaseId(lease),
                is_granting: true,
                until: now + length.min(RESERVATION_MAX),
            };
            reservations.insert(key, held);
        }
        Ok(true)
    }
}
