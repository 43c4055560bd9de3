//! Connections between nodes: one TCP connection in each direction, with many requests in flight on each.
//! ```text
//! node 1                              node 2
//! Peers ── Link ── requests ────────▶ server ── Incoming
//!             ◀─── responses ────────
//! server ◀──────── requests ──── Link ── Peers
//! ```
//! `frame` has the bytes of a message on the wire, `seal` signs them, `message` defines the requests and
//! responses, `handshake` authenticates the peer, `credentials` has this node's identity and its rules of
//! admission, `link` is one outgoing connection, `server` accepts the incoming ones, `callers` has what those show,
//! `socket` creates them all, and `names` resolves their host names.

pub(crate) mod callers;
pub(crate) mod credentials;
pub(crate) mod frame;
pub(crate) mod handshake;
pub(crate) mod link;
pub(crate) mod message;
pub(crate) mod refusal;
pub(crate) mod server;
pub(crate) mod socket;

#[cfg(test)]
#[path = "net_test.rs"]
pub(crate) mod net;

pub(crate) mod congestion;
mod outbox;
mod read_timeout;
mod receipts;
mod seal;
mod turn_away;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use tokio::io::AsyncWriteExt;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::Instant;

#[cfg(test)]
use crate::config::ClusterKeys;
use crate::types::Member;
use callers::Callers;
use credentials::Credentials;
use handshake::HandshakeError;
use link::{Link, Timing};
use message::{JoinAnswer, JoinAsk, Request, Response, Rpc};
use refusal::Refusal;
use socket::Sockets;

/// The time for which a link between two learners is kept at least after it was needed.
pub(crate) const IDLE_DURATION_MAX: Duration = Duration::from_secs(3);

/// The state of the connection to a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum LinkState {
    /// Not tried yet, or the first attempt is under way.
    Connecting,
    /// The connection is open and takes requests.
    Up,
    /// There is no connection.
    Down {
        /// True if the peer's operating system closed the connection and then refused a new one, so that its
        /// process has ended. False for mere silence.
        closed: bool,
        /// The reason, for logs.
        reason: String,
    },
    /// One side refuses the other although both have proved the cluster key: another cluster, or a removed or
    /// replaced node.
    Rejected {
        /// The reason.
        refusal: Refusal,
        /// True if the peer refuses this node.
        by_peer: bool,
    },
}

impl fmt::Display for LinkState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Connecting => f.write_str("not connected yet"),
            Self::Up => f.write_str("connected"),
            Self::Down { reason, .. } => f.write_str(reason),
            Self::Rejected { refusal, .. } => refusal.fmt(f),
        }
    }
}

/// The reason why a request has no response.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CallError {
    /// The request was certainly not handled.
    #[error("unreachable: {0}")]
    Unreachable(String),
    /// The peer answered that it did not handle the request.
    #[error("{0}")]
    Unavailable(String),
    /// The request may have been handled.
    #[error("no response: {0}")]
    Lost(String),
    /// The request may have been handled, or may still be.
    #[error("no response within {0:?}")]
    TimedOut(Duration),
}

impl CallError {
    /// Returns only the cause, for a message that already says that the member does not answer.
    pub(crate) fn into_reason(self) -> String {
        match self {
            Self::Unreachable(reason) | Self::Unavailable(reason) | Self::Lost(reason) => reason,
            Self::TimedOut(_) => self.to_string(),
        }
    }
}

/// Sends requests to members. Cheap to clone; all clones share the same links. Connections end with the last
/// clone, or by [`Self::close`].
#[derive(Debug, Clone)]
pub(crate) struct Peers {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    sockets: Arc<dyn Sockets>,
    credentials: Credentials,
    links: RwLock<Links>,
    callers: Callers,
    round_trip_max: Mutex<Duration>,
}

#[derive(Debug, Default)]
struct Links {
    by_node: BTreeMap<u64, Arc<Link>>,
    /// The addresses of all other members.
    addrs: BTreeMap<u64, String>,
    voters: BTreeSet<u64>,
    /// The last time at which a link between learners was needed.
    needed: BTreeMap<u64, Instant>,
    runtime: Option<Handle>,
    closed: bool,
}

impl Peers {
    /// Creates a set of peers without any link.
    pub(crate) fn new(credentials: Credentials, sockets: Arc<dyn Sockets>) -> Self {
        Self {
            shared: Arc::new(Shared {
                sockets,
                credentials,
                links: RwLock::default(),
                callers: Callers::default(),
                round_trip_max: Mutex::default(),
            }),
        }
    }

