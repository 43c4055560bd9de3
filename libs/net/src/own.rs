//! Whether an address is this machine's.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

/// Returns false if this machine does not have the IP address. A lack of open files says nothing about that.
///
/// With `ip_nonlocal_bind` any address can be bound, but only one of this machine's is the source of the route to itself. The
/// route to a secondary IPv4 address begins at the primary one, unless the socket is bound.
pub fn is_own(mut address: SocketAddr) -> bool {
    address.set_port(0);
    let source = match address {
        SocketAddr::V4(_) => address,
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    };
    let socket = match UdpSocket::bind(source) {
        Ok(socket) => socket,
        Err(error) => return !is_absent(&error),
    };
    // Connecting sends nothing.
    address.set_port(9);
    let source = socket.connect(address).and_then(|()| socket.local_addr());
    address.ip().is_unspecified() || source.is_ok_and(|it| it.ip() == address.ip())
}

/// Returns true if an address cannot be bound because this host has neither the address nor its IP version.
pub fn is_absent(error: &io::Error) -> bool {
    let no_such_version = rustix::io::Errno::AFNOSUPPORT.raw_os_error();
    error.kind() == io::ErrorKind::AddrNotAvailable || error.raw_os_error() == Some(no_such_version)
}

/// Returns this host's address on the route to `remote`. Sends nothing: connecting a UDP socket looks up the routing
/// table and sets the socket's own address.
///
/// # Errors
/// The system's own, as when there is no route.
pub fn source_towards(remote: SocketAddr) -> io::Result<SocketAddr> {
    let any: IpAddr = match remote {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(remote)?;
    socket.local_addr()
}
