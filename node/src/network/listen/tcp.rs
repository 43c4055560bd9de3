//! Binds TCP sockets, on one port for all addresses.

use super::dns::Addresses;
use hearth_net::is_absent;
use socket2::{Domain, Protocol, Socket, Type};
use std::io;
use std::net::{Ipv6Addr, SocketAddr};

/// Number of attempts to find a port that is free at every address.
const FREE_PORT_ATTEMPT_COUNT: usize = 16;

/// Sockets and their bound addresses.
pub(crate) type Sockets = Vec<(Socket, SocketAddr)>;

/// Binds the addresses to one port. On failure, returns the address that failed.
pub(super) fn bind_addresses(
    addresses: &Addresses,
    reuse: bool,
) -> Result<Sockets, (SocketAddr, io::Error)> {
    for _ in 1..FREE_PORT_ATTEMPT_COUNT {
        match try_bind(addresses, reuse) {
            // The port is free at one address and in use at the other. Another port may be free at both.
            Err((_, error))
                if addresses.first.port() == 0 && error.kind() == io::ErrorKind::AddrInUse => {}
            done => return done,
        }
    }
    try_bind(addresses, reuse)
}

fn try_bind(addresses: &Addresses, reuse: bool) -> Result<Sockets, (SocketAddr, io::Error)> {
    let mut sockets = bind_pair(addresses.first, addresses.second, reuse)?;
    let port = sockets.first().map_or(0, |(_, bound)| bound.port());
    for &ip in &addresses.more {
        let address = SocketAddr::new(ip, port);
        match bind_tcp(address, reuse, true) {
            Ok(socket) => sockets.push(socket),
            Err(error) if is_absent(&error) => {}
            // `pyro4-ns -n 0.0.0.0` also starts beside a server at `::1`.
            Err(error) if ip == Ipv6Addr::LOCALHOST && addresses.first.port() != 0 => {
                tracing::warn!(%address, %error, "listening on IPv4 only");
            }
            Err(error) => return Err((address, error)),
        }
    }
    Ok(sockets)
}

fn bind_pair(
    first: SocketAddr,
    second: Option<SocketAddr>,
    reuse: bool,
) -> Result<Sockets, (SocketAddr, io::Error)> {
    let Some(mut second) = second else {
        let socket = bind_tcp(first, reuse, false);
        return socket
            .map(|socket| vec![socket])
            .map_err(|error| (first, error));
    };
    let (mut sockets, absent) = match bind_tcp(first, reuse, true) {
        Ok((socket, bound)) => {
            second.set_port(bound.port());
            (vec![(socket, bound)], None)
        }
        Err(error) if is_absent(&error) => (Vec::new(), Some(error)),
        Err(error) => return Err((first, error)),
    };
    match (bind_tcp(second, reuse, true), absent) {
        (Ok(socket), _) => sockets.push(socket),
        (Err(error), None) if is_absent(&error) => {
            tracing::info!(address = %second, %error, "this machine lacks one of the addresses of the host name");
        }
        (Err(error), Some(absent)) if is_absent(&error) => return Err((first, absent)),
        (Err(error), _) => return Err((second, error)),
    }
    Ok(sockets)
}

pub(super) fn bind_tcp(
    address: SocketAddr,
    reuse: bool,
    is_one_of_two: bool,
) -> io::Result<(Socket, SocketAddr)> {
    let socket = Socket::new(
        Domain::for_address(address),
        Type::STREAM,
        Some(Protocol::TCP),
    )?;
    if address.is_ipv6() {
        // Of two sockets, the other one serves IPv4. The system's default may be either.
        socket.set_only_v6(is_one_of_two)?;
    }
    // Accepted connections inherit both options from the listening socket (on Linux), which saves two calls per
    // connection. Keep-alive detects clients that went away silently.
    socket.set_tcp_nodelay(true)?;
    socket.set_keepalive(true)?;
    socket.set_nonblocking(true)?;
    hearth_net::platform::bind(&socket, address, reuse)?;
    let address = socket
        .local_addr()?
        .as_socket()
        .ok_or(io::ErrorKind::AddrNotAvailable)?;
    Ok((socket, address))
}
