//! Reloading: the cluster keys and the access rules of a running node follow their files. On SIGHUP it reads them at once,
//! and also its tokens, its certificates and its log level, and opens its log files anew.

use std::io;

use crate::config::{LogConfig, NodeConfig};
use crate::credentials::access;
use crate::credentials::cluster_keys::{self, Purpose};
use crate::credentials::followed::{Followed, Replaceable, read};
use crate::credentials::tls::{self, Tls};
use crate::credentials::tokens::Tokens;
use crate::logging::{self, log_file};
use crate::node::service_manager::ServiceManager;
use crate::platform::SignalKind;
use crate::process::{IgnoredSignals, Listened};
use crate::settings;
use crate::settings::FoundFilter;
use crate::settings::provenance::Provenance;

/// The reaction to SIGHUP, and to changes of files.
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
    keys: Option<Followed<cluster_keys::InUse>>,
    access: Option<Followed<access::InUse>>,
    /// True if there is a file of tokens. The HTTP server has them.
    has_tokens: bool,
    certificates: Vec<Tls>,
    logging: LogConfig,
    provenance: Provenance,
    /// True if there is a log file that other programs may rename.
    has_log_file: bool,
}

impl Reload {
    /// Listens for SIGHUP if `config` names a file that can be read again, or if a service manager may send the signal.
    /// With such a file it listens under `nohup` too: the signal ends nothing then, and to ignore it would keep rights that
    /// were withdrawn.
    ///
    /// # Errors
    /// The error of the operating system if the signal cannot be listened for.
    pub(crate) fn new(
        config: &NodeConfig,
        ignored: IgnoredSignals,
        manager: ServiceManager,
    ) -> io::Result<Self> {
        let files = Files::of(config);
        let ignored = match files.has_any() {
            true => IgnoredSignals::default(),
            false => ignored,
        };
        let hangup = (files.has_any() || manager.is_there())
            .then(|| Listened::new(SignalKind::hangup(), ignored))
            .transpose()?;
        Ok(Self {
            hangup,
            files,
            manager,
        })
    }

    /// Reads the files when they change, and at each SIGHUP. The values of a file that cannot be read stay in use.
    pub(crate) async fn run(&mut self) -> ! {
        let Some(hangup) = &mut self.hangup else {
            std::future::pending().await
        };
        let (files, manager) = (&self.files, &self.manager);
        let signals = async {
            loop {
                hangup.next().await;
                manager.reloading();
                files.read_again().await;
                manager.reloaded();
            }
        };
        tokio::select! {
            never = signals => never,
            never = follow(files.keys.as_ref()) => never,
            never = follow(files.access.as_ref()) => never,
        }
    }
}

async fn follow(file: Option<&Followed<impl Replaceable>>) -> ! {
    match file {
        Some(file) => file.follow().await,
        None => std::future::pending().await,
    }
}

impl Files {
    fn of(config: &NodeConfig) -> Self {
        let peers = config.cluster.peers.as_ref();
        let clients = &config.clients;
        let keys = peers.and_then(|peers| {
            let (purpose, keys) = (Purpose::Cluster, peers.keys.clone());
            let file = peers.key_file.clone()?;
            Some(Followed::new(file, cluster_keys::InUse { purpose, keys }))
        });
        let access = clients.access_file.clone().map(|file| {
            let in_use = access::InUse {
                rules: clients.access.clone(),
                storage: config.storage.location.clone(),
                admission: config.admission(),
            };
            Followed::new(file, in_use)
        });
        let logging = config.logging.clone();
        // A file that Pyro's own variables name does not change what the signal does.
        let has_log = logging.file.is_some() && !logging.may_fall_back;
        Self {
            keys,
            access,
            has_tokens: config.http.bind.is_some() && config.http.token_file.is_some(),
            certificates: config.certificates(),
            logging,
            provenance: config.provenance.clone(),
            has_log_file: has_log || config.audit.is_some(),
        }
    }

    fn has_any(&self) -> bool {
        self.keys.is_some()
            || self.access.is_some()
            || self.has_tokens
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
        if let Some(keys) = &self.keys {
            keys.read_again().await;
        }
        if let Some(access) = &self.access {
            access.read_again().await;
        }
        Tokens::read_all_again().await;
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
                self.provenance.note_log_level().await;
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
