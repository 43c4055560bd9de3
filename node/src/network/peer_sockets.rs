//! Connections between nodes, below Raft's own handshake, proofs and signatures.
//!
//! With TLS, both sides present a certificate, and the one that connects checks that it names the host in the peer's address. While
//! a cluster moves to TLS, its nodes accept either kind of connection, and use TLS with those peers that speak it.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use hearth_net::{Listeners, host_of};
use hearth_raft::{Connection, Listener, Pending, Reader, Sockets, Tcp, Writer, connect};
use hearth_tls::rustls::{AlertDescription, Error as TlsError};
use hearth_tls::{ClientStream, Mode, Refusal};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf, join, split};

use crate::credentials::tls::Tls;
use crate::network::listen::{Bound, LOCALHOST};
use crate::network::peer_networks::PeerNetworks;

/// Interval at which connections without TLS are logged.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The addresses at which a node listens for peers if its peer address is none of this machine's.
#[derive(Debug, Default)]
pub(crate) struct PeerPort {
    /// The addresses at which it serves clients.
    client_ips: Vec<IpAddr>,
    networks: Arc<PeerNetworks>,
}

impl PeerPort {
    pub(crate) fn beside(bound: &Bound) -> Self {
        Self {
            client_ips: bound.ips.clone(),
            networks: Arc::clone(&bound.networks),
        }
    }

    async fn bind(&self, addr: &str) -> io::Result<Listeners> {
        let found = hearth_raft::resolve(addr).await.unwrap_or_default();
        if let Some(listeners) = Listeners::bind_own(addr, &found)? {
            return Ok(listeners);
        }
        let mut ips = self.client_ips.clone();
        if !ips.iter().any(IpAddr::is_unspecified) {
            ips.extend(self.networks.addresses().await);
            // Other nodes of this machine come by the name, and a tunnel by localhost.
            ips.extend(found.iter().map(SocketAddr::ip).filter(IpAddr::is_loopback));
            ips.extend(LOCALHOST);
            ips.sort_unstable();
            ips.dedup();
        }
        tracing::info!(
            peer_addr = addr,
            addresses = ?ips,
            "listening for peers at other addresses, because the peer address is none of this machine's"
        );
        Listeners::bind_each(&ips, hearth_net::split(addr)?.1)
    }
}

/// Sockets without TLS.
#[derive(Debug)]
pub(crate) struct PlainSockets(pub(crate) PeerPort);

impl Sockets for PlainSockets {
    fn listen<'a>(&'a self, addr: &'a str) -> Pending<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move { Ok(Box::new(self.0.bind(addr).await?) as Box<dyn Listener>) })
    }

    fn connect<'a>(&'a self, addr: &'a str) -> Pending<'a, io::Result<Connection>> {
        Tcp.connect(addr)
    }

    fn connect_within<'a>(
        &'a self,
        addr: &'a str,
        timeout: Duration,
    ) -> Pending<'a, io::Result<Connection>> {
        Tcp.connect_within(addr, timeout)
    }
}

/// Sockets with TLS.
#[derive(Debug)]
pub(crate) struct TlsSockets {
    port: PeerPort,
    tls: Tls,
    /// The time of the last log line about a connection without TLS.
    logged: Mutex<Option<Instant>>,
}

impl TlsSockets {
    pub(crate) fn new(port: PeerPort, tls: Tls) -> Self {
        Self {
            port,
            tls: tls.for_peers(),
            logged: Mutex::default(),
        }
    }

    /// Connects to `addr`. Each address of its host has `timeout`, and so has the handshake of TLS.
    async fn open(&self, addr: &str, timeout: Duration) -> io::Result<Connection> {
        let host = host_of(addr);
        let config = self.tls.client().ok_or(io::ErrorKind::Unsupported)?;
        let secured = ClientStream::connect(connect(addr, timeout).await?, host, config);
        let Ok(secured) = tokio::time::timeout(timeout, secured).await else {
            let text = format!("no TLS handshake within {timeout:?}");
            return Err(io::Error::new(io::ErrorKind::TimedOut, text));
        };
        match secured.map_err(Refusal::unwrapped) {
            Ok(stream) => Ok(halves(stream)),
            Err(error) if self.tls.mode() == Mode::Optional => {
                self.log(addr, &error);
                Ok(halves(connect(addr, timeout).await?))
            }
            Err(error) => Err(error),
        }
    }

    fn log(&self, addr: &str, error: &io::Error) {
        let mut logged = self.logged.lock();
        if logged.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            *logged = Some(Instant::now());
            tracing::warn!(addr, %error, "no TLS with this peer, connecting without");
        }
    }
}

impl Sockets for TlsSockets {
    fn listen<'a>(&'a self, addr: &'a str) -> Pending<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let listener = self.port.bind(addr).await?;
            let tls = self.tls.clone();
            Ok(Box::new(TlsListener { listener, tls }) as Box<dyn Listener>)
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
        Box::pin(self.open(addr, timeout))
    }
}

struct TlsListener {
    listener: Listeners,
    tls: Tls,
}

