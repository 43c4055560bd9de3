//! Binds the socket that clients connect to.
//!
//! The location of the name server keeps the host as given (a host name stays a name, `0.0.0.0` stays
//! `0.0.0.0`), as Pyro's does. Nothing is accepted here.
//!
//! `0.0.0.0` means all interfaces with IPv4, and `::` with both versions. A node of a cluster also listens where its peers
//! know it, and if it is given a host name, at localhost.
//!
//! A TCP socket is bound first, so that a port in use is reported at once. It listens only when the node can
//! serve: until then clients are refused, and a client with several name servers tries the next one.

mod dns;
pub(crate) mod floating;
mod tcp;
mod unix;

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

use hearth_net::platform::UnixListener;
use hearth_net::{is_loopback_host, is_wildcard};
use hearth_wire::Family;
use hearth_wire::uri::Location;
use socket2::Socket;
use tokio::net::TcpListener;

use self::dns::resolve_for_tcp;
pub(crate) use self::dns::{Addresses, resolve};
pub(crate) use self::tcp::Sockets;
use self::tcp::{bind_addresses, bind_tcp};
pub(crate) use self::unix::SocketFile;
use self::unix::bind_unix;
use crate::config::{Bind, IpPreference, ListenConfig, NodeConfig, PeerConfig};
use crate::error::NodeError;
use crate::network::peer_networks::PeerNetworks;
use crate::network::whereabouts::own_addresses_of;
use crate::settings::cluster::is_on_one_host;
use crate::settings::founders::is_same_machine;
use crate::settings::machine::host_of;

/// Maximum number of connections that wait to be accepted; the system's own maximum may be lower.
const BACKLOG: i32 = 4096;

/// The address that the hosts file of Debian and Ubuntu gives to the machine's own name.
const OWN_NAME_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 1, 1);

/// The addresses of `localhost`.
pub(crate) const LOCALHOST: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::LOCALHOST),
    IpAddr::V6(Ipv6Addr::LOCALHOST),
];

const TCP_OPTION: &str = "-p/--port or -n/--host";

/// A bound socket that clients connect to.
#[derive(Debug)]
pub enum Listener {
    /// TCP, over either IP version.
    Tcp(TcpListener),
    /// A unix socket. The code that bound it removes its file.
    Unix(UnixListener),
}

/// A bound socket, and the names under which clients find it.
#[derive(Debug)]
pub(crate) struct Bound {
    pub(crate) socket: BoundSocket,
    /// The location as in a URI: `localhost:9090`, `[::1]:9090`, `./u:/run/ns.sock`.
    pub(crate) location: String,
    /// The location, parsed.
    pub(crate) parts: Location,
    /// The bound address: of two, the one for Pyro4. `None` for a unix socket.
    pub(crate) address: Option<SocketAddr>,
    /// The file of the unix socket, which is removed on drop.
    pub(crate) file: Option<SocketFile>,
    /// All bound addresses, beginning with that of `address`.
    pub(crate) ips: Vec<IpAddr>,
    /// The networks of the node's peers, for each port that its host name does not place.
    pub(crate) networks: Arc<PeerNetworks>,
}

impl Bound {
    /// Returns the address at which the original of this family would listen. `None` for a unix socket.
    pub(crate) fn address_for(&self, family: Family) -> Option<SocketAddr> {
        match (&self.socket, family) {
            (BoundSocket::Tcp(sockets), Family::Pyro5)
                if !self.is_everywhere() && !self.is_at_localhost_too() =>
            {
                sockets.last().map(|(_, address)| *address)
            }
            _ => self.at_all_ipv6().or(self.address),
        }
    }

    /// Returns the address of the socket at `::`, if there is one.
    pub(crate) fn at_all_ipv6(&self) -> Option<SocketAddr> {
        let all = self.ips.iter().find(|ip| **ip == Ipv6Addr::UNSPECIFIED)?;
        Some((*all, self.address?.port()).into())
    }

    /// Returns true if 127.0.0.1 is bound beside an address in a network.
    fn is_at_localhost_too(&self) -> bool {
        self.ips.iter().skip(1).any(|ip| *ip == Ipv4Addr::LOCALHOST)
    }

    /// Returns the host as it was given if it is a name, not an IP address.
    pub(crate) fn name(&self) -> Option<&str> {
        match &self.parts {
            Location::Tcp { host, .. } if host.parse::<IpAddr>().is_err() => Some(host),
            _ => None,
        }
    }

