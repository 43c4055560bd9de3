//! The accept loop: admission of clients, and refusals for clients that get no slot.

use std::future::{Future, poll_fn};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use hearth_net::platform::UnixStream;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::{JoinError, JoinSet, yield_now};
use tokio::time::{sleep, timeout};

use super::places::NoPlace;
use super::socket::Socket;
use super::{Connection, End, log_end};
use crate::metrics::Dropped;
use crate::network::listen::Listener;
use crate::pyro::Front;
use crate::service::cluster::probes::GREETING;
use crate::service::{Peer, counted};

/// Pause after the first accept that failed for lack of resources. It doubles up to [`BACKOFF_MAX`].
const BACKOFF_MIN: Duration = Duration::from_millis(50);
/// The longest pause between two accepts.
const BACKOFF_MAX: Duration = Duration::from_secs(1);

impl Listener {
    async fn accept(&self) -> io::Result<(Socket, Peer)> {
        match self {
            Self::Tcp(listener) => {
                let (stream, address) = listener.accept().await?;
                Ok((Socket::tcp(stream)?, Peer::Tcp(address)))
            }
            Self::Unix(listener) => {
                let (stream, _) = listener.accept().await?;
                Ok((Socket::Unix(stream), Peer::Unix))
            }
        }
    }
}

/// Maximum number of clients that are accepted once the node stops; more than the accept queue can hold.
const LATE_COUNT_MAX: usize = 8192;

impl Listener {
    /// Closes the listener after `take` has had the clients that the system has already connected but this process has
    /// not accepted. Closing the listener alone would reset their connections, although they may have sent a
    /// request by then.
    async fn close(self, take: impl FnMut((Socket, Peer)) -> bool) -> io::Result<()> {
        // Accepts directly: the runtime may not know of these clients yet.
        match self {
            Self::Tcp(listener) => {
                let listener = listener.into_std()?;
                let accept = || {
                    let (stream, address) = listener.accept()?;
                    stream.set_nonblocking(true)?;
                    let stream = TcpStream::from_std(stream)?;
                    Ok((Socket::tcp(stream)?, Peer::Tcp(address)))
                };
                accept_waiting(accept, take).await;
            }
            Self::Unix(listener) => {
                let listener = listener.into_std()?;
                let accept = || {
                    let (stream, _) = listener.accept()?;
                    stream.set_nonblocking(true)?;
                    Ok((Socket::Unix(UnixStream::from_std(stream)?), Peer::Unix))
                };
                accept_waiting(accept, take).await;
            }
        }
        Ok(())
    }
}

/// Accepts until no client waits any more, one at a time, so that the limit on connections holds. `take` returns what
/// [`start`] does.
async fn accept_waiting<T>(
    mut accept: impl FnMut() -> io::Result<T>,
    mut take: impl FnMut(T) -> bool,
) {
    for _ in 0..LATE_COUNT_MAX {
        match accept().map(&mut take) {
            Ok(true) => yield_now().await,
            Ok(false) => {}
            Err(error) if is_of_the_client(&error) => {}
            // No client waits, or there are no resources for another one.
            Err(_) => break,
        }
    }
}

/// The connections that are being served.
type Served = JoinSet<(Peer, End)>;

/// Accepts and serves clients until `shutdown` turns true, then waits for requests in progress.
pub(crate) async fn serve(front: Arc<Front>, listener: Listener, shutdown: watch::Receiver<bool>) {
    serve_as(front, listener, None, shutdown).await;
}

/// Does as [`serve`]. With `source`, all clients count as coming from that address, and have its rights.
pub(crate) async fn serve_as(
    front: Arc<Front>,
    listener: Listener,
    source: Option<IpAddr>,
    shutdown: watch::Receiver<bool>,
) {
    // Returns what `start` does.
    let take = |socket: Socket, peer, served: &mut Served| {
        let peer = match (peer, source) {
            (Peer::Tcp(from), Some(ip)) => Peer::Tcp(SocketAddr::new(ip, from.port())),
            (Peer::Tcp(from), None) if !from.ip().is_loopback() => match socket.own_ip() {
                Some(to) if front.service.is_probe(from, to) => {
                    socket.send_at_once(GREETING);
                    return false;
                }
                Some(to) => front.service.without_floating(from, to),
                None => peer,
            },
            _ => peer,
        };
        start(&front, socket, peer, &shutdown, served)
    };
    let mut stopping = pin!(stopped(shutdown.clone()));
    let listening = front.service.listening();
    let mut served = Served::new();
    let mut backoff = BACKOFF_MIN;
    loop {
        tokio::select! {
            biased;
            () = &mut stopping => break,
            Some(done) = served.join_next() => log_done(&front, done),
            accepted = listener.accept() => match accepted {
                Ok((socket, peer)) => {
                    backoff = BACKOFF_MIN;
                    if take(socket, peer, &mut served) {
                        yield_now().await;
                    }
                }
                // The client left before it was accepted. The next client may already be waiting.
                Err(error) if is_of_the_client(&error) => {
                    tracing::debug!(%error, "a client left before it was accepted");
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept clients, trying again in {backoff:?}");
                    pause(backoff, stopping.as_mut(), &front, &mut served).await;
                    backoff = (backoff * 2).min(BACKOFF_MAX);
                }
            },
        }
    }
    drop(listening);
    let take = |(socket, peer)| take(socket, peer, &mut served);
    if let Err(error) = listener.close(take).await {
        tracing::warn!(%error, "clients that were about to be accepted are not served");
    }
    drain(&front, &mut served).await;
}

