//! A byte stream to a server, over TCP with or without TLS, or a unix socket.

use std::io;
use std::mem::MaybeUninit;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use hearth_net::platform::{UnixStream, connect_unix};
use hearth_tls::ClientStream;
use socket2::SockRef;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::address::Address;
use super::config::{ConnectOptions, IpVersion};
use super::hosts::{Unresolved, resolve_host};
use super::tls_fault::TlsFault;

#[derive(Debug)]
pub(crate) enum Stream {
    Tcp(TcpStream),
    Tls(Box<ClientStream>),
    Unix(UnixStream),
}

impl Stream {
    /// Connects to `address`, which has resolved to `found`. A failure of TLS is a [`TlsFault`], here and in [`Self::read`].
    pub(crate) async fn connect(
        address: &Address,
        found: Vec<SocketAddr>,
        options: &ConnectOptions,
    ) -> io::Result<Self> {
        let host = match address {
            Address::Unix(path) => return Ok(Self::Unix(connect_unix(path).await?)),
            Address::Tcp { host, .. } => host.as_str(),
        };
        let stream = hearth_net::connect(found, Duration::MAX).await?;
        notice_death(&stream, options.timeout);
        let Some(config) = &options.tls else {
            return Ok(Self::Tcp(stream));
        };
        let host = if host.is_empty() { "localhost" } else { host };
        let secured = ClientStream::connect(stream, host, config.clone()).await;
        Ok(Self::Tls(Box::new(
            secured.map_err(TlsFault::explain_handshake)?,
        )))
    }

    /// Appends received bytes to `input`, at most its spare capacity, and returns their number. 0 means that
    /// the peer has closed.
    pub(crate) async fn read(&mut self, input: &mut Vec<u8>) -> io::Result<usize> {
        match self {
            Self::Tcp(stream) => stream.read_buf(input).await,
            Self::Tls(stream) => stream.read_buf(input).await.map_err(TlsFault::explain),
            Self::Unix(stream) => stream.read_buf(input).await,
        }
    }

    /// Returns true if the peer has closed or has sent unexpected bytes. It asks the operating system, because
    /// the reactor's readiness may be out of date if this thread had to wait.
    pub(crate) fn has_ended(&self) -> bool {
        let socket = match self {
            Self::Tcp(stream) => SockRef::from(stream),
            Self::Tls(stream) => SockRef::from(stream.tcp()),
            Self::Unix(stream) => SockRef::from(stream),
        };
        let peeked = socket.peek(&mut [MaybeUninit::uninit()]);
        !matches!(peeked, Err(error) if error.kind() == io::ErrorKind::WouldBlock)
    }

    pub(crate) async fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Self::Tcp(stream) => stream.write_all(bytes).await,
            Self::Tls(stream) => {
                stream.write_all(bytes).await?;
                stream.flush().await
            }
            Self::Unix(stream) => stream.write_all(bytes).await,
        }
    }
}

/// Lets the system close a connection whose packets vanish, also during a call that has no time limit.
fn notice_death(stream: &TcpStream, timeout: Option<Duration>) {
    let (second, socket) = (Duration::from_secs(1), SockRef::from(stream));
    let timeout = timeout
        .unwrap_or(30 * second)
        .clamp(2 * second, 3600 * second);
    hearth_net::platform::close_when_silent(&socket, timeout / 2, second, timeout);
}

/// Returns the IP addresses of `address`, those of the preferred IP version first; none for a unix socket. An empty host
/// means this machine, as in Python's `connect(('', port))`.
///
/// # Errors
/// The error of the resolver, or [`Unresolved`] after the timeout of `options`.
pub(crate) async fn addresses(
    address: &Address,
    options: &ConnectOptions,
) -> io::Result<Vec<SocketAddr>> {
    let Address::Tcp { host, port } = address else {
        return Ok(Vec::new());
    };
    if let Some(address) = options.socket_addr {
        return Ok(vec![address]);
    }
    if host.is_empty() {
        return Ok(vec![(Ipv4Addr::UNSPECIFIED, *port).into()]);
    }
    let timeout = options.timeout.unwrap_or(Duration::MAX);
    let found = tokio::time::timeout(timeout, resolve_host(host, *port)).await;
    let mut addresses =
        found.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, Unresolved(timeout)))??;
    match options.ip_version {
        IpVersion::System => {}
        IpVersion::V4 => addresses.sort_by_key(SocketAddr::is_ipv6),
        IpVersion::V6 => addresses.sort_by_key(SocketAddr::is_ipv4),
    }
    Ok(addresses)
}
