//! The one type that describes a host of a cluster.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use hearth_cli::Address;
use hearth_cli::tls::rustls::pki_types::DnsName;

use super::choices::Reads;
use super::files::ADMIN;

/// The port at which Pyro's clients look for a name server.
pub(crate) const DEFAULT_PORT: u16 = 9090;

/// The UDP port of broadcasts. It does not follow the port for clients, because clients send to it without knowing that port.
pub(crate) const BROADCAST_PORT: u16 = 9091;

/// The usual distance from the port for clients to that for peers, as from 9090 to 9092.
pub(super) const PEER_PORT_OFFSET: u16 = 2;

/// The usual distance from the port for clients to that for HTTP.
pub(super) const HTTP_PORT_OFFSET: u16 = 3;

/// A host of the cluster, with the ports and the role of its node. A machine that runs several nodes is one `Host` for each.
#[derive(Debug, Clone, Default)]
pub(crate) struct Host {
    /// The name of its directory, and its name in messages and for Ansible: `HOSTNAME` or `HOSTNAME-PORT`. It is unique.
    pub(crate) name: String,
    /// The name or IP address at which other machines reach it.
    pub(crate) hostname: String,
    /// The port for clients.
    pub(crate) port: u16,
    pub(crate) peer_port: u16,
    /// 0 if its settings have no `http`.
    pub(crate) http_port: u16,
    pub(crate) is_learner: bool,
    /// True for a learner without a disk that serves only the clients of its own machine.
    pub(crate) is_local_learner: bool,
    /// True for one of the voters that form the cluster at its first start.
    pub(crate) is_founder: bool,
    /// False if `init --add` has written its directory, and `cluster.toml` does not list it yet.
    pub(crate) is_listed: bool,
    /// The interface of the floating address, if it differs from that of the other hosts.
    pub(crate) interface: Option<String>,
    /// The read mode that `cluster.toml` chooses for this host or for all.
    pub(crate) reads: Option<Reads>,
}

impl Host {
    /// Returns the host name at which its node serves clients.
    pub(crate) fn client_hostname(&self) -> &str {
        if self.is_local_learner {
            "localhost"
        } else {
            &self.hostname
        }
    }

    /// Returns `HOST:PORT` for clients.
    pub(crate) fn client_addr(&self) -> String {
        Address::tcp(self.client_hostname(), self.port).to_string()
    }

    /// Returns `HOST:PORT` for the other nodes.
    pub(crate) fn peer_addr(&self) -> String {
        Address::tcp(&self.hostname, self.peer_port).to_string()
    }

    /// Returns the host name if it is an IP address.
    pub(crate) fn ip(&self) -> Option<IpAddr> {
        self.hostname.parse().ok()
    }

    /// Returns true if it is at a loopback address, where no other machine reaches it.
    pub(crate) fn is_loopback(&self) -> bool {
        hearth_net::is_loopback_host(&self.hostname)
    }

    /// Returns true if its machine may run another node too. Such a node cannot be that machine's `hearthd.service`.
    pub(crate) fn may_share_machine(&self) -> bool {
        // A host named `admin` has a port in its directory's name only to keep that apart from the administrator's.
        let has_port_in_name = self.name != self.hostname_as_file_name();
        self.is_loopback() || has_port_in_name && !self.hostname.eq_ignore_ascii_case(ADMIN)
    }

    /// Returns true if clients reach both at one address, so that one can only replace the other.
    pub(crate) fn has_same_address(&self, other: &Self) -> bool {
        self.port == other.port && self.competes_for_ports(other)
    }

    /// Returns true if the two cannot listen on the same port.
    pub(super) fn competes_for_ports(&self, other: &Self) -> bool {
        self.hostname.eq_ignore_ascii_case(&other.hostname)
            || self.is_localhost() && other.is_localhost()
    }

    /// Returns the ports for clients, peers and HTTP.
    pub(crate) const fn ports(&self) -> [u16; 3] {
        [self.port, self.peer_port, self.http_port]
    }

    /// Returns the hint for a host that cannot be reached.
    pub(crate) fn firewall_hint(&self) -> String {
        format!(
            "Each host's name must resolve, and each firewall must admit TCP {} (clients and nsctl), {} (nodes) and {} (web page), \
             and UDP {BROADCAST_PORT}",
            self.port, self.peer_port, self.http_port
        )
    }

    /// Returns the host name without the colons of an IPv6 address on Windows, which forbids them in file names.
    pub(super) fn hostname_as_file_name(&self) -> String {
        if hearth_platform::HAS_DRIVES {
            self.hostname.replace(':', "_")
        } else {
            self.hostname.clone()
        }
    }

    /// Returns true for `localhost` and its two addresses, but not for other loopback addresses, which have ports of their own.
    fn is_localhost(&self) -> bool {
        match self.ip() {
            Some(ip) => ip == Ipv4Addr::LOCALHOST || ip == Ipv6Addr::LOCALHOST,
            None => self.is_loopback(),
        }
    }
}

/// The text `HOST[:PORT]` from the command line or from `cluster.toml`, parsed.
#[derive(Debug, Clone)]
pub(crate) struct HostAndPort {
    pub(super) hostname: String,
    pub(super) port: Option<u16>,
}

impl FromStr for HostAndPort {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const EXPECTED: &str = "expected a host name or an IP address, and optionally a port from 1 to 65535, as in alpha, \
                                10.1.0.7:9190 or [fd00::7]:9190";
        let text = text.trim();
        let Ok(Address::Tcp { host, port }) = Address::parse(text, 0) else {
            return Err(EXPECTED);
        };
        let has_port = text != host && !text.ends_with(']');
        if has_port && port == 0 {
            return Err(EXPECTED);
        }
        let hostname = match host.parse::<IpAddr>().map(|ip| ip.to_canonical()) {
            Ok(ip) if ip.is_unspecified() || ip.is_multicast() || ip == Ipv4Addr::BROADCAST => {
                return Err(
                    "other nodes cannot connect to this address; give the host's own name or address",
                );
            }
            Ok(ip) => ip.to_string(),
            // A DNS name has only letters, digits, `-`, `_` and single dots, so it is safe as a file name.
            Err(_) if DnsName::try_from(host.as_str()).is_ok() => {
                host.trim_end_matches('.').to_owned()
            }
            Err(_) => return Err(EXPECTED),
        };
        Ok(Self {
            hostname,
            port: has_port.then_some(port),
        })
    }
}
