//! Connections to the addresses of registered objects.
//!
//! Anybody may register any address, so there is one connection every [`PACE`] to the same machine.
//!
//! A busy daemon leaves connections in its queue, where even a closed one keeps its place, and real clients find no room
//! after about 100 of them. So no check connects while a connection of an earlier one is open. That connection also
//! proves that the process exists, whatever a full queue would answer: the end of the process would close it.
//!
//! A loopback address and the path of a unix socket mean another place on each machine. Where the cluster has members
//! on several machines, the program may have registered through any of them, so such addresses are not checked.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use hearth_net::{Policy, Resolver, first_success};
use parking_lot::Mutex;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::report::{Failure, Report, Verdict};
use super::{Plan, patiently};
use crate::process::open_files::spare_sockets;
use crate::service::health::Address;

/// Time between two connections to the same other machine. A stranger may register thousands of its ports.
const PACE: Duration = Duration::from_millis(2);

/// Maximum number of a host's addresses that are tried.
const PLACE_COUNT_MAX: usize = 8;

/// The shortest time between two lookups of a host.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(3);

/// The age up to which the addresses of a host stand in for a slow lookup.
const STAND_IN_AGE_MAX: Duration = Duration::from_secs(60);

/// Maximum number of lookups at once, each for new, quick and slow names.
const LOOKUP_COUNT_MAX: usize = 32;

/// Idle time after which the system asks whether the other end of a connection still exists, and between its questions.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(3);

const NO_ROUTE: &str = "the network is unreachable";

/// A connection of any kind.
pub(super) trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

/// A connection to a daemon.
pub(super) struct Connection {
    pub(super) stream: Box<dyn Stream>,
    /// Keeps other checks from connecting. It must live as long as the daemon has not taken the connection.
    pub(super) claim: Claim,
}

/// See [`Connection::claim`].
pub(super) type Claim = watch::Receiver<()>;

/// A connection with the report that the daemon is alive, or the report of a check that has no connection.
pub(super) type Connected = Result<(Connection, Report), Report>;

/// Connects to addresses within the bounds of this module.
#[derive(Debug)]
pub(super) struct Connector {
    resolver: Resolver,
    /// The earliest time of the next connection to another machine.
    turns: Mutex<HashMap<IpAddr, Instant>>,
    /// The daemons by their IP address and port, or their path.
    daemons: Mutex<HashMap<String, Arc<Daemon>>>,
}

/// The connections to one daemon.
#[derive(Debug, Default)]
struct Daemon {
    /// Locked by the check that is connecting. It cannot take a claim yet, because that would prove that the daemon exists.
    connecting: tokio::sync::Mutex<()>,
    claims: watch::Sender<()>,
}

impl Connector {
    pub(super) fn new() -> Self {
        Self {
            resolver: Resolver::new(Policy {
                reuse: LOOKUP_INTERVAL,
                reuse_slow: LOOKUP_INTERVAL,
                stand_in_age_max: STAND_IN_AGE_MAX,
                thread_count_max: spare_sockets(3 * LOOKUP_COUNT_MAX) / 3,
                logs_slow_names: false,
            }),
            turns: Mutex::default(),
            daemons: Mutex::default(),
        }
    }

    /// Forgets the turns and claims that have expired.
    pub(super) fn tidy(&self, now: Instant) {
        self.turns.lock().retain(|_, turn| now < *turn);
        let is_in_use = |it: &Arc<Daemon>| Arc::strong_count(it) > 1 || !it.claims.is_closed();
        self.daemons.lock().retain(|_, daemon| is_in_use(daemon));
    }

    /// Returns the addresses of a host, or the verdict on all objects there. The first IPv4 and the first IPv6 address come
    /// first, because Pyro's clients look there.
    pub(super) async fn places(
        &self,
        host: &str,
        port: u16,
        patience: Duration,
    ) -> Result<Vec<SocketAddr>, Verdict> {
        let mut places = match timeout(patience, self.resolver.resolve(host, port)).await {
            Ok(Ok(places)) => places,
            Ok(Err(error)) if error.kind() == io::ErrorKind::NotFound => {
                return Err(Verdict::Silent);
            }
            Ok(Err(_)) => return Err(Verdict::Hindered("host names cannot be resolved")),
            Err(_) => return Err(Verdict::Hindered("host names are not resolved in time")),
        };
        places.sort_by_key(SocketAddr::is_ipv6);
        if let Some(first @ 2..) = places.iter().position(SocketAddr::is_ipv6) {
            places.swap(1, first);
        }
        places.truncate(PLACE_COUNT_MAX);
        Ok(places)
    }

