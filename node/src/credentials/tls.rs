//! TLS of a running node: the certificate and the authorities in use, and the files that they are read from.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use hearth_raft::Replica;
use hearth_tls::rustls::{ClientConfig, ServerConfig};
use hearth_tls::{
    Certificate, Identity, Mode, Part, Purpose, Roots, ServerStream, TlsError, client_config,
    server_config, server_config_for_anonymous_clients,
};
use parking_lot::RwLock;
use tokio::net::TcpStream;
use tokio::sync::{Notify, watch};

use super::followed::{LOOK_INTERVAL, State};

/// Interval at which the files are read again although they look the same, as a directory of authorities does.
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

/// What the settings know about [`TlsFiles`] besides.
#[derive(Debug, Default)]
pub(crate) struct Background {
    /// The file that the password comes from. It is read again with the key, unless it was a pipe or is gone.
    pub(crate) password_file: Option<PathBuf>,
    /// Authorities that verify nobody, but complete the node's own chain.
    pub(crate) issuers: Option<PathBuf>,
    /// The options or variables of the certificate, the key, the password and the authorities, for messages.
    pub(crate) origins: Option<[String; 4]>,
}

/// The reason why the files cannot be used.
#[derive(Debug)]
pub(crate) struct Unusable {
    /// The option or variable that is at fault.
    origin: Option<String>,
    pub(crate) error: TlsError,
}

impl fmt::Display for Unusable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.origin {
            Some(origin) => write!(f, "{origin}: {}", self.error),
            None => self.error.fmt(f),
        }
    }
}

/// TLS with the content of [`TlsFiles`]. Clones share it: once the files have been read again, all of them use the new
/// content for new connections.
#[derive(Debug, Clone)]
pub struct Tls {
    files: Arc<TlsFiles>,
    background: Arc<Background>,
    mode: Mode,
    /// True if it is used between nodes.
    is_for_peers: bool,
    loaded: Arc<RwLock<Loaded>>,
    /// Told when the content has changed.
    changed: Arc<Notify>,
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
    /// Those of [`Background::issuers`] that the node's own certificate depends on.
    issuers: Roots,
    server: Arc<ServerConfig>,
    /// As `server`, but a client may come without a certificate.
    lenient_server: Arc<ServerConfig>,
    /// As `server`, for other nodes.
    peer_server: Arc<ServerConfig>,
    /// For other nodes. Present if there are authorities.
    client: Option<Arc<ClientConfig>>,
}

impl Loaded {
    fn read(files: &TlsFiles, background: &Background) -> Result<Self, Unusable> {
        let unusable = |part: Option<Part>, error| {
            let origin = background.origins.as_ref();
            let origin = origin.map(|[certificate, key, password, authorities]| match part {
                Some(Part::Certificate) => certificate.clone(),
                Some(Part::Key) => key.clone(),
                Some(Part::Password) => password.clone(),
                None => authorities.clone(),
            });
            Unusable { origin, error }
        };
        let (certificate, key) = (&files.certificate, files.key.as_deref());
        let password_file = background.password_file.as_deref();
        let identity = match password_file.filter(|file| can_be_read_again(file)) {
            Some(file) => Identity::read_with_password_file(certificate, key, file),
            None => Identity::read(certificate, key, files.password.as_deref()),
        };
        let identity = identity.map_err(|error| unusable(Some(error.part(key)), error))?;
        // They are a help only, and a node serves without them.
        let issuers = background.issuers.as_deref().map(Roots::read);
        let issuers = issuers.and_then(Result::ok).unwrap_or_default();
        let issuers = issuers.above(&identity, SystemTime::now());
        let identity = match issuers.is_empty() {
            true => identity,
            false => identity.completed_from(&issuers),
        };
        let roots = files.authorities.as_deref().map(Roots::read).transpose();
        let loaded = roots.and_then(|roots| Self::new(identity, roots, issuers));
        loaded.map_err(|error| unusable(None, error))
    }

