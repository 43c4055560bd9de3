//! The names that the first release had for defaults and types of settings.

#![allow(deprecated)]

use std::time::Duration;

use hearth_wire::Limits;

use super::config::{Bootstrap, IpPreference};

/// The action for a data directory without a cluster.
#[deprecated(note = "use `Bootstrap`")]
pub type Birth = Bootstrap;

/// The default limits on one message.
#[deprecated(note = "use `ClientConfig::default().limits`")]
pub const DEFAULT_LIMITS: Limits = Limits {
    message_len_max: 8 << 20,
    inflated_len_max: 8 << 20,
    depth_max: 200,
    value_count_max: 300_000,
};

/// The defaults of some settings.
#[deprecated(note = "use `NodeConfig::default()`")]
pub const DEFAULTS: Defaults = Defaults {
    host: "localhost",
    port: 9090,
    broadcast_host: "",
    broadcast_port: 9091,
    cluster_name: "hearth",
    peer_port: 9092,
    election_timeout: (Duration::from_secs(1), Duration::from_secs(2)),
    heartbeat_interval: Duration::from_millis(100),
    connection_count_max: 10_000,
    call_timeout: Duration::from_secs(10),
    header_timeout: Duration::from_secs(30),
    probe_timeout: Duration::from_secs(5),
    autoclean_grace: Duration::from_secs(20),
    prefer_ip_version: IpPreference::Any,
    log_filter: "warn,openraft=error",
};

/// The type of [`DEFAULTS`].
#[deprecated(note = "use `NodeConfig::default()`")]
#[derive(Debug, Clone, Copy)]
#[allow(missing_docs, reason = "each is named after its setting")]
pub struct Defaults {
    pub host: &'static str,
    pub port: u16,
    pub broadcast_host: &'static str,
    pub broadcast_port: u16,
    pub cluster_name: &'static str,
    pub peer_port: u16,
    pub election_timeout: (Duration, Duration),
    pub heartbeat_interval: Duration,
    pub connection_count_max: usize,
    pub call_timeout: Duration,
    pub header_timeout: Duration,
    pub probe_timeout: Duration,
    pub autoclean_grace: Duration,
    pub prefer_ip_version: IpPreference,
    pub log_filter: &'static str,
}
