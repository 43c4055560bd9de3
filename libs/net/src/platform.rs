//! What differs between the sockets of Linux and those of macOS and Windows.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::time::Duration;

use socket2::{Socket, TcpKeepalive};

#[cfg(unix)]
pub use self::unix::*;
#[cfg(windows)]
pub use self::windows::*;

const IS_LINUX: bool = cfg!(target_os = "linux");
const IS_WINDOWS: bool = cfg!(windows);

/// The file in which this system looks host names up.
pub const HOSTS_FILE: &str = match IS_WINDOWS {
    true => r"C:\Windows\System32\drivers\etc\hosts",
    false => "/etc/hosts",
};

/// Maximum length of a unix socket's path in bytes, without its terminator.
pub const UNIX_PATH_LEN_MAX: usize = if IS_LINUX {
    LINUX_PATH_LEN_MAX
} else {
    MACOS_PATH_LEN_MAX
};
const LINUX_PATH_LEN_MAX: usize = 107;
const MACOS_PATH_LEN_MAX: usize = 103;

/// The most keep-alive probes that Linux allows.
const PROBE_COUNT_MAX: u32 = 127;

/// Time in which a server on this machine accepts a connection.
const LOCAL_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The time after which silence at a loopback address counts as a refusal on Windows, which reports one only after two seconds.
const LOOPBACK_REFUSAL_DELAY: Duration = Duration::from_millis(500);

/// The same for the look at a port before it is bound, which each start of a server waits for.
const LOOK_TIMEOUT: Duration = Duration::from_millis(100);

/// Connects to one address.
///
/// # Errors
/// The system's own.
pub async fn connect(address: SocketAddr) -> io::Result<tokio::net::TcpStream> {
    match IS_WINDOWS && address.ip().is_loopback() {
        true => connect_or_take_for_refused(address).await,
        false => tokio::net::TcpStream::connect(address).await,
    }
}

async fn connect_or_take_for_refused(address: SocketAddr) -> io::Result<tokio::net::TcpStream> {
    let connecting = tokio::net::TcpStream::connect(address);
    let connected = tokio::time::timeout(LOOPBACK_REFUSAL_DELAY, connecting).await;
    connected.unwrap_or_else(|_| Err(io::ErrorKind::ConnectionRefused.into()))
}

/// Binds a TCP socket that will listen. With `reuse`, the port may still have connections of an earlier server.
///
/// # Errors
/// The system's own, also if another server listens there.
pub fn bind(socket: &Socket, address: SocketAddr, reuse: bool) -> io::Result<()> {
    if IS_WINDOWS {
        return bind_after_look(socket, address);
    }
    if reuse && !IS_LINUX {
        return bind_unless_served(socket, address);
    }
    socket.set_reuse_address(reuse)?;
    socket.bind(&address.into())
}

/// On macOS, `SO_REUSEADDR` also lets a server at localhost take the clients of one that listens on all interfaces.
fn bind_unless_served(socket: &Socket, address: SocketAddr) -> io::Result<()> {
    let is_free = || !is_served(address, LOCAL_CONNECT_TIMEOUT);
    match socket.bind(&address.into()) {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse && is_free() => {
            socket.set_reuse_address(true)?;
            socket.bind(&address.into())
        }
        done => done,
    }
}

/// Windows lets a server at localhost take those clients without any option, and with `SO_REUSEADDR` any port. Old connections
/// are never in the way there.
fn bind_after_look(socket: &Socket, address: SocketAddr) -> io::Result<()> {
    let has_both_versions = address.ip() == Ipv6Addr::UNSPECIFIED && !socket.only_v6()?;
    let also = has_both_versions.then(|| (Ipv4Addr::UNSPECIFIED, address.port()).into());
    let mut addresses = [address].into_iter().chain(also);
    if address.port() != 0 && addresses.any(|it| is_served(it, LOOK_TIMEOUT)) {
        return Err(io::ErrorKind::AddrInUse.into());
    }
    socket.bind(&address.into())
}

/// Returns true if a server accepts the clients on this machine that a socket at `address` would get.
fn is_served(address: SocketAddr, timeout: Duration) -> bool {
    let ip: IpAddr = match address.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    TcpStream::connect_timeout(&(ip, address.port()).into(), timeout).is_ok()
}

/// Lets the system close a connection whose peer has been silent for `limit`. It probes after `idle`, at each `interval`.
///
/// Only Linux applies the limit while sent bytes are unconfirmed. The connection works without these options, too.
pub fn close_when_silent(socket: &Socket, idle: Duration, interval: Duration, limit: Duration) {
    let count = limit.saturating_sub(idle).div_duration_f64(interval).ceil() as u32;
    let probes = TcpKeepalive::new()
        .with_time(idle)
        .with_interval(interval)
        .with_retries(count.clamp(1, PROBE_COUNT_MAX));
    let _ = socket.set_tcp_keepalive(&probes);
    close_when_unconfirmed(socket, limit);
}

