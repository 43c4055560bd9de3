//! Snapshots that clients download: the file of [`hearth_wire::snapshot`], in numbered pieces.
//!
//! Each download holds a view of the store, which keeps old data on the disk. Therefore only a few may run at
//! the same time, and one whose client stops asking is dropped. A client that lost a piece asks for its number
//! again.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use hearth_raft::Replica;
use hearth_wire::{Exception, NamingErrorKind, Value};
use parking_lot::Mutex;

use crate::service::snapshot_file::SnapshotBytes;

/// Maximum number of downloads at the same time.
const COUNT_MAX: usize = 2;
/// Maximum number of bytes of a piece.
const PIECE_LEN: usize = 512 << 10;
/// The longest time that a download is kept without a request from its client.
const IDLE_DURATION_MAX: Duration = Duration::from_secs(60);
/// The longest time that a download may take in total.
const DURATION_MAX: Duration = Duration::from_secs(3600);
/// Interval at which a download is checked for these two limits.
const LOOK_INTERVAL: Duration = Duration::from_secs(5);

/// All downloads in progress.
#[derive(Debug, Default)]
pub(super) struct Snapshots {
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
    /// Starts a download. Returns a dict with its `id` for the pieces and the description of the snapshot. If
    /// no majority confirms that this node is up to date, `confirmed` in the description is false.
    ///
    /// # Errors
    /// `NamingError` that begins with `refused: `.
    pub(super) async fn begin(self: &Arc<Self>, replica: &Replica) -> Result<Value, Exception> {
        let begun = SnapshotBytes::begin(replica).await;
        let (bytes, about) = begun.map_err(|error| failure(&error))?;
        let now = Instant::now();
        let sending = Sending {
            bytes,
            last: None,
            begun: now,
            asked: now,
        };
        let id: [u8; 16] = rand::random();
        let id: String = id.iter().map(|byte| format!("{byte:02x}")).collect();
        let mut all = self.sending.lock();
        if all.len() >= COUNT_MAX {
            return Err(refused(&format!(
                "{COUNT_MAX} snapshots of this node are under way; wait, or ask another node"
            )));
        }
        all.insert(id.clone(), Arc::new(Mutex::new(sending)));
        drop(all);
        tokio::spawn(drop_forgotten(Arc::downgrade(self), id.clone()));
        let mut items = vec![(Value::from("id"), Value::from(id))];
        items.extend(
            about
                .into_iter()
                .map(|(key, item)| (key.into(), plain(item))),
        );
        Ok(Value::Dict(items))
    }

    /// Returns the piece with this number, which must be the last one again or the next one. Numbers start at
    /// 0. A piece after the end is empty. Blocks on the disk.
    ///
    /// # Errors
    /// `NamingError` that begins with `refused: `.
    pub(super) fn piece(&self, id: &str, number: u64) -> Result<Vec<u8>, Exception> {
        let sending = self.sending.lock().get(id).map(Arc::clone);
        let sending = sending.ok_or_else(|| {
            refused("this snapshot is not in progress; it was ended, or expired without requests")
        })?;
        sending.lock().piece(number)
    }

    /// Ends a download, complete or not. Does nothing if there is no download with this id.
    pub(super) fn end(&self, id: &str) {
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
    fn piece(&mut self, number: u64) -> Result<Vec<u8>, Exception> {
        self.asked = Instant::now();
        let next = match &self.last {
            Some((last, piece)) if *last == number => return Ok(piece.clone()),
            Some((last, _)) => last + 1,
            None => 0,
        };
        if number != next {
            return Err(refused(&format!("the next piece is {next}, not {number}")));
        }
        let piece = self.bytes.piece(PIECE_LEN);
        let piece = piece.map_err(|error| failure(&error))?;
        self.last = Some((number, piece.clone()));
        Ok(piece)
    }
}

/// Encodes bytes as serpent does, because not every serializer has bytes: a dict of `data` and `encoding`.
pub(super) fn bytes(bytes: &[u8]) -> Value {
    const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let mut text = String::with_capacity(bytes.len().div_ceil(3) * 4);
    for group in bytes.chunks(3) {
        let byte = |at: usize| u32::from(group.get(at).copied().unwrap_or(0));
        let bits = byte(0) << 16 | byte(1) << 8 | byte(2);
        for digit in 0..4 {
            text.push(if digit <= group.len() {
                char::from(DIGITS[(bits >> (18 - 6 * digit) & 63) as usize])
            } else {
                '='
            });
        }
    }
    Value::Dict(vec![
        ("data".into(), text.into()),
        ("encoding".into(), "base64".into()),
    ])
}

async fn drop_forgotten(snapshots: Weak<Snapshots>, id: String) {
    loop {
        tokio::time::sleep(LOOK_INTERVAL).await;
        let is_there = snapshots
            .upgrade()
            .is_some_and(|snapshots| snapshots.keep(&id, Instant::now()));
        if !is_there {
            return;
        }
    }
}

fn plain(item: serde_json::Value) -> Value {
    match item {
        serde_json::Value::Bool(bool) => Value::Bool(bool),
        serde_json::Value::String(text) => text.into(),
        serde_json::Value::Array(items) => Value::List(items.into_iter().map(plain).collect()),
        serde_json::Value::Number(number) => Value::Int(number.as_i64().unwrap_or(i64::MAX)),
        _ => Value::None,
    }
}

fn failure(error: &impl fmt::Display) -> Exception {
    refused(&error.to_string())
}

fn refused(reason: &str) -> Exception {
    Exception::naming_of(NamingErrorKind::Refused, reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_base64() {
        for (raw, data) in [
            (&b""[..], ""),
            (b"a", "YQ=="),
            (b"ab", "YWI="),
            (b"\xff\xfe\xfd", "//79"),
        ] {
            let Value::Dict(items) = bytes(raw) else {
                panic!("a dict");
            };
            assert_eq!(items[0], ("data".into(), data.into()));
        }
    }
}
