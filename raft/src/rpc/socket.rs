//! Sockets between nodes. All of them are created here: [`Sockets`] is the interface, implemented by the
//! system's TCP and by a simulated network.

use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::pin::Pin;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, Join, join};
use tokio::net::{TcpListener, TcpStream};

use super::names::resolve;

/// The time after which the next address of a host is tried beside one that has not answered (RFC 8305).
const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(250);

/// Maximum number of connections that wait to be accepted.
const BACKLOG: u32 = 128;

/// The boxed future that a method of a trait object returns.
pub type Pending<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Creates connections between nodes, through the operating system or a simulated network. Addresses are
/// `HOST:PORT`.
pub trait Sockets: fmt::Debug + Send + Sync {
    /// Listens on `addr`.
    fn listen<'a>(&'a self, addr: &'a str) -> Pending<'a, io::Result<Box<dyn Listener>>>;

    /// Connects to `addr`. Has no timeout.
    fn connect<'a>(&'a self, addr: &'a str) -> Pending<'a, io::Result<Connection>>;

    /// Connects to `addr`, and fails with `TimedOut` if a step takes longer than `timeout`. By default all of
    /// [`Self::connect`] is one step. Sockets that resolve host names give that its own time, as [`connect`] does.
    fn connect_within<'a>(
        &'a self,
        addr: &'a str,
        timeout: Duration,
    ) -> Pending<'a, io::Result<Connection>> {
        Box::pin(within(timeout, self.connect(addr)))
    }
}

/// Accepts the connections that other nodes open.
pub trait Listener: Send + Sync {
    /// Accepts the next connection, and returns it with the address of its peer. Cancel safe.
    fn accept(&self) -> Pending<'_, io::Result<(Connection, SocketAddr)>>;

    /// Returns the address that it listens on.
    ///
    /// # Errors
    /// The errors of the system.
    fn local_addr(&self) -> io::Result<SocketAddr>;
}

/// A connection, whose halves may be used by different tasks. [`tokio::io::join`] creates it from them.
pub type Connection = Join<Reader, Writer>;

/// The half of a [`Connection`] for reading.
pub type Reader = Box<dyn AsyncRead + Send + Sync + Unpin>;

/// The half of a [`Connection`] for writing. Dropping it tells the peer that no more data follows.
pub type Writer = Box<dyn AsyncWrite + Send + Sync + Unpin>;

/// The operating system's TCP.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Tcp;

impl Sockets for Tcp {
    fn listen<'a>(&'a self, addr: &'a str) -> Pending<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let listener = listen(addr).await?;
            Ok(Box::new(listener) as Box<dyn Listener>)
        })
    }

    fn connect<'a>(&'a self, addr: &'a str) -> Pending<'a, io::Result<Connection>> {
        self.connect_within(addr, Duration::MAX)
    }

    fn connect_within<'a>(
        &'a self,
        addr: &'a str,
        timeout: Duration,
    ) -> Pending<'a, io::Result<Connection>> {
        Box::pin(async move { Ok(halves(connect(addr, timeout).await?)) })
    }
}

