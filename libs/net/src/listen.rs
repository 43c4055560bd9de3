//! The sockets at which a node accepts its peers.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use futures::future::select_all;
use socket2::SockRef;
use tokio::net::{TcpListener, TcpStream};

use crate::address::{host_of, is_loopback_host, split};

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
    /// Listens at those of `found`, the addresses of `HOST:PORT`, that belong to this machine. A loopback address counts
    /// only if the host was given as one, and then no other does.
    ///
    /// If there is none, it listens on all interfaces, for IPv4 and IPv6, and logs the reason: behind a NAT the address
    /// belongs to another machine; a name may be known to other machines only; and the hosts file of Debian maps the
    /// machine's own name to 127.0.1.1, where no other machine reaches this node.
    ///
    /// # Errors
    /// The errors of the system, in particular `AddrInUse`; `InvalidInput` if `addr` is not `HOST:PORT`.
    pub fn bind(addr: &str, found: &[SocketAddr]) -> io::Result<Self> {
        let (host, mut port) = split(addr)?;
        let is_loopback = is_loopback_host(host);
        let mut bound = Vec::new();
        for mut address in found.iter().copied() {
            if address.ip().to_canonical().is_loopback() != is_loopback {
                continue;
            }
            address.set_port(port);
            match bind(address) {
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
            )?,
            None => bind_everywhere(addr, port, found)?,
        };
        Ok(Self {
            first,
            others: bound.collect(),
        })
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

fn bind_everywhere(addr: &str, port: u16, found: &[SocketAddr]) -> io::Result<TcpListener> {
    let reason = match found.first() {
        None => "it does not resolve here".to_owned(),
        Some(found) if found.ip().is_loopback() => format!(
            "it resolves to {}, which other machines cannot reach; map it to a network address in \
             /etc/hosts",
            found.ip()
        ),
        Some(found) => format!("{} is not an address of this machine", found.ip()),
    };
    // The name of a new pod has no address yet, or still that of its predecessor. There is nothing to mend then.
    let is_name = host_of(addr).parse::<IpAddr>().is_err();
    let message = "listening for peers on all interfaces";
    match (
        is_name,
        found.first().is_some_and(|it| it.ip().is_loopback()),
    ) {
        (true, false) => tracing::info!(peer_addr = addr, reason, "{message}"),
        // Debian's own hosts file leads here. `hearthd` shows this target by default.
        (true, true) => {
            tracing::info!(target: "hearth_net::notice", peer_addr = addr, reason, "{message}");
        }
        (false, _) => tracing::warn!(peer_addr = addr, reason, "{message}"),
    }
    bind((Ipv6Addr::UNSPECIFIED, port).into()).or_else(|error| {
        let listener = bind((Ipv4Addr::UNSPECIFIED, port).into())?;
        // Any other error means that this machine has no IPv6.
        if error.kind() == io::ErrorKind::AddrInUse {
            tracing::warn!(port, %error, "listening for peers on IPv4 only");
        }
        Ok(listener)
    })
}

fn bind(addr: SocketAddr) -> io::Result<TcpListener> {
    let socket = match addr {
        SocketAddr::V4(_) => tokio::net::TcpSocket::new_v4()?,
        SocketAddr::V6(_) => tokio::net::TcpSocket::new_v6()?,
    };
    if addr.is_ipv6() && addr.ip().is_unspecified() {
        SockRef::from(&socket).set_only_v6(false)?;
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
