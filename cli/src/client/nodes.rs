//! The nodes of one name server, for clients that outlast a node.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::address::Address;
use super::cluster::Cluster;
use super::config::{Config, ConnectOptions};
use super::error::{Attempt, ClientError};
use super::locate::{locate_ns, locate_ns_at_port};
use super::members::{Learned, Offer, learn_members, learn_offer};
use super::name_server::NameServer;
use super::registry::Registry;
use super::stream;

/// The time for connecting and for a reply: at first, and at most while no node serves.
const TIMEOUT: (Duration, Duration) = (Duration::from_secs(3), Duration::from_secs(15));

/// The first and the longest pause after a failure.
const PAUSE: (Duration, Duration) = (Duration::from_millis(25), Duration::from_millis(400));

/// The longest time that a slow host name delays the other nodes.
const LOOKUP_WAIT: Duration = Duration::from_millis(250);

/// The time that Pyro's search for a name server takes if nobody responds.
const LOCATE_DURATION: Duration = Duration::from_secs(3);

/// The time for which a node that has failed comes after the others.
const FAILURE_AGE_MAX: Duration = Duration::from_secs(30);

/// Interval at which the members are learned again.
const LEARN_INTERVAL: Duration = Duration::from_secs(10);

/// The nodes of one name server: each address of the given endpoints, and then the other members of their cluster.
///
/// A node that was not given must serve the same registry, read no more weakly, and not deny this client. That also
/// holds for an address that is located once the registry is known.
///
/// It decides which node is next and how long a node may be silent. The caller decides what may be repeated, and ends
/// a wait by dropping it.
///
/// ```no_run
/// use hearth_cli::{Address, Config, Nodes};
///
/// # async fn example(lease: &str) -> Result<(), hearth_cli::ClientError> {
/// let mut nodes = Nodes::new(vec![Address::tcp("alpha", 9090)], &Config::default());
/// loop {
///     match nodes.renew_lease(lease).await {
///         Ok(left) => tokio::time::sleep(left / 3).await,
///         Err(error) if error.may_pass() => nodes.leave().await,
///         Err(error) => return Err(error),
///     }
/// }
/// # }
/// ```
#[derive(Debug)]
pub struct Nodes {
    config: Config,
    given: Vec<Address>,
    /// Present if the name server has to be located, with the port if one is given.
    locate: Option<Option<u16>>,
    /// The address that was located last, if it is not among the given ones.
    found: Option<Address>,
    /// The node in use comes first.
    nodes: Vec<Node>,
    /// False if the given node was found by broadcast. Neither it nor its members get a proof of the cluster key.
    proves: bool,
    /// The connection of [`Self::call`].
    server: Option<NameServer>,
    learned: Arc<Mutex<Learned>>,
    learns_members: bool,
    /// The time from which the registry and its members are learned again.
    learning_due: Instant,
    learning: JoinSet<()>,
    timeout: (Duration, Duration),
    /// The time of the first failure since a node has served, and the number of failures.
    outage: Option<(Instant, u32)>,
    has_left: bool,
    /// A given node that has refused or closed a connection since a node has served. Another try there costs no time.
    hung_up: Option<Address>,
}

#[derive(Debug, Clone)]
struct Node {
    address: Address,
    /// `None` for a Unix socket, and for a name that has not resolved yet.
    socket_addr: Option<SocketAddr>,
    failed: Option<Instant>,
}

impl Nodes {
    /// Creates the nodes at these endpoints. The first call connects.
    pub fn new(endpoints: Vec<Address>, config: &Config) -> Self {
        Self {
            config: config.clone(),
            given: endpoints,
            locate: None,
            found: None,
            nodes: Vec::new(),
            proves: true,
            server: None,
            learned: Arc::default(),
            learns_members: true,
            learning_due: Instant::now(),
            learning: JoinSet::new(),
            timeout: TIMEOUT,
            outage: None,
            has_left: false,
            hung_up: None,
        }
    }

    /// Creates the nodes of the name server that [`locate_ns`] finds, or with a `port` [`locate_ns_at_port`].
    pub fn located(port: Option<u16>, config: &Config) -> Self {
        let port = port.filter(|it| *it > 0);
        match config.endpoints(port) {
            Some(Ok(endpoints)) => Self::new(endpoints, config),
            _ => Self {
                locate: Some(port),
                ..Self::new(Vec::new(), config)
            },
        }
    }

