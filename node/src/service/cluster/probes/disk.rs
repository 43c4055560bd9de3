//! The probe of this node's disk.

use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use hearth_raft::Condition;
use tokio::sync::oneshot;

use super::lacks_resources;
use super::scheduler::{Attempt, Fault, Outcome, Probe};
use crate::service::Service;

/// The longest sync that passes. The leader waits as long for a voter to acknowledge a write.
const SYNC_DURATION_MAX: Duration = Duration::from_secs(5);

/// The reason that is reported for a longer sync.
pub(in crate::service) const TOO_SLOW: &str = "a sync has not finished within 5 s";

impl Service {
    /// Writes and syncs an anonymous temporary file in the data directory.
    ///
    /// It does not use the Raft log: an error there would stop the node, and a slow sync there would delay its reads.
    pub(super) async fn probe_disk(&self) -> Result<Attempt, Attempt> {
        let data_dir = self.probes.data_dir.get().ok_or(Attempt::Skipped)?.clone();
        let (sender, mut receiver) = oneshot::channel();
        // Not `spawn_blocking`: tokio would wait for a hung sync when the node stops. If no thread can be started, the sender
        // is dropped, and the attempt is inconclusive.
        let thread = std::thread::Builder::new().name("disk-trial".to_owned());
        let _ = thread.spawn(move || {
            let _ = sender.send(write_and_sync(&data_dir));
        });
        let Ok(received) = tokio::time::timeout(SYNC_DURATION_MAX, &mut receiver).await else {
            // Report the hang at once, but end the attempt only with the sync, so that hung threads do not pile up.
            self.replica.set_condition(Condition::DiskHung, true);
            let _ = receiver.await;
            return Ok(Attempt::Failed(Fault::Error(TOO_SLOW.to_owned())));
        };
        let synced = received.map_err(|_| Attempt::Inconclusive)?;
        Ok(match synced {
            Ok(()) => Attempt::Passed,
            // A full disk is not a hung one. It has its own conditions, under which removals still work.
            Err(error) if error.kind() == io::ErrorKind::StorageFull => Attempt::Skipped,
            Err(error) if lacks_resources(&error) => Attempt::Inconclusive,
            Err(error) => {
                let reason = format!("a write to its data directory fails: {error}");
                Attempt::Failed(Fault::Error(reason))
            }
        })
    }

    /// Returns the outcome of the disk probe. It also counts as failed while a sync of the Raft log hangs.
    pub(super) fn disk_outcome(&self) -> Outcome {
        match self.disk_fault() {
            Some(reason) => Outcome::Failed(Fault::Error(reason)),
            None => self.probes.scheduler.borrow().outcome(Probe::Disk),
        }
    }

    /// Returns the reason for [`Condition::DiskHung`], if this node has that condition.
    pub(crate) fn disk_fault(&self) -> Option<String> {
        let outcome = self.probes.scheduler.borrow().outcome(Probe::Disk);
        let is_hung = self.replica.conditions().has(&[Condition::DiskHung]);
        is_hung.then(|| outcome.error().unwrap_or(TOO_SLOW).to_owned())
    }
}

fn write_and_sync(dir: &Path) -> io::Result<()> {
    let mut file = tempfile::tempfile_in(dir)?;
    file.write_all(b"\n")?;
    file.sync_data()
}
