//! Sockets between nodes. All of them are created here: [`Sockets`] is the interface, implemented by the
//! system's TCP and by a simulated network.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::LazyLock;
use std::time::Duration;

use hearth_net::{Listeners, Policy, Resolver, split, within};
use tokio::io::{AsyncRead, AsyncWrite, Join, join};
use tokio::net::{TcpListener, TcpStream};

/// The longest time that a call waits for a name. With three DNS servers of which two are down, an answer takes ten
/// seconds for each search domain.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(60);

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
pub struct Tcp;

impl Sockets for Tcp {
    fn listen<'a>(&'a self, addr: &'a str) -> Pending<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let listener = listen_at_each(addr).await?;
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

impl Listener for Listeners {
    fn accept(&self) -> Pending<'_, io::Result<(Connection, SocketAddr)>> {
        Box::pin(async move {
            let (stream, from) = self.accept().await?;
            Ok((halves(stream), from))
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.first.local_addr()
    }
}

/// Returns the addresses of `HOST:PORT`, at least one. Logs a name that is slow to resolve.
///
/// # Errors
/// `InvalidInput` if `addr` is not `HOST:PORT`; otherwise the resolver's reason, or `TimedOut` after a minute.
pub async fn resolve(addr: &str) -> io::Result<Vec<SocketAddr>> {
    static RESOLVER: LazyLock<Resolver> = LazyLock::new(|| {
        Resolver::new(Policy {
            logs_slow_names: true,
            ..Policy::default()
        })
    });
    let (host, port) = split(addr)?;
    match tokio::time::timeout(RESOLVE_TIMEOUT, RESOLVER.resolve(host, port)).await {
        Ok(found) => found.map_err(|it| io::Error::other(format!("cannot resolve {host}: {it}"))),
        Err(_) => Err(io::Error::new(
            io::ErrorKind::TimedOut,
            format!("the name {host} was not resolved within {RESOLVE_TIMEOUT:?}"),
        )),
    }
}

/// Listens at the first address of `HOST:PORT` that belongs to this machine, or else on all interfaces.
///
/// # Errors
/// The errors of the system, in particular `AddrInUse`; `InvalidInput` if `addr` is not `HOST:PORT`.
pub async fn listen(addr: &str) -> io::Result<TcpListener> {
    Ok(listen_at_each(addr).await?.first)
}

async fn listen_at_each(addr: &str) -> io::Result<Listeners> {
    Listeners::bind(addr, &resolve(addr).await.unwrap_or_default())
}

/// Connects to `HOST:PORT`, with the options of a connection between nodes. The name has the time that [`resolve`] gives
/// it, and then each of its addresses has `timeout`.
///
/// Closing the connection resets it, also when the process is killed. Otherwise the system would go on sending the rest for
/// minutes, and a proposal could reach the leader long after its caller was told of the failure.
///
/// # Errors
/// Those of [`resolve`]; the errors of the system; `TimedOut`.
pub async fn connect(addr: &str, timeout: Duration) -> io::Result<TcpStream> {
    let stream = hearth_net::connect(resolve(addr).await?, timeout).await?;
    stream.set_zero_linger()?;
    Ok(stream)
}

fn halves(stream: TcpStream) -> Connection {
    let (reader, writer) = stream.into_split();
    join::<Reader, Writer>(Box::new(reader), Box::new(writer))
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
            let stream = connect(&addr, hearth_test_support::PATIENCE).await.unwrap();
            let (_, from) = Listener::accept(&listener).await.unwrap();
            assert_eq!(from, stream.local_addr().unwrap());
        }
    }

    #[tokio::test]
    async fn closing_a_connection_resets_it() {
        let listener = listen("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap().to_string();
        let stream = connect(&addr, hearth_test_support::PATIENCE).await.unwrap();
        let (mut accepted, _) = listener.accept().await.unwrap();
        drop(stream);
        let read = tokio::io::AsyncReadExt::read_u8(&mut accepted).await;
        assert_eq!(read.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
    }

    #[tokio::test]
    async fn an_own_address_is_listened_to_alone_and_only_once() {
        let listener = listen("127.0.0.1:0").await.unwrap();
        let bound = listener.local_addr().unwrap();
        assert!(bound.ip().is_loopback(), "{bound}");
        let error = listen(&bound.to_string()).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
    }
}
