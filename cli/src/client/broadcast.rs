//! Asks the local network for name servers, as Pyro's clients do.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use hearth_wire::Uri;
use hearth_wire::uri::UriError;
use tokio::net::UdpSocket;
use tokio::time::timeout;

use super::address::Address;
use super::config::Config;
use super::error::ClientError;

/// The datagram that asks for a name server.
const BROADCAST_REQUEST: &[u8] = b"GET_NSURI";

/// The longest time that one round of broadcasting waits for an answer.
pub(super) const BROADCAST_WAIT: Duration = Duration::from_millis(700);

/// Number of rounds of broadcasting.
pub(super) const BROADCAST_ROUND_COUNT: usize = 3;

/// Maximum length of an answer in bytes. A longer answer is truncated, as in Pyro.
const BROADCAST_REPLY_LEN_MAX: usize = 100;

/// Maximum number of answers that [`broadcast_answers`] returns.
const BROADCAST_ANSWER_COUNT_MAX: usize = 64;

/// Returns the address in a broadcast's answer.
pub(super) fn address_in(text: &str, config: &Config) -> Result<Address, ClientError> {
    let uri = Uri::parse(text, config.ns_port)?;
    let location = uri.location.as_ref().ok_or(UriError::Shape)?;
    Ok(Address::from_location(location)?)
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
pub(super) async fn broadcast(port: u16, config: &Config) -> io::Result<Option<String>> {
    let socket = broadcast_socket().await?;
    for _ in 0..BROADCAST_ROUND_COUNT {
        send_requests(&socket, port, config).await?;
        let answer = timeout(BROADCAST_WAIT, receive_answer(&socket)).await;
        if let Ok(answer) = answer {
            return Ok(Some(answer?.uri));
        }
    }
    Ok(None)
}

/// Returns all answers to a broadcast in ascending order, without repetitions and at most 64. It takes as long as an
/// unsuccessful search by broadcast in [`locate_ns`](crate::locate_ns), but the request is repeated only while there is no answer.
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
        if let Ok(ended) = timeout(BROADCAST_WAIT, collect).await {
            ended?;
            break;
        }
    }
    Ok(answers.into_iter().collect())
}

pub(super) async fn broadcast_socket() -> io::Result<UdpSocket> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).await?;
    socket.set_broadcast(true)?;
    Ok(socket)
}

pub(super) async fn send_requests(
    socket: &UdpSocket,
    port: u16,
    config: &Config,
) -> io::Result<()> {
    for host in &config.broadcast_addrs {
        match send_request(socket, host, port).await {
            Err(error) if is_fatal(&error) => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

pub(super) async fn receive_answer(socket: &UdpSocket) -> io::Result<BroadcastAnswer> {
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
