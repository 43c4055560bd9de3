//! Parsers of the settings: from the text that was given to a checked value.
//!
//! A parser judges its own text only; the other modules judge settings together. An error is the reason without
//! the name of the setting, which the caller puts in front.

use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use hearth_net::platform::{NO_UNIX_SOCKETS, UNIX_PATH_LEN_MAX};
use hearth_text::{parse_duration, parse_size};
use hearth_tls::Mode as TlsMode;
use hearth_wire::serializer::pickle::{PROTOCOL_MAX, PROTOCOL_MIN};
use tracing_subscriber::EnvFilter;

pub(super) use super::cluster::{
    cluster_name, election_timeout, heartbeat_interval, peer_addr, peer_addrs,
};
use super::values::{
    HealthCheck, HttpAddress, IpPreference, LogFormat, ReadMode, SerializerSet, ServerType,
    Storage, serializer_named,
};

/// The longest duration of a setting. A clock can represent its end.
const DURATION_MAX: Duration = Duration::from_secs(366 * 86_400);

/// The shortest period of autoclean, as in Pyro.
const AUTOCLEAN_PERIOD_MIN: Duration = Duration::from_secs(3);

/// The shortest and the longest time between two health checks of a daemon.
const HEALTH_INTERVAL_MIN: Duration = Duration::from_millis(100);
const HEALTH_INTERVAL_MAX: Duration = Duration::from_secs(86_400);

/// The shortest timeout of a health check.
pub const HEALTH_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// The longest timeout of a health check.
pub const HEALTH_TIMEOUT_MAX: Duration = Duration::from_secs(5);

/// The shortest time between two scheduled snapshots.
const SNAPSHOT_INTERVAL_MIN: Duration = Duration::from_secs(10);

/// Smallest maximum length of the log in bytes. A shorter log would be purged before a snapshot has arrived.
pub(super) const LOG_LEN_MAX_MIN: u64 = 16 << 10;

pub(super) fn text(text: &str) -> Result<String, String> {
    Ok(text.to_owned())
}

/// Parses the path of a file or directory. An empty one is most likely a variable that a script has not set.
pub(super) fn path(text: &str) -> Result<PathBuf, String> {
    if text.is_empty() {
        return Err("the path is empty; name one, or leave this setting out".to_owned());
    }
    Ok(text.into())
}

/// Parses a path that may be empty, which means that there is none.
pub(super) fn path_or_none(text: &str) -> Result<PathBuf, String> {
    Ok(text.into())
}

/// The directory that the relative paths in the file of settings start from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PathBase {
    /// The directory of the file.
    File,
    /// That of the process.
    WorkingDirectory,
}

pub(super) fn path_base(text: &str) -> Result<PathBase, String> {
    let bases = [
        ("file", PathBase::File),
        ("working-directory", PathBase::WorkingDirectory),
    ];
    choice("value", text, &bases)
}

/// Parses a truth value as Pyro does in the environment.
pub fn truth(text: &str) -> Result<bool, String> {
    match text.to_ascii_lowercase().as_str() {
        "0" | "off" | "no" | "false" => Ok(false),
        "1" | "yes" | "on" | "true" => Ok(true),
        _ => Err(format!(
            "invalid value '{text}': expected true (1, yes, on) or false (0, no, off)"
        )),
    }
}

/// Parses a whole number from `MIN` to `MAX`.
pub fn number<const MIN: u64, const MAX: u64>(text: &str) -> Result<u64, String> {
    match text.trim().parse() {
        Ok(number) if (MIN..=MAX).contains(&number) => Ok(number),
        _ if MAX == u64::MAX => Err(format!("invalid number '{text}': expected {MIN} or more")),
        _ => Err(format!("invalid number '{text}': expected {MIN} to {MAX}")),
    }
}

/// Parses a number of things, 1 and up.
pub(super) fn count(text: &str) -> Result<usize, String> {
    number::<1, { u64::MAX }>(text).map(saturated)
}

pub(super) fn rate(text: &str) -> Result<NonZeroU32, String> {
    text.parse()
        .map_err(|_| format!("invalid number '{text}': expected a whole number, 1 or more"))
}

/// Parses a number of bytes or a size with a unit, `MIN` bytes and up.
pub(super) fn size<const MIN: u64>(text: &str) -> Result<u64, String> {
    let size = parse_size(text).filter(|size| *size >= MIN);
    size.ok_or_else(|| {
        format!("invalid size '{text}': expected {MIN} or more bytes, as in 65536 or 1MiB")
    })
}

/// As [`size`], for something that is held in memory.
pub(super) fn memory_size<const MIN: u64>(text: &str) -> Result<usize, String> {
    size::<MIN>(text).map(saturated)
}

