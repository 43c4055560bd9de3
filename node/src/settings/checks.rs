//! The values of a configuration that several settings decide together.

use std::path::PathBuf;
use std::time::Duration;

use hearth_raft::{COMMAND_LEN_MAX, StorageLocation};
use hearth_settings::table::*;
use hearth_settings::values::Storage;
use hearth_settings::{Given, MESSAGE_LEN_MAX, Origin, Sources, VALUE_COUNT_MAX};

use super::config::{AuditConfig, AutocleanConfig, BackupConfig, Broadcast};
use crate::credentials::access::{self, AccessRules};

/// Maximum number of bytes that a command needs for a text besides the text itself.
const TEXT_OVERHEAD: usize = 9;

const _: () = assert!(MESSAGE_LEN_MAX + VALUE_COUNT_MAX * TEXT_OVERHEAD <= COMMAND_LEN_MAX);

/// The file in the working directory that Pyro logs to without `PYRO_LOGFILE`.
const PYRO_LOG_FILE: &str = "pyro.log";

/// The longest time of a probe by autoclean without `COMMTIMEOUT`.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The time for which an object must be unreachable before autoclean removes its entry, as in Pyro.
const AUTOCLEAN_GRACE: Duration = Duration::from_secs(20);

/// The same time while most objects are unreachable: long enough for a switch or a host to start again.
const AUTOCLEAN_GUARD_PATIENCE: Duration = Duration::from_secs(600);

pub(super) fn broadcast(sources: &Sources) -> Option<Broadcast> {
    (!sources.get(&NOBC)).then(|| Broadcast {
        host: sources.get(&BCHOST),
        port: sources.get(&BCPORT),
    })
}

pub(super) fn backups(sources: &Sources) -> Option<BackupConfig> {
    Some(BackupConfig {
        dir: sources.given(&SNAPSHOT_DIR)?,
        every: sources.get(&SNAPSHOT_EVERY),
        keep_count: sources.get(&SNAPSHOT_KEEP),
    })
}

pub(super) fn audit(sources: &Sources) -> Option<AuditConfig> {
    Some(AuditConfig {
        file: sources.given(&AUDIT_LOG)?,
        len_max: sources.get(&AUDIT_LOG_SIZE),
        keep_count: sources.get(&AUDIT_LOG_KEEP),
    })
}

/// Returns the port of other name servers: the one that Pyro is configured with, whatever port this server has.
pub(super) fn ns_port(sources: &Sources) -> u16 {
    let configured = sources
        .variable("PYRO_NS_PORT")
        .and_then(|text| PORT.parse(text).ok())
        .filter(|port| *port != 0);
    configured.unwrap_or_else(|| Sources::default().get(&PORT))
}

pub(super) fn hmac_key(sources: &mut Sources) -> Option<Box<[u8]>> {
    let Given { text, origin } = sources.text(&KEY)?.clone();
    if text.is_empty() {
        return None;
    }
    if matches!(origin, Origin::Option(_)) {
        if sources.variable("PYRO_HMAC_KEY").is_some() {
            // Pyro refuses this even if the variable is empty.
            sources
                .mistakes
                .push("don't use -k and PYRO_HMAC_KEY at the same time".to_owned());
        }
        sources.notice(
            "using -k to supply HMAC key on the command line is a security problem; set PYRO_HMAC_KEY in the \
             environment instead",
        );
    }
    Some(text.into_bytes().into())
}

/// Reads the access file. Without one, or if it has mistakes, the default rules are returned.
pub(super) fn access(sources: &mut Sources) -> AccessRules {
    let storage = location(sources.get(&STORAGE));
    let read = sources
        .file(&ACCESS)
        .map(|file| access::read(&file, &storage));
    let proxies = sources.given(&HTTP_TRUSTED_PROXY).unwrap_or_default();
    if !proxies.is_empty() && !sources.is_given(&HTTP) {
        sources.notice("--http-trusted-proxy has no effect without --http");
    }
    let rules = match read {
        None => AccessRules::default(),
        Some(Ok(found)) => {
            sources.notices.extend(found.warnings);
            AccessRules::new(found.value)
        }
        Some(Err(reasons)) => {
            for reason in reasons {
                sources.mistake(&ACCESS, reason);
            }
            AccessRules::default()
        }
    };
    rules.with_trusted_proxies(proxies)
}

pub(super) fn comm_timeout(sources: &Sources) -> Option<Duration> {
    Some(sources.get(&COMMTIMEOUT)).filter(|timeout| !timeout.is_zero())
}

pub(super) fn storage(sources: &mut Sources) -> StorageLocation {
    let storage = location(sources.get(&STORAGE));
    let (kind, path) = match &storage {
        StorageLocation::Rocks(dir) => ("rocksdb", dir),
        StorageLocation::Sql(file) => ("sql", file),
        StorageLocation::Dbm(file) => ("dbm", file),
        StorageLocation::Memory | StorageLocation::Custom(_) => return storage,
    };
    if path.to_string_lossy().starts_with('~') {
        let origin = sources.origin(&STORAGE);
        sources.notice(format!(
            "{origin}: the shell does not expand the ~ in {kind}:{path}, so the names are stored below the \
             working directory; write \"{kind}:$HOME/...\"",
            path = path.display()
        ));
    }
    storage
}

pub(super) fn autoclean(sources: &Sources) -> Option<AutocleanConfig> {
    let period = sources.get(&AUTOCLEAN);
    (!period.is_zero()).then(|| AutocleanConfig {
        period,
        probe_timeout: comm_timeout(sources).unwrap_or(PROBE_TIMEOUT),
        grace: AUTOCLEAN_GRACE,
        guard: sources
            .get(&AUTOCLEAN_GUARD)
            .then_some(AUTOCLEAN_GUARD_PATIENCE),
    })
}

/// Returns the option or the variable that gives the log filter, and so hides that of the file of settings.
pub(super) fn log_filter_origin(sources: &Sources) -> Option<String> {
    match &sources.text(&LOG_LEVEL)?.origin {
        Origin::File(..) => None,
        origin => Some(origin.to_string()),
    }
}

pub(super) fn log_file(sources: &Sources) -> Option<PathBuf> {
    let file = match sources.given(&LOG_FILE) {
        Some(file) => file,
        None if sources.text(&LOG_LEVEL).is_some_and(Given::is_from_pyro) => PYRO_LOG_FILE.into(),
        None => return None,
    };
    (!file.is_empty()).then_some(file)
}

/// Returns true if Pyro's own variables name the log file. It may be one that cannot be written, as in Pyro4.
pub(super) fn log_may_fall_back(sources: &Sources) -> bool {
    let decisive = sources.text(&LOG_FILE).or_else(|| sources.text(&LOG_LEVEL));
    decisive.is_some_and(Given::is_from_pyro)
}

/// Returns the location that a value of `storage` stands for.
pub(crate) fn location(storage: Storage) -> StorageLocation {
    match storage {
        Storage::Memory => StorageLocation::Memory,
        Storage::Rocks(dir) => StorageLocation::Rocks(dir),
        Storage::Sql(file) => StorageLocation::Sql(file),
        Storage::Dbm(file) => StorageLocation::Dbm(file),
    }
}
