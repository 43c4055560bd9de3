//! Finding a name server, in the order of Pyro's `locateNS` and `locate_ns`.
//!
//! 1. If a host is given: that host and no other.
//! 2. `NS_HOST` if it is this machine, then 127.0.1.1 if that address has a name on this machine.
//! 3. A broadcast on the local network.
//! 4. `NS_HOST` and `NS_PORT`.
//!
//! There are two differences. If the network refuses to carry broadcasts, only step 3 ends; Pyro's own clients
//! fail with a bare `OSError`. And anybody can answer a broadcast, and relay a proof of the cluster key. So that
//! server gets none, and with a cluster key step 2 applies to any `NS_HOST`.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use hearth_wire::Uri;
use hearth_wire::uri::UriError;
use tokio::net::UdpSocket;

use super::address::Address;
use super::config::{Config, IpVersion};
use super::error::{Attempt, ClientError};
use super::name_server::NameServer;

/// The datagram that asks for a name server.
const BROADCAST_REQUEST: &[u8] = b"GET_NSURI";

/// The longest time that one round of broadcasting waits for an answer.
const BROADCAST_WAIT: Duration = Duration::from_millis(700);

/// Number of rounds of broadcasting.
const BROADCAST_ROUND_COUNT: usize = 3;

/// Maximum length of an answer in bytes. A longer answer is truncated, as in Pyro.
const BROADCAST_REPLY_LEN_MAX: usize = 100;

/// Maximum number of answers that [`broadcast_answers`] returns.
const BROADCAST_ANSWER_COUNT_MAX: usize = 64;

/// The second address that Debian gives to a machine's own name.
const OWN_NAME_ADDRESS: &str = "127.0.1.1";

/// Finds a name server. `host` may be `./u:path`. `port` is the port of direct connections and of broadcasts; 0
/// means none given.
///
/// A name server found by broadcast is connected on first use, and gets no proof of a cluster key. All others are
/// connected already.
///
/// # Errors
/// [`ClientError::NotLocated`] with all places that were tried; [`ClientError::Uri`] or
/// [`ClientError::Address`] for a broadcast answer that is not a usable URI.
pub async fn locate_ns(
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
    if is_this_machine(&config.ns_host) || !config.connect.cluster_keys.is_empty() {
        let port = port.unwrap_or(config.ns_port);
        if let Some(found) = try_ns_host(port, config, &mut attempts).await {
            return Ok(found);
        }
    }
    if config.broadcast && config.connect.ip_version != IpVersion::V6 {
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
    match try_ns_host(port, config, &mut attempts).await {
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
    /// Returns the endpoints in `ns_host`, if that is a list with commas. `port` replaces `ns_port`.
    pub fn endpoints(
        &self,
        port: Option<u16>,
    ) -> Option<Result<Vec<Address>, super::address::AddressError>> {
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
        let error = match tokio::time::timeout(
            waited,
            NameServer::connect(&address, &config.connect),
        )
        .await
        {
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

/// Pyro's own test, which decides where it looks.
pub(super) fn is_this_machine(host: &str) -> bool {
    host == "localhost" || host == "::1" || host.starts_with("127.")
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
    let uri = Uri::parse(text, config.ns_port)?;
    let location = uri.location.as_ref().ok_or(UriError::Shape)?;
    let address = Address::from_location(location)?;
    let mut options = config.connect.clone();
    options.cluster_keys.clear();
    Ok(NameServer::new(address, options))
}

/// An answer to a broadcast.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct BroadcastAnswer {
    /// The URI, as it was received.
    pub uri: String,
    /// The address that it came from.
    pub from: IpAddr,
}

/// Returns the first answer to a broadcast; `None` if there is no answer.
async fn broadcast(port: u16, config: &Config) -> io::Result<Option<String>> {
    let socket = broadcast_socket().await?;
    for _ in 0..BROADCAST_ROUND_COUNT {
        send_requests(&socket, port, config).await?;
        let answer = tokio::time::timeout(BROADCAST_WAIT, receive_answer(&socket)).await;
        if let Ok(answer) = answer {
            return Ok(Some(answer?.uri));
        }
    }
    Ok(None)
}

/// Returns all answers to a broadcast in ascending order, without repetitions and at most 64. It takes as long as an
/// unsuccessful search by broadcast in [`locate_ns`], but the request is repeated only while there is no answer.
///
/// # Errors
/// The system's error if the network does not carry broadcasts.
pub async fn broadcast_answers(port: u16, config: &Config) -> io::Result<Vec<BroadcastAnswer>> {
    let socket = broadcast_socket().await?;
    let mut answers = BTreeSet::new();
    for _ in 0..BROADCAST_ROUND_COUNT {
        // Each request costs every machine of the network some work.
        if answers.is_empty() {
            send_requests(&socket, port, config).await?;
        }
        let collect = async {
            while answers.len() < BROADCAST_ANSWER_COUNT_MAX {
                answers.insert(receive_answer(&socket).await?);
            }
            Ok::<_, io::Error>(())
        };
        if let Ok(ended) = tokio::time::timeout(BROADCAST_WAIT, collect).await {
            ended?;
            break;
        }
    }
    Ok(answers.into_iter().collect())
}

async fn broadcast_socket() -> io::Result<UdpSocket> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).await?;
    socket.set_broadcast(true)?;
    Ok(socket)
}

async fn send_requests(socket: &UdpSocket, port: u16, config: &Config) -> io::Result<()> {
    for host in &config.broadcast_addrs {
        match send_request(socket, host, port).await {
            Err(error) if is_fatal(&error) => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

async fn receive_answer(socket: &UdpSocket) -> io::Result<BroadcastAnswer> {
    let mut buffer = hearth_net::DatagramBuffer::default();
    let (reply, from) = buffer.receive(socket).await?;
    let bytes = reply.get(..BROADCAST_REPLY_LEN_MAX).unwrap_or(reply);
    Ok(BroadcastAnswer {
        // The answer is ISO-8859-1, whose bytes are the first 256 code points.
        uri: bytes.iter().map(|byte| char::from(*byte)).collect(),
        from: from.ip(),
    })
}

async fn send_request(socket: &UdpSocket, host: &str, port: u16) -> io::Result<()> {
    let address = match host {
        "<broadcast>" => (Ipv4Addr::BROADCAST, port).into(),
        "" => (Ipv4Addr::UNSPECIFIED, port).into(),
        host => super::hosts::resolve_host(host, port)
            .await?
            .into_iter()
            .find(|address| address.is_ipv4())
            .ok_or_else(|| io::Error::from(io::ErrorKind::AddrNotAvailable))?,
    };
    socket.send_to(BROADCAST_REQUEST, address).await.map(drop)
}

/// Returns true for errors that end the broadcast. Some systems refuse single addresses, which Pyro's clients
/// ignore.
fn is_fatal(error: &io::Error) -> bool {
    !matches!(
        error.kind(),
        io::ErrorKind::AddrNotAvailable | io::ErrorKind::AddrInUse
    )
}
