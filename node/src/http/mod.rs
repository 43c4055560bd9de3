//! The HTTP server of `hearthd --http`: a web page, the names as JSON, changes as they happen, metrics and probes.
//!
//! It translates requests to operations of the service, as the Pyro front end does. Its connections and their memory are
//! its own, so that little of what happens at this port slows Pyro programs down.
//!
//! `port` recognises clients, also while no node serves, and `forwarded` those behind a proxy.
//! `router` finds the handler of a request. `guard` refuses those that pages of other servers send. `api` has the names
//! and the cluster, `leases` the leases, `events` and `history` the changes, `openapi` their description, and `page` the
//! web page. `body` reads the bodies of requests, and `problem` reports errors.
//! `docs/reference/http.md` is the reference for users.

mod api;
mod body;
mod conditions;
mod events;
mod forwarded;
mod guard;
mod history;
mod leases;
mod openapi;
mod page;
mod port;
mod probes;
mod problem;
mod query;
mod router;
mod server;
mod socket;

use std::future::poll_fn;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use hearth_raft::Bootstrap;
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use parking_lot::{Mutex, RwLock};
use socket2::SockRef;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use self::guard::Guard;
use self::port::{Client, Port};
use self::server::{Server, stopped};
use self::socket::Socket;
use crate::config::{Bind, NodeConfig};
use crate::credentials::tokens::Tokens;
use crate::error::NodeError;
use crate::network::http_names::HttpNames;
use crate::network::listen::{self, Addresses, Bound, floating};
use crate::process::open_files;
use crate::service::{Gate, Peer, Place, Service, Shares};

pub(crate) const OPTION: &str = "--http";

/// One address on another host may have one in this many of the connections of such hosts.
const SHARE_ONE_IN: usize = 4;

/// The longest time that the TLS handshake and the head of a request may take, each. A connection without requests is
/// closed after it as well.
const HEAD_DURATION_MAX: Duration = Duration::from_secs(15);

/// Maximum length of the head of a request in bytes. Its target may have 64 KiB.
const HEAD_LEN_MAX: usize = 128 << 10;

/// Maximum number of bytes that wait to be sent on one connection.
const BUFFER_LEN_MAX: usize = 256 << 10;

/// The pause after an accept that failed, perhaps for lack of open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The answer to a client that gets no place.
const NO_PLACE: &str = concat!(
    "HTTP/1.1 503 Service Unavailable\r\n",
    "Retry-After: 2\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
);

/// The connections of a server.
type Connections = Arc<Mutex<JoinSet<()>>>;

/// An HTTP server that accepts clients. Until it [serves](Self::serve) a node, it answers the probes and the metrics, and tells
/// other clients what it waits for.
#[derive(Debug)]
pub(crate) struct HttpServer {
    port: Arc<Port>,
    /// What its host has resolved to.
    wanted: Addresses,
    address: SocketAddr,
    url: String,
    connections: Connections,
    acceptor: JoinSet<()>,
    /// Closed if the acceptor has ended.
    is_accepting: watch::Receiver<()>,
}

