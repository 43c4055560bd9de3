//! Keeps locks back while a holder from before the registry may still run.
//!
//! A registry knows nothing of the locks of its predecessor, after a start without RocksDB or with a new data directory, a
//! restore or a recovery. Their holders can no longer renew their leases, and so stop within their time. That time is lost too,
//! so the contender's own stands for it.

use std::sync::OnceLock;
use std::time::Duration;

use tokio::time::Instant;

use crate::service::cluster::messages::Request;
use crate::service::watch::timeline::Cutoff;
use crate::service::{Service, ServiceError};

/// The saved times of changes are too early by up to this.
const TIME_ERROR_MAX: Duration = Duration::from_secs(1);

/// The time for which the voters are asked how long they have had the registry.
const VOTER_TIMEOUT: Duration = Duration::from_millis(500);

/// The start of this node.
#[derive(Debug)]
pub(in crate::service) struct Start {
    at: Instant,
    /// Set if clients may have had leases at this address, which the storage has not kept.
    loss: OnceLock<LeaseLoss>,
}

/// The reason why a node may lack leases.
#[derive(Debug, Clone, Copy)]
pub(crate) enum LeaseLoss {
    /// Its kind of storage keeps none.
    Storage,
    /// Its data directory was new `age` before this start, as in a container without a named volume.
    NewDirectory { age: Duration },
}

impl Default for Start {
    fn default() -> Self {
        Self {
            at: Instant::now(),
            loss: OnceLock::new(),
        }
    }
}

impl Service {
    /// Records that clients may have had leases at this address, which the storage has not kept.
    pub(crate) fn note_forgotten_leases(&self, loss: LeaseLoss) {
        let _ = self.hub.start.loss.set(loss);
    }

    /// Checks that leases of this duration from before the registry have run out.
    ///
    /// # Errors
    /// [`ServiceError::Held`].
    pub(super) async fn check_start(&self, lasts: Duration) -> Result<(), ServiceError> {
        let start = &self.hub.start;
        if start.at.elapsed() >= lasts {
            return Ok(());
        }
        // One of several voters that starts empty gets its leases from the others, and so does a learner.
        let has_one_voter = self.voters().len() == 1;
        let (event, advice) = match start.loss.get().filter(|_| has_one_voter && self.votes()) {
            Some(LeaseLoss::Storage) => (
                "the start of the name server",
                "; with `-s rocksdb:DIR` it remembers its holders instead",
            ),
            Some(LeaseLoss::NewDirectory { age })
                if *age + start.at.elapsed() < lasts && !self.replica.has_predecessor() =>
            {
                ("the start of the name server with a new directory", "")
            }
            _ => {
                let event = if self.replica.has_predecessor() {
                    "a restore or a recovery of the name server"
                } else if has_one_voter && !self.votes() {
                    "the start of the name server"
                } else {
                    return Ok(());
                };
                if self.has_run_for(lasts).await {
                    return Ok(());
                }
                (event, "")
            }
        };
        Err(ServiceError::Held(format!(
            "a holder from before {event} may still run, so the lock is not free until its ttl of {} s has passed \
             since{advice}",
            lasts.as_secs_f64()
        )))
    }

    /// Returns true if a voter had this registry so long ago, as after a later restart, or beside a node that has joined.
    async fn has_run_for(&self, time: Duration) -> bool {
        let age = time + TIME_ERROR_MAX;
        if self.timeline.cutoff(age).older > 0 {
            return true;
        }
        let request = Request::Cutoff(age);
        let voters = self.ask_each::<Cutoff>(|it| it.voter, &request, VOTER_TIMEOUT);
        voters.await.iter().any(|(_, cutoff)| cutoff.older > 0)
    }
}