    /// Returns true if the socket is on all interfaces.
    pub(crate) fn is_everywhere(&self) -> bool {
        self.address
            .is_some_and(|address| address.ip().is_unspecified())
    }

    /// Returns true if another socket cannot listen at `other` beside this one.
    pub(crate) fn overlaps(&self, other: SocketAddr) -> bool {
        let BoundSocket::Tcp(sockets) = &self.socket else {
            return false;
        };
        let covers = |one: IpAddr, two: IpAddr| {
            one == two || one.is_unspecified() && (one.is_ipv6() || two.is_ipv4())
        };
        let mut own = sockets
            .iter()
            .map(|(_, own)| own)
            .filter(|own| own.port() == other.port());
        own.any(|own| covers(own.ip(), other.ip()) || covers(other.ip(), own.ip()))
    }

    /// Returns the addresses for another `port` of this node at `host`. The host of the name server means the same there.
    ///
    /// # Errors
    /// [`NodeError::Resolve`].
    pub(crate) async fn addresses_for(
        &self,
        host: &str,
        port: u16,
        config: &ListenConfig,
    ) -> Result<Addresses, NodeError> {
        let is_same = matches!(&config.bind, Bind::Tcp { host: own, .. } if own == host);
        match self.ips.split_first() {
            Some((&first, more)) if is_same => Ok(Addresses {
                first: (first, port).into(),
                second: None,
                more: more.to_vec(),
            }),
            _ => resolve_for_tcp(host, port, config.prefer_ip_version).await,
        }
    }
}

/// A bound socket for clients. It accepts no connection yet.
#[derive(Debug)]
pub(crate) enum BoundSocket {
    /// TCP sockets that do not listen, so that the system refuses clients. A host name may resolve to two
    /// addresses.
    Tcp(Vec<(Socket, SocketAddr)>),
    /// A unix socket that listens, so that no other process takes its file for a stale one. Clients wait.
    Unix(UnixListener),
}

impl BoundSocket {
    /// Starts to listen, and returns the listeners.
    ///
    /// # Errors
    /// [`NodeError`] if another process has begun to listen at the address since this socket was bound.
    pub(crate) fn listen(self) -> Result<Vec<Listener>, NodeError> {
        match self {
            Self::Tcp(sockets) => {
                let listeners = listen(sockets, TCP_OPTION)?;
                Ok(listeners.into_iter().map(Listener::Tcp).collect())
            }
            Self::Unix(listener) => Ok(vec![Listener::Unix(listener)]),
        }
    }
}

/// Starts to listen at sockets that [`bind_resolved`] has bound.
///
/// # Errors
/// [`NodeError`] with `option` if another process has begun to listen at the address since it was bound.
pub(crate) fn listen(
    sockets: Sockets,
    option: &'static str,
) -> Result<Vec<TcpListener>, NodeError> {
    let listening = sockets.into_iter().map(|(socket, address)| {
        socket
            .listen(BACKLOG)
            .and_then(|()| TcpListener::from_std(socket.into()))
            .map_err(|source| listen_error(address.to_string(), option, source))
    });
    listening.collect()
}

/// Binds a TCP port that `option` sets. Returns the bound address, of two the first one.
///
/// # Errors
/// [`NodeError`] with `option` if the port cannot be bound.
pub(crate) fn bind_resolved(
    addresses: &Addresses,
    config: &ListenConfig,
    option: &'static str,
) -> Result<(Sockets, SocketAddr), NodeError> {
    let sockets = bind_addresses(addresses, config.sock_reuse)
        .map_err(|(address, source)| listen_error(address.to_string(), option, source))?;
    let address = sockets.first().map_or(addresses.first, |(_, bound)| *bound);
    Ok((sockets, address))
}

