//! The settings that a node was started with, for a comparison with its file and with its directory.

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use hearth_raft::ClusterKeys;
use hearth_settings::running::{Digests, Running, digest_of_all, digest_of_certificates};
use hearth_settings::table::{
    CONFIG, HTTP_TOKEN_FILE, LOG_LEVEL, PEER_TLS_CA, PEER_TLS_CERT, TLS_CERT, TLS_CLIENT_CA,
};
use hearth_settings::{Options, Sources};
use parking_lot::Mutex;

use crate::credentials::followed::read;
use crate::credentials::tls::Tls;

/// Where the settings of a node come from. Clones share it.
#[derive(Clone, Default)]
pub struct Provenance(Arc<Shared>);

#[derive(Default)]
struct Shared {
    /// `None` also for a pipe, which cannot be read again.
    file: Option<String>,
    at_start: Mutex<Running>,
    tokens: Mutex<Option<ClusterKeys>>,
    /// Held while the file is read, so that a file system that hangs costs one thread.
    reading: Arc<tokio::sync::Mutex<()>>,
}

/// Hides the digests, with which a reader of the log could test guesses.
impl fmt::Debug for Provenance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Provenance").finish_non_exhaustive()
    }
}

impl Provenance {
    pub(super) fn of(sources: &Sources) -> Self {
        let file = sources.given(&CONFIG).filter(|file| !file.is_empty());
        let started = file.as_ref().map(|_| sources.digests());
        Self(Arc::new(Shared {
            file: file.filter(|file| Path::new(file).is_file()),
            at_start: Mutex::new(Running {
                on_disk: started.clone(),
                started,
                overridden: sources.overridden(),
                contents: Digests::new(),
            }),
            ..Shared::default()
        }))
    }

    /// Records the tokens that the HTTP server accepts.
    pub(crate) fn set_tokens(&self, tokens: ClusterKeys) {
        *self.0.tokens.lock() = Some(tokens);
    }

    /// Records that the log level of the file is in force now.
    pub(crate) async fn note_log_level(&self) {
        let Some(mut now) = self.on_disk().await else {
            return;
        };
        if let Some(started) = &mut self.0.at_start.lock().started {
            started.remove(LOG_LEVEL.row.name);
            started.extend(now.remove_entry(LOG_LEVEL.row.name));
        }
    }

    /// Returns the settings of a node with these certificates.
    pub(crate) async fn running(&self, certificates: &[Tls]) -> Running {
        let mut running = self.0.at_start.lock().clone();
        if self.0.file.is_some() {
            running.on_disk = self.on_disk().await;
            let last_run = self.last_run().await;
            running.contents.extend(last_run.unwrap_or_default());
        }
        let mut add = |name: &str, digest| running.contents.insert(name.to_owned(), digest);
        for tls in certificates {
            let (own, authorities) = match tls.is_for_peers() {
                true => (&PEER_TLS_CERT, &PEER_TLS_CA),
                false => (&TLS_CERT, &TLS_CLIENT_CA),
            };
            let leaf = Vec::from_iter(tls.identity().certificate());
            add(own.row.name, digest_of_certificates(&leaf));
            add(
                authorities.row.name,
                digest_of_certificates(&tls.authorities()),
            );
        }
        if let Some(tokens) = &*self.0.tokens.lock() {
            add(
                HTTP_TOKEN_FILE.row.name,
                digest_of_all(tokens.all().iter().map(|it| it.to_vec())),
            );
        }
        running
    }

    /// Returns what `nsctl cluster apply` has left on this host.
    async fn last_run(&self) -> Option<Digests> {
        let turn = Arc::clone(&self.0.reading).lock_owned().await;
        let record = move |file: &str| {
            let _turn = turn;
            let run = line_in(&Path::new(file).with_file_name(".applied"));
            let lock = run.as_ref().and_then(|_| lock_of_apply());
            let lines = [("applied", run), ("locked", lock)].into_iter();
            let entries = lines.filter_map(|(key, line)| Some((key.to_owned(), line?)));
            Ok(entries.collect())
        };
        read(self.0.file.as_ref()?, record).await.ok()
    }

    async fn on_disk(&self) -> Option<Digests> {
        let turn = Arc::clone(&self.0.reading).lock_owned().await;
        let digests = move |file: &str| {
            let _turn = turn;
            let sources = Sources::read(Options::with_file(file), std::iter::empty());
            Ok(sources.mistakes.is_empty().then(|| sources.digests()))
        };
        read(self.0.file.as_ref()?, digests).await.ok()?
    }
}

/// Returns the remaining seconds and the holder of the lock that `deploy/ansible/apply.yml` describes.
fn lock_of_apply() -> Option<String> {
    let path = Path::new("/run/hearth-apply");
    let end = path.metadata().and_then(|it| it.modified()).ok()?;
    let left = end.duration_since(SystemTime::now()).ok()?;
    Some(format!("{} {}", left.as_secs(), line_in(path)?))
}

fn line_in(path: &Path) -> Option<String> {
    const LEN_MAX: u64 = 256;
    let text = hearth_text::TextFile::new(path, LEN_MAX).read().ok()?;
    Some(text.trim().to_owned())
}
