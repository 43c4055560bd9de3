//! The addresses at which other nodes and clients reach this node, which the cluster is told.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use hearth_raft::{Bootstrap, ClusterConfig};
use hearth_tls::Mode;
use tokio::time::Instant;

use crate::config::PeerConfig;
use crate::credentials::tls::Tls;
use crate::error::NodeError;
use crate::network::listen::{Bound, location_text};
use crate::network::whereabouts::{Origin, Whereabouts, own_address_of};
use crate::settings::cluster::{PEER_PORT, check_certificate};

/// The time after which a joining node begins no further search for its own address.
const SEARCH_DURATION_MAX: Duration = Duration::from_secs(30);

/// Delay before the next attempt.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Completes the configuration of a cluster node, once the address for clients is known: `nat_location` behind a
/// NAT, otherwise the address of `bound`. Also returns the addresses of this machine that the result depends on. None of
/// them is the `floating` address, even while the machine holds it.
///
/// # Errors
/// [`NodeError::PeerAddr`] if the node has no peer address and finds none, or none that its certificate covers.
pub(crate) async fn complete(
    peers: &PeerConfig,
    bound: &Bound,
    nat_location: Option<&str>,
    floating: Option<IpAddr>,
) -> Result<(ClusterConfig, Whereabouts), NodeError> {
    let mut whereabouts = Whereabouts::new(floating, Arc::clone(&bound.networks));
    let peer_addr = match (&peers.addr, &peers.bootstrap) {
        (Some(addr), _) => addr.clone(),
        // The address is in the data directory.
        (None, Bootstrap::Done | Bootstrap::Found { .. }) => String::new(),
        (None, Bootstrap::Join { seeds, .. }) => {
            let ip = address_towards(seeds, floating).await?;
            let host = match &peers.tls {
                Some(tls) => covered_host(tls, ip, bound, floating).await,
                None => None,
            };
            if host.is_none() {
                whereabouts.watch((ip, PEER_PORT).into(), Origin::Route(seeds.clone()));
            }
            location_text(&host.unwrap_or_else(|| ip.to_string()), PEER_PORT)
        }
    };
    if let Some(tls) = peers.tls.as_ref().filter(|_| !peer_addr.is_empty())
        && let Err(reason) = check_certificate(&peer_addr, tls)
    {
        if tls.mode() != Mode::Optional {
            return Err(NodeError::PeerAddr(reason));
        }
        // If `peer-addr` is set, the validation of the settings has logged this warning already.
        if peers.addr.is_none() {
            tracing::warn!("{reason}");
        }
    }
    if peer_addr.parse::<SocketAddr>().is_err()
        && let Some(address) = own_address_of(&peer_addr).await
    {
        whereabouts.watch(address, Origin::Name(peer_addr.clone()));
    }
    if let (Some(_), Some(address)) = (bound.name(), bound.address) {
        whereabouts.watch(address, Origin::Name(bound.location.clone()));
    }
    let bootstrap = match peer_addr.is_empty() {
        true => Bootstrap::Done,
        false => peers.bootstrap.clone(),
    };
    let config = ClusterConfig {
        ns_addr: ns_addr(bound, nat_location, &peer_addr),
        peer_addr,
        bootstrap,
        keys: peers.keys.clone(),
    };
    Ok((config, whereabouts))
}

/// Returns a host to announce if the certificate does not cover `ip`: that of `-n`, or else one in the certificate that
/// leads to this machine. `None` if `ip` is covered, or nothing is.
async fn covered_host(
    tls: &Tls,
    ip: IpAddr,
    bound: &Bound,
    floating: Option<IpAddr>,
) -> Option<String> {
    let identity = tls.identity();
    if identity.covers(&ip.to_string()) {
        return None;
    }
    // Every certificate may name localhost, which serves only a cluster on one machine.
    let is_usable = |host: &String| {
        identity.covers(host) && (ip.is_loopback() || !hearth_net::is_loopback_host(host))
    };
    let given = bound.name().map(str::to_owned);
    if let Some(host) = given.filter(is_usable) {
        return Some(host);
    }
    // A wildcard may cover the name of the machine.
    let hosts = identity.hosts().into_iter();
    let hosts = hosts.chain(dns_lookup::get_hostname().ok());
    let resolved = hosts.filter(is_usable).map(async |host| {
        let found = hearth_raft::resolve(&location_text(&host, PEER_PORT)).await;
        let mut fixed = found
            .ok()?
            .into_iter()
            .filter(|it| Some(it.ip()) != floating);
        fixed.any(hearth_net::is_own).then_some(host)
    });
    let resolved: Vec<_> = resolved.collect();
    join_all(resolved).await.into_iter().flatten().next()
}