/// Listens at localhost too, if that is asked for or this is a node of a cluster that is bound to a host name. Returns each
/// listener with the node's network address. Leaves localhost to another server that is there.
pub(crate) fn listen_at_localhost(config: &NodeConfig, bound: &Bound) -> Vec<(Listener, IpAddr)> {
    let is_named_member = config.cluster.peers.is_some() && bound.name().is_some();
    let is_asked = is_named_member || config.listen.also_at_localhost;
    let is_there = bound.is_everywhere() || bound.is_at_localhost_too();
    let is_wanted = |own: &SocketAddr| is_asked && !own.ip().is_loopback() && !is_there;
    let Some(own) = bound.address.filter(is_wanted) else {
        return Vec::new();
    };
    let (v4, v6) = (Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into());
    let ips: &[IpAddr] = match config.listen.prefer_ip_version {
        IpPreference::V4 => &[v4],
        IpPreference::V6 => &[v6],
        IpPreference::Any => &[v4, v6],
    };
    let mut listeners = Vec::new();
    for &ip in ips {
        let address = SocketAddr::new(ip, own.port());
        let listening =
            bind_tcp(address, config.listen.sock_reuse, true).and_then(|(socket, _)| {
                socket.listen(BACKLOG)?;
                TcpListener::from_std(socket.into())
            });
        match listening {
            Ok(listener) => listeners.push((Listener::Tcp(listener), own.ip())),
            Err(error) if hearth_net::is_absent(&error) => {}
            // With one of the two addresses, Pyro4 and Pyro5 programs would find different servers.
            Err(error) => {
                tracing::warn!(%address, %error, "not listening at localhost");
                return Vec::new();
            }
        }
    }
    listeners
}

/// Returns true if `host` is the name by which other machines of the cluster know this one, and resolves to the loopback
/// address `ip` here.
fn is_own_name_at_loopback(host: &str, ip: IpAddr, peers: &PeerConfig) -> bool {
    let addr = peers.addr.as_deref();
    let is_own_name =
        ip == OWN_NAME_ADDRESS || addr.is_some_and(|addr| is_same_machine(host_of(addr), host));
    ip.is_loopback()
        && is_own_name
        && !is_loopback_host(host)
        && !is_on_one_host(addr, &peers.bootstrap)
}

/// Returns the addresses for a name that `resolved` to loopback: those in the peers' networks, and the loopback addresses.
async fn in_peer_networks(resolved: &Addresses, networks: &PeerNetworks) -> Addresses {
    let mut ips = networks.addresses().await.to_vec();
    for ip in [resolved.first.ip()].into_iter().chain(LOCALHOST) {
        if !ips.contains(&ip) {
            ips.push(ip);
        }
    }
    Addresses {
        first: (ips.remove(0), resolved.first.port()).into(),
        second: None,
        more: ips,
    }
}

/// Returns the node's IPv6 addresses if its peers know it by no others. It announces those to clients too.
async fn ipv6_for_peers(peers: &PeerConfig, networks: &PeerNetworks) -> Vec<IpAddr> {
    let mut ips = Vec::new();
    if let Some(addr) = &peers.addr {
        ips.extend(own_addresses_of(addr).await.iter().map(SocketAddr::ip));
    }
    if ips.is_empty() && !is_on_one_host(peers.addr.as_deref(), &peers.bootstrap) {
        ips = networks.find().await;
    }
    if ips.iter().any(IpAddr::is_ipv4) {
        return Vec::new();
    }
    ips
}

/// Binds the socket for the clients of `node`.
///
/// # Errors
/// [`NodeError`] with the address and the option that changes it, if the host does not resolve or the socket
/// cannot be bound.
pub(crate) async fn bind(node: &NodeConfig) -> Result<Bound, NodeError> {
    let config = &node.listen;
    let peers = node.cluster.peers.as_ref();
    let networks = Arc::new(PeerNetworks::new(node).await);
    match &config.bind {
        Bind::Tcp { host, port } => {
            let mut addresses = resolve_for_tcp(host, *port, config.prefer_ip_version).await?;
            let ip = addresses.first.ip();
            let is_own_name = peers.is_some_and(|peers| is_own_name_at_loopback(host, ip, peers));
            let is_all_ipv4 = ip == Ipv4Addr::UNSPECIFIED && addresses.second.is_none();
            if is_own_name {
                addresses = in_peer_networks(&addresses, &networks).await;
            } else if is_all_ipv4 && let Some(peers) = peers {
                addresses
                    .more
                    .extend(ipv6_for_peers(peers, &networks).await);
            }
            let (sockets, address) = bind_resolved(&addresses, config, TCP_OPTION)?;
            let ips: Vec<IpAddr> = sockets.iter().map(|(_, bound)| bound.ip()).collect();
            if address.ip().is_loopback() && !is_loopback_host(host) && !is_own_name {
                tracing::warn!(
                    host,
                    address = %address.ip(),
                    fix = "set host (-n) to this machine's IP address in the network instead of its name, or to 0.0.0.0 \
                           for all interfaces; or give the name that address in /etc/hosts",
                    "the host name resolves to an address that other machines cannot reach"
                );
            }
            // Without IPv6, `::` is no address that this machine's programs could connect to.
            let host = if host.is_empty() || is_wildcard(host) && ips.iter().all(IpAddr::is_ipv4) {
                address.ip().to_string()
            } else {
                host.clone()
            };
            Ok(Bound {
                location: location_text(&host, address.port()),
                parts: Location::tcp(host, address.port()),
                address: Some(address),
                socket: BoundSocket::Tcp(sockets),
                file: None,
                ips,
                networks,
            })
        }
        Bind::Unix(path) => {
            let (listener, file) = bind_unix(Path::new(path), config.unixsocket_mode)?;
            Ok(Bound {
                location: format!("./u:{path}"),
                parts: Location::Unix(path.clone()),
                address: None,
                socket: BoundSocket::Unix(listener),
                file: Some(file),
                ips: Vec::new(),
                networks,
            })
        }
    }
}

