//! The rules between settings: values that several settings decide together, and the mistakes that only show when
//! they are seen together.

use std::path::PathBuf;
use std::time::Duration;

use hearth_raft::{COMMAND_LEN_MAX, StorageLocation};
use hearth_wire::Limits;

use super::config::{
    AuditConfig, AutocleanConfig, BackupConfig, Bind, Broadcast, HealthCheck, Nat,
};
use super::sources::{Given, Origin, Sources};
use super::table::*;
use crate::credentials::access::{self, AccessRules};

/// Maximum length of a client's message in bytes, whatever `max-message-size` says: its content must fit into one
/// command. A command also holds the lengths of its texts, of up to [`TEXT_OVERHEAD`] bytes each.
const MESSAGE_LEN_MAX: usize = 64 << 20;

/// Maximum number of bytes that a command needs for a text besides the text itself.
const TEXT_OVERHEAD: usize = 9;

/// Maximum number of values in a client's message. No call of a name server needs more.
const VALUE_COUNT_MAX: usize = 300_000;

/// Maximum depth of nested values in a client's message.
const DEPTH_MAX: usize = 200;

const _: () = assert!(MESSAGE_LEN_MAX + VALUE_COUNT_MAX * TEXT_OVERHEAD <= COMMAND_LEN_MAX);

/// The file in the working directory that Pyro logs to without `PYRO_LOGFILE`.
const PYRO_LOG_FILE: &str = "pyro.log";

/// The longest time of a probe by autoclean without `COMMTIMEOUT`.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The time for which an object must be unreachable before autoclean removes its entry, as in Pyro.
const AUTOCLEAN_GRACE: Duration = Duration::from_secs(20);

/// The same time while most objects are unreachable: long enough for a switch or a host to start again.
const AUTOCLEAN_GUARD_PATIENCE: Duration = Duration::from_secs(600);

impl Sources {
    pub(super) fn bind(&self) -> Bind {
        match self.given(&UNIXSOCKET) {
            Some(path) if !path.as_os_str().is_empty() => Bind::Unix(path.display().to_string()),
            _ => Bind::tcp(self.get(&HOST), self.get(&PORT)),
        }
    }

    pub(super) fn nat(&mut self) -> Option<Nat> {
        // NATPORT=0 in the environment is Pyro's own way to say that there is none.
        let port = self.given(&NATPORT).filter(|port| *port != 0);
        if port.is_some() && !self.is_given(&NATHOST) {
            self.mistake(&NATPORT, "must provide nathost with natport");
        }
        let host = self.given(&NATHOST).filter(|host| !host.is_empty())?;
        if matches!(self.bind(), Bind::Unix(_)) {
            self.mistake(&NATHOST, "cannot use nathost together with unixsocket");
        }
        Some(Nat { host, port })
    }

    pub(super) fn broadcast(&self) -> Option<Broadcast> {
        (!self.get(&NOBC)).then(|| Broadcast {
            host: self.get(&BCHOST),
            port: self.get(&BCPORT),
        })
    }

    pub(super) fn backups(&self) -> Option<BackupConfig> {
        Some(BackupConfig {
            dir: self.given(&SNAPSHOT_DIR)?,
            every: self.get(&SNAPSHOT_EVERY),
            keep_count: self.get(&SNAPSHOT_KEEP),
        })
    }

    pub(super) fn audit(&self) -> Option<AuditConfig> {
        Some(AuditConfig {
            file: self.given(&AUDIT_LOG)?,
            len_max: self.get(&AUDIT_LOG_SIZE),
            keep_count: self.get(&AUDIT_LOG_KEEP),
        })
    }

    /// Returns the port of other name servers: the one that Pyro is configured with, whatever port this server has.
    pub(super) fn ns_port(&self) -> u16 {
        let configured = self
            .variable("PYRO_NS_PORT")
            .and_then(|text| PORT.parse(text).ok())
            .filter(|port| *port != 0);
        configured.unwrap_or_else(|| Self::default().get(&PORT))
    }

    pub(super) fn hmac_key(&mut self) -> Option<Box<[u8]>> {
        let Given { text, origin } = self.text(&KEY)?.clone();
        if text.is_empty() {
            return None;
        }
        if matches!(origin, Origin::Option(_)) {
            if self.variable("PYRO_HMAC_KEY").is_some() {
                // Pyro refuses this even if the variable is empty.
                self.mistakes
                    .push("don't use -k and PYRO_HMAC_KEY at the same time".to_owned());
            }
            self.notice(
                "using -k to supply HMAC key on the command line is a security problem; set PYRO_HMAC_KEY in the \
                 environment instead",
            );
        }
        Some(text.into_bytes().into())
    }

    /// Reads the access file. Without one, or if it has mistakes, the default rules are returned.
    pub(super) fn access(&mut self) -> AccessRules {
        let storage = self.get(&STORAGE);
        let read = self
            .given(&ACCESS)
            .map(|file| access::read(&file, &storage));
        let proxies = self.given(&HTTP_TRUSTED_PROXY).unwrap_or_default();
        if !proxies.is_empty() && !self.is_given(&HTTP) {
            self.notice("--http-trusted-proxy has no effect without --http");
        }
        let rules = match read {
            None => AccessRules::default(),
            Some(Ok(access)) => AccessRules::new(access),
            Some(Err(reasons)) => {
                for reason in reasons {
                    self.mistake(&ACCESS, reason);
                }
                AccessRules::default()
            }
        };
        rules.with_trusted_proxies(proxies)
    }

