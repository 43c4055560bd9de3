//! The handle of a running replica, through which the rest of the node uses Raft.
//!
//! Raft runs on its own threads, so that busy clients cannot delay its heartbeats: one thread for all Raft
//! tasks, which hand work to each other in turn, so that a second thread would mostly wake up in vain; and the
//! sync thread of storage. [`Replica`] is the only interface to them.

mod health;
mod leases;
mod metrics;
mod own_runtime;
mod probes;
mod reads;
mod shutdown;
mod stopping;
mod writes;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use openraft::async_runtime::WatchReceiver;
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

use hearth_storage::{Command, Reply, StoreError};

pub use self::metrics::{FailedWriteCounts, ReplicaMetrics};
pub use self::writes::Applied;

use self::metrics::FailedWrites;
use self::own_runtime::OwnRuntime;
use crate::bootstrap::{Open, Running, Services, assemble, until_some};
use crate::conditions::Condition;
use crate::config::Tuning;
use crate::config::{ReplicaConfig, StorageLocation};
use crate::environment::Environment;
use crate::error::{ReadError, StartError, WriteError};
use crate::report;
use crate::status::{ClusterChange, ClusterError, ClusterReply, ClusterStatus, MemberInfo};
use crate::store::receipts::Receipt;
use crate::types::TypeConfig;
use crate::write::Placed;

/// The longest time that [`Replica::shutdown`] waits for one task before it continues without it.
const STOP_DURATION_MAX: Duration = Duration::from_secs(10);

/// A snapshot of a node's own state, for `status`, logs and tests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// The id of this node.
    pub node_id: u64,
    /// The id of the leader, if one is known.
    pub leader: Option<u64>,
    /// The current term.
    pub term: u64,
    /// Index of the last entry of the log.
    pub last_log_index: u64,
    /// Index of the last applied entry.
    pub last_applied: u64,
    /// Commands applied since the start.
    pub command_count: u64,
    /// Snapshots of other nodes that were installed since the start.
    pub install_count: u64,
    /// Completed syncs of the log since the start.
    pub sync_count: u64,
    /// ReadIndex rounds that this node has run since the start.
    pub read_round_count: u64,
    /// Index of the last entry that a snapshot covers, if any.
    pub snapshot_index: Option<u64>,
    /// Index of the last entry that was purged from the log, if any.
    pub purged_index: Option<u64>,
    /// True if linearizable reads need no round trip at the moment.
    pub reads_are_local: bool,
    /// Hash of the applied state. Equal on two nodes that have applied the same entries. `None` if the storage
    /// cannot be read.
    pub state_hash: Option<u128>,
    /// Free bytes on the disk with the data. `None` for a replica in memory.
    pub disk_free: Option<u64>,
    /// Conditions that need an operator's attention, as sentences.
    pub alarms: Vec<String>,
}

/// A running replica. Cheap to clone; all clones are the same replica. [`Self::shutdown`] stops it in order. A
/// replica that ends without it still keeps everything that was acknowledged.
#[derive(Clone)]
pub struct Replica {
    shared: Arc<Shared>,
}

struct Shared {
    node_id: u64,
    /// True for a single-node cluster without a peer port.
    is_alone: bool,
    services: Services,
    metrics: Metrics,
    failed_writes: FailedWrites,
    /// `None` once the storage is closed.
    open: RwLock<Option<Arc<Open>>>,
    /// `None` once [`Replica::shutdown`] has begun.
    running: Mutex<Option<(OwnRuntime, Running)>>,
    stopped: watch::Sender<bool>,
}

type Metrics =
    openraft::type_config::alias::WatchReceiverOf<TypeConfig, openraft::RaftMetrics<TypeConfig>>;

impl Replica {
    /// Opens the storage, joins or forms the cluster, and returns once this node has recovered and can serve.
    /// Must be called in a tokio runtime with timers, like the other methods.
    ///
    /// # Errors
    /// [`StartError`].
    pub async fn start(config: ReplicaConfig) -> Result<Self, StartError> {
        Self::start_with(config, Tuning::default()).await
    }

