//! Makes a standby wait for the holder that it has seen, where the name server cannot.
//!
//! Another registry does not know how long the lease of that holder was, and may not know that it has a predecessor. A
//! lease from release 0.8.0 is not tied to its name, and so does not keep the lock when the name is removed.

use std::time::Duration;

use hearth_cli::{ClientError, Record, Registry};

use super::processes::now;

const OTHER_REGISTRY: &str =
    "another registry answers, and the last holder may run until its lease would have ended";
const NAME_REMOVED: &str = "the last holder has lost the name, but may run until its lease ends";

pub(super) struct LastHolder {
    /// The id of the registry that has answered last.
    run: Option<String>,
    /// The id of the holder's lease, until that has ended.
    lease: Option<String>,
    /// The duration of its lease; until that is known, the standby's own.
    ttl: Duration,
    /// The time by which the holders in earlier registries have stopped.
    stopped_by: Duration,
    /// The time since which the name is known to be absent, while that lease exists.
    absent_since: Option<Duration>,
}

impl LastHolder {
    pub(super) const fn new(ttl: Duration) -> Self {
        Self {
            run: None,
            lease: None,
            ttl,
            stopped_by: Duration::ZERO,
            absent_since: None,
        }
    }

    /// Records the id of the registry that answers now. If it has changed, the last holder gets one lease duration to stop.
    pub(super) fn observe_registry(&mut self, run: String) {
        if self.run.as_ref().is_some_and(|known| *known != run) {
            self.stopped_by = self.stopped_by.max(now() + self.ttl);
        }
        self.run = Some(run);
    }

    /// Records the lease of the name's holder. If the name is absent, checks whether the last one still exists.
    pub(super) async fn observe_record(
        &mut self,
        registry: &mut Registry<'_>,
        record: Option<&Record>,
    ) -> Result<(), ClientError> {
        if let Some(record) = record {
            self.absent_since = None;
            if let Some(lease) = &record.lease
                && self.lease != record.lease
            {
                self.ttl = duration_of(registry, lease).await?.unwrap_or(self.ttl);
                self.lease = Some(lease.clone());
            }
        } else if let Some(lease) = &self.lease {
            if !Registry::is_lock_lease(lease) && duration_of(registry, lease).await?.is_some() {
                self.absent_since.get_or_insert_with(now);
            } else {
                (self.lease, self.absent_since) = (None, None);
            }
        }
        Ok(())
    }

    /// Returns the reason why the last holder may still run.
    pub(super) fn reason_to_wait(&self) -> Option<&'static str> {
        if now() < self.stopped_by {
            return Some(OTHER_REGISTRY);
        }
        // A lease that outlasts its name for longer is kept for other names.
        let since = self.absent_since?;
        (now() < since + self.ttl).then_some(NAME_REMOVED)
    }
}

/// Returns the duration of a lease, or `None` if it is not listed.
async fn duration_of(
    registry: &mut Registry<'_>,
    lease: &str,
) -> Result<Option<Duration>, ClientError> {
    // Leases are listed in the order of their ids, so ask for the page that begins with this one.
    let before = u128::from_str_radix(lease, 16).map(|id| format!("{:032x}", id.saturating_sub(1)));
    let listed = match registry.leases(before.ok().as_deref()).await {
        Err(error) if error.may_pass() => return Err(error),
        // The rules may deny this client the list.
        listed => listed.unwrap_or_default(),
    };
    let found = listed.iter().find(|it| it.id == lease);
    Ok(found.and_then(|it| Duration::try_from_secs_f64(it.seconds).ok()))
}
