//! The Pyro front end: the server for Pyro4 and Pyro5 clients.
//!
//! [`Front`] serves the connections that a [`Listener`] accepts. It exposes the objects `Pyro.NameServer`,
//! `Pyro.Daemon`, `Hearth.Cluster` and `Hearth.Registry`. It does not bind sockets, choose addresses, answer
//! discovery or read configuration; its owner does.
//!
//! A call passes through `connection` (bytes ↔ frames) and `objects` (frames ↔ operations of the service), which decides
//! everything that does not depend on the protocol.

mod budget;
mod config;
mod connection;
mod objects;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use hearth_raft::Replica;
use tokio::sync::{Semaphore, watch};

pub use config::FrontConfig;
pub(crate) use connection::listener::serve_as;

use self::connection::expansion::Expansions;
use self::connection::{listener, places};
use self::objects::streams::Streams;
use crate::logging::drops::DropLog;
use crate::metrics::{FrontNumbers, Metrics};
pub use crate::network::listen::Listener;
use crate::process::open_files;
use crate::service::audit::Audit;
use crate::service::{Service, ServiceConfig};

/// The front end of one node. It may serve several listeners at once; they share its limits on connections and
/// memory.
#[derive(Debug)]
pub struct Front {
    config: FrontConfig,
    service: Arc<Service>,
    drops: DropLog,
    /// One permit for each large message whose call may run at the same time. Once decoded, the content of a
    /// message takes a multiple of its bytes.
    large_calls: Semaphore,
    /// Like `large_calls`, but for batches, which may take long and must not delay other large calls.
    large_batches: Semaphore,
    expansions: Expansions,
    requests: budget::Budget,
    answers: budget::Budget,
    /// One permit: while a large list is made, it takes a multiple of its bytes.
    large_lists: Semaphore,
    places: Arc<places::Places>,
    streams: Streams,
    /// One permit for each client that may be refused for lack of a slot at the same time.
    refusals: Arc<Semaphore>,
    metrics: Metrics,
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
        let clients = &mut config.clients;
        clients.hmac_key.take_if(|key| key.is_empty());
        let limits = clients.limits;
        let largest = limits.message_len_max.max(limits.inflated_len_max);
        config.request_memory_max = config.request_memory_max.max(largest);
        let places = Arc::new(places::Places::new(&config));
        let served = ServiceConfig {
            clients: config.clients.clone(),
            has_metadata: config.has_metadata,
            registration_limit_option: config.registration_limit_option.clone(),
            list_len_max: config.list_len_max,
            item_count_max: config.call_item_count_max,
            cluster_keys: config.cluster_keys.clone(),
        };
        let service = Arc::new(Service::new(served, replica, metrics.clone(), audit));
        let (counted, unconfirmed) = (Arc::clone(&places), service.unconfirmed_reads());
        metrics.watch_front(move || FrontNumbers {
            connection_count: counted.taken_count(),
            unconfirmed_read_count: unconfirmed.load(Ordering::Relaxed),
        });
        Self {
            service,
            places,
            streams: Streams::default(),
            refusals: Arc::new(Semaphore::new(open_files::REFUSALS.count())),
            large_calls: Semaphore::new(connection::LARGE_CALL_COUNT_MAX),
            large_batches: Semaphore::new(connection::LARGE_CALL_COUNT_MAX),
            expansions: Expansions::new(),
            drops: DropLog::default(),
            requests: budget::Budget::new(config.request_memory_max),
            answers: budget::Budget::new(config.answer_memory_max),
            large_lists: Semaphore::new(1),
            config,
            metrics,
        }
    }

    /// Accepts and serves clients until `shutdown` turns true or its sender is dropped. Then drains: requests
    /// in progress are finished and answered, and idle connections close. Returns at most
    /// [`FrontConfig::drain_timeout`] after the shutdown begins.
    pub async fn serve(self: Arc<Self>, listener: Listener, shutdown: watch::Receiver<bool>) {
        let service = self.service();
        tokio::select! {
            () = listener::serve(self, listener, shutdown) => {}
            never = service.keep_timeline() => never,
        }
    }

    /// Returns the service behind this front end, which the node's other parts share.
    pub(crate) fn service(&self) -> Arc<Service> {
        Arc::clone(&self.service)
    }

    /// Returns the number of clients that are connected.
    pub fn connection_count(&self) -> usize {
        self.places.taken_count()
    }
}