    fn new(identity: Identity, roots: Option<Roots>, issuers: Roots) -> Result<Self, TlsError> {
        let peers = roots.clone().map(Roots::for_peers);
        Ok(Self {
            server: server_config(&identity, roots.as_ref())?,
            lenient_server: server_config_for_anonymous_clients(&identity, roots.as_ref())?,
            peer_server: server_config(&identity, peers.as_ref())?,
            client: peers
                .map(|roots| client_config(Some(&identity), &roots))
                .transpose()?,
            identity,
            roots,
            issuers,
        })
    }
}

/// Returns true for a regular file that this process may read.
fn can_be_read_again(file: &Path) -> bool {
    file.is_file() && std::fs::File::open(file).is_ok()
}

impl Tls {
    /// Reads the files.
    ///
    /// # Errors
    /// [`TlsError`] if one of them cannot be used.
    pub fn read(files: TlsFiles, mode: Mode) -> Result<Self, TlsError> {
        Self::read_with(files, Background::default(), mode).map_err(|unusable| unusable.error)
    }

    /// As [`Self::read`], for the settings.
    pub(crate) fn read_with(
        files: TlsFiles,
        background: Background,
        mode: Mode,
    ) -> Result<Self, Unusable> {
        let loaded = Loaded::read(&files, &background)?;
        Ok(Self {
            files: Arc::new(files),
            background: Arc::new(background),
            mode,
            is_for_peers: false,
            loaded: Arc::new(RwLock::new(loaded)),
            changed: Arc::default(),
        })
    }

    /// Returns a clone for the use between nodes, each of which is a server and a client.
    pub(crate) fn for_peers(&self) -> Self {
        Self {
            is_for_peers: true,
            ..self.clone()
        }
    }