/// Waits for `backoff` or the shutdown. Meanwhile it collects connections that end: they may free the resource
/// that was missing.
async fn pause(
    backoff: Duration,
    mut stopping: Pin<&mut impl Future<Output = ()>>,
    front: &Front,
    served: &mut Served,
) {
    let mut pause = pin!(sleep(backoff));
    loop {
        tokio::select! {
            () = &mut pause => return,
            () = &mut stopping => return,
            Some(done) = served.join_next() => log_done(front, done),
        }
    }
}

/// Serves or refuses a client. Returns true if another connection has given way to it. That one keeps its file until its
/// task runs, so the caller yields.
fn start(
    front: &Arc<Front>,
    socket: Socket,
    peer: Peer,
    shutdown: &watch::Receiver<bool>,
    served: &mut Served,
) -> bool {
    let no_place = match front.places.take(peer) {
        Ok((place, displaced)) => {
            front.metrics.accepted.add();
            if let Some(displaced) = displaced {
                front.metrics.dropped.add(Dropped::Displaced);
                log_end(front, displaced, &End::GaveWay);
            }
            tracing::debug!(%peer, "connection accepted");
            let key = place.key();
            let connection = Connection::new(Arc::clone(front), socket, peer, Some(place));
            let shutdown = shutdown.clone();
            let task = served.spawn(async move {
                let end = isolated(connection.serve(pin!(stopped(shutdown)))).await;
                (peer, end)
            });
            key.set_task(task);
            return displaced.is_some();
        }
        Err(no_place) => no_place,
    };
    front.metrics.refused.add(no_place.label());
    // The limit on new connections writes log lines of its own.
    let end = match &no_place {
        NoPlace::TooOften(_) => End::TooOften,
        _ => End::NoPlace(no_place.reason()),
    };
    if let Ok(turn) = Arc::clone(&front.refusals).try_acquire_owned() {
        let connection = Connection::new(Arc::clone(front), socket, peer, None);
        served.spawn(async move {
            let turn_away = async {
                connection.turn_away(&no_place.to_string()).await;
                end
            };
            let end = isolated(turn_away).await;
            drop(turn);
            (peer, end)
        });
    } else {
        log_end(front, peer, &end);
    }
    false
}

/// Runs a connection so that a panic in it ends only this connection.
async fn isolated(connection: impl Future<Output = End>) -> End {
    let mut connection = pin!(connection);
    poll_fn(|cx| {
        // After a panic the connection is dropped and never polled again.
        catch_unwind(AssertUnwindSafe(|| connection.as_mut().poll(cx)))
            .unwrap_or(Poll::Ready(End::Panicked))
    })
    .await
}

/// Waits for the connections to finish their requests, and aborts those that exceed
/// [`FrontConfig::drain_timeout`](crate::pyro::FrontConfig::drain_timeout).
async fn drain(front: &Front, served: &mut Served) {
    let all_done = async {
        while let Some(done) = served.join_next().await {
            log_done(front, done);
        }
    };
    if timeout(front.config.drain_timeout, all_done).await.is_err() {
        let late = counted(served.len(), "connection");
        tracing::warn!("{late} did not finish in time");
        served.shutdown().await;
    }
}

fn log_done(front: &Front, done: Result<(Peer, End), JoinError>) {
    match done {
        Ok((peer, end)) => log_end(front, peer, &end),
        Err(error) => tracing::debug!(%error, "a connection was ended"),
    }
}

/// Resolves when the node stops.
async fn stopped(mut shutdown: watch::Receiver<bool>) {
    // An error means that the sender is gone, which is a shutdown as well.
    let _ = shutdown.wait_for(|&stops| stops).await;
}

/// Returns true if an accept failed for a reason that concerns one client only.
fn is_of_the_client(error: &io::Error) -> bool {
    use io::ErrorKind as Kind;
    matches!(
        error.kind(),
        Kind::ConnectionAborted
            | Kind::ConnectionReset
            | Kind::ConnectionRefused
            | Kind::NotConnected
            | Kind::InvalidInput
            | Kind::Interrupted
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_panic_ends_its_connection_only() {
        let end = isolated(async {
            tokio::task::yield_now().await;
            panic!("the hook prints this line in a passing test");
        })
        .await;
        assert!(matches!(end, End::Panicked));
        let end = isolated(async { End::PeerClosed }).await;
        assert!(matches!(end, End::PeerClosed));
    }
}
