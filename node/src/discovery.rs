//! Broadcast discovery: the UDP responder that tells Pyro programs the address of the name server.
//!
//! ```text
//! request   GET_NSURI                              9 bytes; any other datagram is ignored
//! reply     PYRO:Pyro.NameServer@host:port         ISO 8859-1, at most 100 bytes, the most that clients read
//! ```
//!
//! Pyro4 and Pyro5 send the same request and accept the same reply, so one responder serves both. The reply
//! holds the location as given to `-n`, never the NAT location: a client that a broadcast reaches is on the
//! inside of the NAT. A server on all interfaces replies with the address of the interface that routes to the
//! client. A node that cannot serve stays silent and leaves the reply to other nodes. While the cluster's floating
//! address has a holder, the clients of its subnet get that address.

use std::borrow::Cow;
use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU32;
use std::time::{Duration, Instant};

use governor::clock::{Clock, MonotonicClock};
use governor::middleware::NoOpMiddleware;
use governor::state::{InMemoryState, NotKeyed};
use governor::{Quota, RateLimiter};
use ipnet::IpNet;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::UdpSocket;
use tokio::sync::watch;

use crate::config::{Broadcast, IpPreference};
use crate::error::NodeError;
use crate::metrics::{Broadcast as Datagram, Metrics};
use crate::network::listen::{location_text, resolve};

/// The request datagram of a client.
const REQUEST: &[u8] = b"GET_NSURI";

/// Maximum length of a reply in bytes: Pyro clients read no more.
const REPLY_LEN_MAX: usize = 100;

/// The longest time that a cached route to a client is used.
const ROUTE_AGE_MAX: Duration = Duration::from_secs(10);

/// Maximum number of clients in the route cache, which is cleared when it is full.
const ROUTE_COUNT_MAX: usize = 1024;

/// Limits on the replies to all clients together: replies per second, and replies in one burst. A reply is
/// about five times as long as a request, so the limit keeps forged requests from turning this node into an
/// amplifier.
const ALL_RATE: NonZeroU32 = NonZeroU32::new(2000).unwrap();
const ALL_BURST: NonZeroU32 = NonZeroU32::new(4000).unwrap();

/// Limits on the replies to one address: replies per second, and replies in one burst. A host may start
/// hundreds of programs at once, and each sends its request to two addresses, three times in a row.
const ASKER_RATE: NonZeroU32 = NonZeroU32::new(200).unwrap();
const ASKER_BURST: NonZeroU32 = NonZeroU32::new(800).unwrap();

/// Number of slots that clients are hashed into for [`ASKER_RATE`].
const ASKER_SLOT_COUNT: usize = 256;

const OPTION: &str = "--bcport or --bchost";

/// The reasons for which no client could use this server's reply.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unfit {
    /// The URI is longer than clients read.
    #[error(
        "the URI has {len} bytes, and clients read at most {REPLY_LEN_MAX}; set a shorter name or an address with \
         -n/--host"
    )]
    TooLong {
        /// Length of the URI in bytes.
        len: usize,
    },
    /// The host name has characters that ISO 8859-1 does not have.
    #[error("the host name has characters outside of ISO 8859-1; set an address with -n/--host")]
    Encoding,
}

/// The reply to a broadcast, fixed or made for each client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Reply {
    /// Port of the name server.
    port: u16,
    /// The encoded reply. `None` for a server on all interfaces, whose host depends on the client.
    fixed: Option<Vec<u8>>,
}

impl Reply {
    /// Returns the reply of a name server that was told to bind `host`, `None` for all interfaces, and got
    /// `port`.
    ///
    /// # Errors
    /// [`Unfit`] if no client could use the reply.
    pub(crate) fn new(host: Option<&str>, port: u16) -> Result<Self, Unfit> {
        let fixed = host.map(|host| encode(host, port)).transpose()?;
        Ok(Self { port, fixed })
    }
}

