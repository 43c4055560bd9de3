//! The name and the addresses of this machine, and lookups of host names that end in time.

use std::net::IpAddr;

pub use hearth_net::{Resolved, host_of, resolve_blocking as resolve};

/// Returns the host name of this machine.
pub fn name() -> Option<String> {
    dns_lookup::get_hostname().ok().filter(|it| !it.is_empty())
}

/// Returns the addresses of this machine's interfaces.
pub fn addresses() -> Vec<IpAddr> {
    let interfaces = getifaddrs::getifaddrs().into_iter().flatten();
    interfaces.filter_map(|it| it.address.ip_addr()).collect()
}

/// Returns a host name without its domain, and an IP address as it is.
pub fn short_name(host: &str) -> &str {
    match host.split_once('.') {
        Some((short, _)) if host.parse::<IpAddr>().is_err() => short,
        _ => host,
    }
}
