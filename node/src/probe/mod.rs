//! Checks: connections to the addresses of registered objects.
//!
//! A check connects and disconnects; it speaks no Pyro, so any listener counts as alive. Anybody may register any
//! address, so the checks are bounded: [`CHECK_COUNT_MAX`] at the same time, one every [`PACE`] to the same machine,
//! and each has a timeout. Names are resolved once per round, [`LOOKUP_COUNT_MAX`] at the same time.
//!
//! A loopback address and the path of a unix socket mean another place on each machine. Where the cluster has members
//! on several machines, the program may have registered through any of them, so such addresses are not checked.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use dns_lookup::{AddrInfoHints, LookupErrorKind, SockType};
use hearth_wire::Uri;
use hearth_wire::uri::{Location, Target};
use parking_lot::Mutex;
use rand::seq::SliceRandom;
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::{OnceCell, Semaphore};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::network::listen::{is_local, local_address_towards};
use crate::process::open_files::spare_sockets;

/// Maximum number of checks at the same time. Each has one socket. Fewer where few files may be open.
pub(crate) const CHECK_COUNT_MAX: usize = 256;

/// Time between two connections to the same other machine. A stranger may register thousands of its ports.
const PACE: Duration = Duration::from_millis(2);

/// Maximum number of host names that are resolved at the same time. A lookup occupies a thread until the system's
/// resolver gives up, which can take longer than the timeout of a check.
const LOOKUP_COUNT_MAX: usize = 16;

/// Maximum length of a host name in bytes, as in DNS.
const HOST_LEN_MAX: usize = 253;

const SLOW_LOOKUP: &str = "host names are not resolved in time";
const NO_LOOKUP: &str = "host names cannot be resolved";

/// The address of an object.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Address {
    Tcp(String, u16),
    Unix(String),
}

impl Address {
    /// Returns the address at which the object of `uri` listens. `None` if the URI does not tell it.
    pub(crate) fn of(uri: &str, ns_port: u16) -> Option<Self> {
        let uri = Uri::parse(uri, ns_port).ok()?;
        if !matches!(uri.target, Target::Object(_)) {
            return None;
        }
        match uri.location? {
            Location::Tcp { host, port } if is_host(&host) => {
                let port = u16::try_from(port).ok().filter(|port| *port != 0)?;
                Some(Self::Tcp(host, port))
            }
            Location::Tcp { .. } => None,
            // The working directory of the object's process is unknown.
            Location::Unix(path) => Path::new(&path).is_absolute().then_some(Self::Unix(path)),
        }
    }
}

/// Returns true if `text` can be the name or address of a host.
fn is_host(text: &str) -> bool {
    let is_odd = |char: char| char.is_whitespace() || char.is_control();
    !text.is_empty() && text.len() <= HOST_LEN_MAX && !text.contains(is_odd)
}

/// The result of a check, the most telling first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Verdict {
    /// Something listens at the address.
    Alive,
    /// The machine answers, and nothing listens at the address.
    Refused,
    /// Nothing answers, or the host name does not exist.
    Silent,
    /// The check failed on this node, for this reason.
    Hindered(&'static str),
    /// The address means nothing on this machine.
    Unclear,
}

impl Verdict {
    /// Returns true if the object is unreachable, as far as this node can tell.
    pub(crate) fn is_failure(self) -> bool {
        matches!(self, Self::Refused | Self::Silent)
    }

    fn of(error: &io::Error) -> Self {
        if let Some(reason) = hindrance(error) {
            return Self::Hindered(reason);
        }
        match error.kind() {
            io::ErrorKind::ConnectionRefused | io::ErrorKind::ConnectionReset => Self::Refused,
            _ => Self::Silent,
        }
    }
}

/// Returns the reason if the cause of a failure is on this node.
fn hindrance(error: &io::Error) -> Option<&'static str> {
    use rustix::io::Errno;
    match Errno::from_raw_os_error(error.raw_os_error()?) {
        Errno::MFILE | Errno::NFILE => Some("too many open files"),
        Errno::NOBUFS | Errno::NOMEM => Some("no memory for a socket"),
        Errno::ADDRNOTAVAIL | Errno::AGAIN => Some("no free local port"),
        Errno::NETDOWN | Errno::NETUNREACH => Some("the network is unreachable"),
        Errno::ACCESS | Errno::PERM => Some("the system forbids the connection"),
        _ => None,
    }
}

/// A verdict, and the place of the address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Finding {
    pub(crate) verdict: Verdict,
    /// True unless the address is on this machine, where it answers even without a network.
    pub(crate) is_far: bool,
}

/// Checks addresses within the bounds of this module.
#[derive(Debug)]
pub(crate) struct Checker {
    /// The longest time that a connection or a lookup may take.
    patience: Duration,
    /// Slots of lookups. A lookup may outlive the round that began it.
    lookups: Arc<Semaphore>,
}

impl Checker {
    pub(crate) fn new(patience: Duration) -> Self {
        Self {
            patience,
            lookups: Arc::new(Semaphore::new(LOOKUP_COUNT_MAX)),
        }
    }

