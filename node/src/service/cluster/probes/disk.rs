//! The probe of this node's disk.

use std::fs::File;
use std::io::{self, Write};
use std::time::Duration;

use hearth_raft::Condition;
use tokio::sync::oneshot;

use super::lacks_resources;
use super::scheduler::{Attempt, Fault, Outcome, Probe};
use crate::service::Service;

/// The longest sync with which a voter works, and the reason if one takes longer. The leader waits that long for its answer.
const SYNC_DURATION_MAX: Duration = Duration::from_secs(5);
pub(in crate::service) const TOO_SLOW: &str = "a sync has not finished within 5 s";

impl Service {
    /// Writes and syncs a file without a name. A failure of the log's own files would end the node, and a wait for them would
    /// hold its reads up. It has its own thread, because tokio would wait for a blocked one when the node stops.
    pub(super) async fn try_disk(&self) -> Result<Attempt, Attempt> {
        let data_dir = self.probes.data_dir.get().ok_or(Attempt::Skipped)?.clone();
        let (done, mut result) = oneshot::channel();
        let sync = |mut file: File| file.write_all(b"\n").and_then(|()| file.sync_data());
        let work = move || drop(done.send(tempfile::tempfile_in(data_dir).and_then(sync)));
        let thread = std::thread::Builder::new().name("disk-trial".to_owned());
        // Without a thread, the sender is dropped.
        drop(thread.spawn(work));
        let Ok(synced) = tokio::time::timeout(SYNC_DURATION_MAX, &mut result).await else {
            self.replica.set_condition(Condition::DiskHung, true);
            let _ = result.await;
            return Ok(Attempt::Failed(Fault::Error(TOO_SLOW.to_owned())));
        };
        Ok(match synced {
            Ok(Ok(())) => Attempt::Passed,
            // The watch over the free space has its own conditions, and keeps room for removals.
            Ok(Err(error)) if error.kind() == io::ErrorKind::StorageFull => Attempt::Skipped,
            Ok(Err(error)) if !lacks_resources(&error) => Attempt::Failed(Fault::Error(format!(
                "a write to its data directory fails: {error}"
            ))),
            _ => Attempt::Inconclusive,
        })
    }

    /// Returns what the probe and the log's own syncs show of this node's disk.
    pub(super) fn disk_outcome(&self) -> Outcome {
        match self.disk_fault() {
            Some(reason) => Outcome::Failed(Fault::Error(reason)),
            None => self.probes.scheduler.borrow().outcome(Probe::Disk),
        }
    }

    /// Returns the reason for [`Condition::DiskHung`].
    pub(crate) fn disk_fault(&self) -> Option<String> {
        let outcome = self.probes.scheduler.borrow().outcome(Probe::Disk);
        let is_hung = self.replica.conditions().has(&[Condition::DiskHung]);
        is_hung.then(|| outcome.error().unwrap_or(TOO_SLOW).to_owned())
    }
}
