//! TLS of a running node: the certificate and the authorities in use, and the files that they are read from.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use hearth_raft::Replica;
use hearth_tls::rustls::{ClientConfig, ServerConfig};
use hearth_tls::{
    Identity, Mode, Roots, ServerStream, TlsError, client_config, server_config,
    server_config_for_anonymous_clients,
};
use parking_lot::RwLock;
use tokio::net::TcpStream;
use tokio::sync::watch;

/// The remaining time of a certificate from which on it is an alarm.
const EXPIRY_NOTICE: Duration = Duration::from_secs(30 * 24 * 3600);

/// Interval at which the files are read again.
const RELOAD_INTERVAL: Duration = Duration::from_secs(30);

/// The files of TLS, in PEM format.
#[derive(Clone, PartialEq, Eq)]
pub struct TlsFiles {
    /// The node's certificate, followed by those of the authorities between it and a root.
    pub certificate: PathBuf,
    /// The private key. `None`: it is in [`Self::certificate`] too.
    pub key: Option<PathBuf>,
    /// The password of the key.
    pub password: Option<Box<[u8]>>,
    /// The certificates of trusted authorities or single peers, in a file or a directory. With them, each peer must
    /// present a certificate. `None`: peers are not asked for one.
    pub authorities: Option<PathBuf>,
}

/// Hides the password, because a configuration may end up in a log.
impl fmt::Debug for TlsFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsFiles")
            .field("certificate", &self.certificate)
            .field("key", &self.key)
            .field("authorities", &self.authorities)
            .finish_non_exhaustive()
    }
}

/// TLS with the content of [`TlsFiles`]. Clones share it: once the files have been read again, all of them use the new
/// content for new connections.
#[derive(Debug, Clone)]
pub struct Tls {
    files: Arc<TlsFiles>,
    mode: Mode,
    loaded: Arc<RwLock<Loaded>>,
}

/// Compares the names of the files, not their content.
impl PartialEq for Tls {
    fn eq(&self, other: &Self) -> bool {
        (&self.files, self.mode) == (&other.files, other.mode)
    }
}

impl Eq for Tls {}

/// The content of the files.
#[derive(Debug, Clone)]
struct Loaded {
    identity: Identity,
    roots: Option<Roots>,
    server: Arc<ServerConfig>,
    /// As `server`, but a client may come without a certificate.
    lenient_server: Arc<ServerConfig>,
    /// Present if there are authorities.
    client: Option<Arc<ClientConfig>>,
}

impl Loaded {
    fn read(files: &TlsFiles) -> Result<Self, TlsError> {
        let password = files.password.as_deref();
        let identity = Identity::read(&files.certificate, files.key.as_deref(), password)?;
        let roots = files.authorities.as_deref().map(Roots::read).transpose()?;
        Ok(Self {
            server: server_config(&identity, roots.as_ref())?,
            lenient_server: server_config_for_anonymous_clients(&identity, roots.as_ref())?,
            client: roots
                .as_ref()
                .map(|roots| client_config(Some(&identity), roots))
                .transpose()?,
            identity,
            roots,
        })
    }
}

impl Tls {
    /// Reads the files.
    ///
    /// # Errors
    /// [`TlsError`] if one of them cannot be used.
    pub fn read(files: TlsFiles, mode: Mode) -> Result<Self, TlsError> {
        let loaded = Loaded::read(&files)?;
        Ok(Self {
            files: Arc::new(files),
            mode,
            loaded: Arc::new(RwLock::new(loaded)),
        })
    }

    /// Returns the connection of a client or peer that has been accepted.
    pub(crate) fn accept(&self, stream: TcpStream) -> ServerStream {
        ServerStream::new(stream, Arc::clone(&self.loaded.read().server), self.mode)
    }

    /// Returns the connection of a client that must speak TLS, whatever [`Self::mode`] is.
    pub(crate) fn accept_secure(&self, stream: TcpStream) -> ServerStream {
        ServerStream::new(
            stream,
            Arc::clone(&self.loaded.read().server),
            Mode::Required,
        )
    }