    /// Checks `addresses`, each once, in a random order. After `duration_max` no more checks begin, and the
    /// addresses that are left have no finding. `is_spread` is true if the cluster has members on several machines.
    pub(crate) async fn check_all(
        &self,
        mut addresses: Vec<Address>,
        duration_max: Duration,
        is_spread: bool,
    ) -> HashMap<Address, Finding> {
        // So that each address is checked in some round, even if there is never time for all of them.
        addresses.shuffle(&mut rand::rng());
        let end = Instant::now() + duration_max;
        let round = Arc::new(Round {
            is_spread,
            patience: self.patience,
            lookups: Arc::clone(&self.lookups),
            hosts: Mutex::default(),
            machines: Mutex::default(),
        });
        let slots = Arc::new(Semaphore::new(spare_sockets(CHECK_COUNT_MAX)));
        let mut checks = JoinSet::new();
        let mut findings = HashMap::with_capacity(addresses.len());
        for address in addresses {
            let Ok(slot) = Arc::clone(&slots).acquire_owned().await else {
                break;
            };
            if Instant::now() >= end {
                break;
            }
            let round = Arc::clone(&round);
            checks.spawn(async move {
                let finding = round.check(&address).await;
                drop(slot);
                (address, finding)
            });
            while let Some(Ok((address, finding))) = checks.try_join_next() {
                findings.insert(address, finding);
            }
        }
        while let Some(joined) = checks.join_next().await {
            if let Ok((address, finding)) = joined {
                findings.insert(address, finding);
            }
        }
        findings
    }

    /// Returns true if the host of `HOST:PORT` is another machine. `None` if its name cannot be resolved.
    pub(crate) async fn is_far(&self, location: &str) -> Option<bool> {
        let host = location.rsplit_once(':').map_or(location, |(host, _)| host);
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let places = look_up(host, self.patience, &self.lookups).await.ok()?;
        Some(places.iter().all(|place| !is_here(*place)))
    }
}

/// The addresses of a host, with port 0, or the verdict on all objects there.
type Places = Result<Vec<SocketAddr>, Verdict>;

/// The state that the checks of a round share.
struct Round {
    /// True if the cluster has members on several machines.
    is_spread: bool,
    patience: Duration,
    lookups: Arc<Semaphore>,
    /// By host name.
    hosts: Mutex<HashMap<String, Arc<OnceCell<Places>>>>,
    /// All addresses but loopback.
    machines: Mutex<HashMap<IpAddr, Arc<Machine>>>,
}

struct Machine {
    is_far: bool,
    /// Held for [`PACE`] before each connection.
    turn: tokio::sync::Mutex<()>,
}

impl Round {
    async fn check(&self, address: &Address) -> Finding {
        let near = |verdict| Finding {
            verdict,
            is_far: false,
        };
        let (host, port) = match address {
            Address::Tcp(host, port) => (host, *port),
            Address::Unix(_) if self.is_spread => return near(Verdict::Unclear),
            Address::Unix(path) => return near(self.connect_unix(path).await),
        };
        let failed = |verdict| Finding {
            verdict,
            is_far: true,
        };
        let places = match self.places(host).await {
            Ok(places) => places,
            Err(verdict) => return failed(verdict),
        };
        if self.is_spread && places.iter().any(|place| is_relative(place.ip())) {
            return near(Verdict::Unclear);
        }
        let mut best = failed(Verdict::Unclear);
        for mut place in places {
            place.set_port(port);
            best = best.min(self.connect(place).await);
            if best.verdict == Verdict::Alive {
                break;
            }
        }
        best
    }

    async fn places(&self, host: &str) -> Places {
        if let Ok(address) = host.parse::<IpAddr>() {
            return Ok(vec![(address, 0).into()]);
        }
        let known = Arc::clone(self.hosts.lock().entry(host.to_owned()).or_default());
        let places = known.get_or_init(|| look_up(host, self.patience, &self.lookups));
        places.await.clone()
    }

    async fn connect(&self, to: SocketAddr) -> Finding {
        let machine = (!is_local(to.ip())).then(|| self.machine(to));
        let is_far = machine.as_ref().is_some_and(|machine| machine.is_far);
        if let Some(machine) = machine.filter(|machine| machine.is_far) {
            let _turn = machine.turn.lock().await;
            tokio::time::sleep(PACE).await;
        }
        let verdict = match timeout(self.patience, TcpStream::connect(to)).await {
            Ok(Ok(stream)) if is_its_own_peer(&stream) => Verdict::Refused,
            Ok(Ok(_)) => Verdict::Alive,
            Ok(Err(error)) => Verdict::of(&error),
            Err(_) => Verdict::Silent,
        };
        Finding { verdict, is_far }
    }

    fn machine(&self, place: SocketAddr) -> Arc<Machine> {
        let mut machines = self.machines.lock();
        let machine = machines.entry(place.ip()).or_insert_with(|| {
            Arc::new(Machine {
                is_far: !is_here(place),
                turn: tokio::sync::Mutex::default(),
            })
        });
        Arc::clone(machine)
    }