fn saturated(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

pub(super) fn port(text: &str) -> Result<u16, String> {
    text.trim()
        .parse()
        .map_err(|_| format!("invalid port '{text}': expected 0 to 65535"))
}

pub(super) fn host(text: &str) -> Result<String, String> {
    let text = text.trim();
    if text.contains(['[', ']']) {
        return Err(format!(
            "invalid host '{text}': write an IPv6 address without brackets"
        ));
    }
    if text.contains(|char: char| char.is_whitespace() || char.is_control() || char == '@') {
        return Err(format!(
            "invalid host '{text}': expected a host name or an IP address"
        ));
    }
    Ok(text.to_owned())
}

pub(super) fn unix_path(text: &str) -> Result<PathBuf, String> {
    if let Some(reason) = NO_UNIX_SOCKETS.filter(|_| !text.is_empty()) {
        return Err(reason.to_owned());
    }
    if text.contains([':', '\n', '\0']) {
        return Err(format!(
            "invalid path {text:?}: a Pyro URI cannot hold the path of a unix socket with colons, line breaks or \
             zero bytes"
        ));
    }
    if text.len() > UNIX_PATH_LEN_MAX {
        return Err(format!(
            "the path has {} bytes; the path of a unix socket may have {UNIX_PATH_LEN_MAX}",
            text.len()
        ));
    }
    Ok(text.into())
}

/// Parses `memory`, `rocksdb:DIR`, `sql:FILE` or `dbm:FILE`.
pub fn storage(text: &str) -> Result<Storage, String> {
    let (kind, rest) = text.split_once(':').unwrap_or((text, ""));
    match (kind, rest) {
        ("" | "memory", "") => Ok(Storage::Memory),
        ("rocksdb", "") => {
            Err("rocksdb needs a data directory, as in rocksdb:/var/lib/hearth".to_owned())
        }
        ("rocksdb", dir) => Ok(Storage::Rocks(PathBuf::from(dir))),
        ("sql", ":memory:") => Err(
            "the sqlite :memory: database is not supported; use memory, the default, which is volatile too"
                .to_owned(),
        ),
        ("sql" | "dbm", "") => Err(format!("{kind} needs a file, as in {kind}:names.db")),
        ("sql", file) => Ok(Storage::Sql(PathBuf::from(file))),
        ("dbm", file) => Ok(Storage::Dbm(PathBuf::from(file))),
        _ => Err(format!(
            "invalid storage type '{text}': expected memory, rocksdb:DIR, sql:FILE or dbm:FILE"
        )),
    }
}

/// Parses a number of seconds, or a duration with a unit. Zero means "no limit" where Pyro reads one.
pub(super) fn seconds(text: &str) -> Result<Duration, String> {
    parse_duration(text)
        .filter(|duration| *duration <= DURATION_MAX)
        .ok_or_else(|| {
            format!(
                "invalid duration '{text}': expected 0 to {} seconds, as in 30, 90s or 10m",
                DURATION_MAX.as_secs()
            )
        })
}

pub(super) fn positive_seconds(text: &str) -> Result<Duration, String> {
    match seconds(text)? {
        Duration::ZERO => Err(format!(
            "invalid duration '{text}': expected more than 0 seconds"
        )),
        duration => Ok(duration),
    }
}

pub(super) fn autoclean_period(text: &str) -> Result<Duration, String> {
    match seconds(text)? {
        period if !period.is_zero() && period < AUTOCLEAN_PERIOD_MIN => Err(format!(
            "invalid period '{text}': expected at least {} seconds, or 0 for never",
            AUTOCLEAN_PERIOD_MIN.as_secs()
        )),
        period => Ok(period),
    }
}

pub(super) fn health_check(text: &str) -> Result<Option<HealthCheck>, String> {
    let checks = [
        ("off", None),
        ("tcp", Some(HealthCheck::Tcp)),
        ("pyro", Some(HealthCheck::Pyro)),
    ];
    choice("check", text, &checks)
}

pub(super) fn health_interval(text: &str) -> Result<Duration, String> {
    match seconds(text) {
        Ok(interval) if (HEALTH_INTERVAL_MIN..=HEALTH_INTERVAL_MAX).contains(&interval) => {
            Ok(interval)
        }
        _ => Err(format!(
            "invalid interval '{text}': expected {} to {} seconds",
            HEALTH_INTERVAL_MIN.as_secs_f64(),
            HEALTH_INTERVAL_MAX.as_secs()
        )),
    }
}

/// Parses seconds, or `auto`, which is `None`.
pub(super) fn health_timeout(text: &str) -> Result<Option<Duration>, String> {
    let (min, max) = (HEALTH_TIMEOUT_MIN, HEALTH_TIMEOUT_MAX);
    match seconds(text) {
        _ if text == "auto" => Ok(None),
        Ok(timeout) if (min..=max).contains(&timeout) => Ok(Some(timeout)),
        _ => Err(format!(
            "invalid timeout '{text}': expected auto, or {} to {} seconds",
            min.as_secs(),
            max.as_secs()
        )),
    }
}

/// Parses the time between two scheduled snapshots.
pub(super) fn snapshot_interval(text: &str) -> Result<Duration, String> {
    match seconds(text) {
        Ok(interval) if interval >= SNAPSHOT_INTERVAL_MIN => Ok(interval),
        _ => Err(format!(
            "invalid duration '{text}': expected {} seconds to {} days, as in 90m, 6h or 1d",
            SNAPSHOT_INTERVAL_MIN.as_secs(),
            DURATION_MAX.as_secs() / 86_400
        )),
    }
}

/// Parses `[HOST:]PORT`, with an IPv6 address in brackets.
pub fn http_address(text: &str) -> Result<HttpAddress, String> {
    let text = text.trim();
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) => (Some(host), port),
        None => (None, text),
    };
    let host = host.map(|host| {
        let bare = host
            .strip_prefix('[')
            .and_then(|host| host.strip_suffix(']'));
        match bare {
            Some(bare) => Ok(bare.to_owned()),
            None if host.contains(':') => Err(format!(
                "invalid address '{text}': write an IPv6 address in brackets, as in [::1]:9093"
            )),
            None => self::host(host),
        }
    });
    Ok(HttpAddress {
        host: host.transpose()?,
        port: self::port(port)?,
    })
}