    pub(super) fn comm_timeout(&self) -> Option<Duration> {
        Some(self.get(&COMMTIMEOUT)).filter(|timeout| !timeout.is_zero())
    }

    pub(super) fn message_limits(&mut self) -> Limits {
        let message_len_max = self.message_len_max();
        match self.given(&MAX_MESSAGE_SIZE) {
            Some(0) => self.notice(format!(
                "PYRO_MAX_MESSAGE_SIZE=0 means no limit in Pyro4; here, messages of clients are limited to \
                 {message_len_max} bytes"
            )),
            Some(size) if size > message_len_max => self.notice(format!(
                "PYRO_MAX_MESSAGE_SIZE={size} exceeds what nodes can send each other in one message; messages of \
                 clients are limited to {message_len_max} bytes"
            )),
            _ => {}
        }
        Limits {
            message_len_max,
            inflated_len_max: message_len_max,
            depth_max: DEPTH_MAX,
            value_count_max: VALUE_COUNT_MAX,
        }
    }

    /// Returns the maximum length of a message in bytes. "No limit" in Pyro4's sense would let any client exhaust
    /// the memory.
    fn message_len_max(&self) -> usize {
        match self.get(&MAX_MESSAGE_SIZE) {
            0 => Self::default().get(&MAX_MESSAGE_SIZE),
            size => size.min(MESSAGE_LEN_MAX),
        }
    }

    pub(super) fn registration_len_max(&mut self) -> usize {
        let message_len_max = self.message_len_max();
        if let Some(len) = self.given(&MAX_REGISTRATION_SIZE)
            && len > message_len_max
        {
            self.mistake(
                &MAX_REGISTRATION_SIZE,
                format!(
                    "a registration of {len} bytes does not fit into a message of {message_len_max} bytes \
                     (max-message-size, at most {MESSAGE_LEN_MAX})"
                ),
            );
        }
        self.get(&MAX_REGISTRATION_SIZE).min(message_len_max)
    }

    pub(super) fn storage(&mut self) -> StorageLocation {
        let storage = self.get(&STORAGE);
        let (kind, path) = match &storage {
            StorageLocation::Rocks(dir) => ("rocksdb", dir),
            StorageLocation::Sql(file) => ("sql", file),
            StorageLocation::Dbm(file) => ("dbm", file),
            StorageLocation::Memory | StorageLocation::Custom(_) => return storage,
        };
        if path.to_string_lossy().starts_with('~') {
            let origin = self.origin(&STORAGE);
            self.notice(format!(
                "{origin}: the shell does not expand the ~ in {kind}:{path}, so the names are stored below the \
                 working directory; write \"{kind}:$HOME/...\"",
                path = path.display()
            ));
        }
        storage
    }

    pub(super) fn autoclean(&self) -> Option<AutocleanConfig> {
        let period = self.get(&AUTOCLEAN);
        (!period.is_zero()).then(|| AutocleanConfig {
            period,
            probe_timeout: self.comm_timeout().unwrap_or(PROBE_TIMEOUT),
            grace: AUTOCLEAN_GRACE,
            guard: self
                .get(&AUTOCLEAN_GUARD)
                .then_some(AUTOCLEAN_GUARD_PATIENCE),
        })
    }

    pub(super) fn health_check(&mut self) -> Option<HealthCheck> {
        let check = self.get(&HEALTH_CHECK);
        let interval = self
            .is_given(&HEALTH_INTERVAL)
            .then(|| self.origin(&HEALTH_INTERVAL));
        let timeout = self
            .is_given(&HEALTH_TIMEOUT)
            .then(|| self.origin(&HEALTH_TIMEOUT));
        for origin in interval
            .into_iter()
            .chain(timeout)
            .filter(|_| check.is_none())
        {
            self.notice(format!(
                "{origin} has no effect while health checks are off; add --health-check tcp or --health-check pyro"
            ));
        }
        check
    }

    /// Returns the option or the variable that gives the log filter, and so hides that of the file of settings.
    pub(super) fn log_filter_origin(&self) -> Option<String> {
        match &self.text(&LOG_LEVEL)?.origin {
            Origin::File(..) => None,
            origin => Some(origin.to_string()),
        }
    }

    pub(super) fn log_file(&self) -> Option<PathBuf> {
        let file = match self.given(&LOG_FILE) {
            Some(file) => file,
            None if self.text(&LOG_LEVEL).is_some_and(Given::is_from_pyro) => PYRO_LOG_FILE.into(),
            None => return None,
        };
        (!file.as_os_str().is_empty()).then_some(file)
    }

    /// Returns true if Pyro's own variables name the log file. It may be one that cannot be written, as in Pyro4.
    pub(super) fn log_may_fall_back(&self) -> bool {
        let decisive = self.text(&LOG_FILE).or_else(|| self.text(&LOG_LEVEL));
        decisive.is_some_and(Given::is_from_pyro)
    }
}
