//! Reserves TCP ports for the servers that tests start.
//!
//! A port that is found free and released may go to the next socket that asks for port 0. So a socket keeps it, bound
//! with `SO_REUSEADDR` and not listening. Linux then assigns the port to no other socket and refuses connections to it,
//! while a server that sets the same option can listen there, stop and listen again. `hearthd` and Pyro set it.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, Shutdown, SocketAddr};
use std::os::fd::AsFd;

use socket2::{Domain, SockRef, Socket, Type};

/// Returns a port that is free at every address of this machine. On Linux it is reserved until this process ends, at the price
/// of one open file.
///
/// # Panics
/// If no port or no file descriptor is left.
pub fn reserved_port() -> u16 {
    let reserved = reserve((Ipv6Addr::UNSPECIFIED, 0).into());
    let reserved = reserved.or_else(|_| reserve((Ipv4Addr::UNSPECIFIED, 0).into()));
    reserved.expect("a port is free")
}

/// Returns `127.0.0.1:PORT` with a [`reserved_port`].
pub fn reserved_addr() -> String {
    format!("127.0.0.1:{}", reserved_port())
}

/// Returns `count` results of [`reserved_addr`].
pub fn reserved_addrs(count: usize) -> Vec<String> {
    (0..count).map(|_| reserved_addr()).collect()
}

/// Closes a listener so that the next connection is refused. Dropping it is not enough: a process that another test is just
/// starting has a copy of the socket until its `exec`.
pub fn close_listener(listener: impl AsFd) {
    // Only Linux can shut a listener down.
    let _ = SockRef::from(&listener).shutdown(Shutdown::Both);
}

fn reserve(any: SocketAddr) -> io::Result<u16> {
    let socket = Socket::new(Domain::for_address(any), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    if any.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    socket.bind(&any.into())?;
    let address = socket.local_addr()?.as_socket();
    // Other systems do not let a server share the address.
    if cfg!(target_os = "linux") {
        std::mem::forget(socket);
    }
    Ok(address.ok_or(io::ErrorKind::AddrNotAvailable)?.port())
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::collections::BTreeSet;
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn the_system_assigns_a_reserved_port_to_no_other_socket() {
        let reserved: BTreeSet<u16> = (0..200).map(|_| reserved_port()).collect();
        for address in ["127.0.0.1:0", "127.0.0.5:0"].repeat(1000) {
            let other = TcpListener::bind(address).unwrap();
            let port = other.local_addr().unwrap().port();
            assert!(!reserved.contains(&port), "{port}");
        }
    }

    #[test]
    fn connections_are_refused_unless_a_server_listens() {
        let addr = reserved_addr();
        let mut inherited = Vec::new();
        for _ in 0..2 {
            let refused = TcpStream::connect(&addr).unwrap_err();
            assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
            let server = TcpListener::bind(&addr).unwrap();
            TcpStream::connect(&addr).unwrap();
            inherited.push(server.try_clone().unwrap());
            close_listener(server);
        }
    }
}
