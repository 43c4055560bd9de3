//! The probe of this node's disk, and the hand-over of a leader whose disk has failed it.

use std::convert::Infallible;
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use hearth_raft::ClusterChange;
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::scheduler::{Attempt, Fault, Outcome, Probe};
use super::{STEP_TIMEOUT, lacks_resources};
use crate::service::Service;

/// The longest sync with which a voter works. The leader waits that long for its answer.
const SYNC_DURATION_MAX: Duration = Duration::from_secs(5);

/// Time between two looks at the outcome.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Writes and syncs a file without a name. A failure of the log's own files would end the node, and a wait for them would
/// hold its reads up. The thread is none of the runtime's, which would wait for it at its end.
pub(super) async fn attempt(data_dir: &Path) -> Attempt {
    let (data_dir, (done, result)) = (data_dir.to_owned(), oneshot::channel());
    let sync = |mut file: File| file.write_all(b"\n").and_then(|()| file.sync_data());
    let work = move || drop(done.send(tempfile::tempfile_in(data_dir).and_then(sync)));
    let thread = std::thread::Builder::new().name("disk-trial".to_owned());
    // Without a thread, the sender is dropped.
    let began = Instant::now();
    drop(thread.spawn(work));
    match result.await {
        Ok(Ok(())) if began.elapsed() >= SYNC_DURATION_MAX => Attempt::Failed(too_slow()),
        Ok(Ok(())) => Attempt::Passed,
        // The watch over the free space has its own alarm, and keeps room for removals.
        Ok(Err(error)) if error.kind() == io::ErrorKind::StorageFull => Attempt::Skipped,
        Ok(Err(error)) if !lacks_resources(&error) => Attempt::Failed(Fault::Error(format!(
            "a write to its data directory fails: {error}"
        ))),
        _ => Attempt::Inconclusive,
    }
}

fn too_slow() -> Fault {
    let seconds = SYNC_DURATION_MAX.as_secs();
    Fault::Error(format!("a sync has not finished within {seconds} s"))
}

impl Service {
    /// Returns what the probe and the log's own syncs show of this node's disk.
    pub(super) fn disk_outcome(&self) -> Outcome {
        let scheduler = self.probes.scheduler.borrow();
        // A write to the log may wait for two syncs.
        let waited = scheduler
            .running_for(Probe::Disk)
            .max(self.replica.sync_standstill() / 2);
        if waited >= SYNC_DURATION_MAX {
            return Outcome::Failed(too_slow());
        }
        match self.probes.data_dir.get() {
            Some(_) => scheduler.outcome(Probe::Disk),
            None => Outcome::Skipped,
        }
    }

    /// Returns the reason if this node's disk takes no writes.
    pub(crate) fn disk_fault(&self) -> Option<String> {
        match self.disk_outcome() {
            Outcome::Failed(Fault::Error(reason)) => Some(reason),
            _ => None,
        }
    }

    /// Logs when the disk fails and recovers, and gives the leadership away meanwhile.
    pub(super) async fn watch_disk(&self) -> Infallible {
        let mut had_failed = false;
        loop {
            sleep(POLL_INTERVAL).await;
            let fault = self.disk_fault();
            match (&fault, had_failed) {
                (Some(reason), false) => tracing::error!(
                    fix = "check the disk of the data directory, and the kernel's log",
                    "this node cannot acknowledge writes: {reason}"
                ),
                (None, true) => tracing::warn!("the disk of this node works again"),
                _ => {}
            }
            had_failed = fault.is_some();
            if had_failed && self.leads() {
                self.hand_over_to_a_sound_voter().await;
            }
        }
    }

    fn leads(&self) -> bool {
        // Unlike the status, this reads nothing from the disk.
        self.replica.known_leader() == Some(self.replica.node_id())
    }

    /// An election needs a majority that can sync its votes. Without one, this leader still serves lookups, so it stays.
    async fn hand_over_to_a_sound_voter(&self) {
        let (count, told) = (self.voters().len(), self.probe_facts(STEP_TIMEOUT).await);
        let is_sound = |disk: &Outcome| matches!(disk, Outcome::Passed | Outcome::Skipped);
        let sound = told
            .iter()
            .filter(|(_, facts)| facts.as_ref().is_none_or(|it| is_sound(&it.disk)));
        let sound: Vec<u64> = sound.map(|(id, _)| *id).collect();
        if sound.len() <= count / 2 {
            return;
        }
        for successor in sound {
            let change = ClusterChange::TransferLeader {
                to: Some(successor),
            };
            if self.leads() {
                tracing::warn!(successor, "the disk has failed: transferring leadership");
                let done = self
                    .replica
                    .change_cluster(change, Instant::now() + STEP_TIMEOUT);
                if let Err(error) = done.await {
                    tracing::info!(%error, "leadership is not transferred yet");
                }
            }
        }
    }
}
