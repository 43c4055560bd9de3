//! Snapshots that clients download: the file of [`hearth_admin::snapshot`], in numbered pieces.
//!
//! Each download holds a view of the store, which keeps old data on the disk. Therefore only a few may run at
//! the same time, and one whose client stops asking is dropped. A client that lost a piece asks for its number
//! again.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use hearth_raft::Replica;
use parking_lot::Mutex;
use serde_json::{Map, Value};

use crate::service::ServiceError;
use crate::service::cluster::snapshot_file::SnapshotBytes;

/// Maximum number of downloads at the same time.
const COUNT_MAX: usize = 2;
/// Maximum number of bytes of a piece.
const PIECE_LEN: usize = 512 << 10;
/// The longest time that a download is kept without a request from its client.
const IDLE_DURATION_MAX: Duration = Duration::from_secs(60);
/// The longest time that a download may take in total.
const DURATION_MAX: Duration = Duration::from_secs(3600);
/// Interval at which a download is checked for these two limits.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// All downloads in progress.
#[derive(Debug, Default)]
pub(in crate::service) struct Snapshots {
    sending: Mutex<HashMap<String, Arc<Mutex<Sending>>>>,
}

/// A download in progress.
#[derive(Debug)]
struct Sending {
    bytes: SnapshotBytes,
    /// The piece that was requested last, with its number.
    last: Option<(u64, Vec<u8>)>,
    begun: Instant,
    asked: Instant,
}

impl Snapshots {
    /// Starts a download. Returns the description of the snapshot, with the `id` for its pieces. If
    /// no majority confirms that this node is up to date, `confirmed` in the description is false.
    pub(in crate::service) async fn begin(
        self: &Arc<Self>,
        replica: &Replica,
    ) -> Result<Map<String, Value>, ServiceError> {
        let begun = SnapshotBytes::begin(replica).await;
        let (bytes, mut about) = begun.map_err(ServiceError::refused)?;
        let now = Instant::now();
        let sending = Sending {
            bytes,
            last: None,
            begun: now,
            asked: now,
        };
        let id = hearth_text::hex(&rand::random::<[u8; 16]>());
        let mut all = self.sending.lock();
        if all.len() >= COUNT_MAX {
            return Err(ServiceError::Refused(format!(
                "{COUNT_MAX} snapshots of this node are under way; wait, or ask another node"
            )));
        }
        all.insert(id.clone(), Arc::new(Mutex::new(sending)));
        drop(all);
        tokio::spawn(drop_forgotten(Arc::downgrade(self), id.clone()));
        about.insert("id".to_owned(), id.into());
        Ok(about)
    }

    /// Returns the piece with this number, which must be the last one again or the next one. Numbers start at
    /// 0. A piece after the end is empty. Blocks on the disk.
    pub(in crate::service) fn piece(&self, id: &str, number: u64) -> Result<Vec<u8>, ServiceError> {
        let sending = self.sending.lock().get(id).map(Arc::clone);
        let sending = sending.ok_or_else(|| {
            ServiceError::refused(
                "this snapshot is not in progress; it was ended, or expired without requests",
            )
        })?;
        sending.lock().piece(number)
    }

    /// Ends a download, complete or not. Does nothing if there is no download with this id.
    pub(in crate::service) fn end(&self, id: &str) {
        self.sending.lock().remove(id);
    }

    /// Drops the download if it exceeds a limit. Returns true if it is still in progress.
    fn keep(&self, id: &str, now: Instant) -> bool {
        let mut all = self.sending.lock();
        let is_over = match all.get(id) {
            // A locked download is making a piece, so it is in use.
            Some(sending) => sending.try_lock().is_some_and(|sending| {
                now.duration_since(sending.asked) >= IDLE_DURATION_MAX
                    || now.duration_since(sending.begun) >= DURATION_MAX
            }),
            None => return false,
        };
        if is_over {
            all.remove(id);
            tracing::warn!("dropping a snapshot that was not fetched completely");
        }
        !is_over
    }
}

impl Sending {
    fn piece(&mut self, number: u64) -> Result<Vec<u8>, ServiceError> {
        self.asked = Instant::now();
        let next = match &self.last {
            Some((last, piece)) if *last == number => return Ok(piece.clone()),
            Some((last, _)) => last + 1,
            None => 0,
        };
        if number != next {
            return Err(ServiceError::Refused(format!(
                "the next piece is {next}, not {number}"
            )));
        }
        let piece = self.bytes.piece(PIECE_LEN);
        let piece = piece.map_err(ServiceError::refused)?;
        self.last = Some((number, piece.clone()));
        Ok(piece)
    }
}

async fn drop_forgotten(snapshots: Weak<Snapshots>, id: String) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let is_there = snapshots
            .upgrade()
            .is_some_and(|snapshots| snapshots.keep(&id, Instant::now()));
        if !is_there {
            return;
        }
    }
}