fn encode(host: &str, port: u16) -> Result<Vec<u8>, Unfit> {
    let uri = format!("PYRO:Pyro.NameServer@{}", location_text(host, port));
    let bytes: Vec<u8> = uri
        .chars()
        .map(|char| u8::try_from(u32::from(char)))
        .collect::<Result<_, _>>()
        .map_err(|_| Unfit::Encoding)?;
    if bytes.len() > REPLY_LEN_MAX {
        return Err(Unfit::TooLong { len: bytes.len() });
    }
    Ok(bytes)
}

/// The UDP responder: one socket for Pyro4 and Pyro5.
#[derive(Debug)]
pub(crate) struct Responder {
    socket: UdpSocket,
    location: String,
    reply: Reply,
    routes: Routes,
    throttle: Throttle,
    metrics: Metrics,
    floating: watch::Receiver<Option<(SocketAddr, IpNet)>>,
}

impl Responder {
    /// Binds the socket. Requests stay unanswered until [`Self::serve`] runs.
    ///
    /// # Errors
    /// [`NodeError`] with the address and the option that changes it, if the host does not resolve to an IPv4
    /// address or the socket cannot be bound.
    pub(crate) async fn bind(
        config: &Broadcast,
        reuse: bool,
        reply: Reply,
    ) -> Result<Self, NodeError> {
        let address = resolve(&config.host, config.port, IpPreference::V4)
            .await?
            .first;
        if address.is_ipv6() {
            return Err(NodeError::Resolve {
                host: config.host.clone(),
                option: OPTION,
                reason: "--bchost needs an IPv4 address, because IPv6 has no broadcast".to_owned(),
            });
        }
        let failed = |source: io::Error| {
            let address = format!("UDP {address}");
            if source.kind() == io::ErrorKind::AddrInUse {
                NodeError::InUse {
                    address,
                    option: OPTION,
                }
            } else {
                NodeError::Listen {
                    address,
                    option: OPTION,
                    source,
                }
            }
        };
        let socket = bind_udp(address, reuse).map_err(failed)?;
        let bound = socket.local_addr().map_err(failed)?;
        let host = if config.host.is_empty() {
            bound.ip().to_string()
        } else {
            config.host.clone()
        };
        Ok(Self {
            socket,
            location: location_text(&host, bound.port()),
            reply,
            routes: Routes::default(),
            throttle: Throttle::new(&MonotonicClock),
            metrics: Metrics::new(),
            floating: watch::channel(None).1,
        })
    }

    /// Counts requests in `metrics` from now on.
    pub(crate) fn count_in(mut self, metrics: Metrics) -> Self {
        self.metrics = metrics;
        self
    }

    /// From now on, gives the address in `floating` to the clients of the subnet beside it.
    pub(crate) fn prefer(mut self, floating: watch::Receiver<Option<(SocketAddr, IpNet)>>) -> Self {
        self.floating = floating;
        self
    }

    /// Returns the address of the socket, with the host as given: `0.0.0.0:9091`.
    pub(crate) fn location(&self) -> &str {
        &self.location
    }