impl Listener for TlsListener {
    fn accept(&self) -> Pending<'_, io::Result<(Connection, SocketAddr)>> {
        Box::pin(async move {
            let (stream, from) = self.listener.accept().await?;
            Ok((halves(self.tls.accept(stream)), from))
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.first.local_addr()
    }
}

fn halves(stream: impl AsyncRead + AsyncWrite + Send + Sync + Unpin + 'static) -> Connection {
    let (reader, writer) = split(stream);
    join::<Reader, Writer>(Box::new(Explained(reader)), Box::new(writer))
}

/// A reader whose errors explain a peer's refusal of this node's certificate. In TLS 1.3 that arrives after the handshake.
struct Explained<R>(R);

impl<R: AsyncRead + Unpin> AsyncRead for Explained<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf).map_err(explain)
    }
}

/// Adds the usual causes to the alerts that a certificate outside of its time leads to.
fn explain(error: io::Error) -> io::Error {
    match error.get_ref().and_then(|source| source.downcast_ref()) {
        Some(TlsError::AlertReceived(
            alert @ (AlertDescription::CertificateUnknown | AlertDescription::CertificateExpired),
        )) => {
            let text = format!(
                "it refuses this node's certificate ({alert:?}); check its clock and the dates of the certificates, \
                 or see its log"
            );
            io::Error::new(error.kind(), text)
        }
        _ => error,
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use hearth_tls::Mode;
    use rcgen::{CertificateParams, KeyPair};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::credentials::tls::TlsFiles;

    /// A man in the middle: forwards one connection to `addr`, with the bytes of the client changed by `change`, and
    /// returns what the client sent.
    async fn forward(
        listener: TcpListener,
        addr: String,
        change: impl Fn(usize, &mut [u8]) + Send + 'static,
    ) -> Vec<u8> {
        let (client, _) = listener.accept().await.unwrap();
        let server = TcpStream::connect(addr).await.unwrap();
        let (mut from_client, mut to_client) = client.into_split();
        let (mut from_server, mut to_server) = server.into_split();
        let back =
            tokio::spawn(async move { tokio::io::copy(&mut from_server, &mut to_client).await });
        let mut recorded = Vec::new();
        let mut bytes = [0; 4096];
        while let Ok(len @ 1..) = from_client.read(&mut bytes).await {
            let sent = &mut bytes[..len];
            change(recorded.len(), sent);
            recorded.extend_from_slice(sent);
            if to_server.write_all(sent).await.is_err() {
                break;
            }
        }
        drop(to_server);
        let _ = back.await;
        recorded
    }

    fn sockets(folder: &tempfile::TempDir) -> TlsSockets {
        let key = KeyPair::generate().unwrap();
        let certificate = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        let certificate = certificate.self_signed(&key).unwrap();
        let file: PathBuf = folder.path().join("node.pem");
        std::fs::write(&file, certificate.pem() + &key.serialize_pem()).unwrap();
        let files = TlsFiles {
            certificate: file.clone(),
            key: None,
            password: None,
            authorities: Some(file),
        };
        TlsSockets::new(
            PeerPort::default(),
            Tls::read(files, Mode::Required).unwrap(),
        )
    }

    /// Returns what a server reads from one connection, until it ends or fails.
    async fn read_one(listener: Arc<dyn Listener>) -> io::Result<Vec<u8>> {
        let (mut stream, _) = listener.accept().await?;
        let mut read = Vec::new();
        stream.read_to_end(&mut read).await?;
        Ok(read)
    }

    #[tokio::test]
    async fn whoever_meddles_with_tls_between_nodes_is_noticed() {
        let folder = tempfile::tempdir().unwrap();
        let sockets = sockets(&folder);
        let listener: Arc<dyn Listener> = sockets.listen("127.0.0.1:0").await.unwrap().into();
        let addr = listener.local_addr().unwrap().to_string();
        let text = vec![b'x'; 10_000];
        let mut recorded = Vec::new();
        for place in [usize::MAX, 3, 300, 5000] {
            let middle = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let middle_addr = middle.local_addr().unwrap().to_string();
            let reading = tokio::spawn(read_one(Arc::clone(&listener)));
            let forwarding = tokio::spawn(forward(middle, addr.clone(), move |at, bytes| {
                if let Some(byte) = place.checked_sub(at).and_then(|at| bytes.get_mut(at)) {
                    *byte ^= 1;
                }
            }));
            let sent = async {
                let mut stream = Sockets::connect(&sockets, &middle_addr).await?;
                stream.write_all(&text).await?;
                stream.shutdown().await
            };
            let sent = sent.await;
            let all = forwarding.await.unwrap();
            let read = reading.await.unwrap();
            if place == usize::MAX {
                assert_eq!(read.unwrap(), text);
                sent.unwrap();
                recorded = all;
            } else {
                assert!(read.is_err(), "byte {place} was changed");
            }
        }
        // The whole of a good connection, once more.
        let reading = tokio::spawn(read_one(Arc::clone(&listener)));
        let mut again = TcpStream::connect(&addr).await.unwrap();
        again.write_all(&recorded).await.unwrap();
        let _ = again.read_to_end(&mut Vec::new()).await;
        assert!(reading.await.unwrap().is_err());
    }
}