/// Lets Linux close a connection whose bytes stay unconfirmed for `limit`. Other systems keep their own, longer limit.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables))]
pub fn close_when_unconfirmed(socket: &Socket, limit: Duration) {
    #[cfg(target_os = "linux")]
    let _ = socket.set_tcp_user_timeout(Some(limit));
}

/// Lets Linux send the bytes written from now on together with the end of the stream. Otherwise the end comes a moment later.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables))]
pub fn hold_back(socket: &Socket) {
    #[cfg(target_os = "linux")]
    let _ = socket.set_tcp_cork(true);
}

#[cfg(unix)]
mod unix {
    use std::io;
    use std::path::Path;

    pub use tokio::net::{UnixListener, UnixStream};

    /// The reason why this system has no unix sockets, if it has none.
    pub const NO_UNIX_SOCKETS: Option<&str> = None;

    /// Connects to a unix socket.
    ///
    /// # Errors
    /// The system's own.
    pub async fn connect_unix(path: impl AsRef<Path>) -> io::Result<UnixStream> {
        UnixStream::connect(path).await
    }
}

#[cfg(windows)]
#[expect(missing_docs)]
mod windows {
    use std::io;
    use std::path::Path;

    /// No unix socket is ever opened. These types have the same methods.
    pub use tokio::net::{TcpListener as UnixListener, TcpStream as UnixStream};

    const REASON: &str = "Pyro has no Unix sockets on Windows; use a host and a port";

    pub const NO_UNIX_SOCKETS: Option<&str> = Some(REASON);

    pub async fn connect_unix(_: impl AsRef<Path>) -> io::Result<UnixStream> {
        Err(io::Error::new(io::ErrorKind::Unsupported, REASON))
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use socket2::{Domain, Type};

    use super::*;

    fn socket() -> Socket {
        Socket::new(Domain::IPV4, Type::STREAM, None).unwrap()
    }

    #[test]
    fn a_port_with_a_server_is_never_shared() {
        for (theirs, ours) in [("0.0.0.0", [127, 0, 0, 1]), ("127.0.0.1", [0; 4])] {
            let server = TcpListener::bind((theirs, 0)).unwrap();
            let (second, port) = (socket(), server.local_addr().unwrap().port());
            let error = bind_unless_served(&second, (ours, port).into()).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
            // With it, macOS would have bound the socket.
            assert!(!second.reuse_address().unwrap());
        }
    }

    #[test]
    fn a_look_finds_a_server_that_the_system_would_not_protect() {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = server.local_addr().unwrap().port();
        let error = bind_after_look(&socket(), ([0; 4], port).into()).unwrap_err();
        // Linux itself would refuse with a number.
        assert_eq!(
            (error.kind(), error.raw_os_error()),
            (io::ErrorKind::AddrInUse, None)
        );
        bind_after_look(&socket(), ([127, 0, 0, 2], port).into()).unwrap();
    }

    #[tokio::test]
    async fn silence_at_loopback_can_count_as_a_refusal() {
        // Linux drops what a full queue of connections cannot take.
        let server = socket();
        bind(&server, ([127, 0, 0, 1], 0).into(), false).unwrap();
        server.listen(0).unwrap();
        let address = server.local_addr().unwrap().as_socket().unwrap();
        let _queued = TcpStream::connect(address).unwrap();
        let error = connect_or_take_for_refused(address).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
    }

    #[test]
    fn a_port_with_only_old_connections_is_reused() {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = server.local_addr().unwrap();
        let _client = TcpStream::connect(address).unwrap();
        let _served = server.accept().unwrap();
        drop(server);
        assert!(bind(&socket(), address, false).is_err());
        bind_unless_served(&socket(), address).unwrap();
    }

    #[test]
    fn the_probes_alone_close_a_silent_connection_in_time() {
        let seconds = Duration::from_secs;
        for (idle, interval, limit, count) in [(3, 3, 12, 3), (1, 1, 1, 1), (1800, 1, 3600, 127)] {
            let socket = socket();
            close_when_silent(&socket, seconds(idle), seconds(interval), seconds(limit));
            assert!(socket.keepalive().unwrap());
            assert_eq!(socket.tcp_keepalive_time().unwrap(), seconds(idle));
            assert_eq!(socket.tcp_keepalive_retries().unwrap(), count);
            #[cfg(target_os = "linux")]
            assert_eq!(socket.tcp_user_timeout().unwrap(), Some(seconds(limit)));
        }
    }
}
