//! Lets one standby at a time try for a free name, so that the others write nothing.
//!
//! The removal of a name wakes all of its standbys, and each asks for a lease. The first gets one, and with it a
//! reservation, during which the others get none. Each node decides that for its own clients, in memory. A learner also asks
//! its leader, because there may be one for each standby. Exclusion does not depend on any of this: the conditional
//! registration alone decides who holds the name.

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::time::{Duration, Instant};

use hearth_admin::access::Ask;
use hearth_storage::{LeaseId, Name};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{LeaseRecord, duration};
use crate::service::access::permission::Reach;
use crate::service::{Caller, Service, ServiceError};

/// A reservation lasts a fifth of its lease, within these bounds. A standby that dies in it delays the others so long.
const RESERVATION_MIN: Duration = Duration::from_secs(1);
const RESERVATION_MAX: Duration = Duration::from_secs(10);

/// Maximum number of reservations. The standbys of further names all get a lease.
const COUNT_MAX: usize = 4096;

/// The time after which a learner does without its leader's answer.
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);

/// The answer that refuses. A leader of an earlier release gives an empty one.
const NO: &[u8] = b"no";

/// What a learner tells its leader, in JSON: a name, a lease, and the length of the reservation.
#[derive(Debug, Serialize, Deserialize)]
enum Question {
    BeginHeadStart(Name, u128, Duration),
    EndGranting(Name, u128, Duration),
}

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
    /// copy has the name or another client has a reservation.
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
        let Some(lasts) = duration(seconds).ok().filter(|_| may_compete) else {
            return self.grant_lease(caller, seconds).await.map(Some);
        };
        let length = (lasts / 5).clamp(RESERVATION_MIN, RESERVATION_MAX);
        let id = LeaseId(rand::random());
        if !self.begin_reservation(name.clone(), id, length)? {
            return Ok(None);
        }
        let mut result = None;
        if self
            .leader_agrees(Question::BeginHeadStart(name.clone(), id.0, length))
            .await
        {
            result = Some(self.grant_audited(caller, id, seconds).await);
            self.leader_agrees(Question::EndGranting(name.clone(), id.0, length))
                .await;
        }
        self.end_granting(&name, id, length);
        result.transpose()
    }

    /// Returns false if this node is a learner, and its leader says no.
    async fn leader_agrees(&self, question: Question) -> bool {
        let Some(leader) = self.replica.known_leader().filter(|_| !self.votes()) else {
            return true;
        };
        let question = serde_json::to_vec(&question).unwrap_or_default();
        let answer = self
            .replica
            .ask_member(leader, question, LEADER_TIMEOUT)
            .await;
        !answer.is_ok_and(|it| it == NO)
    }

    /// Answers a learner's [`Question`]. Returns `None` for any other bytes.
    pub(crate) fn standbys_answer(&self, question: &[u8]) -> Option<Vec<u8>> {
        match serde_json::from_slice(question).ok()? {
            Question::BeginHeadStart(name, lease, length) => {
                if self.begin_reservation(name, LeaseId(lease), length.min(RESERVATION_MAX))
                    == Ok(false)
                {
                    return Some(NO.into());
                }
            }
            Question::EndGranting(name, lease, length) => {
                self.end_granting(&name, LeaseId(lease), length.min(RESERVATION_MAX));
            }
        }
        Some(Vec::new())
    }

    fn end_granting(&self, name: &Name, lease: LeaseId, length: Duration) {
        let mut reservations = self.hub.reservations.0.lock();
        let key = reservations.hasher().hash_one(name);
        if let Some(held) = reservations.get_mut(&key).filter(|it| it.lease == lease) {
            held.is_granting = false;
            held.until = Instant::now() + length;
        }
    }

    /// Returns false if the name is taken or about to be.
    fn begin_reservation(
        &self,
        name: Name,
        lease: LeaseId,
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
        match self.applied_entry(name) {
            Ok(_) => return Ok(false),
            Err(ServiceError::UnknownName(_)) => {}
            Err(error) => return Err(error),
        }
        if reservations.len() >= COUNT_MAX {
            reservations.retain(|_, it| now < it.until);
        }
        if reservations.len() < COUNT_MAX || reservations.contains_key(&key) {
            let held = Reservation {
                lease,
                is_granting: true,
                until: now + length,
            };
            reservations.insert(key, held);
        }
        Ok(true)
    }
}