    /// Creates peers for tests of a node that reaches no other node.
    #[cfg(test)]
    pub(crate) fn nobody() -> Self {
        let local = credentials::LocalNode {
            cluster_name: "hearth".to_owned(),
            cluster_id: Some(1),
            node_id: Some(1),
            incarnation: 1,
        };
        let credentials = Credentials::new(local, ClusterKeys::default(), Box::new(|_, _| Ok(())));
        Self::new(credentials, Arc::new(socket::Tcp))
    }

    /// Returns a client for nodes that are not members.
    pub(crate) fn strangers(&self) -> Strangers {
        Strangers {
            credentials: self.shared.credentials.clone(),
            sockets: Arc::clone(&self.shared.sockets),
            timing: Timing::default(),
        }
    }

    /// Returns this node's credentials.
    pub(crate) fn credentials(&self) -> &Credentials {
        &self.shared.credentials
    }

    /// Sets members that all vote.
    #[cfg(test)]
    pub(crate) fn set_members(&self, members: &BTreeMap<u64, Member>) {
        self.follow(members, members.keys().copied().collect());
    }

    /// Sets the members, and those that vote or are about to. Starts the links from and to these voters. Closes all
    /// others, unless [`Self::reach`] has needed them lately. Must be called on the runtime that the connections run on.
    pub(crate) fn follow(&self, members: &BTreeMap<u64, Member>, voters: BTreeSet<u64>) {
        let local = self.shared.credentials.local().node_id;
        let links = &mut *self.shared.links.write();
        if links.closed {
            return;
        }
        let others = members
            .iter()
            .filter(|(id, it)| Some(**id) != local && !it.peer_addr.is_empty());
        links.addrs = others.map(|(&id, it)| (id, it.peer_addr.clone())).collect();
        links.voters = voters;
        links.runtime = Some(Handle::current());
        links
            .needed
            .retain(|_, at| at.elapsed() < IDLE_DURATION_MAX);
        let votes = local.is_some_and(|id| links.voters.contains(&id));
        let is_wanted =
            |id: &u64| votes || links.voters.contains(id) || links.needed.contains_key(id);
        links.by_node.retain(|id, link| {
            is_wanted(id) && links.addrs.get(id).is_some_and(|it| it == link.addr())
        });
        for (&id, addr) in links.addrs.iter().filter(|(id, _)| is_wanted(id)) {
            links
                .by_node
                .entry(id)
                .or_insert_with(|| self.start_link(id, addr));
        }
    }

    /// Starts a link from this learner to the learner `to`, for a while, and waits for its first attempt to connect.
    /// Does nothing for a link from or to a voter. Returns what is left of `timeout`.
    pub(crate) async fn reach(&self, to: u64, timeout: Duration) -> Duration {
        let began = Instant::now();
        let Some(mut state) = self.need_link(to) else {
            return timeout;
        };
        let tried = state.wait_for(|state| *state != LinkState::Connecting);
        let _ = tokio::time::timeout(timeout, tried).await;
        timeout.saturating_sub(began.elapsed())
    }

    /// Does what [`Self::reach`] does, without waiting.
    pub(crate) fn need_link(&self, to: u64) -> Option<watch::Receiver<LinkState>> {
        let links = &mut *self.shared.links.write();
        if links.closed || links.by_node.contains_key(&to) && !links.needed.contains_key(&to) {
            return None;
        }
        let (addr, _context) = (links.addrs.get(&to)?, links.runtime.as_ref()?.enter());
        links.needed.insert(to, Instant::now());
        let link = links
            .by_node
            .entry(to)
            .or_insert_with(|| self.start_link(to, addr));
        Some(link.state())
    }

    fn start_link(&self, to: u64, addr: &str) -> Arc<Link> {
        let (sockets, credentials) = (Arc::clone(&self.shared.sockets), self.credentials().clone());
        let link = Link::start(to, addr.to_owned(), sockets, credentials, Timing::default());
        Arc::new(link)
    }

    /// Returns true if member `id` votes or is about to.
    pub(crate) fn votes(&self, id: u64) -> bool {
        self.shared.links.read().voters.contains(&id)
    }

    /// Returns the members that vote or are about to.
    fn voters(&self) -> BTreeSet<u64> {
        self.shared.links.read().voters.clone()
    }