    /// With false, no other members are learned, for tunnels and NAT.
    #[must_use]
    pub fn learn(mut self, learns: bool) -> Self {
        self.learns_members = learns;
        self
    }

    /// Connects to the node in use, or else to the next one that answers.
    ///
    /// # Errors
    /// [`ClientError::NotLocated`] once each node was tried.
    pub async fn connect(&mut self) -> Result<NameServer, ClientError> {
        // A node without a majority takes connections, but answers no broadcast.
        let is_lost = self.given.is_empty()
            || self.outage().is_some() && self.learned.lock().addresses.len() < 2;
        if is_lost {
            match self.relocate().await {
                Err(error) if self.given.is_empty() => return Err(error),
                _ => {}
            }
        }
        self.resolve().await;
        let mut attempts = Vec::new();
        for _ in 0..self.nodes.len() {
            let address = self.nodes[0].address.clone();
            match self.within(Duration::ZERO, self.open()).await {
                Ok(server) => {
                    self.begin_learning();
                    return Ok(server);
                }
                // A learned node that refuses this client must not end its wait for the given ones.
                Err(error) if self.given.contains(&address) => {
                    self.note(&error);
                    attempts.retain(|it| !matches!(it, Attempt::Connect { address: other, error } if *other == address && error.may_pass()));
                    attempts.push(Attempt::Connect {
                        address,
                        error: Box::new(error),
                    });
                }
                Err(ClientError::TimedOut { .. }) => {
                    self.fail();
                    match self.reopen_hung_up().await {
                        Some(server) => return Ok(server),
                        None => continue,
                    }
                }
                Err(_) => {}
            }
            self.fail();
        }
        if !is_lost {
            // For the next try. The attempts above tell what is wrong.
            let _ = self.relocate().await;
        }
        Err(ClientError::NotLocated { attempts })
    }

    /// Makes a call at the node in use, on a connection that is kept until a call fails in a way that
    /// [may pass](ClientError::may_pass). Then call [`Self::leave`].
    ///
    /// # Errors
    /// Those of [`Self::connect`], [`Self::within`] and `work`.
    pub async fn call<T>(
        &mut self,
        work: impl AsyncFnOnce(&mut NameServer) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let mut server = match self.server.take() {
            Some(server) => server,
            None => self.connect().await?,
        };
        // A node may close a connection for being idle.
        if server.connection().await?.has_ended() {
            server = self.connect().await?;
        }
        let result = self.within(Duration::ZERO, work(&mut server)).await;
        if !result.as_ref().is_err_and(ClientError::may_pass) {
            self.served();
            self.server = Some(server);
        } else if let Err(error) = &result {
            self.note(error);
        }
        result
    }

