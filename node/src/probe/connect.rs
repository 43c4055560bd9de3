//! Connections to the addresses of registered objects.
//!
//! Anybody may register any address, so there is one connection every [`PACE`] to the same machine, and
//! [`LOOKUP_COUNT_MAX`] host names are resolved at the same time.
//!
//! A loopback address and the path of a unix socket mean another place on each machine. Where the cluster has members
//! on several machines, the program may have registered through any of them, so such addresses are not checked.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use dns_lookup::{AddrInfoHints, LookupErrorKind, SockType};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::{OnceCell, Semaphore};
use tokio::time::{sleep, timeout};

use super::report::{Failure, Finding, Report, Verdict};
use super::{Plan, patiently};
use crate::network::listen::{is_local, local_address_towards};
use crate::service::health::Address;

/// Time between two connections to the same other machine. A stranger may register thousands of its ports.
const PACE: Duration = Duration::from_millis(2);

/// Maximum number of host names that are resolved at the same time. A lookup occupies a thread until the system's
/// resolver gives up, which can take longer than the timeout of a check.
const LOOKUP_COUNT_MAX: usize = 16;

/// Time for which the result of a lookup is used, from its begin.
const LOOKUP_LIFETIME: Duration = Duration::from_secs(3);

/// The head start of a host's IPv4 address over its IPv6 address.
const HEAD_START: Duration = Duration::from_millis(250);

/// Idle time after which the system asks whether the other end of a connection still exists, and between its questions.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(3);

const SLOW_LOOKUP: &str = "host names are not resolved in time";
const NO_ROUTE: &str = "the network is unreachable";
const NO_LOOKUP: &str = "host names cannot be resolved";

/// A connection of any kind.
pub(super) trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

/// A connection with the report that the daemon is alive, or the report of the failure.
pub(super) type Connected = Result<(Box<dyn Stream>, Report), Report>;

/// The addresses of a host, with port 0, or the verdict on all objects there.
type Places = Result<Vec<SocketAddr>, Verdict>;

/// The begin of a lookup, and its result once there is one.
type Lookup = (Instant, Arc<OnceCell<Places>>);

/// Connects to addresses within the bounds of this module.
#[derive(Debug)]
pub(super) struct Connector {
    /// Slots of lookups. A lookup may outlive the check that began it.
    lookups: Arc<Semaphore>,
    /// The recent lookups by host name.
    hosts: Mutex<HashMap<String, Lookup>>,
    /// The earliest time of the next connection to another machine.
    turns: Mutex<HashMap<IpAddr, Instant>>,
}

impl Connector {
    pub(super) fn new() -> Self {
        Self {
            lookups: Arc::new(Semaphore::new(LOOKUP_COUNT_MAX)),
            hosts: Mutex::default(),
            turns: Mutex::default(),
        }
    }

    /// Forgets the lookups and turns that have expired.
    pub(super) fn tidy(&self, now: Instant) {
        let is_recent = |began: Instant| now < began + LOOKUP_LIFETIME;
        self.hosts.lock().retain(|_, (began, _)| is_recent(*began));
        self.turns.lock().retain(|_, turn| now < *turn);
    }

    pub(super) async fn connect(&self, address: &Address, plan: Plan) -> Connected {
        let unclear = Report::new(Verdict::Unclear, false);
        let (host, port) = match address {
            Address::Tcp(host, port) => (host, *port),
            Address::Unix(_) if plan.is_spread => return Err(unclear),
            Address::Unix(path) => return connect_unix(path, plan.patience).await,
        };
        let places = match self.places(host, plan.patience).await {
            Ok(places) => places,
            Err(Verdict::Silent) => {
                return Err(Report::new(Verdict::Silent, true).failing(Failure::NoHost));
            }
            Err(verdict) => return Err(Report::new(verdict, true)),
        };
        if plan.is_spread && places.iter().any(|place| is_relative(place.ip())) {
            return Err(unclear);
        }
        let mut attempts = FuturesUnordered::new();
        for (mut place, delay) in places.into_iter().zip([Duration::ZERO, HEAD_START]) {
            place.set_port(port);
            attempts.push(self.connect_tcp(place, delay, plan));
        }
        let mut best = Finding {
            verdict: Verdict::Unclear,
            is_far: true,
        };
        while let Some(attempt) = attempts.next().await {
            match attempt {
                Ok(connected) => return Ok(connected),
                Err(report) => best = best.min(report.finding),
            }
        }
        let report = Report::new(best.verdict, best.is_far);
        // A router reports a lost route in the same way. The other nodes and the guard tell whose fault it is.
        Err(match best.verdict {
            Verdict::Hindered(NO_ROUTE) => report.failing(Failure::Silent),
            _ => report,
        })
    }

