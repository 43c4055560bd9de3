//! The service behind every front end: typed operations on the registry and the cluster.
//!
//! It alone decides who may do what, the limits on requests, when this node's copy may be shown, paging, streams of changes
//! and the audit log. It knows neither Python's values nor HTTP: a front end turns a request into a [`Caller`] and an
//! operation, and the result or the [`ServiceError`] into its own protocol.
//!
//! | operations | entry |
//! |---|---|
//! | lookups, lists, pages, events, the status of the cluster | [`Service::reader`] |
//! | registrations, removals, new metadata | [`Service::change`], [`Service::change_all`] |
//! | a registration with its record | [`Service::register`] |
//! | waits for a name, watches | [`watch`] |
//! | leases | [`leases`] |
//! | the health of names | [`health`] |
//! | members, leadership, snapshots | `administration` |
//! | autoclean's | `upkeep` |

pub(crate) mod addresses;
pub(crate) mod audit;
pub(crate) mod cluster;
pub(crate) mod health;
pub(crate) mod leases;
pub(crate) mod watch;

mod access;
mod error;
mod limits;
mod names;
mod side_file;

use std::path::Path;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use hearth_raft::{ClusterKeys, Replica};
pub(crate) use hearth_text::counted;

pub(crate) use self::access::caller::{Caller, Host, Peer, Via};
pub(crate) use self::access::permission::Gate;
pub(crate) use self::audit::AuditRecord;
pub(crate) use self::cluster::directions::Directions;
pub(crate) use self::cluster::status::ClusterReport;
pub(crate) use self::error::ServiceError;
pub(crate) use self::limits::presence::Presence;
pub(crate) use self::limits::rates::Rate;
pub(crate) use self::limits::shares::{Place, Shares, Tally};
pub(crate) use self::limits::turns::Turns;
pub(crate) use self::names::changes::{Change, Changed, NewUri, Registration};
pub(crate) use self::names::listing::{INLINE_LEN_MAX, Listed, Listing, Selection, entry_len};
pub(crate) use self::names::pages::{NamePage, NameRecord, PageRequest};
pub(crate) use self::names::reader::Reader;
pub(crate) use self::names::reads::with_one_barrier;
pub(crate) use self::names::revisions::Revisions;
pub(crate) use self::names::undo::Removals;
pub(crate) use self::names::upkeep::Registered;
pub(crate) use self::watch::events::EventRecord;

use self::access::owners::Machine;
use self::audit::Audit;
use self::cluster::snapshots::Snapshots;
use self::names::reads::ReadPolicy;
use self::watch::timeline::Timeline;
use crate::config::{ClientConfig, ReadMode};
use crate::metrics::Metrics;
use crate::settings::provenance::Provenance;

/// The name that each node answers for itself. It is not in the registry, and no change affects it.
pub(crate) const NAME_SERVER: &str = "Pyro.NameServer";

/// The settings of a [`Service`].
#[derive(Debug)]
pub(crate) struct ServiceConfig {
    /// The rights and limits of clients.
    pub(crate) clients: ClientConfig,
    /// False if the storage has no tags.
    pub(crate) has_metadata: bool,
    /// The option that raises [`ClientConfig::registration_len_max`], for the text of the refusal.
    pub(crate) registration_limit_option: String,
    /// Approximate maximum length of the names, URIs and tags in one list, in bytes.
    pub(crate) list_len_max: usize,
    /// Maximum number of tags or prefixes in one request.
    pub(crate) item_count_max: usize,
    /// The keys whose proof makes a client an administrator.
    pub(crate) cluster_keys: ClusterKeys,
}

