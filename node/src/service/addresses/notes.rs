//! The notes of one node about registrations of loopback URIs that came from other machines.
//!
//! They are no part of the replicated state, because the rules of the registry know no such record.
//! The file in a data directory, and the answer to another node, have a line for each note, the oldest first:
//! ```text
//! KEY ADDRESS      16 hexadecimal digits of a digest of name and URI, and the client's IP address
//! ```
//! The file is never synced. If it is missing, damaged or cannot be written, only notes are lost.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use sha2::{Digest, Sha256};

use crate::service::side_file;

/// Number of notes in a generation. A node keeps the one that it fills, and the one before.
const GENERATION_COUNT_MAX: usize = 5000;

/// The file in a data directory. Inside the database's directory, it is copied and removed with the database.
const FILE: &str = "rocksdb/hearth-loopback";

/// Maximum length of the file in bytes. A line has 64 at most.
const FILE_LEN_MAX: u64 = 2 * 64 * GENERATION_COUNT_MAX as u64;

/// The shortest time between two writes of the file.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

/// The machines from which loopback URIs were registered.
#[derive(Debug, Clone, Default)]
pub(in crate::service) struct Origins(HashMap<u64, IpAddr>);

/// The notes of this node.
#[derive(Debug, Default)]
pub(super) struct Notes {
    /// The older generation, and the newer one.
    generations: Mutex<[Origins; 2]>,
    file: OnceLock<PathBuf>,
    /// True while a task waits for its turn to write the file.
    is_save_due: AtomicBool,
    save_turn: tokio::sync::Mutex<()>,
}

impl Origins {
    /// Returns the address of the machine that has registered this name with this URI.
    pub(in crate::service) fn of(&self, name: &str, uri: &str) -> Option<IpAddr> {
        self.0.get(&key(name, uri)).copied()
    }

    pub(in crate::service) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds the notes in a text.
    pub(super) fn read(&mut self, text: &str) {
        self.0.extend(lines(text));
    }
}

impl Notes {
    pub(super) fn attach(&self, data_dir: &Path) {
        let file = File::open(self.file.get_or_init(|| data_dir.join(FILE)));
        let text = file.and_then(|file| io::read_to_string(file.take(FILE_LEN_MAX)));
        for (key, origin) in lines(&text.unwrap_or_default()) {
            self.insert(key, origin);
        }
    }

    /// Notes that a name with this URI has come from `origin`. Returns false if that was known.
    pub(super) fn add(self: &Arc<Self>, name: &str, uri: &str, origin: IpAddr) -> bool {
        let is_new = self.insert(key(name, uri), origin);
        if is_new {
            self.save_soon();
        }
        is_new
    }

    /// Drops the note about a name with this URI.
    pub(super) fn forget(self: &Arc<Self>, name: &str, uri: &str) {
        let [older, newer] = &mut *self.generations.lock();
        if older.is_empty() && newer.is_empty() {
            return;
        }
        let key = key(name, uri);
        if older.0.remove(&key).or(newer.0.remove(&key)).is_some() {
            self.save_soon();
        }
    }

    fn insert(&self, key: u64, origin: IpAddr) -> bool {
        let [older, newer] = &mut *self.generations.lock();
        let before = older.0.remove(&key).or(newer.0.insert(key, origin));
        if newer.0.len() >= GENERATION_COUNT_MAX {
            *older = std::mem::take(newer);
        }
        before != Some(origin)
    }

    /// Returns these notes together with those of `others`.
    pub(super) fn joined_with(&self, mut others: Origins) -> Origins {
        let generations = self.generations.lock();
        others.0.extend(generations.iter().flat_map(|it| &it.0));
        others
    }

    pub(super) fn text(&self) -> String {
        let generations = self.generations.lock().clone();
        let notes = generations.into_iter().flat_map(|it| it.0);
        notes
            .map(|(key, origin)| format!("{key:016x} {origin}\n"))
            .collect()
    }

    fn save_soon(self: &Arc<Self>) {
        let Some(path) = self.file.get() else {
            return;
        };
        if self.is_save_due.swap(true, Ordering::SeqCst) {
            return;
        }
        let (notes, path) = (Arc::clone(self), path.clone());
        tokio::spawn(async move {
            let _turn = notes.save_turn.lock().await;
            notes.is_save_due.store(false, Ordering::SeqCst);
            let own = Arc::clone(&notes);
            let writing =
                tokio::task::spawn_blocking(move || side_file::replace(&path, &own.text()));
            if let Ok(Err(error)) = writing.await {
                tracing::debug!(%error, "cannot save the notes about loopback URIs");
            }
            tokio::time::sleep(SAVE_INTERVAL).await;
        });
    }
}

fn key(name: &str, uri: &str) -> u64 {
    let digest = Sha256::new_with_prefix((name.len() as u64).to_be_bytes());
    let digest = digest.chain_update(name).chain_update(uri).finalize();
    let first = digest.iter().take(8);
    first.fold(0, |key, &byte| key << 8 | u64::from(byte))
}

/// Returns the notes in a text, and skips damaged lines.
fn lines(text: &str) -> impl Iterator<Item = (u64, IpAddr)> {
    text.lines().filter_map(|line| {
        let (key, origin) = line.split_once(' ')?;
        Some((u64::from_str_radix(key, 16).ok()?, origin.parse().ok()?))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_notes_are_kept_and_their_number_is_bounded() {
        let (notes, origin) = (Arc::<Notes>::default(), IpAddr::from([10, 0, 0, 1]));
        let count = 3 * GENERATION_COUNT_MAX + 7;
        for number in 0..count {
            assert!(notes.add(&number.to_string(), "uri", origin));
        }
        let mut origins = Origins::default();
        origins.read(&format!("damaged\n{}", notes.text()));
        assert!(origins.0.len() < 2 * GENERATION_COUNT_MAX);
        for number in count - GENERATION_COUNT_MAX..count {
            assert_eq!(origins.of(&number.to_string(), "uri"), Some(origin));
        }
        assert!(!notes.add(&(count - 10).to_string(), "uri", origin));
    }
}
