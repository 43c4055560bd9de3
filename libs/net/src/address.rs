//! Addresses as people write them.

use std::io;
use std::net::IpAddr;

/// Splits `HOST:PORT` into the host, as [`host_of`] returns it, and the port.
///
/// # Errors
/// `InvalidInput` if `addr` is not `HOST:PORT`.
pub fn split(addr: &str) -> io::Result<(&str, u16)> {
    let port = addr.rsplit_once(':').and_then(|(_, it)| it.parse().ok());
    port.map(|port| (host_of(addr), port)).ok_or_else(|| {
        let text = format!("invalid address {addr:?}: expected HOST:PORT");
        io::Error::new(io::ErrorKind::InvalidInput, text)
    })
}

/// Returns the host of `HOST:PORT`, an IPv6 address without its brackets.
pub fn host_of(addr: &str) -> &str {
    let host = addr.rsplit_once(':').map_or(addr, |(host, _)| host);
    host.trim_matches(['[', ']'])
}

/// Returns true if `host` means the local machine on every machine. Asks no resolver.
pub fn is_loopback_host(host: &str) -> bool {
    const NAMES: [&str; 4] = [
        "localhost",
        "localhost.localdomain",
        "ip6-localhost",
        "ip6-loopback",
    ];
    let name = host.trim_end_matches('.').to_ascii_lowercase();
    NAMES.contains(&name.as_str())
        || name.ends_with(".localhost")
        || host
            .parse()
            .is_ok_and(|ip: IpAddr| ip.to_canonical().is_loopback())
}

/// Returns true if `host` is the address by which a server listens on all interfaces. It is no address to connect to.
pub fn is_wildcard(host: &str) -> bool {
    host.is_empty() || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_is_recognised_in_each_spelling() {
        for host in "LocalHost localhost. a.localhost ip6-localhost 127.0.1.1 ::1 ::ffff:127.0.0.1"
            .split(' ')
        {
            assert!(is_loopback_host(host), "{host}");
        }
        for host in
            " 0.0.0.0 :: localhost.example mylocalhost alpha.localdomain 127.example".split(' ')
        {
            assert!(!is_loopback_host(host), "{host}");
        }
    }

    #[test]
    fn an_address_has_a_host_and_a_port() {
        assert_eq!(split("[::1]:9").unwrap(), ("::1", 9));
        for addr in ["", "host", "host:", "host:99999", "host:x"] {
            assert_eq!(
                split(addr).unwrap_err().kind(),
                io::ErrorKind::InvalidInput,
                "{addr}"
            );
        }
    }
}
