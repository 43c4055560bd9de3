//! The leases of a replica. They are granted and revoked by [`Replica::write`], and expire by themselves.

use std::ops::RangeInclusive;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use hearth_storage::{Entry, Lease, LeaseId, StoreError};

use super::Replica;
use crate::cluster_id::{has_predecessor, revision_base};
use crate::error::ReadError;
use crate::time::Backoff;
use crate::types::Standing;

/// The first and the longest pause before the leader is asked again. A change of leader ends the pause.
const RETRY_PAUSE: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(200));

impl Replica {
    /// Returns a lease in this node's own copy. Call [`Self::read_barrier`] first for a linearizable answer. Reads all
    /// of its names, and blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError`]; [`StoreError::Stopped`] after [`Self::shutdown`].
    pub fn lease(&self, id: LeaseId) -> Result<Option<Lease>, StoreError> {
        self.shared.storage()?.registry.lease(id)
    }

    /// Returns the client of a lease in this node's own copy, and the number of its names. Cheap.
    ///
    /// # Errors
    /// [`StoreError`]; [`StoreError::Stopped`] after [`Self::shutdown`].
    pub fn lease_head(&self, id: LeaseId) -> Result<Option<(String, u64)>, StoreError> {
        self.shared.storage()?.registry.lease_head(id)
    }

    /// Returns up to `count_max` leases of this node's own copy in the order of their ids, from the first one above
    /// `after`. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError`]; [`StoreError::Stopped`] after [`Self::shutdown`].
    pub fn leases(
        &self,
        after: Option<LeaseId>,
        count_max: usize,
    ) -> Result<Vec<(LeaseId, Lease)>, StoreError> {
        self.shared.storage()?.registry.leases(after, count_max)
    }

    /// Returns the leases of this node's own copy that have these ids, in their order and with their durations. Cheap.
    ///
    /// # Panics
    /// If the range ends before it starts.
    pub fn leases_among(&self, ids: RangeInclusive<LeaseId>) -> Vec<(LeaseId, Duration)> {
        self.shared.services.counters.deadlines.lock().among(ids)
    }

    /// Returns true if the registry came from a restore or a recovery, and so may lack leases that clients rely on.
    pub fn has_predecessor(&self) -> bool {
        let open = self.shared.open();
        open.is_some_and(|open| has_predecessor(open.reporter.node.me.cluster_id))
    }

    /// Returns the lease of an entry that was just read or written, even if its name has changed
    /// since. Cheap. `None` also after the storage was closed or has failed.
    pub fn lease_of(&self, entry: &Entry) -> Option<LeaseId> {
        self.shared.open()?.registry.lease_of(entry).ok()?
    }

    /// Returns the fencing token of an entry for which [`Self::lease_of`] returns a lease. Cheap.
    pub fn token_of(&self, entry: &Entry) -> Option<u64> {
        let open = self.shared.open()?;
        let base = revision_base(open.reporter.node.me.cluster_id);
        open.registry.token_of(entry, base).ok()?
    }

    /// Returns the number of leases in this node's own copy. Cheap.
    pub fn lease_count(&self) -> u64 {
        self.shared.services.counters.deadlines.lock().len() as u64
    }

    /// Returns the number of expiries of leases that this node has applied since its start.
    pub fn expired_lease_count(&self) -> u64 {
        let counters = &self.shared.services.counters;
        counters.expired_count.load(Ordering::Relaxed)
    }

    /// Gives a lease its full time again, and returns that time; `None` if there is no such lease. Unless it is
    /// revoked, the lease lasts at least that long from the beginning of this call. Writes nothing to the log.
    ///
    /// # Errors
    /// [`ReadError`] if no leader has answered by `deadline`. The lease may have been renewed.
    pub async fn renew_lease(
        &self,
        id: LeaseId,
        deadline: Instant,
    ) -> Result<Option<Duration>, ReadError> {
        let services = &self.shared.services;
        services.check_writes().map_err(ReadError::NoQuorum)?;
        self.ask_leader(id, true, deadline).await
    }

    /// Lets no further lease expire by this node's decision. For a node that is stopping, and takes no more renewals.
    pub fn stop_expiry(&self) {
        let counters = &self.shared.services.counters;
        counters.is_expiry_stopped.store(true, Ordering::Release);
    }

    /// Returns the time that a lease has left on the leader's clock; `None` if there is no such lease.
    ///
    /// # Errors
    /// [`ReadError`] if no leader has answered by `deadline`.
    pub async fn lease_time_left(
        &self,
        id: LeaseId,
        deadline: Instant,
    ) -> Result<Option<Duration>, ReadError> {
        self.ask_leader(id, false, deadline).await
    }

    async fn ask_leader(
        &self,
        id: LeaseId,
        renews: bool,
        deadline: Instant,
    ) -> Result<Option<Duration>, ReadError> {
        let deadline = tokio::time::Instant::from(deadline);
        let services = &self.shared.services;
        let is_known = || services.counters.deadlines.lock().has(id);
        let barrier = || self.read_barrier(deadline - tokio::time::Instant::now());
        if !is_known() {
            barrier().await?;
            if !is_known() {
                return Ok(None);
            }
        }
        let mut reason = "the leader has not answered in time".to_owned();
        let attempts = async {
            let mut backoff = Backoff::new(RETRY_PAUSE);
            loop {
                let stopped = || ReadError::Stopping("it was shut down".to_owned());
                let open = self.shared.open().ok_or_else(stopped)?;
                let mut leader = open.renewals.leadership.watch();
                match open.renewals.ask(id, renews).await {
                    Ok(Standing::Left(time)) => return Ok(Some(time)),
                    Ok(Standing::Unknown) => return Ok(None),
                    Ok(Standing::Expiring) if !renews => return Ok(Some(Duration::ZERO)),
                    Ok(Standing::Expiring) => {
                        "the lease's time is over, and its expiry is not committed yet"
                            .clone_into(&mut reason);
                    }
                    Err(failure) => reason = failure,
                }
                drop(open);
                let _ = tokio::time::timeout(backoff.next(), leader.changed()).await;
            }
        };
        match tokio::time::timeout_at(deadline, attempts).await {
            Ok(result) => result,
            Err(_) => Err(ReadError::NoQuorum(reason)),
        }
    }
}