fn host_of(addr: &str) -> &str {
    addr.rsplit_once(':').map_or("", |(host, _)| host)
}

/// Returns the address at which clients reach this node. A socket on all interfaces has no address of its own, so
/// without a host name the host of the peer address is used.
fn ns_addr(bound: &Bound, nat_location: Option<&str>, peer_addr: &str) -> String {
    match (nat_location, bound.address) {
        (Some(location), _) => location.to_owned(),
        (None, Some(address)) if bound.is_everywhere() && bound.name().is_none() => {
            format!("{}:{}", host_of(peer_addr), address.port())
        }
        (None, _) => bound.location.clone(),
    }
}

/// Returns this host's address on the route to the first of `seeds` that resolves. Retries, because names may
/// resolve only some time after a host has started.
async fn address_towards(seeds: &[String], floating: Option<IpAddr>) -> Result<IpAddr, NodeError> {
    let began = Instant::now();
    let mut reasons = vec![String::new(); seeds.len()];
    while began.elapsed() < SEARCH_DURATION_MAX {
        for (seed, last_reason) in seeds.iter().zip(&mut reasons) {
            match route_to(seed, floating).await {
                Ok(address) => return Ok(address),
                Err(reason) if reason == *last_reason => {}
                Err(reason) => {
                    tracing::warn!(
                        "cannot determine this node's own address yet (--peer-addr sets it): {reason}"
                    );
                    *last_reason = reason;
                }
            }
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
    Err(NodeError::PeerAddr(format!(
        "found no route to any of {} within {SEARCH_DURATION_MAX:?}",
        seeds.join(", ")
    )))
}

async fn route_to(seed: &str, floating: Option<IpAddr>) -> Result<IpAddr, String> {
    let failed = |error: std::io::Error| format!("{seed}: {error}");
    let mut last_reason = format!("{seed}: it has no address");
    for address in hearth_raft::resolve(seed).await.map_err(failed)? {
        match hearth_net::source_towards(address).map(|it| it.ip()) {
            Ok(own) if Some(own) == floating => {
                last_reason = format!("{seed}: only the floating address leads there");
            }
            Ok(address) => return Ok(address),
            Err(error) => last_reason = failed(error),
        }
    }
    Err(last_reason)
}

#[cfg(test)]
mod tests {
    use hearth_raft::ClusterKeys;
    use hearth_wire::uri::Location;
    use socket2::{Domain, Socket, Type};

    use super::*;
    use crate::network::listen::BoundSocket;

    fn bound(location: &str, address: &str) -> Bound {
        let address = address.parse().unwrap();
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, None).unwrap();
        Bound {
            socket: BoundSocket::Tcp(vec![(socket, address)]),
            location: location.to_owned(),
            parts: Location::Unix(String::new()),
            address: Some(address),
            file: None,
            ips: vec![address.ip()],
            networks: Arc::default(),
        }
    }

    #[tokio::test]
    async fn the_cluster_is_told_where_clients_reach_this_node() {
        for (location, address, nat, expected) in [
            ("host:9090", "10.0.0.1:9090", None, "host:9090"),
            ("host:9090", "10.0.0.1:9090", Some("out:80"), "out:80"),
            ("0.0.0.0:9090", "0.0.0.0:9090", None, "peer:9090"),
            ("[::]:9090", "[::]:9090", None, "peer:9090"),
            ("0.0.0.0:9090", "0.0.0.0:9090", Some("out:80"), "out:80"),
        ] {
            let bound = bound(location, address);
            assert_eq!(ns_addr(&bound, nat, "peer:9092"), expected);
        }
    }

    #[tokio::test]
    async fn a_joining_node_finds_its_own_address() {
        let seeds = ["no-such-host.invalid:1", "127.0.0.1:1"].map(str::to_owned);
        let peers = PeerConfig {
            addr: None,
            bootstrap: Bootstrap::Join {
                seeds: seeds.into(),
                learner: true,
            },
            keys: ClusterKeys::default(),
            key_file: None,
            tls: None,
        };
        let bound = bound("localhost:9090", "127.0.0.1:9090");
        let (config, _) = complete(&peers, &bound, None, None).await.unwrap();
        assert_eq!(config.peer_addr, "127.0.0.1:9092");
        assert_eq!(config.ns_addr, "localhost:9090");
    }
}
