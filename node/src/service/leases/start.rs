//! Keeps locks back while a holder from before the registry may still run.
//!
//! A registry knows nothing of the locks of its predecessor, after a restart without RocksDB, a restore or a recovery. Their
//! holders can no longer renew their leases, and so stop within their time. That time is lost too, so the contender's
//! own stands for it.

use std::sync::atomic::{AtomicBool, Ordering};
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
    /// True if clients may have had leases at this address, which the storage has not kept.
    may_have_forgotten: AtomicBool,
}

impl Default for Start {
    fn default() -> Self {
        Self {
            at: Instant::now(),
            may_have_forgotten: AtomicBool::new(false),
        }
    }
}

impl Service {
    /// Records that clients may have had leases at this address, which the storage has not kept.
    pub(crate) fn note_forgotten_leases(&self) {
        let start = &self.hub.start;
        start.may_have_forgotten.store(true, Ordering::Relaxed);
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
        let may_have_forgotten = if self.votes() {
            start.may_have_forgotten.load(Ordering::Relaxed)
        } else {
            // A learner has its leases from the cluster.
            self.has_voter_in_memory().await && !self.has_run_for(lasts).await
        };
        let (event, advice) = if may_have_forgotten {
            let advice = "; with `-s rocksdb:DIR` it remembers its holders instead";
            ("the start of the name server", advice)
        } else if self.replica.has_predecessor() && !self.has_run_for(lasts).await {
            ("a restore or a recovery of the name server", "")
        } else {
            return Ok(());
        };
        Err(ServiceError::Held(format!(
            "a holder from before {event} may still run, so the lock is not free until its ttl of {} s has passed \
             since{advice}",
            lasts.as_secs_f64()
        )))
    }

    /// Returns true unless the voters are known to have disks. One in memory is always the only voter.
    async fn has_voter_in_memory(&self) -> bool {
        let [voter] = &self.voters()[..] else {
            return false;
        };
        let report = self.replica.member_report(voter.id, VOTER_TIMEOUT).await;
        // Only nodes with a disk report free space.
        report.is_none_or(|report| report.disk_free.is_none())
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
