//! Finding a name server.
//!
//! The order of Pyro's `locateNS` and `locate_ns` is:
//!
//! 1. If a host is given: that host and no other.
//! 2. `NS_HOST` if it is this machine, then 127.0.1.1 if that address has a name on this machine.
//! 3. A broadcast on the local network.
//! 4. `NS_HOST` and `NS_PORT`.
//!
//! So any server that answers a broadcast wins over the one that the user has named. Hearth's clients follow this order
//! only while `NS_HOST` is `localhost`, its default. Otherwise they go to `NS_HOST`, or to another node of its cluster.
//!
//! If the network refuses to carry broadcasts, only step 3 ends; Pyro's own clients fail with a bare `OSError`. Anybody
//! can answer a broadcast, and relay a proof of the cluster key, so that server gets none.

use std::net::IpAddr;
use std::pin::pin;
use std::time::Duration;

use tokio::time::timeout;

use super::address::{Address, AddressError};
use super::broadcast::{address_in, broadcast};
use super::config::{Config, IpVersion};
use super::error::{Attempt, ClientError};
use super::hosts::is_this_machine;
use super::name_server::NameServer;
use super::named_host::find_member;

/// The second address that Debian gives to a machine's own name.
const OWN_NAME_ADDRESS: &str = "127.0.1.1";

/// The time for which a silent `NS_HOST` is the only server that is tried.
const HEAD_START: Duration = Duration::from_secs(1);

/// Finds a name server. `host` may be `./u:path`. `port` is the port of direct connections and of broadcasts; 0
/// means none given.
///
/// Without a `host`, this is the server that `NS_HOST` names. If that does not answer, it is a node of a cluster that
/// has it as a member or as its floating address. If `NS_HOST` names none, the search is [`locate_ns_as_pyro`].
///
/// # Errors
/// Those of [`locate_ns_as_pyro`].
pub async fn locate_ns(
    host: Option<&str>,
    port: Option<u16>,
    config: &Config,
) -> Result<NameServer, ClientError> {
    let port = port.filter(|port| *port != 0);
    match config.named_host(port) {
        Some(named) if host.is_none() => {
            let broadcast_port = port.unwrap_or(config.ns_bcport);
            Box::pin(named_or_member(&named?, broadcast_port, config)).await
        }
        _ => locate_ns_as_pyro(host, port, config).await,
    }
}

/// Finds another node of the cluster of `NS_HOST`, for a caller whom that node could not serve. Returns `None` if there
/// is none, and if `NS_HOST` is this machine or a list.
pub async fn locate_member(config: &Config) -> Option<NameServer> {
    let named = config.named_host(None)?.ok().filter(|it| !it.is_local())?;
    find_member(&named, config.ns_bcport, config).await.ok()
}

/// Connects to `named`, and looks for another node of its cluster once it has failed or is slow.
async fn named_or_member(
    named: &Address,
    broadcast_port: u16,
    config: &Config,
) -> Result<NameServer, ClientError> {
    let connect = || NameServer::connect(named, &config.connect);
    let mut connecting = pin!(connect());
    let mut search = pin!(find_member(named, broadcast_port, config));
    let (connected, searched) = match timeout(HEAD_START, &mut connecting).await {
        Ok(Ok(server)) => return Ok(server),
        Ok(Err(_)) => match search.await {
            Ok(server) => return Ok(server),
            // It may have started meanwhile. Pyro's clients, too, try it after their broadcast.
            Err(attempts) => (connect().await, attempts),
        },
        Err(_) => tokio::select! {
            connected = &mut connecting => match connected {
                Ok(server) => return Ok(server),
                Err(error) => match search.await {
                    Ok(server) => return Ok(server),
                    Err(attempts) => (Err(error), attempts),
                },
            },
            found = &mut search => match found {
                Ok(server) => return Ok(server),
                Err(attempts) => (connecting.await, attempts),
            },
        },
    };
    connected.map_err(|error| {
        let mut attempts = vec![Attempt::Connect {
            address: named.clone(),
            error: Box::new(error),
        }];
        attempts.extend(searched);
        ClientError::NotLocated { attempts }
    })
}

/// Finds the name server that Pyro's clients would find, which may be another than `NS_HOST` names. The arguments are
/// those of [`locate_ns`].
///
/// A name server found by broadcast is connected on first use, and gets no proof of a cluster key. All others are
/// connected already.
///
/// # Errors
/// [`ClientError::NotLocated`] with all places that were tried; [`ClientError::Uri`] or
/// [`ClientError::Address`] for a broadcast answer that is not a usable URI.
pub async fn locate_ns_as_pyro(
    host: Option<&str>,
    port: Option<u16>,
    config: &Config,
) -> Result<NameServer, ClientError> {
    let port = port.filter(|port| *port != 0);
    let mut attempts = Vec::new();
    if let Some(host) = host {
        let port = port.unwrap_or(config.ns_port);
        return match try_host(host, port, config, &mut attempts).await {
            Some(name_server) => Ok(name_server),
            None => Err(ClientError::NotLocated { attempts }),
        };
    }
    if let Some(endpoints) = config.endpoints(port) {
        return first_of(endpoints?, config).await;
    }
    if is_this_machine(&config.ns_host) {
        let port = port.unwrap_or(config.ns_port);
        if let Some(found) = try_ns_host(port, config, &mut attempts).await {
            return Ok(found);
        }
    }
    if config.may_broadcast() {
        let port = port.unwrap_or(config.ns_bcport);
        match broadcast(port, config).await {
            Ok(Some(uri)) => return at_uri(&uri, config),
            Ok(None) => attempts.push(Attempt::Broadcast { port, error: None }),
            Err(error) => attempts.push(Attempt::Broadcast {
                port,
                error: Some(error),
            }),
        }
    }
    match try_host(&config.ns_host, config.ns_port, config, &mut attempts).await {
        Some(name_server) => Ok(name_server),
        None => Err(ClientError::NotLocated { attempts }),
    }
}