    /// Returns the connection of a client or peer that has been accepted.
    pub(crate) fn accept(&self, stream: TcpStream) -> ServerStream {
        let loaded = self.loaded.read();
        let config = match self.is_for_peers {
            true => &loaded.peer_server,
            false => &loaded.server,
        };
        ServerStream::new(stream, Arc::clone(config), self.mode)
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

    /// Returns the names of the files.
    pub(crate) fn files(&self) -> &TlsFiles {
        &self.files
    }

    /// Returns the node's certificate.
    pub(crate) fn identity(&self) -> Identity {
        self.loaded.read().identity.clone()
    }

    /// Returns the certificates that are trusted.
    pub(crate) fn authorities(&self) -> Vec<Certificate> {
        let loaded = self.loaded.read();
        loaded.roots.iter().flat_map(Roots::certificates).collect()
    }

    /// Returns the time at which the node's certificate expires, or a CA above it if that is earlier.
    pub(crate) fn expiry(&self) -> Option<SystemTime> {
        let Loaded {
            identity,
            roots,
            issuers,
            ..
        } = self.loaded.read().clone();
        let above = roots
            .unwrap_or_default()
            .and(issuers)
            .above(&identity, SystemTime::now());
        let all = above
            .certificates()
            .into_iter()
            .chain(identity.certificate());
        all.map(|it| it.not_after).min()
    }

    /// Returns true if it is used between nodes.
    pub(crate) const fn is_for_peers(&self) -> bool {
        self.is_for_peers
    }

    /// Returns the states of the files. Blocks.
    fn states(&self) -> Vec<State> {
        let TlsFiles {
            certificate,
            key,
            authorities,
            ..
        } = &*self.files;
        let others = [key, authorities, &self.background.password_file];
        others
            .into_iter()
            .flatten()
            .chain([certificate])
            .map(State::of)
            .collect()
    }

    /// Reads the files again once a change has stayed from one look to the next.
    async fn follow(&self) -> ! {
        let (mut before, mut read, mut last_read) = (None, None, Instant::now());
        // The last error, so that it is logged once.
        let mut failure = None;
        loop {
            tokio::time::sleep(LOOK_INTERVAL).await;
            let tls = self.clone();
            let Ok(states) = tokio::task::spawn_blocking(move || tls.states()).await else {
                continue;
            };
            // Files may have changed before the first look. A pipe is not read again that early.
            if before.is_none() && states.contains(&State::Other) {
                read = Some(states.clone());
            }
            let is_steady = before.replace(states) == before;
            if !is_steady || read == before && last_read.elapsed() < RELOAD_INTERVAL {
                continue;
            }
            (read, last_read) = (before.clone(), Instant::now());
            let found = reload(self).await.err();
            if let Some(reason) = found.as_ref().filter(|_| failure != found) {
                tracing::error!(reason, "the certificate stays as it was");
            }
            failure = found;
        }
    }

    /// Returns what is demanded of clients and peers.
    pub(crate) const fn mode(&self) -> Mode {
        self.mode
    }

    /// Reads the files again. Returns true if their content has changed. After an error, the old content stays in use.
    /// Blocks.
    ///
    /// # Errors
    /// As [`Self::read`].
    pub(crate) fn reload(&self) -> Result<bool, Unusable> {
        let read = Loaded::read(&self.files, &self.background)?;
        let mut loaded = self.loaded.write();
        let has_changed = read.identity != loaded.identity
            || read.roots != loaded.roots
            || read.issuers != loaded.issuers;
        if has_changed {
            *loaded = read;
            self.changed.notify_one();
        }
        Ok(has_changed)
    }

    /// Returns true if no node with the same CAs would accept this node as a peer.
    pub(crate) fn is_unfit_for_peers(&self, now: SystemTime) -> bool {
        let Loaded {
            identity, roots, ..
        } = self.loaded.read().clone();
        let (file, roots) = (&self.files.certificate, roots.unwrap_or_default());
        let concerns = |purposes| identity.concerns(file, purposes, now);
        concerns(&[Purpose::Server, Purpose::Client]) != concerns(&[])
            && !identity.is_pinned_in(&roots)
            && !roots.above(&identity, now).is_empty()
    }

    /// Returns an alarm for each certificate that is not valid at `now`, expires within 30 days, or is unfit for its use.
    pub(crate) fn alarms(&self, now: SystemTime) -> Vec<String> {
        let Loaded {
            identity,
            roots,
            issuers,
            ..
        } = self.loaded.read().clone();
        let both = &[Purpose::Server, Purpose::Client][..];
        let (roots, own, others) = match (self.is_for_peers, roots.unwrap_or_default()) {
            (false, roots) => (roots, &[Purpose::Server][..], &[Purpose::Client][..]),
            (true, roots) if identity.is_pinned_in(&roots) => (roots.for_peers(), &[][..], both),
            (true, roots) => (roots.for_peers(), both, both),
        };
        let mut concerns = identity.concerns(&self.files.certificate, own, now);
        concerns.extend(roots.concerns(others, now));
        concerns.extend(issuers.concerns(&[], now));
        let alarm = |concern| format!("{concern}; the node reads the file again by itself");
        concerns.into_iter().map(alarm).collect()
    }
}

/// Reads the files of each of `all` again when they have changed.
pub(crate) async fn follow(all: &[Tls]) -> ! {
    let mut each: FuturesUnordered<_> = all.iter().map(Tls::follow).collect();
    match each.next().await {
        Some(never) => never,
        None => std::future::pending().await,
    }
}

/// Follows the files of `all`, and reports certificates that need attention, also in the log, once a day. Ends when `stopped`
/// turns true.
pub(crate) async fn keep(all: Vec<Tls>, replica: Replica, mut stopped: watch::Receiver<bool>) {
    let mut following = std::pin::pin!(follow(&all));
    let mut logged = Vec::new();
    loop {
        let mut alarms = Vec::new();
        // Clients and peers may share files.
        for alarm in all.iter().flat_map(|tls| tls.alarms(SystemTime::now())) {
            if !alarms.contains(&alarm) {
                alarms.push(alarm);
            }
        }
        // The text counts the days, so it changes once a day.
        for alarm in alarms.iter().filter(|alarm| !logged.contains(*alarm)) {
            tracing::warn!("{alarm}");
        }
        logged.clone_from(&alarms);
        replica.set_alarms("certificates", alarms);
        let changes = all.iter().map(|tls| tls.changed.notified());
        let mut changes: FuturesUnordered<_> = changes.collect();
        tokio::select! {
            _ = stopped.wait_for(|&stops| stops) => return,
            never = &mut following => never,
            Some(()) = changes.next() => {}
            () = tokio::time::sleep(RELOAD_INTERVAL) => {}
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