impl HttpServer {
    /// Opens the port for a node that starts, if its configuration has one. Without a host of its own, the server is at that of
    /// the name server, which is `bound`. The server of an earlier start, in `open`, stays unless its address has changed.
    ///
    /// # Errors
    /// [`NodeError`] that names `--http` if the address cannot be bound, or `--http-token-file` if the token cannot be
    /// read.
    pub(crate) async fn open(
        open: &mut Option<Self>,
        config: &NodeConfig,
        bound: &Bound,
    ) -> Result<(), NodeError> {
        let Some(wanted) = &config.http.bind else {
            return Ok(());
        };
        let has_own_host = wanted.host.is_some();
        let host = match (&wanted.host, &config.listen.bind) {
            (Some(host), _) | (None, Bind::Tcp { host, .. }) => host,
            (None, Bind::Unix(_)) => return Err(NodeError::HttpHost { port: wanted.port }),
        };
        let resolved = bound.addresses_for(host, wanted.port, &config.listen).await;
        let wanted = resolved.map_err(|error| match error {
            NodeError::Resolve { host, reason, .. } => NodeError::Resolve {
                host,
                option: OPTION,
                reason,
            },
            other => other,
        })?;
        let node = Err(
            match config.cluster.peers.as_ref().map(|peers| &peers.bootstrap) {
                None => "this node starts: it opens its storage",
                Some(Bootstrap::Join { .. }) => {
                    "this node starts: it joins its cluster, which needs a majority"
                }
                Some(_) => {
                    "this node starts: it opens its storage, and waits for a majority of its cluster"
                }
            },
        );
        if let Some(kept) = open.as_ref().filter(|open| open.wanted == wanted) {
            *kept.port.node.write() = node;
            return Ok(());
        }
        Self::close(open).await;
        let tokens = match &config.http.token_file {
            Some(file) => Tokens::follow(file).map_err(NodeError::HttpToken)?,
            None => Tokens::default(),
        };
        config.provenance.set_tokens(tokens.valid());
        let (mut sockets, address) = listen::bind_resolved(&wanted, &config.listen, OPTION)?;
        // The system does not object, because the name server does not listen yet.
        if bound.overlaps(address) {
            let (address, option) = (address.to_string(), OPTION);
            return Err(NodeError::InUse { address, option });
        }
        if !has_own_host {
            let port = address.port();
            sockets.extend(floating::bind_other_port(
                &config.listen,
                bound,
                port,
                OPTION,
            )?);
        }
        let listeners = listen::listen(sockets, OPTION)?;
        let tls = config.clients.tls.clone();
        let scheme = if tls.is_some() { "https" } else { "http" };
        tracing::info!(%address, scheme, "the HTTP server listens");
        let HttpNames { accepted, url } = HttpNames::find(config, bound, host, address).await;
        let port = Arc::new(Port {
            guard: Guard::new(accepted, config.http.hosts.clone(), tokens),
            tls,
            gate: Gate::before_the_start(config),
            node: RwLock::new(node),
            stops: watch::Sender::new(()),
        });
        let (connections, mut acceptor) = (Connections::default(), JoinSet::new());
        let (accepting, is_accepting) = watch::channel(());
        let task = accept_all(listeners, Arc::clone(&port), Arc::clone(&connections));
        acceptor.spawn(async move {
            let _accepting = accepting;
            task.await;
        });
        *open = Some(Self {
            port,
            wanted,
            address,
            url,
            connections,
            acceptor,
            is_accepting,
        });
        Ok(())
    }

    /// Closes the server in `open`, and returns when its port is free.
    pub(crate) async fn close(open: &mut Option<Self>) {
        if let Some(mut server) = open.take() {
            server.acceptor.shutdown().await;
        }
    }

    /// Returns the URL of the web page.
    pub(crate) fn url(&self) -> &str {
        &self.url
    }

    /// Returns the address of the server; of two, the first one.
    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Lets `service` answer from now on. The task that is returned ends that when `shutdown` turns true: event streams end,
    /// and requests in progress are answered.
    pub(crate) fn serve(
        &self,
        service: Arc<Service>,
        drain_timeout: Duration,
        mut shutdown: watch::Receiver<bool>,
    ) -> impl Future<Output = ()> + use<> {
        *self.port.node.write() = Ok(Arc::new(Server::new(service, shutdown.clone())));
        let serving = Serving(Arc::clone(&self.port), Arc::clone(&self.connections));
        let mut is_accepting = self.is_accepting.clone();
        async move {
            tokio::select! {
                () = stopped(&mut shutdown) => {}
                _ = is_accepting.changed() => return,
            }
            let mut connections = serving.end();
            let all_done = async { while connections.join_next().await.is_some() {} };
            if timeout(drain_timeout, all_done).await.is_err() {
                connections.shutdown().await;
            }
        }
    }
}

/// The time in which a node serves. It also ends when this is dropped, as the task of a node that has failed is.
struct Serving(Arc<Port>, Connections);

impl Serving {
    /// Returns the connections that the node may have to do with, and tells them to end. Only the first call finds any.
    fn end(&self) -> JoinSet<()> {
        let Self(port, connections) = self;
        let (mut connections, mut node) = (connections.lock(), port.node.write());
        if node.is_err() {
            return JoinSet::new();
        }
        *node = Err("this node is stopping or restarting");
        port.stops.send_replace(());
        std::mem::take(&mut *connections)
    }
}

