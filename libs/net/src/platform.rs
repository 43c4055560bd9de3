//! What differs between the sockets of Linux and those of macOS.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::time::Duration;

use socket2::{Socket, TcpKeepalive};

const IS_LINUX: bool = cfg!(target_os = "linux");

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

/// Binds a TCP socket that will listen. With `reuse`, the port may still have connections of an earlier server.
///
/// # Errors
/// The system's own, also if another server listens there.
pub fn bind(socket: &Socket, address: SocketAddr, reuse: bool) -> io::Result<()> {
    if reuse && !IS_LINUX {
        return bind_unless_served(socket, address);
    }
    socket.set_reuse_address(reuse)?;
    socket.bind(&address.into())
}

/// On macOS, `SO_REUSEADDR` also lets a server at localhost take the clients of one that listens on all interfaces.
fn bind_unless_served(socket: &Socket, address: SocketAddr) -> io::Result<()> {
    let ip: IpAddr = match address.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    let connect =
        || TcpStream::connect_timeout(&(ip, address.port()).into(), LOCAL_CONNECT_TIMEOUT);
    match socket.bind(&address.into()) {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse && connect().is_err() => {
            socket.set_reuse_address(true)?;
            socket.bind(&address.into())
        }
        done => done,
    }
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