    /// Returns the first IPv4 and the first IPv6 address of `host`, in this order.
    pub(super) async fn places(&self, host: &str, patience: Duration) -> Places {
        if let Ok(address) = host.parse::<IpAddr>() {
            return Ok(vec![(address, 0).into()]);
        }
        let known = {
            let (mut hosts, fresh) = (self.hosts.lock(), || (Instant::now(), Arc::default()));
            let known = hosts.entry(host.to_owned()).or_insert_with(fresh);
            if known.0.elapsed() >= LOOKUP_LIFETIME {
                *known = fresh();
            }
            Arc::clone(&known.1)
        };
        let places = known.get_or_init(|| look_up(host, patience, &self.lookups));
        places.await.clone()
    }

    async fn connect_tcp(&self, to: SocketAddr, mut delay: Duration, plan: Plan) -> Connected {
        let is_far = !is_here(to);
        if is_far {
            delay += self.take_turn(to.ip());
        }
        if !delay.is_zero() {
            sleep(delay).await;
        }
        let verdict = match patiently(plan.patience, TcpStream::connect(to)).await {
            Some(Ok(stream)) if is_its_own_peer(&stream) => Verdict::Refused,
            Some(Ok(stream)) => {
                if plan.shakes_hands {
                    prepare(&stream);
                }
                let mut report = Report::new(Verdict::Alive, is_far);
                report.place = Some(to);
                return Ok((Box::new(stream), report));
            }
            Some(Err(error)) => verdict_of(&error),
            None => Verdict::Silent,
        };
        Err(Report::new(verdict, is_far))
    }

    /// Returns the time until the next connection to `machine` may begin.
    fn take_turn(&self, machine: IpAddr) -> Duration {
        let (now, mut turns) = (Instant::now(), self.turns.lock());
        let turn = turns.entry(machine).or_insert(now);
        let delay = turn.saturating_duration_since(now);
        *turn = now + delay + PACE;
        delay
    }
}

/// Sets the options of a connection that may have to wait for its answer. It works without them, too.
fn prepare(stream: &TcpStream) {
    let socket = SockRef::from(stream);
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE_INTERVAL);
    let _ = socket.set_tcp_keepalive(&keepalive.with_interval(KEEPALIVE_INTERVAL));
    let _ = socket.set_tcp_user_timeout(Some(KEEPALIVE_INTERVAL * 4));
    let _ = stream.set_nodelay(true);
}

async fn connect_unix(path: &str, patience: Duration) -> Connected {
    let near = |verdict| Report::new(verdict, false);
    let error = match patiently(patience, UnixStream::connect(path)).await {
        Some(Ok(stream)) => return Ok((Box::new(stream), near(Verdict::Alive))),
        Some(Err(error)) => error,
        None => return Err(near(Verdict::Unclear)),
    };
    Err(match error.kind() {
        // The file was left behind by a process on this machine that died.
        io::ErrorKind::ConnectionRefused => near(Verdict::Refused),
        // A process listens, and its queue of connections is full.
        io::ErrorKind::WouldBlock => near(Verdict::Alive).failing(Failure::Hung),
        // A missing file may belong to an object on another machine.
        io::ErrorKind::NotFound => near(Verdict::Unclear).failing(Failure::NoFile),
        _ => near(Verdict::Unclear),
    })
}

