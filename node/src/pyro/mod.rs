//! The Pyro front end: the server for Pyro4 and Pyro5 clients.
//!
//! [`Front`] serves the connections that a [`Listener`] accepts. It exposes the objects `Pyro.NameServer`,
//! `Pyro.Daemon`, `Hearth.Cluster` and `Hearth.Registry`. It does not bind sockets, choose addresses, answer
//! discovery or read configuration; its owner does.
//!
//! A call passes through `connection` (bytes ↔ frames), `dispatch` (object and member), `arguments` (binding),
//! and `nameserver`, `daemon`, `cluster` or `registry_object` (the method). Its result leaves through `reply`.
//! `reads` decides when this node's own copy may be shown, and `reason` tells the log why a client was refused.

mod arguments;
mod audited;
mod budget;
mod by_http;
mod caller;
mod cluster;
mod config;
mod connection;
mod daemon;
mod dispatch;
mod drops;
mod handshake;
mod listener;
mod listing;
mod measure;
mod nameserver;
mod object;
mod permission;
mod places;
mod presence;
mod python;
mod rates;
mod reads;
mod reason;
mod registry_object;
mod removal;
mod reply;
mod snapshots;
mod socket;
mod wire_log;
mod work;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use hearth_raft::Replica;
use tokio::sync::{Semaphore, watch};

pub(crate) use by_http::{HttpCaller, NewEntry, Unwelcome};
pub use config::FrontConfig;
pub use listener::Listener;
pub(crate) use listener::serve_as;
pub(crate) use places::network_of;
pub(crate) use registry_object::SEARCH_STEP_COUNT_MAX;

pub use crate::config::{ReadMode, SerializerSet, ServerType};
#[allow(deprecated)]
pub use crate::deprecated::DEFAULT_LIMITS;
use crate::metrics::{FrontNumbers, Metrics};
use crate::process::open_files;
use crate::service::audit::Audit;
use crate::service::timeline::Timeline;

/// The front end of one node. It may serve several listeners at once; they share its limits on connections and
/// memory.
#[derive(Debug)]
pub struct Front {
    config: FrontConfig,
    replica: Replica,
    reads: reads::ReadPolicy,
    heavy: work::HeavyWork,
    /// Separate from `heavy`, so that patterns, which may take up their whole budget of steps, do not delay
    /// other work.
    patterns: work::HeavyWork,
    snapshots: Arc<snapshots::Snapshots>,
    drops: drops::DropLog,
    /// One permit for each large message whose call may run at the same time. Once decoded, the content of a
    /// message takes a multiple of its bytes.
    large_calls: Semaphore,
    /// Like `large_calls`, but for batches, which may take long and must not delay other large calls.
    large_batches: Semaphore,
    requests: budget::Budget,
    answers: budget::Budget,
    /// One permit: while a large list is made, it takes a multiple of its bytes.
    large_lists: Semaphore,
    places: Arc<places::Places>,
    /// The limit on calls per second.
    calls: Option<rates::Rate>,
    /// One permit for each client that may be refused for lack of a slot at the same time.
    refusals: Arc<Semaphore>,
    metrics: Metrics,
    audit: Audit,
    timeline: Arc<Timeline>,
}

impl Front {
    /// Creates a front end that answers from `replica`, without an audit log, and whose metrics nobody reads. An empty
    /// `hmac_key` counts as none. `request_memory_max` is raised to the largest message that `limits` allows, if it is
    /// less.
    pub fn alone(config: FrontConfig, replica: Replica) -> Self {
        Self::observed(config, replica, Metrics::new(), Audit::default())
    }

    /// Creates a front end like [`Self::alone`], which counts in `metrics` and writes changes to `audit`.
    pub(crate) fn observed(
        mut config: FrontConfig,
        replica: Replica,
        metrics: Metrics,
        audit: Audit,
    ) -> Self {
        config.take_deprecated();
        let clients = &mut config.clients;
        clients.hmac_key.take_if(|key| key.is_empty());
        let limits = clients.limits;
        let largest = limits.message_len_max.max(limits.inflated_len_max);
        config.request_memory_max = config.request_memory_max.max(largest);
        let places = Arc::new(places::Places::new(&config));
        let reads = reads::ReadPolicy::new(config.clients.reads, config.clients.call_timeout);
        let (counted, unconfirmed) = (Arc::clone(&places), reads.unconfirmed());
        metrics.watch_front(move || FrontNumbers {
            connection_count: counted.taken_count(),
            unconfirmed_read_count: unconfirmed.load(Ordering::Relaxed),
        });
        let applied_index = *replica.applied_index().borrow();
        Self {
            timeline: Arc::new(Timeline::new(applied_index)),
            places,
            calls: config
                .clients
                .calls_per_second_max
                .map(|count| rates::Rate::new(count, "calls", "--limit-calls")),
            refusals: Arc::new(Semaphore::new(open_files::REFUSALS.count())),
            reads,
            heavy: work::HeavyWork::new(),
            patterns: work::HeavyWork::new(),
            snapshots: Arc::default(),
            large_calls: Semaphore::new(connection::LARGE_CALL_COUNT_MAX),
            large_batches: Semaphore::new(connection::LARGE_CALL_COUNT_MAX),
            drops: drops::DropLog::default(),
            requests: budget::Budget::new(config.request_memory_max),
            answers: budget::Budget::new(config.answer_memory_max),
            large_lists: Semaphore::new(1),
            config,
            replica,
            metrics,
            audit,
        }
    }

    /// Accepts and serves clients until `shutdown` turns true or its sender is dropped. Then drains: requests
    /// in progress are finished and answered, and idle connections close. Returns at most
    /// [`FrontConfig::drain_timeout`] after the shutdown begins.
    pub async fn serve(self: Arc<Self>, listener: Listener, shutdown: watch::Receiver<bool>) {
        let timeline = Arc::clone(&self.timeline);
        let applied_index = self.replica.applied_index();
        tokio::select! {
            () = listener::serve(self, listener, shutdown) => {}
            never = timeline.keep(applied_index) => match never {},
        }
    }

    /// Returns the pool that makes `listing`.
    fn turns_for(&self, listing: &listing::Listing) -> &work::HeavyWork {
        if listing.has_pattern() {
            &self.patterns
        } else {
            &self.heavy
        }
    }

    /// Returns the numbers that this front end counts in.
    pub(crate) fn metrics(&self) -> Metrics {
        self.metrics.clone()
    }

    /// Returns the audit log.
    pub(crate) fn audit(&self) -> Audit {
        self.audit.clone()
    }

    /// Returns the times of changes, which are known while [`Self::serve`] runs.
    pub(crate) fn timeline(&self) -> &Timeline {
        &self.timeline
    }

    /// Returns the number of clients that are connected.
    pub fn connection_count(&self) -> usize {
        self.places.taken_count()
    }
}