    /// Answers requests until `shutdown` turns true or its sender is dropped. Requests that arrive while
    /// `can_serve` returns false are ignored.
    pub(crate) async fn serve(
        mut self,
        can_serve: impl Fn() -> bool + Send,
        mut shutdown: watch::Receiver<bool>,
    ) {
        let mut buffer = hearth_net::DatagramBuffer::default();
        loop {
            let received = tokio::select! {
                _ = shutdown.wait_for(|stop| *stop) => return,
                received = buffer.receive(&self.socket) => received,
            };
            match received {
                Ok((datagram, asker)) if datagram == REQUEST => {
                    if can_serve() {
                        self.answer(asker).await;
                    } else {
                        self.metrics.broadcasts.add(Datagram::NotReady);
                        tracing::debug!(%asker, "not answering a broadcast: this node cannot serve");
                    }
                }
                Ok(_) => self.metrics.broadcasts.add(Datagram::Foreign),
                Err(error) => {
                    tracing::warn!(%error, "cannot receive broadcasts");
                    // The error may persist, and the loop must not use a whole core.
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            }
        }
    }

    async fn answer(&mut self, asker: SocketAddr) {
        let now = Instant::now();
        if !self.throttle.admits(asker.ip(), now) {
            self.metrics.broadcasts.add(Datagram::Throttled);
            return;
        }
        let floating = *self.floating.borrow();
        let floating = floating.filter(|(_, subnet)| is_in(subnet, asker.ip()));
        let uri_at = |address: SocketAddr| {
            Cow::Owned(format!("PYRO:Pyro.NameServer@{address}").into_bytes())
        };
        let reply = match (floating, &self.reply.fixed) {
            (Some((address, _)), _) => Ok(uri_at(address)),
            (None, Some(reply)) => Ok(Cow::Borrowed(reply)),
            (None, None) => self
                .routes
                .local_address(asker.ip(), now)
                .map(|host| uri_at((host, self.reply.port).into())),
        };
        let sent = match reply {
            Ok(reply) => self.socket.send_to(&reply, asker).await.map(drop),
            Err(error) => Err(error),
        };
        match sent {
            Ok(()) => {
                self.metrics.broadcasts.add(Datagram::Answered);
                tracing::debug!(%asker, "answered a broadcast");
            }
            Err(error) => {
                self.metrics.broadcasts.add(Datagram::Failed);
                tracing::debug!(%asker, %error, "cannot answer a broadcast");
            }
        }
    }
}

/// Returns true if the machine of `asker` is in `subnet`, as this one is. Pyro also sends its request to `0.0.0.0`, which
/// arrives at the program's own machine from loopback.
fn is_in(subnet: &IpNet, asker: IpAddr) -> bool {
    subnet.contains(&asker) || subnet.addr().is_ipv4() && asker.is_loopback()
}

fn bind_udp(address: SocketAddr, reuse: bool) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::IPV4, Type::DGRAM, Some(Protocol::UDP))?;
    socket.set_reuse_address(reuse)?;
    socket.set_broadcast(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    UdpSocket::from_std(socket.into())
}

/// A cache of the local address that routes to each client.
#[derive(Debug, Default)]
struct Routes {
    known: HashMap<IpAddr, (IpAddr, Instant)>,
}

impl Routes {
    fn local_address(&mut self, asker: IpAddr, now: Instant) -> io::Result<IpAddr> {
        if let Some((address, since)) = self.known.get(&asker)
            && now.duration_since(*since) < ROUTE_AGE_MAX
        {
            return Ok(*address);
        }
        if self.known.len() >= ROUTE_COUNT_MAX {
            self.known.clear();
        }
        // The port does not matter to the route.
        let address = hearth_net::source_towards((asker, 53).into())?.ip();
        self.known.insert(asker, (address, now));
        Ok(address)
    }
}

/// Rate limits on replies, for each client and for all of them together.
#[derive(Debug)]
struct Throttle<C: Clock = MonotonicClock> {
    all: Limiter<C>,
    /// One bucket for each slot. Clients whose hash is the same share a bucket and its limits.
    askers: Box<[Limiter<C>]>,
    /// The last time that the log warned of unanswered requests.
    warned: Option<Instant>,
}

impl<C: Clock + Clone> Throttle<C> {
    fn new(clock: &C) -> Self {
        let limiter = |rate, burst| {
            RateLimiter::direct_with_clock(
                Quota::per_second(rate).allow_burst(burst),
                clock.clone(),
            )
        };
        Self {
            all: limiter(ALL_RATE, ALL_BURST),
            askers: (0..ASKER_SLOT_COUNT)
                .map(|_| limiter(ASKER_RATE, ASKER_BURST))
                .collect(),
            warned: None,
        }
    }

