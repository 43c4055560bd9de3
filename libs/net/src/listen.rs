//! The sockets at which a node accepts its peers.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use futures::future::select_all;
use socket2::SockRef;
use tokio::net::{TcpListener, TcpStream};

use crate::address::{is_loopback_host, split};
use crate::own::is_absent;

/// Maximum number of connections that wait to be accepted.
const BACKLOG: u32 = 128;

/// Listens on one port at each address of a host.
#[derive(Debug)]
pub struct Listeners {
    /// The socket at the address that the resolver prefers.
    pub first: TcpListener,
    others: Vec<TcpListener>,
}

impl Listeners {
    /// Listens as [`Self::bind_own`] does, or else on all interfaces. That is for a caller that knows nothing of this
    /// machine's networks; `hearthd` chooses addresses for [`Self::bind_each`] instead.
    ///
    /// # Errors
    /// The errors of the system, in particular `AddrInUse`; `InvalidInput` if `addr` is not `HOST:PORT`.
    pub fn bind(addr: &str, found: &[SocketAddr]) -> io::Result<Self> {
        if let Some(own) = Self::bind_own(addr, found)? {
            return Ok(own);
        }
        tracing::info!(
            target: "hearth_net::notice",
            peer_addr = addr,
            "listening for peers on all interfaces, because the peer address is none of this machine's"
        );
        let port = split(addr)?.1;
        let first = bind((Ipv6Addr::UNSPECIFIED, port).into(), true)
            .or_else(|_| bind((Ipv4Addr::UNSPECIFIED, port).into(), false))?;
        let others = Vec::new();
        Ok(Self { first, others })
    }

    /// Listens on `port` at those of `ips` that this machine has. An IPv6 address serves only IPv6.
    ///
    /// # Errors
    /// The errors of the system, in particular `AddrInUse`, and `AddrNotAvailable` if it has none of them.
    pub fn bind_each(ips: &[IpAddr], port: u16) -> io::Result<Self> {
        let mut bound = Vec::new();
        for &ip in ips {
            match bind((ip, port).into(), false) {
                Ok(listener) => bound.push(listener),
                Err(error) if is_absent(&error) => {}
                Err(error) => return Err(error),
            }
        }
        let mut bound = bound.into_iter();
        let first = bound.next().ok_or(io::ErrorKind::AddrNotAvailable)?;
        let others = bound.collect();
        Ok(Self { first, others })
    }

    /// Listens at those of `found`, the addresses of `HOST:PORT`, that belong to this machine. A loopback address counts
    /// only if the host was given as one, and then no other does.
    ///
    /// Returns `None` if there is none: behind a NAT the address belongs to another machine; a name may be known to other
    /// machines only; and the hosts file of Debian maps the machine's own name to 127.0.1.1.
    ///
    /// # Errors
    /// The errors of the system, in particular `AddrInUse`; `InvalidInput` if `addr` is not `HOST:PORT`.
    pub fn bind_own(addr: &str, found: &[SocketAddr]) -> io::Result<Option<Self>> {
        let (host, mut port) = split(addr)?;
        let is_loopback = is_loopback_host(host);
        let mut bound = Vec::new();
        for mut address in found.iter().copied() {
            if address.ip().to_canonical().is_loopback() != is_loopback {
                continue;
            }
            address.set_port(port);
            match bind(address, address.ip().is_unspecified()) {
                Ok(listener) => {
                    port = listener.local_addr()?.port();
                    bound.push(listener);
                }
                Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => {}
                Err(error) if bound.is_empty() => return Err(error),
                Err(error) => {
                    tracing::warn!(%address, %error, "not listening for peers at this address")
                }
            }
        }
        let mut bound = bound.into_iter();
        let first = match bound.next() {
            Some(first) => first,
            // A cluster on loopback may have no key.
            None if is_loopback => bind(
                (
                    host.parse().unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST)),
                    port,
                )
                    .into(),
                false,
            )?,
            None => return Ok(None),
        };
        let others = bound.collect();
        Ok(Some(Self { first, others }))
    }

    /// Accepts the next connection, and returns it with the address of its peer. Cancel safe.
    ///
    /// # Errors
    /// The errors of the system.
    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        let mut all = vec![Box::pin(self.first.accept())];
        all.extend(self.others.iter().map(|it| Box::pin(it.accept())));
        let (stream, mut from) = select_all(all).await.0?;
        // A socket for both IP versions has IPv4 addresses in the form of IPv6.
        from.set_ip(from.ip().to_canonical());
        // A connection that has already closed may return an error here; its reader will notice that.
        let _ = stream.set_nodelay(true);
        Ok((stream, from))
    }
}

fn bind(addr: SocketAddr, has_both_versions: bool) -> io::Result<TcpListener> {
    let socket = match addr {
        SocketAddr::V4(_) => tokio::net::TcpSocket::new_v4()?,
        SocketAddr::V6(_) => tokio::net::TcpSocket::new_v6()?,
    };
    if addr.is_ipv6() && addr.ip().is_unspecified() {
        SockRef::from(&socket).set_only_v6(!has_both_versions)?;
    }
    crate::platform::bind(&SockRef::from(&socket), addr, true)?;
    socket.listen(BACKLOG)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_loopback_name_that_does_not_resolve_stays_on_loopback() {
        let listeners = Listeners::bind("a.localhost:0", &[]).unwrap();
        assert!(listeners.first.local_addr().unwrap().ip().is_loopback());
    }
}