    /// Returns the connection of a client that may come without TLS, or without a certificate; one that is not trusted
    /// is still refused. The caller must check [`ServerStream::is_secure`] and, if [`Self::demands_certificate`],
    /// [`ServerStream::has_client_certificate`] before it serves anything that TLS protects.
    pub(crate) fn accept_anyone(&self, stream: TcpStream) -> ServerStream {
        let config = Arc::clone(&self.loaded.read().lenient_server);
        ServerStream::new(stream, config, Mode::Optional)
    }

    /// Returns true if clients must present a certificate.
    pub(crate) fn demands_certificate(&self) -> bool {
        self.files.authorities.is_some()
    }

    /// Returns the configuration for connections to peers; `None` without authorities.
    pub(crate) fn client(&self) -> Option<Arc<ClientConfig>> {
        self.loaded.read().client.clone()
    }

    /// Returns the node's certificate.
    pub(crate) fn identity(&self) -> Identity {
        self.loaded.read().identity.clone()
    }

    /// Returns what is demanded of clients and peers.
    pub(crate) const fn mode(&self) -> Mode {
        self.mode
    }

    /// Reads the files again. Returns true if their content has changed. After an error, the old content stays in use.
    /// Blocks.
    ///
    /// # Errors
    /// [`TlsError`] as in [`Self::read`].
    pub(crate) fn reload(&self) -> Result<bool, TlsError> {
        let read = Loaded::read(&self.files)?;
        let mut loaded = self.loaded.write();
        let has_changed = read.identity != loaded.identity || read.roots != loaded.roots;
        if has_changed {
            *loaded = read;
        }
        Ok(has_changed)
    }

    /// Returns an alarm if the certificate ends within 30 days of `now`, or has ended.
    fn alarm(&self, now: SystemTime) -> Option<String> {
        let certificate = self.loaded.read().identity.certificate().ok()?;
        let file = self.files.certificate.display();
        match certificate.not_after.duration_since(now) {
            Ok(left) if left > EXPIRY_NOTICE => None,
            Ok(left) => Some(format!(
                "the certificate in {file} ends in {} days; replace the file, the node reads it again by itself",
                left.as_secs() / (24 * 3600)
            )),
            Err(_) => Some(format!(
                "the certificate in {file} has ended, so clients refuse this node; replace the file, the node reads \
                 it again by itself"
            )),
        }
    }
}

/// Reads the files of each of `all` again when they have changed, and reports certificates that end soon, also in
/// the log, once a day. Ends when `stopped` turns true.
pub(crate) async fn keep(all: Vec<Tls>, replica: Replica, mut stopped: watch::Receiver<bool>) {
    // The last error of each, so that it is logged once.
    let mut failures = vec![None; all.len()];
    let mut logged = Vec::new();
    loop {
        let alarms = all.iter().filter_map(|tls| tls.alarm(SystemTime::now()));
        let alarms: Vec<String> = alarms.collect();
        // The text counts the days, so it changes once a day.
        if logged != alarms {
            for alarm in &alarms {
                tracing::warn!("{alarm}");
            }
            logged.clone_from(&alarms);
        }
        replica.set_alarms("certificates", alarms);
        tokio::select! {
            _ = stopped.wait_for(|&stops| stops) => return,
            () = tokio::time::sleep(RELOAD_INTERVAL) => {}
        }
        for (tls, failure) in all.iter().zip(&mut failures) {
            let found = reload(tls).await.err();
            if let Some(reason) = &found
                && *failure != found
            {
                tracing::error!(reason, "the certificate stays as it was");
            }
            *failure = found;
        }
    }
}

/// Reads the files of `tls` again, on a thread that may block, and logs a change.
///
/// # Errors
/// The reason, for operators. The old content stays in use then.
pub(crate) async fn reload(tls: &Tls) -> Result<(), String> {
    let files = tls.clone();
    let reloaded = tokio::task::spawn_blocking(move || files.reload()).await;
    match reloaded {
        Ok(Ok(true)) => {
            let file = tls.files.certificate.display();
            tracing::warn!(%file, "the certificate was read again");
            Ok(())
        }
        Ok(Ok(false)) => Ok(()),
        Ok(Err(error)) => Err(error.to_string()),
        Err(error) => Err(error.to_string()),
    }
}