    async fn connect_unix(&self, path: &str) -> Verdict {
        match timeout(self.patience, UnixStream::connect(path)).await {
            Ok(Ok(_)) => Verdict::Alive,
            // The file was left behind by a process on this machine that died.
            Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => Verdict::Refused,
            // A missing file may belong to an object on another machine.
            Ok(Err(_)) | Err(_) => Verdict::Unclear,
        }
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
fn is_here(place: SocketAddr) -> bool {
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

    const PATIENCE: Duration = Duration::from_secs(5);

    #[test]
    fn only_addresses_that_can_be_tried_are() {
        let tcp = |host: &str, port| Some(Address::Tcp(host.to_owned(), port));
        for (uri, address) in [
            ("PYRO:o@host:4000", tcp("host", 4000)),
            ("PYRO:o@[::1]:4000", tcp("::1", 4000)),
            ("PYRO:o@host:70000", None),
            ("PYRO:o@host:-1", None),
            ("PYRO:o@host:0", None),
            ("PYRO:o@:4000", None),
            ("PYRO:o@a\0b:4000", None),
            (
                "PYRO:o@./u:/run/o",
                Some(Address::Unix("/run/o".to_owned())),
            ),
            ("PYRO:o@./u:o.sock", None),
            ("PYRONAME:other", None),
            ("PYRONAME:other@host:9090", None),
            ("PYROMETA:a,b", None),
            ("nonsense", None),
        ] {
            assert_eq!(Address::of(uri, 9090), address, "{uri}");
        }
        let long = format!("PYRO:o@{}:4000", "h".repeat(HOST_LEN_MAX + 1));
        assert_eq!(Address::of(&long, 9090), None);
    }

    #[tokio::test]
    async fn checks_tell_listeners_from_the_dead() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name).display().to_string();
        let tcp = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let alive_port = tcp.local_addr().unwrap().port();
        let _unix = tokio::net::UnixListener::bind(path("alive")).unwrap();
        drop(std::os::unix::net::UnixListener::bind(path("crashed")).unwrap());

        let expected = HashMap::from([
            (Address::Tcp("127.0.0.1".into(), alive_port), Verdict::Alive),
            (Address::Tcp("localhost".into(), alive_port), Verdict::Alive),
            // Only the system's own services have such a port.
            (Address::Tcp("127.0.0.1".into(), 1), Verdict::Refused),
            (Address::Unix(path("alive")), Verdict::Alive),
            (Address::Unix(path("crashed")), Verdict::Refused),
            (Address::Unix(path("elsewhere")), Verdict::Unclear),
        ]);
        for is_spread in [false, true] {
            let addresses = expected.keys().cloned().collect();
            let checker = Checker::new(PATIENCE);
            let found = checker.check_all(addresses, PATIENCE, is_spread).await;
            for (address, verdict) in &expected {
                // With members on other machines, nothing says that the program is on this one.
                let verdict = if is_spread {
                    Verdict::Unclear
                } else {
                    *verdict
                };
                let is_far = false;
                let expected = Finding { verdict, is_far };
                assert_eq!(found.get(address), Some(&expected), "{address:?}");
            }
        }
    }

    #[tokio::test]
    async fn another_machine_is_told_from_this_one() {
        let checker = Checker::new(PATIENCE);
        for (location, is_far) in [
            ("127.0.0.1:9092", Some(false)),
            ("localhost:9092", Some(false)),
            ("[::1]:9092", Some(false)),
            ("192.0.2.1:9092", Some(true)),
            ("no-such-host.invalid:9092", None),
        ] {
            assert_eq!(checker.is_far(location).await, is_far, "{location}");
        }
    }

    /// The name does not exist. Without a name server this machine cannot know that.
    #[tokio::test]
    async fn a_host_without_an_address_is_never_alive() {
        let address = Address::Tcp("no-such-host.invalid".into(), 1);
        let checker = Checker::new(PATIENCE);
        let found = checker
            .check_all(vec![address.clone()], PATIENCE, true)
            .await;
        let verdict = found[&address].verdict;
        assert!(
            matches!(verdict, Verdict::Silent | Verdict::Hindered(_)),
            "{verdict:?}"
        );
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
            assert_eq!(Verdict::of(&error.into()), verdict, "{error}");
        }
    }

    #[tokio::test]
    async fn more_addresses_than_slots_are_all_tried_and_no_more_than_there_is_time_for() {
        let tcp = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = tcp.local_addr().unwrap().port();
        let addresses: Vec<Address> = (0..3 * CHECK_COUNT_MAX)
            .map(|number| {
                Address::Tcp(format!("127.0.{}.{}", number / 200, number % 200 + 1), port)
            })
            .collect();
        let checker = Checker::new(PATIENCE);
        let found = checker.check_all(addresses.clone(), PATIENCE, false).await;
        assert_eq!(found.len(), addresses.len());
        let found = checker.check_all(addresses, Duration::ZERO, false).await;
        assert!(found.is_empty());
    }
}
