//! The bearer tokens of an HTTP server, which follow their file.

use std::path::Path;
use std::sync::{Arc, Weak};

use hearth_raft::ClusterKeys;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use tokio::task::JoinSet;

use super::cluster_keys::{self, InUse, Purpose};
use super::followed::Followed;

/// The files of all servers of this process, for SIGHUP.
static FILES: Mutex<Vec<Weak<Followed<InUse>>>> = Mutex::new(Vec::new());

/// The tokens that are valid now. The default has none.
#[derive(Debug, Default)]
pub(crate) struct Tokens {
    valid: ClusterKeys,
    /// Follows the file until this is dropped.
    follower: JoinSet<!>,
}

impl Tokens {
    /// Reads the tokens in a file, logs the warnings about it, and follows it from then on.
    ///
    /// # Errors
    /// A text for operators.
    pub(crate) fn follow(file: &Path) -> Result<Self, String> {
        let (file, purpose) = (file.to_string_lossy().into_owned(), Purpose::Http);
        let found = cluster_keys::read(&file, purpose)?;
        for warning in found.warnings {
            tracing::warn!("{warning}");
        }
        let mut tokens = Self::fixed(found.value.into_all());
        let keys = tokens.valid.clone();
        let followed = Arc::new(Followed::new(file, InUse { purpose, keys }));
        let mut files = FILES.lock();
        files.retain(|file| file.strong_count() > 0);
        files.push(Arc::downgrade(&followed));
        tokens
            .follower
            .spawn(async move { followed.follow().await });
        Ok(tokens)
    }

    /// Returns tokens that have no file.
    pub(crate) fn fixed(tokens: Vec<Vec<u8>>) -> Self {
        Self {
            valid: ClusterKeys::new(tokens),
            follower: JoinSet::new(),
        }
    }

    /// Reads the files of all servers of this process now.
    pub(crate) async fn read_all_again() {
        let files: Vec<_> = FILES.lock().iter().filter_map(Weak::upgrade).collect();
        for file in files {
            file.read_again().await;
        }
    }

    /// Returns the tokens. They go on following the file.
    pub(crate) fn valid(&self) -> ClusterKeys {
        self.valid.clone()
    }

    /// Returns true if there is no token, because there is no file.
    pub(crate) fn is_empty(&self) -> bool {
        self.valid.is_empty()
    }

    /// Returns true if `given` is valid. The time does not tell how near it is to any token: it compares the SHA-256 of each, to
    /// the last byte.
    pub(crate) fn contain(&self, given: &[u8]) -> bool {
        let given = Sha256::digest(given);
        self.valid.all().iter().fold(false, |found, token| {
            let pairs = Sha256::digest(token).into_iter().zip(given);
            found | (pairs.fold(0, |difference, (a, b)| difference | (a ^ b)) == 0)
        })
    }
}