impl Drop for Serving {
    fn drop(&mut self) {
        self.end();
    }
}

/// Returns the maximum number of connections of other hosts, and of one of them. This host has as many as all others.
fn connection_limits() -> (usize, usize) {
    let count_max = open_files::HTTP.count() / 2;
    (count_max, count_max.div_ceil(SHARE_ONE_IN))
}

/// Accepts clients, and gives each a task among `connections`.
async fn accept_all(listeners: Vec<TcpListener>, port: Arc<Port>, connections: Connections) {
    let (count_max, share_max) = connection_limits();
    let shares = Shares::new(count_max, share_max);
    loop {
        match accept(&listeners).await {
            Ok((stream, address)) => {
                // keepalived's checks come from this host's own address, and must get a place beside other hosts.
                let is_own = stream.local_addr().is_ok_and(|it| it.ip() == address.ip());
                let source = if is_own {
                    (Ipv4Addr::LOCALHOST, 0).into()
                } else {
                    address
                };
                let Some(place) = shares.take(Peer::Tcp(source)) else {
                    turn_away(&stream, address, port.tls.is_some());
                    continue;
                };
                let mut connections = connections.lock();
                std::iter::from_fn(|| connections.try_join_next()).for_each(log_end);
                let stops = port.stops.subscribe();
                connections.spawn(serve_client(
                    Arc::clone(&port),
                    stream,
                    address,
                    stops,
                    place,
                ));
            }
            Err(error) => {
                tracing::debug!(%error, "cannot accept an HTTP client");
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Accepts the next client at any of these sockets.
async fn accept(listeners: &[TcpListener]) -> io::Result<(TcpStream, SocketAddr)> {
    poll_fn(|cx| {
        for listener in listeners {
            if let Poll::Ready(accepted) = listener.poll_accept(cx) {
                return Poll::Ready(accepted);
            }
        }
        Poll::Pending
    })
    .await
}

/// Closes the connection of a client that gets no place, with a reason if it can read one.
fn turn_away(stream: &TcpStream, address: SocketAddr, is_secure: bool) {
    tracing::debug!(%address, "an HTTP client was turned away: too many connections");
    if !is_secure {
        // A client that does not get it sees a closed connection.
        let _ = SockRef::from(stream).send(NO_PLACE.as_bytes());
    }
}

/// Serves one connection until it ends, or until the request in progress is answered after the node was stopped.
async fn serve_client(
    port: Arc<Port>,
    stream: TcpStream,
    address: SocketAddr,
    mut stops: watch::Receiver<()>,
    _place: Place,
) {
    let mut socket = Socket::new(stream, port.tls.as_ref());
    let names = match timeout(HEAD_DURATION_MAX, socket.open()).await {
        Ok(Ok(names)) => names,
        Ok(Err(error)) => {
            return tracing::debug!(%address, %error, "the TLS handshake of an HTTP client has failed");
        }
        Err(_) => return tracing::debug!(%address, "an HTTP client is too slow"),
    };
    let lack = socket.lack(port.tls.as_ref());
    let client = Arc::new(Client {
        port,
        address,
        names,
    });
    let router = TowerToHyperService::new(router::ROUTES.0.clone());
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(Arc::clone(&client));
        if let Some(lack) = lack {
            request.extensions_mut().insert(lack);
        }
        router.call(request)
    });
    let connection = http1::Builder::new()
        // A client that has proved nothing keeps no place.
        .keep_alive(lack.is_none())
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_DURATION_MAX)
        .max_header_size(HEAD_LEN_MAX)
        .max_buf_size(BUFFER_LEN_MAX)
        .serve_connection(TokioIo::new(socket), service);
    let mut connection = pin!(connection);
    let ended = tokio::select! {
        ended = connection.as_mut() => ended,
        _ = stops.changed() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%address, %error, "an HTTP connection has failed");
    }
}

fn log_end(ended: Result<(), tokio::task::JoinError>) {
    if let Err(error) = ended {
        tracing::error!(%error, "an HTTP connection task failed");
    }
}