    pub(super) async fn connect(&self, address: &Address, plan: Plan) -> Connected {
        let unclear = Report::new(Verdict::Unclear, false);
        let (host, port) = match address {
            Address::Tcp(host, port) => (host, *port),
            Address::Unix(_) if plan.is_spread => return Err(unclear),
            Address::Unix(path) => return self.connect_unix(path, plan).await,
        };
        let places = match self.places(host, port, plan.patience).await {
            Ok(places) => places,
            Err(Verdict::Silent) => {
                return Err(Report::new(Verdict::Silent, true).failing(Failure::NoHost));
            }
            Err(verdict) => return Err(Report::new(verdict, true)),
        };
        if plan.is_spread && places.iter().any(|place| is_relative(place.ip())) {
            return Err(unclear);
        }
        // One daemon may listen at all of them.
        for place in &places {
            self.wait_for_earlier(&place.to_string(), !is_here(*place), plan)
                .await?;
        }
        let best = match first_success(places, |place| self.connect_tcp(place, plan)).await {
            Ok(connected) => return Ok(connected),
            Err(reports) => reports
                .into_iter()
                .min_by_key(|it| it.finding)
                .unwrap_or(unclear),
        };
        // A router reports a lost route in the same way. The other nodes and the guard tell whose fault it is.
        Err(match best.finding.verdict {
            Verdict::Hindered(NO_ROUTE) => best.failing(Failure::Silent),
            _ => best,
        })
    }

    /// Waits until no earlier connection to `daemon` is open.
    ///
    /// # Errors
    /// The report on a daemon that does not take that connection.
    async fn wait_for_earlier(&self, daemon: &str, is_far: bool, plan: Plan) -> Result<(), Report> {
        let daemon = self.daemons.lock().get(daemon).cloned();
        let Some(daemon) = daemon.filter(|it| !it.claims.is_closed()) else {
            return Ok(());
        };
        let alive = Report::new(Verdict::Alive, is_far);
        if !plan.shakes_hands {
            return Err(alive);
        }
        let closed = patiently(plan.patience, daemon.claims.closed()).await;
        closed.ok_or_else(|| alive.failing(Failure::Hung))
    }

    /// Runs `connect` while no other check connects to the daemon `name`, or has a connection to it. Returns `None` if the
    /// daemon is silent.
    ///
    /// # Errors
    /// Those of [`Self::wait_for_earlier`].
    async fn connect_alone<S: Stream + 'static, F: Future<Output = io::Result<S>>>(
        &self,
        name: &str,
        is_far: bool,
        plan: Plan,
        connect: impl Fn() -> F,
    ) -> Result<Option<io::Result<Connection>>, Report> {
        let daemon = Arc::clone(self.daemons.lock().entry(name.to_owned()).or_default());
        let claim = |stream| Connection {
            stream: Box::new(stream),
            claim: daemon.claims.subscribe(),
        };
        loop {
            let attempt = async {
                let _alone = daemon.connecting.lock().await;
                match daemon.claims.is_closed() {
                    true => Some(connect().await.map(claim)),
                    false => None,
                }
            };
            match patiently(plan.patience, attempt).await {
                Some(None) => self.wait_for_earlier(name, is_far, plan).await?,
                ended => return Ok(ended.flatten()),
            }
        }
    }

    async fn connect_unix(&self, path: &str, plan: Plan) -> Connected {
        let near = |verdict| Report::new(verdict, false);
        let connect = || hearth_net::platform::connect_unix(path);
        let error = match self.connect_alone(path, false, plan, connect).await? {
            Some(Ok(connection)) => return Ok((connection, near(Verdict::Alive))),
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

    async fn connect_tcp(&self, to: SocketAddr, plan: Plan) -> Connected {
        let (daemon, is_far) = (to.to_string(), !is_here(to));
        if is_far {
            sleep(self.take_turn(to.ip())).await;
        }
        let connect = || async move {
            let stream = hearth_net::platform::connect(to).await?;
            if is_its_own_peer(&stream) {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            prepare(&stream);
            Ok(stream)
        };
        let verdict = match self.connect_alone(&daemon, is_far, plan, connect).await? {
            Some(Ok(connection)) => {
                let mut report = Report::new(Verdict::Alive, is_far);
                report.place = Some(to);
                return Ok((connection, report));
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
    let (socket, interval) = (SockRef::from(stream), KEEPALIVE_INTERVAL);
    hearth_net::platform::close_when_silent(&socket, interval, interval, interval * 4);
    let _ = stream.set_nodelay(true);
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
        it if crate::platform::NO_FILE.contains(&it) => Some("too many open files"),
        it if crate::platform::NO_MEMORY.contains(&it) => Some("no memory for a socket"),
        Errno::ADDRNOTAVAIL | Errno::AGAIN => Some("no free local port"),
        Errno::NETDOWN | Errno::NETUNREACH => Some(NO_ROUTE),
        _ if error.kind() == io::ErrorKind::PermissionDenied => {
            Some("the system forbids the connection")
        }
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
    address.is_loopback() || address.is_unspecified()
}

/// Returns true if `place` is known to be on this machine. Without a free socket, it is not.
pub(super) fn is_here(place: SocketAddr) -> bool {
    is_relative(place.ip())
        || hearth_net::is_own(place) && hearth_net::source_towards(place).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn checks_that_begin_together_make_one_connection() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = Address::Tcp("127.0.0.1".into(), listener.local_addr().unwrap().port());
        let plan = Plan {
            shakes_hands: false,
            patience: hearth_test_support::PATIENCE,
            is_spread: false,
        };
        let connector = Connector::new();
        let checks = (0..8).map(|_| connector.connect(&address, plan));
        let results = futures::future::join_all(checks).await;
        assert_eq!(results.iter().filter(|it| it.is_ok()).count(), 1);
        let mut others = results.iter().filter_map(|it| it.as_ref().err());
        assert!(others.all(|it| it.finding.verdict == Verdict::Alive));
    }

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
