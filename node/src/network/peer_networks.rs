//! Finds this machine's addresses in the networks of its peers, for a node whose own name does not tell them.
//!
//! The hosts file of Debian maps the machine's name to 127.0.1.1, and the peer address of a node behind a NAT is another
//! machine's. Such a node listens in the subnets through which it reaches the other members. A node without other members
//! takes its only subnet. Among several it takes those of the voters that it expects. It does not guess, because the default
//! route often leads away from the lab.
//!
//! While a network is still coming up, the default route leads to the peers too, through a network that nobody has named. So
//! a route through a gateway counts only if the peer's machine answers. Until there is a route, the node listens at loopback.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use futures::future::join_all;
use getifaddrs::{InterfaceFlags, getifaddrs};
use hearth_net::{host_of, is_loopback_host, is_own, source_towards, within};
use hearth_raft::offline::other_members;
use ipnet::IpNet;
use tokio::net::TcpStream;
use tokio::sync::OnceCell;

use crate::config::{NodeConfig, PeerConfig, StorageLocation};
use crate::error::NodeError;
use crate::settings::cluster::{has_data, named_peers};

/// Interval at which a node looks for a missing address.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The longest time that one look waits for a peer's name, and for its machine.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The networks in which a node's peers know it.
#[derive(Debug, Default)]
pub(crate) struct PeerNetworks {
    /// The peer addresses of other members.
    peers: Vec<String>,
    /// The peer addresses of the nodes that will join it.
    expected: Vec<String>,
    /// The floating address, which is never the node's own.
    floating: Option<IpAddr>,
    /// The addresses at which the node listens, once a port has needed them.
    chosen: OnceCell<Vec<IpAddr>>,
}

/// The way to one peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Route {
    /// The peer is on this machine.
    Local,
    /// It begins at this address.
    From(IpAddr),
    Unknown,
}

impl PeerNetworks {
    /// Takes the peers from the settings. If those name none, and the choice matters, it takes them from the data directory.
    pub(crate) async fn new(config: &NodeConfig) -> Self {
        let Some(own) = &config.cluster.peers else {
            return Self::default();
        };
        let floating = config.listen.floating_address;
        let named = named_peers(&own.bootstrap).into_iter();
        let others = named.filter(|addr| Some(*addr) != own.addr.as_ref());
        let mut peers: Vec<String> = others.cloned().collect();
        if peers.is_empty()
            && let StorageLocation::Rocks(dir) = &config.storage.location
            && has_data(&config.storage.location)
            && !is_placed_by_name(own).await
        {
            let dir = dir.clone();
            let read = tokio::task::spawn_blocking(move || other_members(&dir)).await;
            // The start reports a directory that cannot be read.
            if let Ok(Ok(members)) = read {
                peers = members;
            }
        }
        Self {
            peers,
            expected: config.listen.expected_voters.clone(),
            floating,
            chosen: OnceCell::new(),
        }
    }

    /// Returns the addresses to listen at, the same for each port. There may be none yet; see [`Self::moved`].
    pub(crate) async fn addresses(&self) -> &[IpAddr] {
        let choose = async || {
            let found = self.find().await;
            if found.is_empty() {
                tracing::warn!(
                    fix = "if the network is up, give this node's name its address in /etc/hosts, or set host (-n) to \
                           0.0.0.0 for all networks",
                    "neither this node's name nor a route to its peers tells its address; listening at loopback until one does"
                );
            } else {
                tracing::info!(
                    target: "hearth_node::notice",
                    addresses = ?found,
                    fix = "to choose another address, give the name that one in /etc/hosts",
                    "this node's name leads to none of its network addresses; listening in the network of its cluster"
                );
            }
            found
        };
        self.chosen.get_or_init(choose).await
    }

