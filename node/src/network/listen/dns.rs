//! Finds the addresses to listen on.

use crate::config::IpPreference;
use crate::error::NodeError;
use dns_lookup::{AddrFamily, AddrInfoHints, SockType};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

/// The time after which a lookup is logged as slow.
const SLOW_LOOKUP: Duration = Duration::from_secs(1);

/// The addresses that a host name resolves to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Addresses {
    /// The address that Pyro4 programs connect to, or the only one.
    pub(crate) first: SocketAddr,
    /// The address that Pyro5 programs connect to, if it is a different one.
    pub(crate) second: Option<SocketAddr>,
    /// Further addresses for the same port, as far as this machine has them.
    pub(crate) more: Vec<IpAddr>,
}

/// Resolves the host of a TCP port. `0.0.0.0` means IPv4, and `::1` for the Pyro5 programs of this machine, which look there
/// for `localhost`. `::` means both versions, each with its own socket, so that a machine without IPv6 has the other.
///
/// # Errors
/// Those of [`resolve`].
pub(super) async fn resolve_for_tcp(
    host: &str,
    port: u16,
    preference: IpPreference,
) -> Result<Addresses, NodeError> {
    if host.parse() == Ok(Ipv6Addr::UNSPECIFIED) {
        return Ok(Addresses {
            first: (Ipv4Addr::UNSPECIFIED, port).into(),
            second: Some((Ipv6Addr::UNSPECIFIED, port).into()),
            more: Vec::new(),
        });
    }
    let mut addresses = resolve(host, port, preference).await?;
    if addresses.first.ip() == Ipv4Addr::UNSPECIFIED && preference != IpPreference::V4 {
        addresses.more.push(Ipv6Addr::LOCALHOST.into());
    }
    Ok(addresses)
}

/// Resolves `host` to the addresses to bind. An empty host means `0.0.0.0`, and an IP address is used as it is,
/// regardless of `preference`, as in Pyro.
///
/// # Errors
/// [`NodeError::Resolve`] if the host has no address of the required IP version.
pub(crate) async fn resolve(
    host: &str,
    port: u16,
    preference: IpPreference,
) -> Result<Addresses, NodeError> {
    let literal = if host.is_empty() { "0.0.0.0" } else { host };
    if let Ok(ip) = literal.parse::<Ipv4Addr>() {
        return Ok(Addresses {
            first: SocketAddr::from((ip, port)),
            second: None,
            more: Vec::new(),
        });
    }
    let is_ipv6_address = host.contains(':');
    let (first, second) = if is_ipv6_address || preference == IpPreference::V6 {
        (lookup(host, port, Some(AddrFamily::Inet6)).await, None)
    } else {
        // A lookup for IPv4 only may return an address that is in no other list, such as 127.0.0.1 where the
        // hosts file has only ::1 for localhost.
        let v4 = lookup(host, port, Some(AddrFamily::Inet));
        match tokio::join!(v4, lookup(host, port, None)) {
            (Ok(v4), _) if preference == IpPreference::V4 => (Ok(v4), None),
            (Ok(v4), system) => (Ok(v4), system.ok().filter(|address| *address != v4)),
            (Err(_), system) => (system, None),
        }
    };
    match first {
        Ok(first) => Ok(Addresses {
            first,
            second,
            more: Vec::new(),
        }),
        Err(error) => Err(NodeError::Resolve {
            host: host.to_owned(),
            option: "-n/--host",
            reason: match preference {
                _ if host.matches(':').count() == 1 => {
                    "give the host alone, and the port with -p/--port".to_owned()
                }
                IpPreference::V6 if !is_ipv6_address => {
                    format!("PYRO_PREFER_IP_VERSION=6 is set, and it has no IPv6 address: {error}")
                }
                _ => error.to_string(),
            },
        }),
    }
}

/// Returns the first address of `host` from the system's resolver, which is queried as Pyro queries it.
async fn lookup(host: &str, port: u16, family: Option<AddrFamily>) -> io::Result<SocketAddr> {
    let hints = AddrInfoHints {
        address: family.map_or(0, Into::into),
        socktype: SockType::Stream.into(),
        ..AddrInfoHints::default()
    };
    let name = host.to_owned();
    let lookup = move || {
        let mut found = dns_lookup::getaddrinfo(Some(&name), None, Some(hints))?;
        found.next().ok_or(io::ErrorKind::NotFound)?
    };
    let mut lookup = tokio::task::spawn_blocking(lookup);
    let found = match tokio::time::timeout(SLOW_LOOKUP, &mut lookup).await {
        Ok(found) => found,
        Err(_) => {
            tracing::warn!(
                host,
                fix = "check the DNS servers in /etc/resolv.conf, or put the name into /etc/hosts",
                "a host name is slow to resolve"
            );
            lookup.await
        }
    };
    let mut address = found??.sockaddr;
    address.set_port(port);
    Ok(address)
}
