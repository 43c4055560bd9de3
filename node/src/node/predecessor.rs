//! Lets a new process wait for the one that it replaces.
//!
//! Pyro's servers are gone at SIGTERM, so scripts start the next one without a pause. A node needs time to hand over and to
//! close its storage. While it does, it locks the file `FORMAT` of its data directory, beside `LOCK`. That tells it from a
//! node that goes on running, needs no write to a slow disk, and cannot outlast the process.

use std::fs::{File, TryLockError};
use std::io;
use std::path::Path;
use std::time::Duration;

use hearth_storage::StoreError;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{Instant, sleep};

use crate::config::StorageLocation;
use crate::error::NodeError;
use crate::platform::has_pending_stop;

const WHILE_OPEN: &str = "LOCK";
const WHILE_STOPPING: &str = "FORMAT";

/// The time that a node has to close its port, or to show that it stops. Scripts expect a failed start to have exited after
/// a second.
const PORT_TIMEOUT: Duration = Duration::from_millis(500);

/// The time that a node has to close its HTTP port and its file. It first gives its last calls up to seven seconds.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(8);

/// The time that a node has to close its data directory if it does not show that it stops.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(2);

/// The longest wait for a node that stops. It exceeds the sum of the limits of its steps.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

const LOOK_INTERVAL: Duration = Duration::from_millis(20);

/// Shows that this process is stopping, until the result is dropped.
pub(super) fn show_stop(location: &StorageLocation) -> Option<JoinHandle<io::Result<File>>> {
    let StorageLocation::Rocks(dir) = location else {
        return None;
    };
    let path = dir.join(WHILE_STOPPING);
    Some(spawn_blocking(|| {
        // NFS locks a file exclusively only if it is open for writing.
        let file = File::options().write(true).open(path)?;
        file.lock().map(|()| file)
    }))
}

/// Waits while the holder of the data directory is stopping. Returns the time of the last sign of that, or of the call.
pub(super) async fn await_data_dir(location: &StorageLocation) -> Instant {
    let began = Instant::now();
    let StorageLocation::Rocks(dir) = location else {
        return began;
    };
    let (mut last_sign, mut has_warned) = (began, false);
    while is_locked(&dir.join(WHILE_OPEN)) && began.elapsed() < STOP_TIMEOUT {
        if is_locked(&dir.join(WHILE_STOPPING)) || holder(dir).is_some_and(has_pending_stop) {
            last_sign = Instant::now();
            if began.elapsed() > NOTICE_TIMEOUT && !std::mem::replace(&mut has_warned, true) {
                tracing::warn!(path = %dir.display(), "waiting for the previous server on this data directory to stop");
            }
        } else if last_sign.elapsed() >= PORT_TIMEOUT {
            break;
        }
        sleep(LOOK_INTERVAL).await;
    }
    last_sign
}

fn holder(dir: &Path) -> Option<u32> {
    std::fs::read_to_string(dir.join(WHILE_OPEN))
        .ok()?
        .trim()
        .parse()
        .ok()
}

fn is_locked(path: &Path) -> bool {
    File::open(path).is_ok_and(|it| matches!(it.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

/// Returns the pause before another start, if a predecessor that has had the time `waited` may be the cause of `error`.
pub(super) fn pause_after(error: &NodeError, waited: Duration) -> Option<Duration> {
    let timeout = match error {
        NodeError::InUse { option, .. } if *option != crate::http::OPTION => PORT_TIMEOUT,
        NodeError::InUse { .. } | NodeError::Storage(StoreError::Locked { .. }) => DRAIN_TIMEOUT,
        NodeError::Storage(StoreError::InUse { .. }) => NOTICE_TIMEOUT,
        _ => return None,
    };
    // Few tries, because each repeats the warnings of a start.
    Some(
        timeout
            .checked_sub(waited)?
            .min(waited.clamp(LOOK_INTERVAL, PORT_TIMEOUT)),
    )
}