    /// Starts a replica like [`Self::start`], with the given tuning.
    ///
    /// # Errors
    /// [`StartError`].
    pub async fn start_with(config: ReplicaConfig, tuning: Tuning) -> Result<Self, StartError> {
        Self::start_on(config, tuning, Environment::default()).await
    }

    /// Starts a replica like [`Self::start_with`], on the given storage, network and runtime. Used by the
    /// simulation.
    ///
    /// # Errors
    /// [`StartError`].
    pub async fn start_on(
        config: ReplicaConfig,
        tuning: Tuning,
        environment: Environment,
    ) -> Result<Self, StartError> {
        // A node alone in memory waits for no disk and no peer: a thread of its own would only cost wake-ups.
        let is_alone = config.cluster.is_none();
        let is_alone_in_memory = is_alone && config.storage == StorageLocation::Memory;
        let runtime = if environment.on_callers_runtime || is_alone_in_memory {
            OwnRuntime(None)
        } else {
            OwnRuntime::build()?
        };
        let started = match runtime.spawn(assemble(config, tuning, environment)).await {
            Ok(started) => started?,
            Err(error) => return Err(StartError::Raft(format!("starting failed: {error}"))),
        };
        let node = &started.running.node;
        let shared = Shared {
            node_id: node.id(),
            is_alone,
            services: started.services,
            metrics: node.raft.metrics(),
            failed_writes: FailedWrites::default(),
            open: RwLock::new(Some(Arc::new(started.open))),
            running: Mutex::new(Some((runtime, started.running))),
            stopped: watch::Sender::new(false),
        };
        Ok(Self {
            shared: Arc::new(shared),
        })
    }

    /// Applies `command` exactly once through the cluster, and returns its reply. When this returns, the
    /// command is durable on a majority and applied on this node. Waits while too many writes are under way.
    ///
    /// If the future is dropped, the command may or may not be applied.
    ///
    /// # Errors
    /// [`WriteError`]: also if there is no reply by `deadline`, or if the replica stops.
    pub async fn write(&self, command: Command, deadline: Instant) -> Result<Reply, WriteError> {
        let written = self.write_one(command, None, deadline).await;
        written.inspect_err(|error| self.shared.failed_writes.add(error))
    }

    async fn write_one(
        &self,
        mut command: Command,
        receipt: Option<Arc<Receipt>>,
        deadline: Instant,
    ) -> Result<Reply, WriteError> {
        let services = &self.shared.services;
        let mut claim = services.disk.claim();
        // The writer would try until the deadline.
        services.check_writes().map_err(not_proposed)?;
        services
            .disk
            .admits_within(&command, &mut claim)
            .map_err(WriteError::DiskFull)?;
        self.prepare(&mut command, deadline).await?;
        services
            .writer
            .write_with(command, receipt, deadline.into())
            .await
    }

    /// Applies `commands` exactly once each and in order, as many together as go into one log entry. Returns the
    /// replies of those that were applied, and the error of the next one. That error may stand for commands behind it
    /// as well; none of these is applied if that one is not.
    ///
    /// If the future is dropped, any number of the commands may be applied, in order.
    pub async fn write_all(
        &self,
        commands: Vec<Command>,
        deadline: Instant,
    ) -> (Vec<Reply>, Option<WriteError>) {
        let (replies, error) = self.write_all_placed(commands, deadline).await;
        (replies.into_iter().map(|(reply, _)| reply).collect(), error)
    }

    async fn write_each(
        &self,
        mut commands: Vec<Command>,
        deadline: Instant,
    ) -> (Vec<Placed>, Option<WriteError>) {
        let services = &self.shared.services;
        let mut claim = services.disk.claim();
        let beyond = match self.admit_all(&mut commands, &mut claim, deadline).await {
            Ok(beyond) => beyond,
            Err(error) => return (Vec::new(), Some(error)),
        };
        let (replies, error) = services.writer.write_all(commands, deadline.into()).await;
        (replies, error.or(beyond))
    }