fn verdict_of(error: &io::Error) -> Verdict {
    if let Some(reason) = hindrance(error) {
        return Verdict::Hindered(reason);
    }
    match error.kind() {
        io::ErrorKind::ConnectionRefused | io::ErrorKind::ConnectionReset => Verdict::Refused,
        _ => Verdict::Silent,
    }
}

/// Returns the reason if the cause of a failure is on this node.
fn hindrance(error: &io::Error) -> Option<&'static str> {
    use rustix::io::Errno;
    match Errno::from_raw_os_error(error.raw_os_error()?) {
        Errno::MFILE | Errno::NFILE => Some("too many open files"),
        Errno::NOBUFS | Errno::NOMEM => Some("no memory for a socket"),
        Errno::ADDRNOTAVAIL | Errno::AGAIN => Some("no free local port"),
        Errno::NETDOWN | Errno::NETUNREACH => Some(NO_ROUTE),
        Errno::ACCESS | Errno::PERM => Some("the system forbids the connection"),
        _ => None,
    }
}

/// Returns true if a connection to a free port of this machine met itself, because the system gave it that very port.
fn is_its_own_peer(stream: &TcpStream) -> bool {
    matches!((stream.local_addr(), stream.peer_addr()), (Ok(own), Ok(peer)) if own == peer)
}

/// Returns true if `address` is on this machine, and on every other machine means that one.
fn is_relative(address: IpAddr) -> bool {
    let address = address.to_canonical();
    is_local(address) || address.is_unspecified()
}

/// Returns true if `place` is on this machine.
pub(super) fn is_here(place: SocketAddr) -> bool {
    let address = place.ip();
    is_relative(address) || local_address_towards(place).is_ok_and(|own| own == address)
}

/// Returns the first IPv4 and the first IPv6 address of `host`, where Pyro's clients look.
async fn look_up(host: &str, patience: Duration, slots: &Arc<Semaphore>) -> Places {
    let Ok(Ok(slot)) = timeout(patience, Arc::clone(slots).acquire_owned()).await else {
        return Err(Verdict::Hindered(SLOW_LOOKUP));
    };
    let host = host.to_owned();
    let lookup = tokio::task::spawn_blocking(move || {
        let _slot = slot;
        let hints = AddrInfoHints {
            socktype: SockType::Stream.into(),
            ..AddrInfoHints::default()
        };
        let found = match dns_lookup::getaddrinfo(Some(&host), None, Some(hints)) {
            Ok(found) => found,
            Err(error) => {
                return Err(match error.kind() {
                    LookupErrorKind::NoName | LookupErrorKind::NoData => Verdict::Silent,
                    _ => Verdict::Hindered(NO_LOOKUP),
                });
            }
        };
        let mut places: Vec<SocketAddr> = Vec::new();
        for place in found.flatten().map(|info| info.sockaddr) {
            if !places
                .iter()
                .any(|known| known.is_ipv4() == place.is_ipv4())
            {
                places.push(place);
            }
        }
        places.sort_by_key(SocketAddr::is_ipv6);
        Ok(places)
    });
    match timeout(patience, lookup).await {
        Ok(Ok(places)) => places,
        _ => Err(Verdict::Hindered(SLOW_LOOKUP)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_on_this_node_are_told_from_others() {
        use rustix::io::Errno;
        for (error, verdict) in [
            (Errno::CONNREFUSED, Verdict::Refused),
            (Errno::HOSTUNREACH, Verdict::Silent),
            (Errno::TIMEDOUT, Verdict::Silent),
            (Errno::MFILE, Verdict::Hindered("too many open files")),
            (Errno::ADDRNOTAVAIL, Verdict::Hindered("no free local port")),
            (
                Errno::NETUNREACH,
                Verdict::Hindered("the network is unreachable"),
            ),
        ] {
            assert_eq!(verdict_of(&error.into()), verdict, "{error}");
        }
    }
}
