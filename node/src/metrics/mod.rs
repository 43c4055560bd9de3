//! The numbers of this node for Prometheus.
//!
//! The parts of the node add to [`Metrics`] while they work. Everything else, such as the state of the replica, is read
//! when it is asked for. `docs/reference/metrics.md` describes each metric. Labels are declared in `calls` and here, so that
//! their number is bounded. The only texts of clients among them are the names in a [`Census`].

mod calls;
mod counts;

mod text;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Deref;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use hearth_raft::Replica;
use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;

use self::calls::Calls;
pub(crate) use self::calls::{CallKind, CallResult};
use self::counts::{Count, Counts, label};
use crate::credentials::tls::Tls;

label! {
    /// The reason why a client was not served at all.
    Refused {
        /// All connections are taken.
        Full = "full",
        /// The address of the client has used up its share.
        Share = "address_share",
        /// The address of the client connects too often.
        Rate = "rate",
        /// The handshake, of TLS or of Pyro, was refused.
        Handshake = "handshake",
    }
}

label! {
    /// The reason why the node ended a connection.
    Dropped {
        /// The longest idle connection made room for another client.
        Displaced = "displaced",
        /// The client broke the protocol, or read or wrote too slowly.
        Fault = "fault",
        /// A bug of this program.
        Panic = "panic",
    }
}

label! {
    /// What became of a datagram at the port for broadcasts.
    Broadcast {
        Answered = "answered",
        /// There were too many requests.
        Throttled = "throttled",
        /// This node cannot serve, and leaves the answer to others.
        NotReady = "not_ready",
        /// It was no request.
        Foreign = "foreign",
        /// The answer could not be sent.
        Failed = "failed",
    }
}

label! {
    /// The result of a check of a daemon.
    Check {
        Alive = "alive",
        Unreachable = "unreachable",
        /// The check itself failed, or the address means nothing here.
        Unclear = "unclear",
    }
}

label! {
    /// The state that a daemon or an object has turned to.
    Transition {
        Healthy = "healthy",
        Unhealthy = "unhealthy",
        Unknown = "unknown",
    }
}

/// The names by their health, as the leader has last counted them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Census {
    /// The number of names in each state.
    pub(crate) counts: BTreeMap<&'static str, u64>,
    /// A bounded number of unhealthy names, shortened, with the seconds since 1970 at which they turned so.
    pub(crate) unhealthy: BTreeMap<String, u64>,
}

/// The numbers of one node. Cheap to clone; all clones are the same one.
#[derive(Clone, Default)]
pub(crate) struct Metrics(Arc<Numbers>);

/// The numbers that the parts of a node add to.
#[derive(Default)]
pub(crate) struct Numbers {
    pub(crate) calls: Calls,
    /// Calls that came in batches.
    pub(crate) batched_calls: Count,
    /// Calls, or whole batches, that exceeded the limit of an address.
    pub(crate) limited_calls: Count,
    pub(crate) accepted: Count,
    pub(crate) refused: Counts<Refused>,
    pub(crate) dropped: Counts<Dropped>,
    pub(crate) broadcasts: Counts<Broadcast>,
    pub(crate) checks: Counts<Check>,
    /// Names that autoclean has removed.
    pub(crate) autocleaned: Count,
    pub(crate) health_checks: Counts<Check>,
    pub(crate) transitions: Counts<Transition>,
    /// Empty unless this node runs the health checks.
    pub(crate) census: Mutex<Census>,
    pub(crate) unhealthy_daemons: Gauge,
    /// The setting and the host of each member that differs from the others.
    pub(crate) differing: Mutex<std::collections::BTreeSet<(&'static str, String)>>,
    /// TLS towards clients and peers.
    pub(crate) certificates: OnceLock<Vec<Tls>>,
    /// The floating address, and true while this machine holds it.
    pub(crate) floating: Mutex<Option<(std::net::IpAddr, bool)>>,
    /// True if the cluster is healthy, and the number of voters that may fail.
    pub(crate) verdict: Mutex<Option<(bool, usize)>>,
    is_guarded: AtomicBool,
    watchers: Gauge,
    waits: Gauge,
    front: OnceLock<FrontReader>,
}

/// The numbers that the front end keeps for its own use.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct FrontNumbers {
    /// Clients that are connected.
    pub(crate) connection_count: usize,
    /// Reads that were answered from this node's own copy although no majority was reached.
    pub(crate) unconfirmed_read_count: u64,
}

type FrontReader = Box<dyn Fn() -> FrontNumbers + Send + Sync>;

impl Deref for Metrics {
    type Target = Numbers;

    fn deref(&self) -> &Numbers {
        &self.0
    }
}

impl fmt::Debug for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Metrics").finish_non_exhaustive()
    }
}

impl Metrics {
    /// The media type of [`Self::scrape`].
    pub(crate) const CONTENT_TYPE: &'static str =
        prometheus_client::encoding::prometheus_text::CONTENT_TYPE;

    pub(crate) fn new() -> Self {
        Self::default()
    }

    /// Returns all metrics of this node as text. The cost does not depend on the number of names. Blocks shortly on the
    /// disk.
    pub(crate) fn scrape(&self, replica: &Replica) -> String {
        text::render(self, replica)
    }

    /// Returns the metrics of a node that has no replica yet: it is not ready, and its process runs.
    pub(crate) fn scrape_before_the_start(&self) -> String {
        text::encode(text::Starting(
            self.clone(),
            crate::platform::process_numbers(),
        ))
    }

    /// Counts a request over HTTP. `route` is the pattern that the request matched, and not its path.
    pub(crate) fn http_request(&self, route: &'static str, status: u16) {
        self.calls.add_http(route, status);
    }

    /// Sets the source of the numbers that the front end keeps. Only the first one counts.
    pub(crate) fn watch_front(&self, read: impl Fn() -> FrontNumbers + Send + Sync + 'static) {
        let _ = self.front.set(Box::new(read));
    }

    /// Returns the number of open `watch` streams, which their owner raises and lowers.
    pub(crate) fn watchers(&self) -> &Gauge {
        &self.watchers
    }

    /// Returns the number of calls that wait for a name, which their owner raises and lowers.
    pub(crate) fn waits(&self) -> &Gauge {
        &self.waits
    }

    /// Says whether the guard of autoclean keeps names at the moment.
    pub(crate) fn set_guarded(&self, is_guarded: bool) {
        self.is_guarded.store(is_guarded, Ordering::Relaxed);
    }
}

impl Numbers {
    fn front(&self) -> FrontNumbers {
        self.front.get().map(|read| read()).unwrap_or_default()
    }
}

#[cfg(test)]
#[path = "metrics_test.rs"]
mod tests;