/// The service of one node.
#[derive(Debug)]
pub(crate) struct Service {
    config: ServiceConfig,
    replica: Replica,
    reads: ReadPolicy,
    /// For lists, snapshots and large messages.
    long_work: Turns,
    /// Separate from `long_work`, so that patterns, which may take up their whole budget of steps, delay nothing else.
    patterns: Turns,
    /// Pages and events have turns of their own, so that programs that show the registry do not delay those that use it.
    pages: Turns,
    /// What a page with a pattern needs besides its turn among `pages`, so that it leaves one to the others.
    page_patterns: Turns,
    event_reads: Turns,
    /// One undo runs at a time, because it holds all names of its removal.
    undos: Turns,
    preparations: names::preparation::Preparations,
    rules_attempt: cluster::rules::RulesAttempt,
    streams: Shares,
    /// Held while a lease with many names is revoked, so that renewals pass between such entries of the log.
    large_revocation: tokio::sync::Mutex<()>,
    gate: Gate,
    snapshots: Arc<Snapshots>,
    /// The last status of the cluster, and the time when the nodes gave it.
    report: tokio::sync::Mutex<Option<(Instant, cluster::health_status::Survey)>>,
    timeline: Arc<Timeline>,
    hub: watch::Hub,
    health: health::Board,
    addresses: addresses::Addresses,
    directions: OnceLock<Directions>,
    /// The peer address that the node was started with, if any.
    peer_addr: OnceLock<String>,
    floating: OnceLock<cluster::floating::Floating>,
    probes: cluster::probes::Probes,
    /// The fault of this node's disk that does not keep clients away, because no voter is in a better state.
    ignored_fault: parking_lot::Mutex<Option<hearth_raft::Condition>>,
    provenance: OnceLock<Provenance>,
    /// Found when a client first needs it.
    machine: OnceLock<Arc<Machine>>,
    metrics: Metrics,
    audit: Audit,
}

impl Service {
    /// Creates a service that answers from `replica`, counts in `metrics` and writes changes to `audit`.
    pub(crate) fn new(
        config: ServiceConfig,
        replica: Replica,
        metrics: Metrics,
        audit: Audit,
    ) -> Self {
        let clients = &config.clients;
        let applied_index = *replica.applied_index().borrow();
        Self {
            reads: ReadPolicy::new(clients.reads, clients.call_timeout),
            long_work: Turns::per_processor(),
            patterns: Turns::per_processor(),
            pages: Turns::new(names::pages::TURN_COUNT),
            page_patterns: Turns::new(names::pages::TURN_COUNT - 1),
            event_reads: Turns::new(watch::events::TURN_COUNT),
            undos: Turns::new(1),
            preparations: names::preparation::Preparations::default(),
            rules_attempt: cluster::rules::RulesAttempt::default(),
            streams: Shares::new(
                watch::events::STREAM_COUNT_MAX,
                watch::events::STREAM_SHARE_MAX,
            ),
            large_revocation: tokio::sync::Mutex::default(),
            gate: Gate::new(
                clients.clone(),
                !config.cluster_keys.is_empty(),
                metrics.clone(),
            ),
            snapshots: Arc::default(),
            report: tokio::sync::Mutex::default(),
            timeline: Arc::new(Timeline::new(applied_index)),
            hub: watch::Hub::default(),
            health: health::Board::default(),
            addresses: addresses::Addresses::default(),
            directions: OnceLock::new(),
            peer_addr: OnceLock::new(),
            floating: OnceLock::new(),
            probes: cluster::probes::Probes::default(),
            ignored_fault: None.into(),
            provenance: OnceLock::new(),
            machine: OnceLock::new(),
            config,
            replica,
            metrics,
            audit,
        }
    }

    /// Records the times of changes. Pages have them only while this runs.
    pub(crate) async fn keep_timeline(&self) -> ! {
        self.timeline.keep(self.replica.applied_index()).await
    }

    /// Reads the times of earlier changes and the notes about loopback URIs from a data directory, and saves them there
    /// from now on.
    pub(crate) fn keep_timeline_in(&self, data_dir: &Path) {
        self.timeline.attach(data_dir, &self.revisions().run());
        self.addresses.attach(data_dir);
    }

    /// Records what `nsctl` needs to reach this node.
    pub(crate) fn set_directions(&self, directions: Directions) {
        let _ = self.directions.set(directions);
    }

    /// Returns the replica, for its state as a member of the cluster. Names are read and changed through the service.
    pub(crate) const fn replica(&self) -> &Replica {
        &self.replica
    }

    /// Returns what admits clients.
    pub(crate) const fn gate(&self) -> &Gate {
        &self.gate
    }

    /// Returns the rights and limits of clients.
    pub(crate) const fn clients(&self) -> &ClientConfig {
        &self.config.clients
    }

    /// Returns the consistency of reads.
    pub(crate) const fn read_mode(&self) -> ReadMode {
        self.config.clients.reads
    }

    /// Returns the counter of answers from this node's own copy that were given because the node was cut off.
    pub(crate) fn unconfirmed_reads(&self) -> Arc<AtomicU64> {
        self.reads.unconfirmed()
    }

    /// Returns the turns for work that takes too long for a reactor thread, such as decoding a large message.
    pub(crate) const fn long_work(&self) -> &Turns {
        &self.long_work
    }

    /// Returns the numbers that this service and its front ends count in.
    pub(crate) const fn metrics(&self) -> &Metrics {
        &self.metrics
    }
}
