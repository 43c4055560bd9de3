//! Translates a node's settings for its replica, its discovery and its front end.

use super::announce::Discovery;
use crate::config::{Bind, Nat, NodeConfig, ReadMode, StorageLocation};
use crate::credentials::tls;
use crate::discovery::{Reply, Responder};
use crate::error::NodeError;
use crate::network::listen::{Bound, location_text};
use crate::network::own_address;
use crate::network::peer_sockets::{PeerPort, PlainSockets, TlsSockets};
use crate::network::whereabouts::Whereabouts;
use crate::pyro::FrontConfig;
use hearth_raft::{Bootstrap, Environment, Replica, ReplicaConfig, Tuning};
use hearth_tls::Mode;
use hearth_wire::Uri;
use hearth_wire::uri::{Location, Target};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// The shortest time that a node with available or stale reads looks for a majority at its start.
const MAJORITY_WAIT_MIN: Duration = Duration::from_secs(2);

/// Starts the replica. Returns when it has joined its cluster and recovered, with the addresses that it depends on,
/// and its peer address unless that comes from the data directory.
pub(super) async fn start_replica(
    config: &NodeConfig,
    bound: &Bound,
    nat_location: Option<&str>,
) -> Result<(Replica, Whereabouts, Option<String>), NodeError> {
    let NodeConfig {
        cluster, storage, ..
    } = config;
    let (peers, whereabouts) = match &cluster.peers {
        Some(peers) => {
            let floating = config.listen.floating_address;
            let (complete, whereabouts) =
                own_address::complete(peers, bound, nat_location, floating).await?;
            // A founder in memory would lose its names with a new start.
            let can_start_anew = matches!(storage.location, StorageLocation::Rocks(_))
                || matches!(peers.bootstrap, Bootstrap::Join { .. });
            (Some(complete), can_start_anew.then_some(whereabouts))
        }
        None => (None, None),
    };
    let whereabouts = whereabouts.unwrap_or_default();
    let peer_addr = peers.as_ref().map(|peers| peers.peer_addr.clone());
    let peer_addr = peer_addr.filter(|addr| !addr.is_empty());
    let mut tuning = Tuning::default();
    tuning.election_timeout = cluster.election_timeout;
    tuning.has_fixed_timeout = cluster.has_fixed_timeout;
    tuning.heartbeat_interval = cluster.heartbeat_interval;
    tuning.rocks.sync_record = storage.sync_record.clone();
    tuning.log_len_max = storage.log_len_max;
    tuning.keeps_events = true;
    if config.clients.reads != ReadMode::Linearizable {
        // Time for two failed elections and for the first connections.
        tuning.majority_wait = Some(cluster.election_timeout.1 * 2 + MAJORITY_WAIT_MIN);
    }
    let replica_config = ReplicaConfig {
        node_id: cluster.node_id,
        cluster_name: cluster.name.clone(),
        storage: storage.location.clone(),
        cluster: peers,
    };
    let peer_tls = cluster.peers.as_ref().and_then(|peers| peers.tls.clone());
    let port = PeerPort::beside(bound);
    let environment = match peer_tls {
        Some(tls) => Environment::with_sockets(Arc::new(TlsSockets::new(port, tls))),
        None => Environment::with_sockets(Arc::new(PlainSockets(port))),
    };
    let certificates = config.certificates();
    let replica = tokio::select! {
        // An expired certificate may be what it waits for.
        never = tls::follow(&certificates) => never,
        started = Replica::start_on(replica_config, tuning, environment) => started?,
        moved = whereabouts.moved() => return Err(moved),
    };
    Ok((replica, whereabouts, peer_addr))
}

/// Returns the state of discovery for this socket, and the responder if discovery runs.
pub(super) async fn discovery(
    config: &NodeConfig,
    bound: &Bound,
) -> Result<(Discovery, Option<Responder>), NodeError> {
    let (Some(address), Bind::Tcp { host, .. }) = (bound.address, &config.listen.bind) else {
        return Ok((Discovery::Off, None));
    };
    // Pyro's servers answer no broadcasts at `::`, although they serve IPv4 there.
    if address.is_ipv6() || !config.has_own_banner && bound.at_all_ipv6().is_some() {
        return Ok((Discovery::Ipv6, None));
    }
    if address.ip().is_loopback() {
        return Ok((Discovery::Localhost, None));
    }
    let Some(broadcast) = &config.discovery else {
        return Ok((Discovery::Off, None));
    };
    let host = if bound.is_everywhere() && bound.name().is_none() {
        only_verifiable_name(config)
    } else {
        Some(host.as_str())
    };
    let reply = match Reply::new(host, address.port()) {
        Ok(reply) => reply,
        Err(unfit) => {
            tracing::warn!("not starting the broadcast responder: {unfit}");
            return Ok((Discovery::Off, None));
        }
    };
    let responder = Responder::bind(broadcast, config.listen.sock_reuse, reply).await?;
    Ok((
        Discovery::Running(responder.location().to_owned()),
        Some(responder),
    ))
}

/// Returns the host name of a cluster node's peer address if its clients need TLS, and could verify none of its own IP addresses.
///
/// A node on all addresses otherwise answers a broadcast with the address that faces the client, which such a client refuses.
fn only_verifiable_name(config: &NodeConfig) -> Option<&str> {
    let tls = config.clients.tls.as_ref()?;
    let peer_addr = config.cluster.peers.as_ref()?.addr.as_deref()?;
    let name = hearth_net::host_of(peer_addr);
    let identity = tls.identity();
    // Loopback addresses, which every certificate of `nsctl` covers, are of no use to a client on another machine.
    let covers_own_ip = identity.hosts().iter().any(|host| {
        let ip = host.parse::<IpAddr>();
        ip.is_ok_and(|ip| !ip.is_loopback() && Some(ip) != config.listen.floating_address)
    });
    let is_only_way = tls.mode() == Mode::Required && identity.covers(name) && !covers_own_ip;
    is_only_way.then_some(name)
}

pub(super) fn nat_text(nat: &Nat, address: Option<SocketAddr>) -> String {
    location_text(&nat.host, nat_port(nat, address))
}

fn nat_port(nat: &Nat, address: Option<SocketAddr>) -> u16 {
    nat.port
        .or_else(|| address.map(|address| address.port()))
        .unwrap_or_default()
}

pub(super) fn front_config(
    config: &NodeConfig,
    parts: Location,
    location: &str,
    address: Option<SocketAddr>,
    nat_location: Option<String>,
) -> FrontConfig {
    let own = match &config.listen.nat {
        Some(nat) => Location::Tcp {
            host: nat.host.clone(),
            port: nat_port(nat, address).into(),
        },
        None => parts,
    };
    let ns_uri = Uri {
        target: Target::Object("Pyro.NameServer".to_owned()),
        location: Some(own),
    };
    let peers = config.cluster.peers.as_ref();
    FrontConfig {
        nat_location,
        clients: config.clients.clone(),
        has_metadata: config.storage.location.has_tags(),
        cluster_keys: peers.map_or_else(Default::default, |peers| peers.keys.clone()),
        ..FrontConfig::new(ns_uri, location)
    }
}