    /// As [`Self::call`], once the node has shown that it has a majority. Reads are then linearizable in any read mode,
    /// and a write seldom has an unknown outcome.
    ///
    /// # Errors
    /// Those of [`Self::call`].
    pub async fn call_with_majority<T>(
        &mut self,
        work: impl AsyncFnOnce(&mut Registry<'_>) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        self.call(async |server| {
            Cluster::on(server.connection().await?).ping().await?;
            work(&mut Registry::on(server.connection().await?)).await
        })
        .await
    }

    /// Renews a lease by [`Self::call`], and returns its time. From now on, a silent node leaves time for at least two
    /// more tries after a third of that time.
    ///
    /// # Errors
    /// Those of [`Self::call`].
    pub async fn renew_lease(&mut self, id: &str) -> Result<Duration, ClientError> {
        const SHORTEST: Duration = Duration::from_millis(400);
        if self.timeout == TIMEOUT {
            self.timeout = (SHORTEST, TIMEOUT.0);
        }
        let left = self
            .call(async |server| {
                Registry::on(server.connection().await?)
                    .renew_lease(id)
                    .await
            })
            .await?;
        self.timeout = (
            (left / 8).clamp(SHORTEST, TIMEOUT.0 / 2),
            (left / 6).clamp(SHORTEST, TIMEOUT.1),
        );
        Ok(left)
    }

    /// Awaits a call that the node in use may hold for the time `wait`.
    ///
    /// # Errors
    /// Its error, or [`ClientError::TimedOut`] if the node is silent. The denial of a node that was not given becomes
    /// an error that [is a denial](ClientError::is_denied) and [may pass](ClientError::may_pass).
    pub async fn within<T>(
        &self,
        wait: Duration,
        call: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        // The network may be slow, so the time grows with each round of failures.
        let rounds = self.outage.map_or(0, |it| it.1) / self.nodes.len().max(1) as u32;
        let waited = wait.saturating_add(
            self.timeout
                .0
                .saturating_mul(2_u32.saturating_pow(rounds))
                .min(self.timeout.1),
        );
        let is_learned = || {
            self.nodes
                .first()
                .is_some_and(|it| !self.given.contains(&it.address))
        };
        match timeout(waited, call).await {
            Ok(Err(error)) if error.is_denied() && is_learned() => Err(self.unfit(error)),
            Ok(result) => result,
            Err(_) => {
                let address = self.address();
                Err(ClientError::TimedOut { address, waited })
            }
        }
    }

    /// Returns the error of a node in use that cannot replace the given ones.
    fn unfit(&self, reason: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> ClientError {
        ClientError::Connect {
            address: self.address(),
            source: std::io::Error::other(reason),
        }
    }

    /// Returns the address of the node in use; before the first connection, Pyro's `NS_HOST`.
    pub fn address(&self) -> Address {
        let address = self.nodes.first().map(|node| node.address.clone());
        address.unwrap_or_else(|| Address::tcp(&self.config.ns_host, self.config.ns_port))
    }

    /// Records that the node in use serves.
    pub fn served(&mut self) {
        (self.outage, self.has_left, self.hung_up) = (None, false, None);
        if let Some(node) = self.nodes.first_mut() {
            node.failed = None;
        }
        self.begin_learning();
    }

    /// Returns the time for which no node has served, once each has had its turn.
    pub fn outage(&self) -> Option<Duration> {
        let (since, count) = self.outage?;
        (count as usize >= self.nodes.len()).then(|| since.elapsed())
    }

    /// Returns true from [`Self::leave`] until a node serves, so that a caller can report an outage once.
    pub fn has_left(&self) -> bool {
        self.has_left
    }

    /// Goes to the next node after a failure, and pauses.
    pub async fn leave(&mut self) {
        self.has_left = true;
        let count = self.outage.map_or(0, |it| it.1);
        self.fail();
        let pause = PAUSE.0.saturating_mul(2_u32.saturating_pow(count));
        // Clients that lost a node together do not come back together.
        tokio::time::sleep(pause.min(PAUSE.1).mul_f64(rand::random_range(0.5..1.0))).await;
    }

    fn fail(&mut self) {
        self.server = None;
        let (_, count) = self.outage.get_or_insert((Instant::now(), 0));
        *count = count.saturating_add(1);
        if let Some(node) = self.nodes.first_mut() {
            node.failed = Some(Instant::now());
            self.nodes.rotate_left(1);
        }
    }

    /// Records whether the node in use is a given one that has hung up.
    fn note(&mut self, error: &ClientError) {
        let address = self.address();
        self.hung_up.take_if(|it| *it == address);
        let is_silent = matches!(error, ClientError::TimedOut { .. });
        if error.is_communication() && !is_silent && self.given.contains(&address) {
            self.hung_up = Some(address);
        }
    }

    /// Tries the given node that has hung up, out of turn. Behind a tunnel all learned nodes may be silent, and a lease
    /// does not outlast a wait for each of them.
    async fn reopen_hung_up(&mut self) -> Option<NameServer> {
        let address = self.hung_up.as_ref()?;
        let index = self.nodes.iter().position(|it| it.address == *address)?;
        self.nodes[..=index].rotate_right(1);
        match self.within(Duration::ZERO, self.open()).await {
            Ok(server) => Some(server),
            Err(error) => {
                self.note(&error);
                self.nodes[..=index].rotate_left(1);
                None
            }
        }
    }

    async fn relocate(&mut self) -> Result<(), ClientError> {
        let found = match self.locate {
            None => return Ok(()),
            Some(None) => {
                self.within(LOCATE_DURATION, locate_ns(None, None, &self.config))
                    .await
            }
            Some(Some(port)) => {
                self.within(LOCATE_DURATION, locate_ns_at_port(port, &self.config))
                    .await
            }
        };
        let found = found?;
        let address = found.address().clone();
        let is_named = self.config.named_host(self.locate.flatten()) == Some(Ok(address.clone()));
        if self.learned.lock().offer.is_some() && !is_named {
            self.found = Some(address);
        } else {
            (self.given, self.proves) = (vec![address], found.gets_proof());
        }
        Ok(())
    }

    /// Lists the nodes in the order in which they are tried. A name that does not resolve now keeps its addresses.
    async fn resolve(&mut self) {
        let learned = self.learned.lock().addresses.clone();
        let all = self
            .given
            .iter()
            .cloned()
            .chain(learned.into_iter().map(|it| it.1))
            .chain(self.found.clone());
        let lookups = all.enumerate().map(|(rank, address)| {
            let options = self.config.connect.clone();
            async move {
                let found = timeout(LOOKUP_WAIT, stream::addresses(&address, &options)).await;
                (rank, found.ok().and_then(Result::ok), address)
            }
        });
        let mut lookups = lookups.collect::<JoinSet<_>>().join_all().await;
        lookups.sort_by_key(|(rank, found, _)| (found.is_none(), *rank));
        let before = std::mem::take(&mut self.nodes);
        for (_, found, address) in lookups {
            let known = || before.iter().filter(|it| it.address == address);
            let found = found.unwrap_or_else(|| known().filter_map(|it| it.socket_addr).collect());
            let none = found.is_empty().then_some(None);
            for socket_addr in found.into_iter().map(Some).chain(none) {
                let is_listed = |it: &Node| {
                    it.socket_addr == socket_addr
                        && (socket_addr.is_some() || it.address == address)
                };
                if !self.nodes.iter().any(is_listed) {
                    let failed = known()
                        .find(|it| it.socket_addr == socket_addr)
                        .and_then(|it| it.failed);
                    self.nodes.push(Node {
                        address: address.clone(),
                        socket_addr,
                        failed,
                    });
                }
            }
        }
        self.nodes
            .sort_by_cached_key(|node| node.failed.filter(|at| at.elapsed() < FAILURE_AGE_MAX));
    }

    fn server_of(&self, node: &Node) -> NameServer {
        let mut options = ConnectOptions {
            socket_addr: node.socket_addr,
            ..self.config.connect.clone()
        };
        let is_voter = || self.learned.lock().has_voter_at(&node.address);
        if !self.proves || !(self.given.contains(&node.address) || is_voter()) {
            options.cluster_keys.clear();
        }
        NameServer::new(node.address.clone(), options)
    }

    async fn open(&self) -> Result<NameServer, ClientError> {
        let mut server = self.server_of(&self.nodes[0]);
        server.connection().await?;
        if !self.given.contains(server.address()) {
            let offer = Offer::of(&mut server).await?;
            if let Some(reason) = offer.shortfall(self.learned.lock().offer.as_ref()) {
                return Err(self.unfit(reason.to_owned()));
            }
        } else if self.locate.is_some() && self.learned.lock().offer.is_none() {
            // Before the first call, because after a failure any server may be located.
            match learn_offer(&mut server, true, &self.learned).await {
                Err(error) if error.may_pass() => return Err(error),
                _ => {}
            }
        }
        Ok(server)
    }

    fn begin_learning(&mut self) {
        let learns_members = self.learns_members;
        let is_due =
            (learns_members || self.locate.is_some()) && self.learning_due <= Instant::now();
        let Some(node) = self.nodes.first().filter(|_| is_due) else {
            return;
        };
        let (mut server, is_given) = (self.server_of(node), self.given.contains(&node.address));
        let learned = Arc::clone(&self.learned);
        self.learning_due = Instant::now() + LEARN_INTERVAL;
        // The server may be Pyro's own, or deny it. This also ends an earlier try that hangs.
        self.learning = JoinSet::from_iter([async move {
            let is_of_registry = learn_offer(&mut server, is_given, &learned).await;
            if is_of_registry.unwrap_or(false) && learns_members {
                drop(learn_members(&mut server, &learned).await);
            }
        }]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_denial_of_a_learned_node_is_a_denial_that_may_pass() {
        let mut nodes = Nodes::new(vec![Address::tcp("given", 1)], &Config::default());
        for (host, may_pass) in [("given", false), ("learned", true)] {
            let address = Address::tcp(host, 1);
            nodes.nodes = vec![Node {
                address: address.clone(),
                socket_addr: None,
                failed: None,
            }];
            let exception = Box::new(hearth_wire::Exception::naming("denied: changing names"));
            let call = async { Err::<(), _>(ClientError::Remote { address, exception }) };
            let error = nodes.within(Duration::ZERO, call).await.unwrap_err();
            assert_eq!(
                (error.is_denied(), error.may_pass()),
                (true, may_pass),
                "{host}"
            );
        }
    }
}
