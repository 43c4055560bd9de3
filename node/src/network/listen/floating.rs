//! Listens at the floating address, and keeps its connections from waiting for a node that has lost it.
//!
//! A client whose call has arrived here waits for the answer in silence, and so does not notice that the address has moved.
//! TCP's keep-alive probes end that wait: the client acknowledges one to the new holder, whose system resets the connection.
//! The system sends them even while this process is frozen. `keepalived.conf` lets it do so after the address has gone.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use socket2::{Domain, Protocol, Socket, TcpKeepalive, Type};

use super::{Bound, BoundSocket, Sockets, listen_error};
use crate::config::ListenConfig;
use crate::error::NodeError;

pub(crate) const OPTION: &str = "--floating-address or -p/--port";

/// Time between two probes of a silent connection.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Number of probes that a client may leave unanswered: the most that Linux allows.
const PROBE_COUNT: u32 = 127;

/// Binds the floating address, which this machine need not have. Returns no socket if there is no such address, or if `bound`
/// covers it.
///
/// # Errors
/// [`NodeError`] if the address cannot be bound.
pub(crate) fn bind(config: &ListenConfig, bound: &Bound) -> Result<Sockets, NodeError> {
    let (Some(address), BoundSocket::Tcp(sockets)) = (address(config, bound), &bound.socket) else {
        return Ok(Vec::new());
    };
    // Connections inherit the probes, also those that a frozen process has not accepted.
    let done = match bound.overlaps(address) {
        true => (sockets.iter().try_for_each(|(it, _)| probe_often(it))).map(|()| Vec::new()),
        false => bind_absent(address, config.sock_reuse).map(|it| vec![(it, address)]),
    };
    done.map_err(|source| listen_error(address.to_string(), OPTION, source))
}

/// Binds the floating address for another `port` of a node whose host is that of `bound`. Returns no socket if that host covers
/// the address, or is only this machine.
///
/// # Errors
/// [`NodeError`] with `option` if the address cannot be bound.
pub(crate) fn bind_other_port(
    config: &ListenConfig,
    bound: &Bound,
    port: u16,
    option: &'static str,
) -> Result<Sockets, NodeError> {
    let is_in_network = bound.ips.iter().any(|ip| !ip.is_loopback());
    let wanted = address(config, bound).filter(|it| is_in_network && !bound.overlaps(*it));
    let Some(address) = wanted.map(|it| SocketAddr::new(it.ip(), port)) else {
        return Ok(Vec::new());
    };
    match bind_absent(address, config.sock_reuse) {
        Ok(socket) => Ok(vec![(socket, address)]),
        Err(source) => Err(listen_error(address.to_string(), option, source)),
    }
}

/// Returns the floating address with the port of `bound`.
pub(crate) fn address(config: &ListenConfig, bound: &Bound) -> Option<SocketAddr> {
    Some((config.floating_address?, bound.address?.port()).into())
}

/// Turns the frequent probes on.
pub(crate) fn probe_often(socket: &Socket) -> io::Result<()> {
    let probes = TcpKeepalive::new()
        .with_time(PROBE_INTERVAL)
        .with_interval(PROBE_INTERVAL)
        .with_retries(PROBE_COUNT);
    socket.set_tcp_keepalive(&probes)
}

fn bind_absent(address: SocketAddr, reuse: bool) -> io::Result<Socket> {
    let domain = Domain::for_address(address);
    let socket = Socket::new(domain, Type::STREAM, Some(Protocol::TCP))?;
    crate::platform::allow_absent_address(&socket)?;
    socket.set_reuse_address(reuse)?;
    socket.set_nonblocking(true)?;
    probe_often(&socket)?;
    socket.bind(&address.into())?;
    Ok(socket)
}