    /// Returns the bytes that member `to` has received of a long transfer, if that has made progress within `age`.
    pub(crate) fn received_len(&self, to: u64, age: Duration) -> Option<u64> {
        let link = self.link(to)?;
        let is_up = *link.state().borrow() == LinkState::Up;
        link.received_len(age).filter(|_| is_up)
    }

    /// Returns the distance that overlapping requests to member `to` should keep, which is zero unless the link is full.
    /// Returns `None` without a connection, or while that is silent.
    pub(crate) fn spacing(&self, to: u64) -> Option<Duration> {
        self.shared.links.read().by_node.get(&to)?.spacing()
    }

    /// Returns the [`Self::spacing`] of the best links that make a majority with this voter.
    pub(crate) fn majority_spacing(&self) -> Option<Duration> {
        let links = self.shared.links.read();
        let others = links
            .voters
            .iter()
            .filter_map(|id| links.by_node.get(id)?.spacing());
        let mut all = Vec::from_iter(others.chain([Duration::ZERO]));
        all.sort_unstable();
        all.get(links.voters.len() / 2).copied()
    }

    /// Sets the longest round trip that heartbeats and votes allow for.
    pub(crate) fn set_round_trip_max(&self, round_trip: Duration) {
        *self.shared.round_trip_max.lock() = round_trip;
    }

    /// Returns the longest round trip that heartbeats and votes allow for; zero until it is set.
    pub(crate) fn round_trip_max(&self) -> Duration {
        *self.shared.round_trip_max.lock()
    }

    /// Closes all connections for good.
    pub(crate) fn close(&self) {
        let mut links = self.shared.links.write();
        links.closed = true;
        links.by_node.clear();
    }

    /// Sends `request` to member `to` and waits for its response. Fails at once if the member is not connected.
    ///
    /// # Errors
    /// [`CallError`]: also if there is no response within `timeout`.
    pub(crate) async fn call<R: Rpc>(
        &self,
        to: u64,
        request: R,
        timeout: Duration,
    ) -> Result<R::Answer, CallError> {
        let Some(link) = self.link(to) else {
            let text = format!("no member has node id {to}");
            return Err(CallError::Unreachable(text));
        };
        answer::<R>(link.call(&request.into_request(), timeout).await?)
    }

    /// Ensures that this node sends no more of the proposals that it has made so far. Each connection that may still hold
    /// one is reset, unless its member shows at once that all have arrived.
    pub(crate) async fn recall_proposals(&self) {
        let links = Vec::from_iter(self.shared.links.read().by_node.values().cloned());
        futures::future::join_all(links.iter().map(|link| link.recall_proposals())).await;
    }

    /// Returns true if member `to` answers a ping within `timeout`, for which it needs neither Raft nor its disk.
    pub(crate) async fn ping(&self, to: u64, timeout: Duration) -> bool {
        match self.link(to) {
            Some(link) => link.ping(timeout).await,
            None => false,
        }
    }

    /// Opens a further connection to member `to` as its link would, and closes it. Each step has `timeout`. A link that
    /// is down makes such attempts itself, so its state is the result then.
    ///
    /// # Errors
    /// The reason, for operators.
    pub(crate) async fn try_connection(&self, to: u64, timeout: Duration) -> Result<(), String> {
        let link = self.link(to).ok_or("it is no member")?;
        let state = link.state().borrow().clone();
        if state != LinkState::Up {
            return Err(state.to_string());
        }
        let (sockets, credentials) = (&*self.shared.sockets, self.credentials());
        let timing = Timing {
            connect: timeout,
            greeting: timeout,
            ..Timing::default()
        };
        match link::connect_to_member(sockets, link.addr(), credentials, to, &timing).await {
            Ok((mut stream, _)) => {
                // Send TLS `close_notify`. Otherwise the member logs an unexpected EOF.
                let _ = tokio::time::timeout(timeout, stream.shutdown()).await;
                Ok(())
            }
            Err(error) => Err(error.to_string()),
        }
    }

    /// Returns a watch on the state of the link to `to`; `None` if there is no such member.
    pub(crate) fn link_state(&self, to: u64) -> Option<watch::Receiver<LinkState>> {
        self.link(to).map(|link| link.state())
    }

    /// Returns what the incoming connections show.
    pub(crate) fn callers(&self) -> &Callers {
        &self.shared.callers
    }

    /// Makes the link to `to` retry at once if it is waiting: there was a sign of life from that member.
    pub(crate) fn hurry(&self, to: u64) {
        if let Some(link) = self.link(to) {
            link.hurry();
        }
    }