    /// Resolves with [`NodeError::Moved`] when a new start would listen at an address that this one lacks.
    pub(crate) async fn moved(&self) -> NodeError {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let Some(chosen) = self.chosen.get() else {
                continue;
            };
            let gone = chosen.iter().find(|ip| !is_own((**ip, 0).into()));
            // Without peers, it may have taken the only subnet that was up.
            if gone.is_none() && !chosen.is_empty() && !self.peers.is_empty() {
                continue;
            }
            let found = self.find().await;
            if let Some(&to) = found.iter().find(|ip| !chosen.contains(ip)) {
                let from = gone.or(chosen.first()).copied();
                let from = from.unwrap_or(Ipv4Addr::LOCALHOST.into());
                return NodeError::Moved { from, to };
            }
        }
    }

    /// Returns the addresses that this machine has in the networks of its peers now.
    pub(crate) async fn find(&self) -> Vec<IpAddr> {
        let subnets = own_subnets(self.floating);
        let routes_to =
            async |peers: &[String]| join_all(peers.iter().map(|it| route_to(it, &subnets))).await;
        let mut routes = routes_to(&self.peers).await;
        if routes.iter().all(|route| *route == Route::Local) {
            routes = match only_subnet(&subnets) {
                Some(source) => vec![Route::From(source)],
                None => routes_to(&self.expected).await,
            };
        }
        // The peers may know this machine by a second address in the same subnet.
        let mut found = Vec::new();
        for route in routes {
            let Route::From(source) = route else {
                continue;
            };
            for subnet in subnets.iter().filter(|subnet| subnet.contains(&source)) {
                if !found.contains(&subnet.addr()) {
                    found.push(subnet.addr());
                }
            }
        }
        found.sort_by_key(IpAddr::is_ipv6);
        found
    }
}

/// Returns true if the node's peer address says in which network it is.
async fn is_placed_by_name(config: &PeerConfig) -> bool {
    let Some(addr) = &config.addr else {
        return false;
    };
    let found = hearth_raft::resolve(addr).await.unwrap_or_default();
    is_loopback_host(host_of(addr)) || found.iter().any(|it| !it.ip().is_loopback() && is_own(*it))
}

/// Returns the addresses at which other machines can reach this one, each with its prefix length.
fn own_subnets(floating: Option<IpAddr>) -> Vec<IpNet> {
    let mut subnets = Vec::new();
    for interface in getifaddrs().into_iter().flatten() {
        let (Some(ip), Some(mask)) = (interface.address.ip_addr(), interface.address.netmask())
        else {
            continue;
        };
        let is_link_local = matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local());
        let is_up = interface.flags.contains(InterfaceFlags::UP);
        if is_up && !ip.is_loopback() && !is_link_local && Some(ip) != floating {
            subnets.extend(IpNet::with_netmask(ip, mask));
        }
    }
    subnets
}

/// Returns an address in the machine's only subnet. Those of IPv6 count only if it has none of IPv4.
fn only_subnet(subnets: &[IpNet]) -> Option<IpAddr> {
    let first = subnets
        .iter()
        .min_by_key(|subnet| subnet.addr().is_ipv6())?;
    let is_of_version = |subnet: &&IpNet| subnet.addr().is_ipv4() == first.addr().is_ipv4();
    let mut same_version = subnets.iter().filter(is_of_version);
    let is_only = same_version.all(|other| other.trunc() == first.trunc());
    is_only.then(|| first.addr())
}

async fn route_to(peer: &str, subnets: &[IpNet]) -> Route {
    let resolved = within(RESOLVE_TIMEOUT, hearth_raft::resolve(peer)).await;
    let mut addresses = resolved.unwrap_or_default();
    if addresses
        .iter()
        .any(|it| it.ip().is_loopback() || is_own(*it))
    {
        return Route::Local;
    }
    addresses.sort_by_key(SocketAddr::is_ipv6);
    for address in addresses {
        let Ok(source) = source_towards(address).map(|it| it.ip()) else {
            continue;
        };
        let has_both = |subnet: &IpNet| subnet.contains(&source) && subnet.contains(&address.ip());
        if subnets.iter().any(has_both) || answers(address).await {
            return Route::From(source);
        }
    }
    Route::Unknown
}

/// Returns true if the machine at `address` is there, whether or not its node runs.
async fn answers(address: SocketAddr) -> bool {
    match within(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
        Ok(_) => true,
        Err(error) => error.kind() == io::ErrorKind::ConnectionRefused,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_without_peers_does_not_choose_among_subnets() {
        let choose = |texts: &[&str]| {
            let subnets = Vec::from_iter(texts.iter().map(|text| text.parse().unwrap()));
            only_subnet(&subnets).map(|ip| ip.to_string())
        };
        let one = choose(&["fd00::2/64", "10.9.0.2/24", "10.9.0.3/24"]);
        assert_eq!(one.as_deref(), Some("10.9.0.2"));
        assert_eq!(choose(&["fd00::2/64"]).as_deref(), Some("fd00::2"));
        assert_eq!(
            choose(&["fd00::2/64", "10.9.0.2/24", "192.168.7.5/24"]),
            None
        );
    }
}