/// Finds the name server at `port` of the host that `NS_HOST` names, which is this machine by default. Unlike
/// [`locate_ns`] it never returns a server at another port.
///
/// # Errors
/// [`ClientError::NotLocated`] with all places that were tried.
pub async fn locate_ns_at_port(port: u16, config: &Config) -> Result<NameServer, ClientError> {
    if let Some(endpoints) = config.endpoints(Some(port)) {
        return first_of(endpoints?, config).await;
    }
    let mut attempts = Vec::new();
    let found = match config.named_host(Some(port)) {
        Some(named) => try_address(named?, config, &mut attempts).await,
        None => try_ns_host(port, config, &mut attempts).await,
    };
    match found {
        Some(name_server) => Ok(name_server),
        None => {
            attempts.push(Attempt::PortOnly);
            Err(ClientError::NotLocated { attempts })
        }
    }
}

/// Tries `NS_HOST`, and if that is this machine also the address of its own name.
async fn try_ns_host(
    port: u16,
    config: &Config,
    attempts: &mut Vec<Attempt>,
) -> Option<NameServer> {
    let host = config.ns_host.as_str();
    if let Some(found) = try_host(host, port, config, attempts).await {
        return Some(found);
    }
    if !is_this_machine(host) || [OWN_NAME_ADDRESS, "::1"].contains(&host) {
        return None;
    }
    try_host(own_name_address().await?, port, config, attempts).await
}

impl Config {
    /// Returns the one server that `ns_host` names; `None` for Pyro's default and for a list. `port` replaces `ns_port`.
    pub fn named_host(&self, port: Option<u16>) -> Option<Result<Address, AddressError>> {
        let host = self.ns_host.trim();
        let port = port.filter(|it| *it > 0).unwrap_or(self.ns_port);
        let is_named = !["", "localhost"].contains(&host) && !host.contains(',');
        is_named.then(|| Address::parse(host, port))
    }

    /// Returns false if broadcasts are off, or IPv6 is preferred, which has none.
    pub(super) fn may_broadcast(&self) -> bool {
        self.broadcast && self.connect.ip_version != IpVersion::V6
    }

    /// Returns the endpoints in `ns_host`, if that is a list with commas. `port` replaces `ns_port`.
    pub fn endpoints(&self, port: Option<u16>) -> Option<Result<Vec<Address>, AddressError>> {
        let hosts = self
            .ns_host
            .split(',')
            .map(str::trim)
            .filter(|it| !it.is_empty());
        let port = port.filter(|it| *it > 0).unwrap_or(self.ns_port);
        self.ns_host
            .contains(',')
            .then(|| hosts.map(|it| Address::parse(it, port)).collect())
    }
}

/// Connects to the first of `endpoints` that answers within 3 seconds.
async fn first_of(endpoints: Vec<Address>, config: &Config) -> Result<NameServer, ClientError> {
    let (mut attempts, waited) = (Vec::new(), Duration::from_secs(3));
    for address in endpoints {
        let error = match timeout(waited, NameServer::connect(&address, &config.connect)).await {
            Ok(Ok(server)) => return Ok(server),
            Ok(Err(error)) => error,
            Err(_) => ClientError::TimedOut {
                address: address.clone(),
                waited,
            },
        };
        attempts.push(Attempt::Connect {
            address,
            error: Box::new(error),
        });
    }
    Err(ClientError::NotLocated { attempts })
}

async fn try_host(
    host: &str,
    port: u16,
    config: &Config,
    attempts: &mut Vec<Attempt>,
) -> Option<NameServer> {
    let address = match Address::from_host(host, port) {
        Ok(address) => address,
        Err(error) => {
            attempts.push(Attempt::Address(error));
            return None;
        }
    };
    try_address(address, config, attempts).await
}

async fn try_address(
    address: Address,
    config: &Config,
    attempts: &mut Vec<Attempt>,
) -> Option<NameServer> {
    match NameServer::connect(&address, &config.connect).await {
        Ok(name_server) => Some(name_server),
        Err(error) => {
            tracing::debug!(%address, %error, "no name server");
            attempts.push(Attempt::Connect {
                address,
                error: Box::new(error),
            });
            None
        }
    }
}

/// Returns the second address at which Pyro's clients look on this machine: 127.0.1.1, if the system knows a name for
/// it.
pub async fn own_name_address() -> Option<&'static str> {
    let address: IpAddr = OWN_NAME_ADDRESS.parse().ok()?;
    let lookup = tokio::task::spawn_blocking(move || dns_lookup::lookup_addr(&address));
    // If there is no name, the system returns the address in digits.
    let has_name = matches!(lookup.await, Ok(Ok(name)) if name != OWN_NAME_ADDRESS);
    has_name.then_some(OWN_NAME_ADDRESS)
}

/// Creates a name server from the URI in a broadcast's answer.
fn at_uri(text: &str, config: &Config) -> Result<NameServer, ClientError> {
    let address = address_in(text, config)?;
    let mut options = config.connect.clone();
    options.cluster_keys.clear();
    Ok(NameServer::new(address, options))
}
