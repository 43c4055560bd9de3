//! Notices that this machine has another address than at the start, as a laptop that wakes in another network.
//!
//! Only addresses that the node has found itself are watched: the one on its route to the cluster, and those of its host
//! names. An address that is gone is no reason to act, since it may come back and the node may serve from its own copy
//! meanwhile. The node has moved when there is another address in its place.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use hearth_net::is_own;

use crate::error::NodeError;
use crate::network::peer_networks::PeerNetworks;

/// Interval at which the addresses are checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Timeout of connecting to a member from a new address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The addresses that a node depends on, each with its origin.
#[derive(Debug, Clone, Default)]
pub(crate) struct Whereabouts {
    watched: Vec<(SocketAddr, Origin)>,
    /// The floating address, which never takes the place of one.
    floating: Option<IpAddr>,
    networks: Option<Arc<PeerNetworks>>,
}

/// The way in which an address was found.
#[derive(Debug, Clone)]
pub(crate) enum Origin {
    /// On the route to these members.
    Route(Vec<String>),
    /// By resolving this `HOST:PORT`.
    Name(String),
}

impl Whereabouts {
    pub(crate) fn new(floating: Option<IpAddr>, networks: Arc<PeerNetworks>) -> Self {
        Self {
            watched: Vec::new(),
            floating,
            networks: Some(networks),
        }
    }

    /// Watches `address`, unless it is a loopback address or that of all interfaces.
    pub(crate) fn watch(&mut self, address: SocketAddr, origin: Origin) {
        if !address.ip().is_loopback() && !address.ip().is_unspecified() {
            self.watched.push((address, origin));
        }
    }

    /// Resolves with [`NodeError::Moved`] when another address has taken the place of a watched one.
    pub(crate) async fn moved(&self) -> NodeError {
        let Some(networks) = &self.networks else {
            return std::future::pending().await;
        };
        tokio::select! {
            moved = self.replaced() => moved,
            moved = networks.moved() => moved,
        }
    }

    async fn replaced(&self) -> NodeError {
        if self.watched.is_empty() {
            return std::future::pending().await;
        }
        let mut was_gone = false;
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let mut is_gone = false;
            for (address, origin) in self.watched.iter().filter(|(address, _)| !is_own(*address)) {
                let from = address.ip();
                if !was_gone {
                    tracing::warn!(
                        address = %from,
                        "this machine has lost its address, so other nodes cannot reach this one; waiting for that or \
                         another address"
                    );
                }
                is_gone = true;
                let is_new = |to: &IpAddr| *to != from && Some(*to) != self.floating;
                if let Some(to) = origin.find().await.filter(is_new) {
                    return NodeError::Moved { from, to };
                }
            }
            was_gone = is_gone;
        }
    }
}

impl Origin {
    /// Returns the address that a start would find now. A route counts only if a member is at its end.
    async fn find(&self) -> Option<IpAddr> {
        match self {
            Self::Route(seeds) => {
                for seed in seeds {
                    if let Ok(stream) = hearth_raft::connect(seed, CONNECT_TIMEOUT).await {
                        return stream.local_addr().ok().map(|address| address.ip());
                    }
                }
                None
            }
            Self::Name(addr) => own_address_of(addr).await.map(|address| address.ip()),
        }
    }
}

/// Returns the first address of `HOST:PORT` that this machine has and that others can reach.
pub(crate) async fn own_address_of(addr: &str) -> Option<SocketAddr> {
    own_addresses_of(addr).await.into_iter().next()
}

/// Returns all such addresses.
pub(crate) async fn own_addresses_of(addr: &str) -> Vec<SocketAddr> {
    let mut found = hearth_raft::resolve(addr).await.unwrap_or_default();
    found.retain(|address| !address.ip().is_loopback() && is_own(*address));
    found
}