impl Listener for TcpListener {
    fn accept(&self) -> Pending<'_, io::Result<(Connection, SocketAddr)>> {
        Box::pin(async move {
            let (stream, from) = self.accept().await?;
            // A connection that has already ended may return an error here; its reader will notice that.
            let _ = stream.set_nodelay(true);
            // A socket for both IP versions has IPv4 addresses in the form of IPv6.
            Ok((
                halves(stream),
                (from.ip().to_canonical(), from.port()).into(),
            ))
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.local_addr()
    }
}

/// Listens on the port of `addr`. It listens on the host alone if the host is an address of this machine that
/// others can reach, or if it was given as an address of this machine only (a loopback address, `localhost`).
///
/// Otherwise it listens on all interfaces, for IPv4 and IPv6, and logs the reason: behind a NAT the address belongs to another
/// machine; a name may be known to other machines only; and the hosts file of Debian maps the machine's own
/// name to 127.0.1.1, where no other machine reaches this node.
///
/// # Errors
/// The errors of the system, in particular `AddrInUse`; `InvalidInput` if `addr` is not `HOST:PORT`.
pub async fn listen(addr: &str) -> io::Result<TcpListener> {
    let (host, port) = split(addr)?;
    let found = resolve(addr).await.unwrap_or_default();
    let stays_here = is_meant_for_this_machine(host);
    let candidates = found
        .iter()
        .filter(|found| stays_here || !found.ip().is_loopback());
    for candidate in candidates {
        match bind(*candidate) {
            Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => {}
            other => return other,
        }
    }
    let reason = match found.first() {
        None => "it does not resolve here".to_owned(),
        Some(found) if found.ip().is_loopback() => format!(
            "it resolves to {}, which other machines cannot reach; map it to a network address in \
             /etc/hosts",
            found.ip()
        ),
        Some(found) => format!("{} is not an address of this machine", found.ip()),
    };
    tracing::warn!(
        peer_addr = addr,
        reason,
        "listening for peers on all interfaces"
    );
    bind((Ipv6Addr::UNSPECIFIED, port).into()).or_else(|error| {
        let listener = bind((Ipv4Addr::UNSPECIFIED, port).into())?;
        // Any other error means that this machine has no IPv6.
        if error.kind() == io::ErrorKind::AddrInUse {
            tracing::warn!(port, %error, "listening for peers on IPv4 only");
        }
        Ok(listener)
    })
}

/// Returns true if `host`, as it was given, names this machine only to itself.
fn is_meant_for_this_machine(host: &str) -> bool {
    let host = host.trim_matches(['[', ']']);
    if host.parse::<IpAddr>().is_ok() {
        // An address of another machine cannot be bound.
        return true;
    }
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    host == "localhost" || host.ends_with(".localhost") || host == "ip6-localhost"
}

fn bind(addr: SocketAddr) -> io::Result<TcpListener> {
    let socket = match addr {
        SocketAddr::V4(_) => tokio::net::TcpSocket::new_v4()?,
        SocketAddr::V6(_) => tokio::net::TcpSocket::new_v6()?,
    };
    if addr.is_ipv6() && addr.ip().is_unspecified() {
        SockRef::from(&socket).set_only_v6(false)?;
    }
    socket.set_reuseaddr(true)?;
    socket.bind(addr)?;
    socket.listen(BACKLOG)
}

/// Connects to `HOST:PORT`, with the options of a connection between nodes. The name has the time that [`resolve`] gives
/// it, and then each of its addresses has `timeout`.
///
/// # Errors
/// Those of [`resolve`]; the errors of the system; `TimedOut`.
pub async fn connect(addr: &str, timeout: Duration) -> io::Result<TcpStream> {
    let stream = connect_any(resolve(addr).await?, timeout).await?;
    // Small messages must not be delayed.
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Returns the first connection to one of `addresses`. Of several errors it returns a refusal, which tells that a process
/// has ended.
async fn connect_any(addresses: Vec<SocketAddr>, timeout: Duration) -> io::Result<TcpStream> {
    let mut error = io::Error::from(io::ErrorKind::NotFound);
    let mut addresses = addresses.into_iter();
    let mut attempts = FuturesUnordered::new();
    loop {
        if let Some(address) = addresses.next() {
            attempts.push(within(timeout, TcpStream::connect(address)));
        }
        tokio::select! {
            ended = attempts.next() => match ended {
                Some(Ok(stream)) => return Ok(stream),
                Some(Err(_)) if error.kind() == io::ErrorKind::ConnectionRefused => {}
                Some(Err(failure)) => error = failure,
                None => return Err(error),
            },
            () = tokio::time::sleep(NEXT_ADDRESS_DELAY), if addresses.len() > 0 => {}
        }
    }
}

async fn within<T>(timeout: Duration, step: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    tokio::time::timeout(timeout, step)
        .await
        .unwrap_or_else(|_| {
            let text = format!("no connection within {timeout:?}");
            Err(io::Error::new(io::ErrorKind::TimedOut, text))
        })
}

fn halves(stream: TcpStream) -> Connection {
    let (reader, writer) = stream.into_split();
    join::<Reader, Writer>(Box::new(reader), Box::new(writer))
}

/// Splits `HOST:PORT` into host and port. An IPv6 host keeps its brackets.
///
/// # Errors
/// `InvalidInput` if `addr` is not `HOST:PORT`.
pub(crate) fn split(addr: &str) -> io::Result<(&str, u16)> {
    let parts = addr
        .rsplit_once(':')
        .and_then(|(host, port)| Some((host, port.parse().ok()?)));
    parts.ok_or_else(|| {
        let text = format!("invalid address {addr:?}: expected HOST:PORT");
        io::Error::new(io::ErrorKind::InvalidInput, text)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_foreign_address_is_listened_to_on_all_interfaces() {
        // An address from a network that is reserved for documentation.
        let listener = listen("192.0.2.1:0").await.unwrap();
        let bound = listener.local_addr().unwrap();
        assert!(bound.ip().is_unspecified(), "{bound}");
        let has_ipv6 = std::net::TcpListener::bind("[::1]:0").is_ok();
        for host in ["127.0.0.1"].into_iter().chain(has_ipv6.then_some("[::1]")) {
            let addr = format!("{host}:{}", bound.port());
            let stream = connect(&addr, Duration::from_secs(10)).await.unwrap();
            let (_, from) = Listener::accept(&listener).await.unwrap();
            assert_eq!(from, stream.local_addr().unwrap());
        }
    }

    #[tokio::test]
    async fn an_address_that_does_not_answer_leaves_the_next_one_its_time() {
        // A listener whose queue is full drops further requests, as a firewall does.
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let full = socket.listen(0).unwrap();
        let silent = full.local_addr().unwrap();
        let _queued = TcpStream::connect(silent).await.unwrap();
        let listener = listen("127.0.0.1:0").await.unwrap();
        let open = listener.local_addr().unwrap();
        let stream = connect_any(vec![silent, silent, open], Duration::MAX).await;
        assert_eq!(stream.unwrap().peer_addr().unwrap(), open);
        let error = connect_any(vec![silent], Duration::from_millis(50)).await;
        assert_eq!(error.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test]
    async fn an_own_address_is_listened_to_alone_and_only_once() {
        let listener = listen("127.0.0.1:0").await.unwrap();
        let bound = listener.local_addr().unwrap();
        assert!(bound.ip().is_loopback(), "{bound}");
        let error = listen(&bound.to_string()).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
    }

    #[test]
    fn only_loopback_and_localhost_are_for_this_machine_alone() {
        for host in [
            "127.0.0.1",
            "[::1]",
            "localhost",
            "LocalHost.",
            "a.localhost",
        ] {
            assert!(is_meant_for_this_machine(host), "{host}");
        }
        for host in ["alpha", "localhost.example", "alpha.localdomain"] {
            assert!(!is_meant_for_this_machine(host), "{host}");
        }
    }

    #[tokio::test]
    async fn what_is_no_address_is_refused() {
        for addr in ["", "host", "host:", "host:99999", "host:x"] {
            let error = listen(addr).await.unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidInput, "{addr}");
        }
    }
}
