//! Reload on SIGHUP: a running node reads its cluster keys, its access rules, its certificates and its log level again, and
//! opens its log files anew.
//!
//! The files are read on a thread that may block, because clients are served meanwhile, and a network file system may
//! never answer. A pipe is good for one start only, so it is refused here.

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use hearth_raft::{ClusterKeys, StorageLocation};
use tokio::signal::unix::SignalKind;

use crate::config::{LogConfig, NodeConfig};
use crate::credentials::access::{self, AccessRules};
use crate::credentials::cluster_keys;
use crate::credentials::tls::{self, Tls};
use crate::logging::{self, log_file};
use crate::node::service_manager::ServiceManager;
use crate::process::{IgnoredSignals, Listened};
use crate::settings;
use crate::settings::FoundFilter;

/// The longest time that a file may take.
const READ_DURATION_MAX: Duration = Duration::from_secs(10);

/// The reaction to SIGHUP.
#[derive(Debug)]
pub(crate) struct Reload {
    /// `None` without any file: SIGHUP has its default action then.
    hangup: Option<Listened>,
    files: Files,
    manager: ServiceManager,
}

/// The files that are read again at each SIGHUP, each with the values in use.
#[derive(Debug)]
struct Files {
    keys: Option<(String, ClusterKeys)>,
    access: Option<(String, AccessRules)>,
    storage: StorageLocation,
    certificates: Vec<Tls>,
    logging: LogConfig,
    /// True if there is a log file that other programs may rename.
    has_log_file: bool,
}

impl Reload {
    /// Listens for SIGHUP if `config` names a file that can be read again, or if a service manager may send the signal.
    ///
    /// # Errors
    /// The error of the operating system if the signal cannot be listened for.
    pub(crate) fn new(
        config: &NodeConfig,
        ignored: IgnoredSignals,
        manager: ServiceManager,
    ) -> io::Result<Self> {
        let files = Files::of(config);
        let hangup = (files.has_any() || manager.is_there())
            .then(|| Listened::new(SignalKind::hangup(), ignored))
            .transpose()?;
        Ok(Self {
            hangup,
            files,
            manager,
        })
    }

    /// Reads the files at each SIGHUP. The values of a file that cannot be read stay in use.
    pub(crate) async fn run(&mut self) -> Infallible {
        let Some(hangup) = &mut self.hangup else {
            return std::future::pending().await;
        };
        loop {
            hangup.next().await;
            self.manager.reloading();
            self.files.read_again().await;
            self.manager.reloaded();
        }
    }
}

impl Files {
    fn of(config: &NodeConfig) -> Self {
        let peers = config.cluster.peers.as_ref();
        let clients = &config.clients;
        let access = clients.access_file.clone();
        let logging = config.logging.clone();
        // A file that Pyro's own variables name does not change what the signal does.
        let has_log = logging.file.is_some() && !logging.may_fall_back;
        Self {
            keys: peers.and_then(|peers| Some((peers.key_file.clone()?, peers.keys.clone()))),
            access: access.map(|file| (file, clients.access.clone())),
            storage: config.storage.location.clone(),
            certificates: config.certificates(),
            logging,
            has_log_file: has_log || config.audit.is_some(),
        }
    }

    fn has_any(&self) -> bool {
        self.keys.is_some()
            || self.access.is_some()
            || !self.certificates.is_empty()
            || self.logging.config_file.is_some()
            || self.has_log_file
    }

    async fn read_again(&self) {
        log_file::open_all_again();
        self.read_log_filter().await;
        if self.has_log_file {
            tracing::warn!("the log files are opened again");
        }
        if let Some((file, keys)) = &self.keys {
            match read(file, cluster_keys::read).await {
                Ok(read) => {
                    let count = read.len();
                    keys.set(read);
                    tracing::warn!(file, count, "the cluster keys were read again");
                }
                Err(reason) => {
                    tracing::error!(reason, "the cluster keys stay as they were");
                }
            }
        }
        if let Some((file, rules)) = &self.access {
            let storage = self.storage.clone();
            let rules_of =
                move |file: &str| access::read(file, &storage).map_err(|all| all.join("; "));
            match read(file, rules_of).await {
                Ok(access) => {
                    rules.set(access);
                    tracing::warn!(file, "the access rules were read again");
                }
                Err(reason) => {
                    tracing::error!(reason, "the access rules stay as they were");
                }
            }
        }
        for certificate in &self.certificates {
            if let Err(reason) = tls::reload(certificate).await {
                tracing::error!(reason, "the certificate stays as it was");
            }
        }
    }

    /// Reads the log level in the file of settings, unless a stronger source gives it.
    async fn read_log_filter(&self) {
        let Some(file) = &self.logging.config_file else {
            return;
        };
        if let Some(origin) = &self.logging.filter_origin {
            let level = &self.logging.filter;
            tracing::warn!(
                level,
                file,
                "the log level stays as it is, because {origin} sets it"
            );
            return;
        }
        let found = read(file, settings::log_filter_in).await;
        match found.and_then(|found| logging::set_filter(&found.filter).map(|()| found)) {
            Ok(FoundFilter { filter, mistakes }) => {
                tracing::warn!(
                    level = filter,
                    file,
                    "the log level was read again; other settings in this file need a restart"
                );
                if !mistakes.is_empty() {
                    tracing::error!(
                        reason = mistakes.join("; "),
                        "the node will not start again with this file of settings"
                    );
                }
            }
            Err(reason) => tracing::error!(reason, "the log level stays as it was"),
        }
    }
}

/// Runs `parse` with the name of a regular file, on a thread that may block.
///
/// # Errors
/// A text for operators, also if the file is of another kind or takes longer than [`READ_DURATION_MAX`].
async fn read<T: Send + 'static>(
    file: &str,
    parse: impl FnOnce(&str) -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    let path = file.to_owned();
    let reading = tokio::task::spawn_blocking(move || {
        let metadata = std::fs::metadata(&path);
        let metadata = metadata.map_err(|error| format!("cannot read {path}: {error}"))?;
        if !metadata.is_file() {
            return Err(format!(
                "{path} is not a regular file, and only such a file can be read again; replace it, or restart the node"
            ));
        }
        parse(&path)
    });
    match tokio::time::timeout(READ_DURATION_MAX, reading).await {
        Ok(read) => read.map_err(|error| error.to_string())?,
        Err(_) => Err(format!(
            "{file} could not be read within {READ_DURATION_MAX:?}"
        )),
    }
}
