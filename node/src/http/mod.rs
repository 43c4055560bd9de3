//! The HTTP server of `hearthd --http`: a web page, the names as JSON, changes as they happen, metrics and probes.
//!
//! It translates requests to operations of the service, as the Pyro front end does. Its connections and their memory are
//! its own, so that little of what happens at this port slows Pyro programs down.
//!
//! `router` finds the handler of a request. `guard` refuses those that pages of other servers send. `api` has the names
//! and the cluster, `events` the changes, `openapi` their description, and `page` the web page. `problem` reports errors.
//! `docs/http.md` is the reference for users.

mod api;
mod conditions;
mod events;
mod guard;
mod openapi;
mod page;
mod probes;
mod problem;
mod query;
mod router;
mod server;
mod socket;

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use hearth_wire::uri::Location;
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use socket2::SockRef;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use self::guard::Guard;
use self::server::{Client, Server, stopped};
use self::socket::Socket;
use crate::config::{Bind, NodeConfig, Tls};
use crate::credentials::tokens::Tokens;
use crate::error::NodeError;
use crate::network::listen::{self, Bound, Sockets};
use crate::process::open_files;
use crate::service::{Peer, Place, Service, Shares};

const OPTION: &str = "--http";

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

/// An HTTP server whose port is bound. It accepts no clients until [`Self::listen`].
#[derive(Debug)]
pub(crate) struct HttpServer {
    sockets: Sockets,
    address: SocketAddr,
    guard: Guard,
    tls: Option<Tls>,
}

/// An HTTP server that clients can connect to.
#[derive(Debug)]
pub(crate) struct ListeningHttpServer {
    listeners: Vec<TcpListener>,
    guard: Guard,
    tls: Option<Tls>,
}

impl HttpServer {
    /// Binds the port of the HTTP server. Returns `None` if the configuration has none. Without a host of its own, the
    /// server is at that of the name server, which is `bound`.
    ///
    /// # Errors
    /// [`NodeError`] that names `--http` if the address cannot be bound, or `--http-token-file` if the token cannot be
    /// read.
    pub(crate) async fn bind(
        config: &NodeConfig,
        bound: &Bound,
    ) -> Result<Option<Self>, NodeError> {
        let Some(wanted) = &config.http.bind else {
            return Ok(None);
        };
        let host = match (&wanted.host, &config.listen.bind) {
            (Some(host), _) | (None, Bind::Tcp { host, .. }) => host,
            (None, Bind::Unix(_)) => return Err(NodeError::HttpHost { port: wanted.port }),
        };
        let tokens = match &config.http.token_file {
            Some(file) => Tokens::follow(file).map_err(NodeError::HttpToken)?,
            None => Tokens::default(),
        };
        let bind = listen::bind_port(
            bound.host_to_bind(host),
            wanted.port,
            &config.listen,
            OPTION,
        );
        let (sockets, address) = bind.await.map_err(|error| match error {
            NodeError::Resolve { host, reason, .. } => NodeError::Resolve {
                host,
                option: OPTION,
                reason,
            },
            other => other,
        })?;
        let mut names = vec![host.clone()];
        if let Location::Tcp { host, .. } = &bound.parts {
            names.push(host.clone());
        }
        names.extend(config.listen.nat.iter().map(|nat| nat.host.clone()));
        Ok(Some(Self {
            sockets,
            address,
            guard: Guard::new(names, config.http.hosts.clone(), tokens),
            tls: config.clients.tls.clone(),
        }))
    }

    /// Returns the address of the server; of two, the first one.
    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Starts to listen.
    ///
    /// # Errors
    /// [`NodeError`] if another process has begun to listen at the address since it was bound.
    pub(crate) fn listen(self) -> Result<ListeningHttpServer, NodeError> {
        let listeners = listen::listen(self.sockets, OPTION)?;
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        tracing::info!(address = %self.address, scheme, "the HTTP server listens");
        Ok(ListeningHttpServer {
            listeners,
            guard: self.guard,
            tls: self.tls,
        })
    }
}

impl ListeningHttpServer {
    /// Accepts and serves clients until `shutdown` turns true. Then event streams end, and requests in progress are
    /// answered.
    pub(crate) async fn serve(
        self,
        service: Arc<Service>,
        drain_timeout: Duration,
        mut shutdown: watch::Receiver<bool>,
    ) {
        let stopping = shutdown.clone();
        let server = Server::new(service, self.guard, stopping);
        let server = Arc::new(server);
        // One half is for other hosts, and one for this host.
        let count_max = open_files::HTTP.count() / 2;
        let shares = Shares::new(count_max, count_max.div_ceil(SHARE_ONE_IN));
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                () = stopped(&mut shutdown) => break,
                Some(ended) = connections.join_next() => log_end(ended),
                accepted = accept(&self.listeners) => match accepted {
                    Ok((stream, address)) => {
                        let Some(place) = shares.take(Peer::Tcp(address)) else {
                            turn_away(&stream, address, self.tls.is_some());
                            continue;
                        };
                        connections.spawn(serve_client(Arc::clone(&server), stream, self.tls.clone(), address, place));
                    }
                    Err(error) => {
                        tracing::debug!(%error, "cannot accept an HTTP client");
                        sleep(ACCEPT_PAUSE).await;
                    }
                },
            }
        }
        drop(self.listeners);
        let all_done = async { while connections.join_next().await.is_some() {} };
        if timeout(drain_timeout, all_done).await.is_err() {
            connections.shutdown().await;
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
    server: Arc<Server>,
    stream: TcpStream,
    tls: Option<Tls>,
    address: SocketAddr,
    _place: Place,
) {
    let mut socket = Socket::new(stream, tls.as_ref());
    let names = match timeout(HEAD_DURATION_MAX, socket.open()).await {
        Ok(Ok(names)) => names,
        Ok(Err(error)) => {
            return tracing::debug!(%address, %error, "the TLS handshake of an HTTP client has failed");
        }
        Err(_) => return tracing::debug!(%address, "an HTTP client is too slow"),
    };
    let mut stopping = server.stopping.clone();
    let client = Arc::new(Client { address, names });
    let lack = socket.lack(tls.as_ref());
    let router = TowerToHyperService::new(router::ROUTES.0.clone());
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(Arc::clone(&server));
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
        () = stopped(&mut stopping) => {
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
        tracing::error!(%error, "an HTTP connection has ended by a defect");
    }
}