    fn link(&self, to: u64) -> Option<Arc<Link>> {
        self.shared.links.read().by_node.get(&to).cloned()
    }
}

/// Returns the answer to a request of type `R`.
fn answer<R: Rpc>(response: Response) -> Result<R::Answer, CallError> {
    R::answer(response).map_err(|other| match other {
        Response::Unavailable(reason) => CallError::Unavailable(reason),
        _ => CallError::Lost("it answered another request".to_owned()),
    })
}

/// What is at an address.
#[derive(Debug)]
pub(crate) enum Met {
    /// A running member of this node's cluster.
    Member,
    /// A node with the cluster key. One side refuses the other.
    Refusal {
        /// The reason.
        refusal: Refusal,
        /// True if the peer refuses this node.
        by_peer: bool,
    },
    /// Nothing that could be told.
    Nobody,
}

/// Limit on the wait for the answer in [`Strangers::meet`].
const MEET_DURATION_MAX: Duration = Duration::from_secs(3);

/// The reason why a node at an address has not answered a request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum AskError {
    /// The node was not reached or did not answer. The request may be repeated.
    #[error("{0}")]
    Unreachable(String),
    /// The node refuses this one for good.
    #[error("{0}")]
    Rejected(String),
}

/// Sends a request to any node at an address, without a membership that says which node that is.
#[derive(Debug, Clone)]
pub(crate) struct Strangers {
    credentials: Credentials,
    sockets: Arc<dyn Sockets>,
    timing: Timing,
}

impl Strangers {
    /// Returns a client that waits for a node on an overloaded machine, for a question that is asked only once.
    pub(crate) fn patient(mut self) -> Self {
        self.timing.connect = Duration::from_secs(5);
        self.timing.greeting = Duration::from_secs(30);
        self
    }

    /// Returns true if the node at `addr`, which belongs to another cluster, has a leader. Such a node takes only one
    /// request from this one: to join. Only a leader refuses that, and one without a cluster's name changes nothing.
    pub(crate) async fn finds_leader(&self, addr: &str) -> bool {
        let nameless = Self {
            credentials: self.credentials.nameless(),
            sockets: Arc::clone(&self.sockets),
            timing: self.timing.clone(),
        };
        let ask = JoinAsk {
            cluster_name: String::new(),
            node_id: None,
            incarnation: nameless.credentials.local().incarnation,
            peer_addr: String::new(),
            learner: true,
        };
        let answer = nameless.call(addr, ask, MEET_DURATION_MAX).await;
        matches!(answer, Ok(JoinAnswer::Refused(_)))
    }

    /// Finds out what is at `addr`.
    pub(crate) async fn meet(&self, addr: &str) -> Met {
        let (sockets, credentials) = (&*self.sockets, &self.credentials);
        let refused = |refusal, by_peer| Met::Refusal { refusal, by_peer };
        let (request, timeout) = (Request::Report, MEET_DURATION_MAX);
        match link::ask(addr, sockets, credentials, &request, &self.timing, timeout).await {
            Ok(Response::Report(_)) => Met::Member,
            Err(HandshakeError::Refused(refusal)) => refused(refusal, false),
            Err(HandshakeError::RefusedByPeer(refusal)) => refused(refusal, true),
            Ok(_) | Err(_) => Met::Nobody,
        }
    }

    /// Sends `request` to `addr` and waits for its response, at most `timeout`. Resolving the name and
    /// connecting have their own time before that.
    ///
    /// # Errors
    /// [`AskError`]; the request may have been handled.
    pub(crate) async fn call<R: Rpc>(
        &self,
        addr: &str,
        request: R,
        timeout: Duration,
    ) -> Result<R::Answer, AskError> {
        let request = request.into_request();
        let (sockets, credentials) = (&*self.sockets, &self.credentials);
        let asked = link::ask(addr, sockets, credentials, &request, &self.timing, timeout).await;
        let response = asked.map_err(|error| match error {
            HandshakeError::Refused(refusal) | HandshakeError::RefusedByPeer(refusal) => {
                AskError::Rejected(refusal.text)
            }
            // A refusal that is not proved must not end the attempt for good.
            error => AskError::Unreachable(error.to_string()),
        })?;
        answer::<R>(response).map_err(|error| AskError::Unreachable(error.to_string()))
    }
}

#[cfg(test)]
#[path = "transport_test.rs"]
mod tests;