    fn admits(&mut self, asker: IpAddr, now: Instant) -> bool {
        let slot = match asker {
            IpAddr::V4(address) => {
                // The low octets differ most between the clients of one network.
                let [_, b, c, d] = address.octets();
                usize::from(d ^ c.rotate_left(4) ^ b.rotate_left(2)) % ASKER_SLOT_COUNT
            }
            IpAddr::V6(_) => 0,
        };
        let admitted = self
            .askers
            .get(slot)
            .is_none_or(|bucket| bucket.check().is_ok())
            && self.all.check().is_ok();
        let warned_lately = self
            .warned
            .is_some_and(|warned| now.duration_since(warned) < Duration::from_secs(60));
        if !admitted && !warned_lately {
            self.warned = Some(now);
            tracing::warn!(%asker, "too many broadcasts; some stay unanswered");
        }
        admitted
    }
}

type Limiter<C> = RateLimiter<NotKeyed, InMemoryState, C, NoOpMiddleware<<C as Clock>::Instant>>;

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    use hearth_test_support::PATIENCE;

    struct Running {
        port: u16,
        able: Arc<AtomicBool>,
        stop: watch::Sender<bool>,
        task: tokio::task::JoinHandle<()>,
    }

    async fn start(host: Option<&str>) -> Running {
        let config = Broadcast {
            host: "127.0.0.1".to_owned(),
            port: 0,
        };
        let reply = Reply::new(host, 9090).unwrap();
        let responder = Responder::bind(&config, true, reply).await.unwrap();
        let port = responder.socket.local_addr().unwrap().port();
        assert_eq!(responder.location(), format!("127.0.0.1:{port}"));
        let (stop, stopped) = watch::channel(false);
        let able = Arc::new(AtomicBool::new(true));
        let can_serve = {
            let able = Arc::clone(&able);
            move || able.load(Ordering::Relaxed)
        };
        let task = tokio::spawn(responder.serve(can_serve, stopped));
        Running {
            port,
            able,
            stop,
            task,
        }
    }

    async fn ask(port: u16, request: &[u8]) -> Option<String> {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        socket.send_to(request, ("127.0.0.1", port)).await.unwrap();
        let mut reply = [0; 200];
        let (len, _) = tokio::time::timeout(PATIENCE, socket.recv_from(&mut reply))
            .await
            .ok()?
            .unwrap();
        Some(reply[..len].iter().map(|&byte| char::from(byte)).collect())
    }

    #[tokio::test]
    async fn the_exact_request_is_answered_and_nothing_else() {
        let running = start(Some("neptune")).await;
        for other in [
            &b"GET_NSURI\n"[..],
            b"get_nsuri",
            b"GET_NSUR",
            b"",
            &[b'x'; 2000],
        ] {
            let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
            socket
                .send_to(other, ("127.0.0.1", running.port))
                .await
                .unwrap();
            socket
                .send_to(REQUEST, ("127.0.0.1", running.port))
                .await
                .unwrap();
            // The socket receives one reply, so the other datagram, which arrived first, had none.
            let mut reply = [0; 200];
            let (len, _) = tokio::time::timeout(PATIENCE, socket.recv_from(&mut reply))
                .await
                .unwrap()
                .unwrap();
            assert_eq!(&reply[..len], b"PYRO:Pyro.NameServer@neptune:9090");
            assert!(socket.try_recv_from(&mut reply).is_err());
        }
        running.stop.send(true).unwrap();
        tokio::time::timeout(PATIENCE, running.task)
            .await
            .unwrap()
            .unwrap();
    }

    #[tokio::test]
    async fn a_server_on_all_interfaces_answers_with_the_one_that_leads_to_the_asker() {
        let running = start(None).await;
        for _ in 0..2 {
            assert_eq!(
                ask(running.port, REQUEST).await.as_deref(),
                Some("PYRO:Pyro.NameServer@127.0.0.1:9090")
            );
        }
    }

    #[test]
    fn only_the_clients_of_its_subnet_get_the_floating_address() {
        for (subnet, asker, expected) in [
            ("10.0.0.2/24", "10.0.0.7", true),
            ("10.0.0.2/24", "127.0.0.1", true),
            ("10.0.0.2/24", "10.0.1.7", false),
            ("fd00::2/64", "127.0.0.1", false),
        ] {
            assert_eq!(
                is_in(&subnet.parse().unwrap(), asker.parse().unwrap()),
                expected,
                "{asker} in {subnet}"
            );
        }
    }

    #[tokio::test]
    async fn a_node_that_cannot_serve_is_silent() {
        let running = start(Some("neptune")).await;
        running.able.store(false, Ordering::Relaxed);
        // The read timeout of a Pyro client.
        let asked = tokio::time::timeout(Duration::from_millis(700), ask(running.port, REQUEST));
        assert!(asked.await.is_err());
        running.able.store(true, Ordering::Relaxed);
        assert!(ask(running.port, REQUEST).await.is_some());
    }

    #[tokio::test]
    async fn a_latin_host_name_is_sent_as_latin_1() {
        let running = start(Some("köln")).await;
        assert_eq!(
            ask(running.port, REQUEST).await.as_deref(),
            Some("PYRO:Pyro.NameServer@köln:9090")
        );
    }

    #[test]
    fn a_uri_that_would_arrive_cut_off_is_refused() {
        let room = REPLY_LEN_MAX - "PYRO:Pyro.NameServer@:9090".len();
        assert!(Reply::new(Some(&"x".repeat(room)), 9090).is_ok());
        assert_eq!(
            Reply::new(Some(&"x".repeat(room + 1)), 9090),
            Err(Unfit::TooLong {
                len: REPLY_LEN_MAX + 1
            })
        );
        assert_eq!(Reply::new(Some("Москва"), 9090), Err(Unfit::Encoding));
    }

    #[test]
    fn routes_are_found_and_forgotten() {
        let mut routes = Routes::default();
        let now = Instant::now();
        let local = IpAddr::from([127, 0, 0, 1]);
        assert_eq!(
            routes.local_address(local, now).unwrap(),
            Ipv4Addr::LOCALHOST
        );
        routes
            .known
            .insert(local, (Ipv4Addr::BROADCAST.into(), now));
        assert_eq!(
            routes.local_address(local, now).unwrap(),
            Ipv4Addr::BROADCAST
        );
        assert_eq!(
            routes.local_address(local, now + ROUTE_AGE_MAX).unwrap(),
            Ipv4Addr::LOCALHOST
        );
        for number in 0..ROUTE_COUNT_MAX as u32 + 10 {
            let asker = IpAddr::V4(Ipv4Addr::from(0x7f00_0000 + number));
            routes.local_address(asker, now).unwrap();
        }
        assert!(routes.known.len() <= ROUTE_COUNT_MAX);
    }

    #[test]
    fn one_asker_cannot_use_up_the_replies_of_others() {
        let now = Instant::now();
        let clock = governor::clock::FakeRelativeClock::default();
        let mut throttle = Throttle::new(&clock);
        let greedy = IpAddr::from([192, 0, 2, 1]);
        let count = (0..10_000).filter(|_| throttle.admits(greedy, now)).count();
        assert_eq!(count, ASKER_BURST.get() as usize);
        assert!(throttle.admits(IpAddr::from([192, 0, 2, 2]), now));
        clock.advance(Duration::from_secs(1));
        let count = (0..10_000).filter(|_| throttle.admits(greedy, now)).count();
        assert_eq!(count, ASKER_RATE.get() as usize);
    }

    #[test]
    fn all_replies_together_are_bounded() {
        let now = Instant::now();
        let clock = governor::clock::FakeRelativeClock::default();
        let mut throttle = Throttle::new(&clock);
        let count = (0..100_000_u32)
            .filter(|number| throttle.admits(IpAddr::V4(Ipv4Addr::from(*number)), now))
            .count();
        assert_eq!(count, ALL_BURST.get() as usize);
    }
}
