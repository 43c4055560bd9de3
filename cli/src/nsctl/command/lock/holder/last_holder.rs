//! Makes a standby wait for the last holder when the registry is replaced. After a restore, or a restart in memory, the name
//! may be free although the job of its holder still runs.

use std::time::Duration;

use hearth_cli::{ClientError, Record, Registry};
use hearth_wire::repr::str_repr;

use super::processes::now;
use crate::nsctl::output::error_line;

pub(super) struct LastHolder {
    /// The id of the registry that has answered last.
    run: Option<String>,
    /// The id of the holder's lease.
    lease: Option<String>,
    /// The duration of its lease; until that is known, the standby's own.
    ttl: Duration,
    /// The time by which the holders in earlier registries have stopped.
    stopped_by: Duration,
}

impl LastHolder {
    pub(super) fn new(ttl: Duration) -> Self {
        Self {
            run: None,
            lease: None,
            ttl,
            stopped_by: Duration::ZERO,
        }
    }

    /// Records the id of the registry that answers now. If it has changed, the last holder gets one lease duration to stop.
    pub(super) fn observe_registry(&mut self, run: String, name: &str) {
        if self.run.as_ref().is_some_and(|known| *known != run) {
            self.stopped_by = self.stopped_by.max(now() + self.ttl);
            error_line(&format!(
                "warning: another registry answers, after a restore or a restart without RocksDB; waiting {} s for \
                 the last holder of {} to stop",
                self.ttl.as_secs_f64(),
                str_repr(name)
            ));
        }
        self.run = Some(run);
    }

    /// Records the lease of the name's holder, and looks its duration up if it is a new one.
    pub(super) async fn observe_record(
        &mut self,
        registry: &mut Registry<'_>,
        record: Option<&Record>,
    ) -> Result<(), ClientError> {
        let lease = record.and_then(|it| it.lease.as_ref());
        let Some(lease) = lease.filter(|it| self.lease.as_ref() != Some(it)) else {
            return Ok(());
        };
        // Leases are listed in the order of their ids, so ask for the page that begins with this one.
        let before =
            u128::from_str_radix(lease, 16).map(|id| format!("{:032x}", id.saturating_sub(1)));
        let listed = match registry.leases(before.ok().as_deref()).await {
            Err(error) if error.may_pass() => return Err(error),
            // Release 0.3.0 cannot list leases. Keep the known duration then.
            listed => listed.unwrap_or_default(),
        };
        let seconds = listed
            .iter()
            .find(|it| it.id == *lease)
            .map(|it| it.seconds);
        self.ttl = seconds
            .and_then(|it| Duration::try_from_secs_f64(it).ok())
            .unwrap_or(self.ttl);
        self.lease = Some(lease.clone());
        Ok(())
    }

    pub(super) fn may_still_run(&self) -> bool {
        now() < self.stopped_by
    }
}