    /// Waits until the state of this node includes every write that was acknowledged anywhere before this call
    /// (ReadIndex). Returns at once, without yielding, if no round trip is needed.
    ///
    /// # Errors
    /// [`ReadError`]: also after `timeout`, or if the replica stops.
    pub async fn read_barrier(&self, timeout: Duration) -> Result<(), ReadError> {
        let services = &self.shared.services;
        if services.fast_path.is_open() {
            return Ok(());
        }
        let confirmed = self.confirm(services.disk.patience(timeout)).await;
        confirmed.map_err(|error| services.disk.explain(error))
    }

    /// Waits for the round trip of [`Self::read_barrier`].
    async fn confirm(&self, timeout: Duration) -> Result<(), ReadError> {
        let services = &self.shared.services;
        if self.shared.running.lock().is_none() {
            return Err(ReadError::Stopping("it was shut down".to_owned()));
        }
        if let Some(reason) = services.failure.borrow().clone() {
            return Err(ReadError::Stopping(reason));
        }
        services.divergence.check().map_err(ReadError::NoQuorum)?;
        services.reads.barrier(timeout).await
    }

    /// Returns true if this node has refused log entries because its disk is full. Until there is room again, it is not
    /// ready, and [`Self::read_barrier`] fails.
    pub fn is_stalled_by_disk(&self) -> bool {
        self.shared.services.disk.is_stalled()
    }

    /// Returns true if this node knows a leader with a majority, and is neither behind nor diverged. Uses local knowledge
    /// only, without asking other nodes.
    ///
    /// That does not mean that it serves clients: it may be stopping, or have a hung disk or a cluster id mismatch.
    /// [`Self::conditions`] has all of these.
    pub fn is_ready(&self) -> bool {
        use Condition::{Behind, CutOff, Diverged};
        let is_alone = self.shared.services.fast_path.is_open();
        is_alone || !self.conditions().has(&[CutOff, Behind, Diverged])
    }

    /// Asks every member for its status and returns the results. Each request takes at most `timeout`. A
    /// single-node cluster has itself as its only member.
    ///
    /// # Errors
    /// [`ClusterError::Refused`] after [`Self::shutdown`].
    pub async fn cluster_status(&self, timeout: Duration) -> Result<ClusterStatus, ClusterError> {
        Ok(self.survey(timeout).await?.0)
    }

    /// Sets the alarms that this node reports besides its own: conditions outside of the replica that need an
    /// operator's attention, as sentences. They replace the ones that the same `source` set before.
    pub fn set_alarms(&self, source: &'static str, alarms: Vec<String>) {
        if let Some(open) = self.shared.open() {
            open.reporter.raise(source, alarms);
        }
    }

    /// Returns the cluster's identity, as in [`ClusterStatus::cluster_id`].
    ///
    /// # Errors
    /// [`ClusterError::Refused`] after [`Self::shutdown`].
    pub fn cluster_id(&self) -> Result<String, ClusterError> {
        let open = self.shared.open().ok_or_else(shut_down)?;
        Ok(open.reporter.cluster_id())
    }

    /// Returns all members according to this node's log, without asking other nodes.
    ///
    /// # Errors
    /// [`ClusterError::Refused`] after [`Self::shutdown`].
    pub fn members(&self) -> Result<Vec<MemberInfo>, ClusterError> {
        let open = self.shared.open().ok_or_else(shut_down)?;
        Ok(open.reporter.members())
    }