/// Returns `host:port`, with brackets around an IPv6 address.
pub(crate) fn location_text(host: &str, port: u16) -> String {
    Location::tcp(host, port).to_string()
}

fn listen_error(address: String, option: &'static str, source: io::Error) -> NodeError {
    if source.kind() == io::ErrorKind::AddrInUse {
        NodeError::InUse { address, option }
    } else {
        NodeError::Listen {
            address,
            option,
            source,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn bind(config: &ListenConfig) -> Result<Bound, NodeError> {
        let node = NodeConfig {
            listen: config.clone(),
            ..NodeConfig::default()
        };
        super::bind(&node).await
    }

    fn tcp(host: &str, port: u16) -> ListenConfig {
        ListenConfig {
            bind: Bind::tcp(host, port),
            ..ListenConfig::default()
        }
    }

    fn unix(path: &Path) -> ListenConfig {
        ListenConfig {
            bind: Bind::Unix(path.display().to_string()),
            ..ListenConfig::default()
        }
    }

    #[tokio::test]
    async fn the_location_keeps_what_was_written() {
        for (host, start, address) in [
            ("localhost", "localhost:", "127.0.0.1"),
            ("127.0.0.1", "127.0.0.1:", "127.0.0.1"),
            ("0.0.0.0", "0.0.0.0:", "0.0.0.0"),
            ("", "0.0.0.0:", "0.0.0.0"),
        ] {
            let bound = bind(&tcp(host, 0)).await.unwrap();
            let bound_to = bound.address.unwrap();
            assert_eq!(bound.location, format!("{start}{}", bound_to.port()));
            assert_eq!(bound_to.ip().to_string(), address);
            assert_ne!(bound_to.port(), 0);
        }
    }

    #[tokio::test]
    async fn a_port_in_use_is_named_with_its_option() {
        let first = bind(&tcp("127.0.0.1", 0)).await.unwrap();
        let port = first.address.unwrap().port();
        // Two servers can bind the same port; the first one that listens wins.
        let early = bind(&tcp("127.0.0.1", port)).await.unwrap();
        let _listener = first.socket.listen().unwrap();
        for error in [
            bind(&tcp("127.0.0.1", port)).await.unwrap_err(),
            early.socket.listen().unwrap_err(),
        ] {
            let error = error.to_string();
            assert!(
                error.contains(&format!("127.0.0.1:{port} is in use")),
                "{error}"
            );
            assert!(error.contains("--port"), "{error}");
        }
    }

    #[tokio::test]
    async fn clients_are_refused_until_the_node_can_serve() {
        let bound = bind(&tcp("127.0.0.1", 0)).await.unwrap();
        let address = bound.address.unwrap();
        let refused = std::net::TcpStream::connect(address).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
        let _listener = bound.socket.listen().unwrap();
        std::net::TcpStream::connect(address).unwrap();
    }

    #[tokio::test]
    async fn a_host_without_address_is_named() {
        let error = bind(&tcp("no-such-host.invalid", 0)).await.unwrap_err();
        assert!(
            error.to_string().contains("'no-such-host.invalid'"),
            "{error}"
        );
    }

    #[tokio::test]
    async fn a_dead_socket_is_replaced_and_a_live_one_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ns.sock");
        // Dropping a plain listener leaves the file behind, as a crash does.
        hearth_test_support::close_listener(std::os::unix::net::UnixListener::bind(&path).unwrap());
        assert!(path.exists());

        let bound = bind(&unix(&path)).await.unwrap();
        assert_eq!(bound.location, format!("./u:{}", path.display()));
        let error = bind(&unix(&path)).await.unwrap_err();
        assert!(matches!(error, NodeError::InUse { .. }), "{error}");
        assert!(error.to_string().contains("--unixsocket"), "{error}");

        drop(bound);
        assert!(!path.exists());
    }

    #[tokio::test]
    async fn a_file_that_is_no_socket_is_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("precious");
        std::fs::write(&path, "data").unwrap();
        let error = bind(&unix(&path)).await.unwrap_err();
        assert!(matches!(error, NodeError::NoSocket { .. }), "{error}");
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "data");
    }

    #[tokio::test]
    async fn the_file_of_a_successor_is_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ns.sock");
        let first = bind(&unix(&path)).await.unwrap();
        // Renamed, not removed: a file system may use a freed inode number again at once.
        std::fs::rename(&path, dir.path().join("old.sock")).unwrap();
        let second = bind(&unix(&path)).await.unwrap();
        drop(first);
        assert!(path.exists());
        drop(second);
        assert!(!path.exists());
    }

    #[test]
    fn local_names_are_told_from_others() {
        for host in ["localhost", "LocalHost", "127.0.0.1", "127.9.9.9", "::1"] {
            assert!(is_loopback_host(host), "{host}");
        }
        for host in ["neptune", "0.0.0.0", "192.0.2.1", "::", "localhost.example"] {
            assert!(!is_loopback_host(host), "{host}");
        }
    }

    #[tokio::test]
    async fn an_address_is_what_it_is_whatever_is_preferred() {
        use IpPreference::{Any, V4, V6};
        for (host, preference) in [
            ("127.0.0.1", V4),
            ("127.0.0.1", Any),
            ("127.0.0.1", V6),
            ("0.0.0.0", V6),
            ("::1", V4),
            ("::1", V6),
            ("::1", Any),
        ] {
            let addresses = resolve(host, 7, preference).await.unwrap();
            let expected = Addresses {
                first: SocketAddr::new(host.parse().unwrap(), 7),
                second: None,
                more: Vec::new(),
            };
            assert_eq!(addresses, expected, "{host} {preference:?}");
        }
        assert!(resolve("localhost", 7, V4).await.unwrap().first.is_ipv4());
    }

    fn pair(first: &str, second: &str) -> Addresses {
        Addresses {
            first: first.parse().unwrap(),
            second: Some(second.parse().unwrap()),
            more: Vec::new(),
        }
    }

    #[test]
    fn two_addresses_get_one_port() {
        let sockets = bind_addresses(&pair("127.0.0.1:0", "127.0.0.2:0"), true).unwrap();
        let bound: Vec<String> = sockets
            .iter()
            .map(|(_, address)| address.to_string())
            .collect();
        let port = sockets[0].1.port();
        assert_ne!(port, 0);
        assert_eq!(
            bound,
            [format!("127.0.0.1:{port}"), format!("127.0.0.2:{port}")]
        );
    }

    #[test]
    fn of_two_addresses_one_is_enough_unless_the_other_is_in_use() {
        // 192.0.2.0/24 is reserved for documentation, so no host has the address.
        let (own, absent) = ("127.0.0.1:0", "192.0.2.1:0");
        for addresses in [pair(own, absent), pair(absent, own)] {
            let sockets = bind_addresses(&addresses, true).unwrap();
            assert_eq!(sockets.len(), 1);
            assert!(sockets[0].1.ip().is_loopback());
        }
        let (address, _) = bind_addresses(&pair(absent, absent), true).unwrap_err();
        assert_eq!(address.to_string(), absent);

        let port = hearth_test_support::reserved_port();
        let other = std::net::TcpListener::bind(("127.0.0.2", port)).unwrap();
        let taken = other.local_addr().unwrap();
        let free = format!("127.0.0.1:{port}");
        let (address, error) = bind_addresses(&pair(&free, &taken.to_string()), true).unwrap_err();
        assert_eq!(address, taken);
        assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
    }
}
