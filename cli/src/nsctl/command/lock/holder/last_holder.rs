//! What a standby remembers of the holder, in case another registry answers that knows nothing of it.

use std::time::Duration;

use hearth_cli::{ClientError, Record, Registry};
use hearth_wire::repr::str_repr;

use super::processes::now;
use crate::nsctl::output::error_line;

pub(super) struct LastHolder {
    /// Identifies its registry.
    run: Option<String>,
    lease: Option<String>,
    /// The duration of its lease; until that is known, the standby's own.
    ttl: Duration,
    /// The time by which the holders in earlier registries have stopped.
    stopped: Duration,
}

impl LastHolder {
    pub(super) fn new(ttl: Duration) -> Self {
        Self {
            run: None,
            lease: None,
            ttl,
            stopped: Duration::ZERO,
        }
    }

    /// Takes note of the registry that answers now.
    pub(super) fn follow(&mut self, run: String, name: &str) {
        if self.run.as_ref().is_some_and(|known| *known != run) {
            self.stopped = self.stopped.max(now() + self.ttl);
            error_line(&format!(
                "warning: another registry answers, after a restore or a restart without RocksDB; waiting {} s for \
                 the last holder of {} to stop",
                self.ttl.as_secs_f64(),
                str_repr(name)
            ));
        }
        self.run = Some(run);
    }

    /// Takes note of the name's record.
    pub(super) async fn note(
        &mut self,
        registry: &mut Registry<'_>,
        record: Option<&Record>,
    ) -> Result<(), ClientError> {
        let lease = record.and_then(|it| it.lease.as_ref());
        let Some(lease) = lease.filter(|it| self.lease.as_ref() != Some(it)) else {
            return Ok(());
        };
        // Leases are listed in the order of their ids.
        let before =
            u128::from_str_radix(lease, 16).map(|id| format!("{:032x}", id.saturating_sub(1)));
        let listed = match registry.leases(before.ok().as_deref()).await {
            Err(error) if error.may_pass() => return Err(error),
            // Release 0.3.0 lists none.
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
        now() < self.stopped
    }
}