/// Parses host names that are separated by commas.
pub(super) fn host_names(text: &str) -> Result<Vec<String>, String> {
    let names = text.split(',').filter(|name| !name.trim().is_empty());
    names.map(host).collect()
}

/// Parses IP addresses and networks that are separated by commas.
pub(super) fn proxies(text: &str) -> Result<Vec<ipnet::IpNet>, String> {
    let parts = text
        .split(',')
        .map(str::trim)
        .filter(|part| !part.is_empty());
    let proxy = |part: &str| {
        let address = part
            .parse()
            .map(|address: std::net::IpAddr| address.to_canonical().into());
        match address.or_else(|_| part.parse::<ipnet::IpNet>()) {
            Ok(network) if network.prefix_len() == 0 => Err(format!(
                "with '{part}', every client could choose its address; name the proxies only"
            )),
            Ok(network) => Ok(network),
            Err(_) => Err(format!(
                "invalid proxy '{part}': expected an IP address or a network, as in 127.0.0.1 or 10.1.7.0/24"
            )),
        }
    };
    parts.map(proxy).collect()
}

pub(super) fn serializers(text: &str) -> Result<SerializerSet, String> {
    let mut set = SerializerSet::EMPTY;
    for name in text.split(',').map(str::trim) {
        // Pyro's text.
        let unknown = || format!("serializer '{name}' is unknown or not available");
        set = set.with(serializer_named(name).ok_or_else(unknown)?);
    }
    Ok(set)
}

pub(super) fn pickle_protocol(text: &str) -> Result<u8, String> {
    match text.trim().parse() {
        Ok(protocol @ PROTOCOL_MIN..=PROTOCOL_MAX) => Ok(protocol),
        _ => Err(format!(
            "invalid pickle protocol '{text}': expected {PROTOCOL_MIN} to {PROTOCOL_MAX}"
        )),
    }
}

pub(super) fn read_mode(text: &str) -> Result<ReadMode, String> {
    let modes = [
        ("linearizable", ReadMode::Linearizable),
        ("available", ReadMode::Available),
        ("stale", ReadMode::Stale),
    ];
    choice("mode", text, &modes)
}

pub(super) fn tls_mode(text: &str) -> Result<Option<TlsMode>, String> {
    let modes = [
        ("required", Some(TlsMode::Required)),
        ("optional", Some(TlsMode::Optional)),
        ("off", None),
    ];
    choice("mode", text, &modes)
}

pub(super) fn server_type(text: &str) -> Result<ServerType, String> {
    let types = [
        ("thread", ServerType::Thread),
        ("multiplex", ServerType::Multiplex),
    ];
    choice("server type", text, &types)
}

pub(super) fn ip_preference(text: &str) -> Result<IpPreference, String> {
    let versions = [
        ("4", IpPreference::V4),
        ("6", IpPreference::V6),
        ("0", IpPreference::Any),
    ];
    choice("IP version", text.trim(), &versions)
}

pub(super) fn log_format(text: &str) -> Result<LogFormat, String> {
    let formats = [("text", LogFormat::Text), ("json", LogFormat::Json)];
    choice("log format", text, &formats)
}

/// Parses a log filter. A level alone means Hearth's own lines: openraft logs routine events as warnings, so it gets the
/// next quieter level.
pub(super) fn log_filter(text: &str) -> Result<String, String> {
    let quieter = match text {
        "warn" => "error",
        "info" => "warn",
        "debug" => "info",
        "trace" => "debug",
        _ => "",
    };
    if !quieter.is_empty() {
        return Ok(format!("{text},openraft={quieter}"));
    }
    match EnvFilter::try_new(text) {
        Ok(_) => Ok(text.to_owned()),
        Err(error) => Err(format!(
            "invalid log filter '{text}': {error}; expected error, warn, info, debug or trace"
        )),
    }
}

/// Returns the value of the choice named `text`.
fn choice<T: Copy>(what: &str, text: &str, choices: &[(&str, T)]) -> Result<T, String> {
    if let Some((_, value)) = choices.iter().find(|(name, _)| *name == text) {
        return Ok(*value);
    }
    let names: Vec<&str> = choices.iter().map(|(name, _)| *name).collect();
    Err(format!(
        "invalid {what} '{text}': expected one of {}",
        names.join(", ")
    ))
}