    /// Changes the members, the reserved node ids or the leader of the cluster. May be called on any node.
    ///
    /// # Errors
    /// [`ClusterError`]: also if the change is not done by `deadline`; [`ClusterError::Alone`] on a node
    /// without peers.
    pub async fn change_cluster(
        &self,
        change: ClusterChange,
        deadline: Instant,
    ) -> Result<ClusterReply, ClusterError> {
        let open = self.shared.open().ok_or_else(shut_down)?;
        let divergence = &self.shared.services.divergence;
        divergence.check().map_err(ClusterError::NoQuorum)?;
        match &open.admin {
            Some(admin) => admin.change(change, deadline.into()).await,
            None => Err(ClusterError::Alone),
        }
    }

    /// Hands leadership over if this node leads and another voter is eligible. Returns when the other voters
    /// follow another leader, or after `timeout`. Writes and reads continue meanwhile.
    pub async fn hand_over(&self, timeout: Duration) {
        if let Some(open) = self.shared.open()
            && let Some(admin) = &open.admin
        {
            admin.hand_over(tokio::time::Instant::now() + timeout).await;
        }
    }

    /// Resolves with the reason, for operators, when the cluster has removed this node, which can then never
    /// serve again. Otherwise pending forever.
    pub async fn removed(&self) -> String {
        until_some(self.shared.services.removed.clone()).await
    }

    /// Returns true after [`Self::removed`] if no operator wanted that: this learner in memory was away for too long, or
    /// its cluster was restored or recovered. A new replica with the same configuration takes its place.
    pub fn may_rejoin(&self) -> bool {
        self.shared.services.may_rejoin.load(Ordering::Acquire)
    }

    /// Returns the id of this node.
    pub fn node_id(&self) -> u64 {
        self.shared.node_id
    }

    /// Returns the state of this node. Cheap.
    pub fn status(&self) -> Status {
        let shared = &self.shared;
        let services = &shared.services;
        let open = shared.open();
        let log = open.as_ref().map(|open| &open.log);
        let applied = open
            .as_ref()
            .and_then(|open| report::applied(&open.registry).ok());
        let counters = &services.counters;
        let metrics = shared.metrics.borrow_watched();
        Status {
            node_id: shared.node_id,
            leader: metrics.current_leader,
            term: metrics.current_term,
            last_log_index: metrics.last_log_index.unwrap_or(0),
            last_applied: applied.map_or_else(|| counters.applied.index(), |(index, _)| index),
            command_count: counters.command_count.load(Ordering::Relaxed),
            install_count: counters.install_count.load(Ordering::Relaxed),
            sync_count: log.map_or(0, |log| log.sync_count()),
            read_round_count: services.reads.round_count(),
            snapshot_index: metrics.snapshot.map(|id| id.index),
            purged_index: metrics.purged.map(|id| id.index),
            reads_are_local: services.fast_path.is_open(),
            state_hash: applied.map(|(_, summary)| summary.hash.0),
            disk_free: services.disk.free(),
            alarms: services.disk.alarms(),
        }
    }

    /// Resolves with the reason when the replica can no longer work, because its storage or Raft failed.
    /// Pending forever while it works, and after a shutdown.
    pub async fn failed(&self) -> String {
        until_some(self.shared.services.failure.clone()).await
    }
}

fn not_proposed(error: impl fmt::Display) -> WriteError {
    WriteError::NotProposed(error.to_string())
}

fn shut_down() -> ClusterError {
    ClusterError::Refused("this node was shut down".to_owned())
}

impl fmt::Debug for Replica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replica")
            .field("node_id", &self.shared.node_id)
            .finish_non_exhaustive()
    }
}

impl Shared {
    /// Returns the open storage and the parts that use it.
    fn storage(&self) -> Result<Arc<Open>, StoreError> {
        self.open().ok_or_else(|| StoreError::Stopped {
            reason: "this node was shut down".into(),
        })
    }

    fn open(&self) -> Option<Arc<Open>> {
        self.open.read().clone()
    }
}

#[cfg(test)]
#[path = "tests/replica.rs"]
mod tests;
