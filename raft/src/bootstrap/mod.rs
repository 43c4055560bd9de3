//! Starts a replica: opens and checks the storage, recovers, and opens the node's session. Also has the tasks
//! that watch a running replica.

pub(crate) mod data_dir;
mod founding;
mod joining;
mod named;
mod ran_alone;
mod removal;
mod waits;

use std::convert::Infallible;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use tokio::task::{JoinHandle, JoinSet};

use hearth_storage::{
    Durations, EntryFile, FileStore, Home, Location, LogHome, Registry, RocksOptions, RocksStore,
    SqliteFile, Store, StoreError, StoreWithLog, open_dbm,
};

use crate::bootstrap::data_dir::DataDir;
use crate::bootstrap::founding::{commit_founding, identity_in_cluster};
use crate::bootstrap::named::NamedNodes;
use crate::bootstrap::removal::Farewell;
use crate::bootstrap::waits::Waits;
use crate::codec::{self, Identity, OwnerRecord};
use crate::config::{Bootstrap, ClusterConfig, ReplicaConfig, StorageLocation, Tuning};
use crate::disk_space::{self, Disk};
use crate::environment::Environment;
use crate::error::{ReadError, StartError};
use crate::leader;
use crate::leader::fence::Fence;
use crate::leader::proposals::Proposals;
use crate::leader::router::{ReadRoute, Route};
use crate::leader::tracker::Leadership;
use crate::membership::own_address::{has_twin_at, runs_twice};
use crate::membership::rules::RulesKeeper;
use crate::membership::{Admin, VoterStorage};
use crate::node::Node;
use crate::offline::{last_membership, stand_alone};
use crate::read::Reads;
use crate::replication::network::Network;
use crate::replication::retention::{Limits, keep_log_short};
use crate::replication::reversions::Reversions;
use crate::replication::snapshot_receive::Receiver;
use crate::replication::snapshot_send::Outgoing;
use crate::report::{Reporter, divergence, watch_divergence};
use crate::rpc::credentials::{Credentials, LocalNode};
use crate::rpc::refusal::{Refusal, RefusalCode};
use crate::rpc::{LinkState, Peers, Strangers, server};
use crate::service::leader::Lead;
use crate::service::leases::LeaseKeeper;
use crate::service::questions::Questions;
use crate::service::renewals::Renewals;
use crate::service::{self, Incoming};
use crate::store::Raft;
use crate::store::log_store::LogStore;
use crate::store::roster::{Rejection, Roster};
use crate::store::snapshot::Position;
use crate::store::sole_voter::FastPath;
use crate::store::state_machine::{Counters, StateMachine};
use crate::types::Membership;
use crate::write::{Pace, Writer};

/// The longest time that openraft's core may take to end after the state machine has ended.
const CORE_END_DURATION_MAX: Duration = Duration::from_secs(1);

/// The time after which a start that still waits logs what it waits for.
const PATIENCE: Duration = Duration::from_secs(1);

/// A started replica, without the runtime that it runs on.
pub(crate) struct Started {
    pub(crate) services: Services,
    pub(crate) open: Open,
    pub(crate) running: Running,
}

/// The services of a replica, which outlive a shutdown.
pub(crate) struct Services {
    pub(crate) fast_path: Arc<FastPath>,
    pub(crate) reads: Arc<Reads>,
    pub(crate) writer: Writer,
    pub(crate) disk: Arc<Disk>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) outgoing: Outgoing,
    /// The times from an append to the log until it was durable.
    pub(crate) syncs: Arc<Durations>,
    /// Set while this node accepts no writes because there is a second registry, with the reason.
    pub(crate) fence: Fence,
    /// Set when the storage or Raft has failed, with the reason.
    pub(crate) failure: watch::Receiver<Option<String>>,
    /// Set when the cluster has removed this node, with the reason.
    pub(crate) removed: watch::Receiver<Option<String>>,
    /// True if a new node with the same configuration is to take the place of the removed one.
    pub(crate) may_rejoin: Arc<AtomicBool>,
}

/// The parts that need the open storage.
pub(crate) struct Open {
    pub(crate) registry: Registry,
    pub(crate) log: LogHome,
    pub(crate) reporter: Arc<Reporter>,
    /// `None` for a single-node cluster.
    pub(crate) admin: Option<Arc<Admin>>,
    pub(crate) renewals: Renewals,
    pub(crate) questions: Questions,
}

/// The parts that a shutdown stops.
pub(crate) struct Running {
    pub(crate) node: Node,
    pub(crate) store: Arc<dyn Home>,
    pub(crate) batcher: JoinHandle<()>,
    pub(crate) tasks: JoinSet<()>,
    pub(crate) incoming: Arc<Incoming>,
}

type Failure = Arc<watch::Sender<Option<String>>>;

/// Starts all parts in order and returns when this node has recovered. While there is no majority, it waits and
/// logs which nodes it waits for. Must run on Raft's own runtime, which also ends the tasks that it spawns.
///
/// Boxed here, so that Raft is compiled once, with this crate, and not again in each crate that starts a
/// replica.
#[inline(never)]
pub(crate) fn assemble(
    config: ReplicaConfig,
    tuning: Tuning,
    environment: Environment,
) -> Pin<Box<dyn Future<Output = Result<Started, StartError>> + Send>> {
    Box::pin(assemble_all(config, tuning, environment))
}

async fn assemble_all(
    mut config: ReplicaConfig,
    tuning: Tuning,
    environment: Environment,
) -> Result<Started, StartError> {
    let mut tasks = JoinSet::new();
    let settled = Settled::open(&mut config, &tuning, environment, &mut tasks).await?;
    let core = Core::start(&settled, &config, &tuning, &mut tasks).await?;
    let (services, open, batcher) = start_services(&settled, &core, &config, &tuning, &mut tasks);
    // A node that has never applied anything has no state to serve.
    let majority_wait = tuning.majority_wait.filter(|_| core.has_state);
    let started = async {
        let strangers = settled.peers.strangers();
        found_cluster(&settled.data_dir, &core.node.raft, &strangers).await?;
        let began = tokio::time::Instant::now();
        let cluster = config.cluster.as_ref();
        let asked = cluster.map(|it| watch_members(&core, &open, it, &tuning, &mut tasks));
        take_part(&core, &services, majority_wait, &mut tasks).await?;
        if let Some(asked) = asked {
            named::await_first_look(&core.node, asked, began, core.is_new).await;
        }
        Ok::<_, StartError>(())
    };
    tokio::select! {
        result = started => result?,
        reason = until_some(services.failure.clone()) => return Err(StartError::Raft(reason)),
        reason = until_some(services.removed.clone()) => {
            return Err(match services.may_rejoin.load(Ordering::Acquire) {
                true => StartError::Identity(format!("{reason}; start this node again")),
                false => StartError::Removed(reason),
            });
        }
    }
    open.reporter.has_started.store(true, Ordering::Release);
    let limits = Limits::new(&tuning, config.storage.data_dir().is_none());
    let (raft, log) = (core.node.raft.clone(), settled.store.log());
    tasks.spawn(keep_log_short(raft, log, core.outgoing, limits));
    let running = Running {
        node: core.node,
        store: settled.store,
        batcher,
        tasks,
        incoming: settled.incoming,
    };
    Ok(Started {
        services,
        open,
        running,
    })
}

/// Starts the tasks that keep the membership true to the nodes. The result resolves when the nodes that the settings name
/// were asked once.
fn watch_members(
    core: &Core,
    open: &Open,
    cluster: &ClusterConfig,
    tuning: &Tuning,
    tasks: &mut JoinSet<()>,
) -> oneshot::Receiver<()> {
    if let Some(admin) = &open.admin {
        admin.start(tuning.learner_absence_max, tasks);
        if tuning.measures_timeout() {
            let disk = Arc::clone(&open.reporter.disk);
            tasks
                .spawn(Arc::clone(admin).replace_distant_leaders(move || disk.alarms().is_empty()));
        }
        let (seeds, leadership) = (named::others(cluster), core.leadership.clone());
        let refusal = Arc::clone(admin).keep_address(seeds, leadership);
        let failure = Arc::clone(&core.failure);
        tasks.spawn(async move { report(&failure, refusal.await) });
    }
    let (reporter, farewell) = (Arc::clone(&open.reporter), core.farewell.clone());
    let named = NamedNodes::new(cluster.clone(), reporter, farewell);
    let (sender, asked) = oneshot::channel();
    tasks.spawn(named.run(sender));
    asked
}

/// This node once it belongs to a cluster, before its Raft runs.
struct Settled {
    identity: Identity,
    data_dir: Arc<DataDir>,
    roster: Arc<Roster>,
    store: Arc<dyn Home>,
    peers: Peers,
    incoming: Arc<Incoming>,
}

impl Settled {
    /// Opens the storage, answers other nodes, and bootstraps or joins a cluster if the data directory has none.
    async fn open(
        config: &mut ReplicaConfig,
        tuning: &Tuning,
        environment: Environment,
        tasks: &mut JoinSet<()>,
    ) -> Result<Self, StartError> {
        check_voter(config, tuning)?;
        let store = match environment.home {
            Some(home) => home,
            None => open_store(config, tuning).await?,
        };
        ran_alone::make_way(&store, config)?;
        if let Some(cluster) = &mut config.cluster
            && cluster.peer_addr.is_empty()
        {
            cluster.peer_addr = known_address(&*store)?;
        }
        let roster = Arc::new(Roster::default());
        let data_dir = Arc::new(DataDir::open(store.log(), config, Arc::clone(&roster))?);
        let credentials = credentials(config, &data_dir, Arc::clone(&roster));
        let peers = Peers::new(credentials, Arc::clone(&environment.sockets));
        let asked = Arc::clone(&data_dir);
        let incoming = Arc::new(Incoming::new(move |ask| asked.answer(ask)));
        let identity = match &config.cluster {
            Some(cluster) => {
                let addr = &cluster.peer_addr;
                let listener = environment.sockets.listen(addr).await;
                let listener = listener.map_err(|source| StartError::Listen {
                    addr: addr.clone(),
                    source,
                })?;
                tasks.spawn(server::serve(
                    listener,
                    peers.clone(),
                    Arc::clone(&incoming),
                ));
                // Before Raft runs, so that a copy never votes beside its original.
                if let (Some(me), Ok(known)) = (data_dir.identity(), known_address(&*store))
                    && known != *addr
                    && has_twin_at(&peers, &known).await
                {
                    return Err(StartError::Identity(runs_twice(me.node_id, &known)));
                }
                identity_in_cluster(&data_dir, config, cluster, &peers.strangers()).await?
            }
            None => data_dir.identity().ok_or_else(|| {
                StartError::Identity("the data directory has no owner record".to_owned())
            })?,
        };
        peers.credentials().set_local(LocalNode {
            cluster_name: identity.cluster_name.clone(),
            cluster_id: Some(identity.cluster_id),
            node_id: Some(identity.node_id),
            incarnation: identity.incarnation,
        });
        Ok(Self {
            identity,
            data_dir,
            roster,
            store,
            peers,
            incoming,
        })
    }
}

/// The running Raft and its storage.
struct Core {
    node: Node,
    leadership: Leadership,
    registry: Registry,
    log_store: LogStore,
    fast_path: Arc<FastPath>,
    counters: Arc<Counters>,
    outgoing: Outgoing,
    reversions: Reversions,
    network: Network,
    failure: Failure,
    farewell: Farewell,
    /// True if the state was not empty at the start.
    has_state: bool,
    /// True if it had applied no log entry to an empty or restored state.
    is_new: bool,
}

impl Core {
    async fn start(
        settled: &Settled,
        config: &ReplicaConfig,
        tuning: &Tuning,
        tasks: &mut JoinSet<()>,
    ) -> Result<Self, StartError> {
        let (id, store) = (settled.identity.node_id, &settled.store);
        let registry = Registry::new(Arc::clone(store) as Arc<dyn Store>);
        let fast_path = Arc::new(FastPath::new(id));
        let counters = Arc::new(Counters::default());
        let log_store = LogStore::open(store.log(), Arc::clone(&fast_path))?;
        let mut state_machine = StateMachine::open(
            registry.clone(),
            Arc::clone(&fast_path),
            Arc::clone(&counters),
            Arc::clone(&settled.roster),
        )?;
        let position = state_machine.position();
        let has_state = position.last_applied.is_some();
        let is_new = position.last_applied == position.installed;
        check_log(&log_store, position, &config.storage)?;
        let membership = last_membership(&store.log(), position)?;
        match &config.cluster {
            None => check_alone(&membership, id)?,
            Some(cluster) => named::tell_ignored(cluster, &membership, id),
        }

        let failure = Failure::default();
        stop_on_failure(&**store, &fast_path, &failure);
        let (outgoing, reversions) = (Outgoing::default(), Reversions::default());
        let end = state_machine.end();
        let network = Network::new(settled.peers.clone(), outgoing.clone(), reversions.clone());
        let raft_config = tuning.to_openraft(&config.cluster_name)?;
        let raft = Raft::new(
            id,
            raft_config,
            network.clone(),
            log_store.clone(),
            state_machine,
        )
        .await
        .map_err(|error| StartError::Raft(error.to_string()))?;
        let node = Node {
            me: Arc::new(settled.identity.clone()),
            raft,
            peers: settled.peers.clone(),
        };
        tasks.spawn(watch_core(node.raft.clone(), end, Arc::clone(&failure)));
        let own_addr = config.cluster.as_ref().map(|it| it.peer_addr.clone());
        tasks.spawn(follow_members(
            node.clone(),
            own_addr.unwrap_or_default(),
            reversions.clone(),
        ));
        let probes = config.cluster.is_some() && tuning.measures_timeout();
        let leadership = leader::start(&node, &log_store, tuning.election_timeout, probes, tasks);
        let (data_dir, roster) = (Arc::clone(&settled.data_dir), Arc::clone(&settled.roster));
        Ok(Self {
            farewell: removal::start(data_dir, roster, node.clone(), leadership.clone(), tasks),
            leadership,
            reversions,
            network,
            node,
            registry,
            log_store,
            fast_path,
            counters,
            outgoing,
            failure,
            has_state,
            is_new,
        })
    }
}

/// Starts the services over `core`, and lets other nodes use them. Also returns the batcher of the writer.
fn start_services(
    settled: &Settled,
    core: &Core,
    config: &ReplicaConfig,
    tuning: &Tuning,
    tasks: &mut JoinSet<()>,
) -> (Services, Open, JoinHandle<()>) {
    let Core {
        node,
        leadership,
        registry,
        counters,
        ..
    } = core;
    let cluster = config.cluster.as_ref();
    let (fence_sender, fence) = watch::channel(None);
    let fence = Fence(fence);
    let proposals = Proposals::new(node.raft.clone(), fence.clone());
    let route = Route {
        leadership: leadership.clone(),
        proposals: proposals.clone(),
        peers: node.peers.clone(),
    };
    // On a node alone nothing is on its way to others, so what gathers while one entry is written costs the least.
    let pace = match cluster {
        Some(_) => Pace::Entries(tuning.entries_in_flight_max),
        None if config.storage.is_for_one_node() => Pace::OneSlowEntry,
        None => Pace::Entries(1),
    };
    let (writer, batcher) = Writer::start(route, Arc::clone(counters), pace);
    let route = ReadRoute {
        leadership: leadership.clone(),
        node: node.clone(),
        log_store: core.log_store.clone(),
    };
    let reads = Reads::start(Arc::clone(counters), route.clone(), tasks);

    let store = Arc::clone(&settled.store);
    let disk = disk_space::start(&config.storage, tuning, node.clone(), store, tasks);
    let admin = cluster.map(|cluster| {
        let storage = VoterStorage {
            is_durable: config.storage.data_dir().is_some(),
            memory_may_vote: tuning.memory_may_vote,
        };
        let silence_max = tuning.election_timeout.1;
        Arc::new(Admin::new(
            node.clone(),
            cluster.peer_addr.clone(),
            silence_max,
            storage,
        ))
    });
    let reporter = Arc::new(Reporter {
        node: node.clone(),
        ns_addr: cluster.map_or_else(String::new, |cluster| cluster.ns_addr.clone()),
        registry: registry.clone(),
        disk: Arc::clone(&disk),
        found: divergence::Found::default(),
        reversions: core.reversions.clone(),
        fence: fence_sender,
        has_started: AtomicBool::new(false),
        raised: Mutex::default(),
        fast_path: Arc::clone(&core.fast_path),
        leadership: leadership.clone(),
    });
    if cluster.is_some() {
        tasks.spawn(watch_divergence(Arc::clone(&reporter)));
    }
    let lead = Lead::new(
        leadership.clone(),
        node.raft.clone(),
        proposals,
        Arc::clone(&reads),
        Arc::clone(&disk),
    );
    let leases = LeaseKeeper {
        lead: lead.clone(),
        fence: fence.clone(),
        fast_path: Arc::clone(&core.fast_path),
        counters: Arc::clone(counters),
    };
    let timeout = tuning.election_timeout.0;
    tasks.spawn(
        leases
            .clone()
            .run(writer.clone(), registry.clone(), Arc::clone(&disk), timeout),
    );
    let questions = Questions::default();
    settled.incoming.runs(service::Services {
        raft: node.raft.clone(),
        admin: admin.clone(),
        reporter: Arc::clone(&reporter),
        disk: Arc::clone(&disk),
        snapshots: Receiver::start(
            node.raft.clone(),
            registry.clone(),
            Arc::clone(&disk),
            tasks,
        ),
        lead,
        leases: leases.clone(),
        network: core.network.clone(),
        questions: questions.clone(),
        leadership: leadership.clone(),
        log_store: core.log_store.clone(),
    });
    let services = Services {
        fast_path: Arc::clone(&core.fast_path),
        reads,
        writer,
        disk,
        counters: Arc::clone(counters),
        outgoing: core.outgoing.clone(),
        syncs: core.log_store.syncs(),
        fence,
        failure: core.failure.subscribe(),
        removed: core.farewell.reason.subscribe(),
        may_rejoin: Arc::clone(&core.farewell.may_rejoin),
    };
    let open = Open {
        registry: registry.clone(),
        log: settled.store.log(),
        reporter,
        admin,
        renewals: Renewals::start(leases, route, tasks),
        questions,
    };
    (services, open, batcher)
}

/// Catches up and opens the node's session. Gives up if there is no majority for `majority_wait`.
async fn take_part(
    core: &Core,
    services: &Services,
    majority_wait: Option<Duration>,
    tasks: &mut JoinSet<()>,
) -> Result<(), StartError> {
    let node = &core.node;
    let has_majority = tokio::select! {
        result = recover(node, services) => result.map(|()| true)?,
        () = no_majority(&core.leadership, majority_wait) => false,
    };
    // On a single-node cluster this activates the rules before the first client is served.
    let rules = RulesKeeper {
        node: node.clone(),
        registry: core.registry.clone(),
        writer: services.writer.clone(),
    };
    if !has_majority || !rules.step().await? {
        tasks.spawn(rules.run());
    }
    Ok(())
}

/// Returns this node's peer address according to the membership in its own storage.
fn known_address(store: &dyn Home) -> Result<String, StartError> {
    let log = store.log();
    let unknown = || {
        StartError::Identity(
            "the peer address of this node is not known; give it with --peer-addr".to_owned(),
        )
    };
    let record = log.identity()?.ok_or_else(unknown)?;
    let record = codec::decode_owner(&record).map_err(StoreError::from)?;
    let position = Position::read(|key| store.meta(key))?;
    let membership = last_membership(&log, &position)?;
    let member = record
        .identity()
        .and_then(|me| membership.get_node(&me.node_id));
    let addr = member.map(|member| member.peer_addr.clone());
    addr.filter(|addr| !addr.is_empty()).ok_or_else(unknown)
}

/// Returns the credentials of this node and its rule for admitting peers.
fn credentials(config: &ReplicaConfig, data_dir: &DataDir, roster: Arc<Roster>) -> Credentials {
    let identity = data_dir.identity();
    let incarnation = match (&identity, data_dir.record()) {
        (Some(identity), _) => identity.incarnation,
        (None, OwnerRecord::Blank { incarnation }) => incarnation,
        (None, _) => 0,
    };
    let local = LocalNode {
        cluster_name: config.cluster_name.clone(),
        cluster_id: identity.as_ref().map(|identity| identity.cluster_id),
        node_id: identity.map(|identity| identity.node_id).or(config.node_id),
        incarnation,
    };
    let cluster = config.cluster.as_ref();
    let keys = cluster.map(|cluster| cluster.keys.clone());
    let admission = move |id, incarnation| match roster.rejection(id, incarnation) {
        Some(turned) => {
            let code = match turned {
                Rejection::Removed(_) => RefusalCode::Removed,
                Rejection::Replaced(_) => RefusalCode::Replaced,
            };
            Err(Refusal::new(code, turned.to_string()))
        }
        None => Ok(()),
    };
    Credentials::new(local, keys.unwrap_or_default(), Box::new(admission))
}

async fn open_store(config: &ReplicaConfig, tuning: &Tuning) -> Result<Arc<dyn Home>, StartError> {
    let new_path = config.storage.new_path().map(Path::to_owned);
    let config = config.clone();
    let keeps_events = tuning.keeps_events;
    let options = RocksOptions {
        keeps_events,
        // On a node alone, the Raft thread has no other node to hear or to answer during a sync, and no entry to
        // propose before its end.
        syncs_on_caller: config.cluster.is_none(),
        ..tuning.rocks.clone()
    };
    let open = move || -> Result<Arc<dyn Home>, StoreError> {
        let rocks =
            |location| Ok(Arc::new(RocksStore::open(&location, &options)?) as Arc<dyn Home>);
        let of_copy = RocksOptions {
            keeps_events,
            ..RocksOptions::default()
        };
        let of_file = |file: Box<dyn EntryFile>| {
            Ok::<_, StoreError>(Arc::new(FileStore::open_with(file, &of_copy)?))
        };
        let store: Arc<dyn Store> = match &config.storage {
            StorageLocation::Memory => return rocks(Location::Memory),
            StorageLocation::Rocks(path) => return rocks(Location::Directory(path.clone())),
            StorageLocation::Sql(path) => of_file(Box::new(SqliteFile::open(path)?))?,
            StorageLocation::Dbm(path) => of_file(open_dbm(path)?)?,
            StorageLocation::Custom(store) => Arc::clone(&store.0),
        };
        let home = Arc::new(StoreWithLog::new(store)?);
        continue_alone(&home, &config)?;
        Ok(home)
    };
    let opened = tokio::task::spawn_blocking(open)
        .await
        .map_err(|error| StartError::Raft(format!("opening the storage failed: {error}")))?;
    if let (Ok(_), Some(path)) = (&opened, new_path) {
        // A mistake in the path of an old store looks the same.
        let path = std::path::absolute(&path).unwrap_or(path);
        tracing::warn!("created a new store in {}", path.display());
    }
    opened.map_err(StartError::Store)
}

/// Begins the new log of a store behind the state that an earlier process has left in it.
fn continue_alone(home: &Arc<StoreWithLog>, config: &ReplicaConfig) -> Result<(), StoreError> {
    let position = Position::read(|key| home.meta(key))?;
    if position.last_applied.is_none() {
        return Ok(());
    }
    let registry = Registry::new(Arc::clone(home) as Arc<dyn Store>);
    let identity = data_dir::new_identity(config);
    stand_alone(&home.log(), &registry, &identity, "")
}

/// Refuses a node that would vote in a cluster of several with its state in memory only: when its process ends,
/// it forgets the votes that it has given, and it can never return under its id.
fn check_voter(config: &ReplicaConfig, tuning: &Tuning) -> Result<(), StartError> {
    if config.cluster.is_some() && config.storage.is_for_one_node() {
        return Err(StartError::Identity(
            "this storage is for a node alone; a node of a cluster keeps its state in a data directory"
                .to_owned(),
        ));
    }
    let votes_among_others = match config.cluster.as_ref().map(|cluster| &cluster.bootstrap) {
        Some(Bootstrap::Found { founders }) => founders.len() > 1,
        Some(Bootstrap::Join { learner, .. }) => !learner,
        Some(Bootstrap::Done) | None => false,
    };
    let is_in_memory = matches!(config.storage, StorageLocation::Memory);
    if votes_among_others && is_in_memory && !tuning.memory_may_vote {
        return Err(StartError::Identity(
            "a voter of a cluster must keep its state on a disk; in memory it can be a learner"
                .to_owned(),
        ));
    }
    Ok(())
}

/// Refuses a log that ends before the state does. openraft would take the gap for the rest of an interrupted
/// snapshot install, and continue as if nothing were lost. That explanation holds only if nothing was applied
/// since the install.
fn check_log(
    log_store: &LogStore,
    position: &Position,
    storage: &StorageLocation,
) -> Result<(), StartError> {
    let (_, last) = log_store.bounds()?;
    if last >= position.last_applied || position.last_applied == position.installed {
        return Ok(());
    }
    let path = storage.data_dir().unwrap_or(Path::new("/memory"));
    Err(StartError::Store(StoreError::Damaged {
        path: path.to_owned(),
        reason: format!(
            "its log ends at {last:?}, but its state has applied {:?}",
            position.last_applied
        ),
    }))
}

fn stop_on_failure(store: &dyn Home, fast_path: &Arc<FastPath>, failure: &Failure) {
    let (fast_path, failure) = (Arc::clone(fast_path), Arc::clone(failure));
    store.on_failure(Box::new(move |reason| {
        fast_path.stop();
        report(&failure, format!("storage: {reason}"));
    }));
}

/// Refuses to run a member of a larger cluster without connections to the other members.
fn check_alone(membership: &Membership, node_id: u64) -> Result<(), StartError> {
    let voters: Vec<u64> = membership.voter_ids().collect();
    if voters.is_empty() || voters == [node_id] {
        return Ok(());
    }
    Err(StartError::Identity(format!(
        "the data directory belongs to node {node_id} of a cluster with the voters {voters:?}; \
         give --peer-addr"
    )))
}

/// Writes the first entry of the log if this node has to.
async fn found_cluster(
    data_dir: &DataDir,
    raft: &Raft,
    asks: &Strangers,
) -> Result<(), StartError> {
    let fail = |error: String| StartError::Raft(error);
    let initialized = raft.is_initialized().await;
    if !initialized.map_err(|error| fail(error.to_string()))? {
        let Some(founders) = commit_founding(data_dir, asks).await? else {
            return Ok(());
        };
        raft.initialize(founders)
            .await
            .map_err(|error| fail(error.to_string()))?;
    }
    data_dir.settle().map_err(StartError::Store)
}

/// Waits until this node has applied all state that may have been visible to clients before, and opens its
/// session.
async fn recover(node: &Node, services: &Services) -> Result<(), StartError> {
    let fail = |error: String| StartError::Raft(error);
    let voters: Vec<u64> = node.raft.voter_ids().collect();
    if voters == [node.id()] {
        // No other node can win the election, so there is no need to wait for an election timeout.
        let elected = node.raft.trigger().elect(false).await;
        elected.map_err(|error| fail(error.to_string()))?;
        services.fast_path.opened().await;
    } else {
        catch_up(node, &services.reads).await?;
    }
    let mut waits = Waits::begin();
    loop {
        match tokio::time::timeout(PATIENCE, services.writer.session()).await {
            Ok(Some(_)) => return Ok(()),
            Ok(None) => return Err(fail("it stopped while it was starting".to_owned())),
            Err(_) => waits.say(&["the leader to open this node's session"]),
        }
    }
}

/// Resolves when there has been no majority for `wait`. Never resolves if `wait` is `None`.
async fn no_majority(leadership: &Leadership, wait: Option<Duration>) {
    let Some(wait) = wait else {
        return std::future::pending().await;
    };
    tokio::time::sleep(wait).await;
    // A node that only lags behind continues to wait.
    while !leadership.is_cut_off() {
        tokio::time::sleep(PATIENCE).await;
    }
    tracing::warn!(
        "no majority answers: serving the state of this node, which after a power failure may be \
         older than the state that it served before"
    );
}

/// Waits until this node has applied every write that any node had acknowledged when the start began. The
/// leader's current read index covers everything that this node has lost or missed.
async fn catch_up(node: &Node, reads: &Reads) -> Result<(), StartError> {
    let mut waits = Waits::begin();
    loop {
        // A read takes up to three round trips, which on a slow network is longer than the patience.
        let factor = if node.leader().is_some() { 5 } else { 1 };
        match reads.barrier(PATIENCE * factor).await {
            Ok(()) => return Ok(()),
            Err(ReadError::NoQuorum(reason)) => {
                waits.say(&whom_it_waits_for(node, &reason));
            }
            Err(ReadError::Stopping(reason)) => return Err(StartError::Raft(reason)),
        }
    }
}

fn whom_it_waits_for(node: &Node, reason: &str) -> Vec<String> {
    let metrics = node.metrics();
    let membership = metrics.membership_config.membership();
    if let Some(leader) = metrics.current_leader {
        return vec![format!("node {leader}, the leader: {reason}")];
    }
    let others = membership.voter_ids().filter(|&id| id != node.id());
    let mut reasons: Vec<String> = others
        .filter_map(|id| {
            let addr = &membership.get_node(&id)?.peer_addr;
            let state = node.link(id)?;
            (state != LinkState::Up).then(|| format!("voter {id} at {addr}: {state}"))
        })
        .collect();
    if reasons.is_empty() {
        reasons.push("a leader to be elected".to_owned());
    }
    reasons
}

/// Keeps a connection to each current member. Another member at this node's own address is one whose place this node
/// has taken, such as a learner in memory before its restart.
async fn follow_members(node: Node, own_addr: String, reversions: Reversions) {
    // This watch changes with roles and members, not with each entry, and ends with the core.
    let mut server = node.raft.server_metrics();
    loop {
        {
            let now = server.borrow_watched();
            let membership = now.membership_config.membership();
            reversions.keep(|id| membership.get_node(&id).is_some());
            let nodes = membership.nodes();
            let others = nodes.filter(|(_, member)| member.peer_addr != own_addr);
            node.peers
                .set_members(&others.map(|(&id, member)| (id, member.clone())).collect());
        }
        if server.changed().await.is_err() {
            return;
        }
    }
}

/// Reports a failure when openraft's core or the state machine ends for any reason but a shutdown.
async fn watch_core(raft: Raft, end: oneshot::Receiver<Infallible>, failure: Failure) {
    // This watch changes with roles and members, not with each entry, and ends with the core.
    let mut server = raft.server_metrics();
    let core_ended = async { while server.changed().await.is_ok() {} };
    tokio::pin!(core_ended);
    tokio::select! {
        () = &mut core_ended => {}
        Err(_) = end => {
            // If the state machine ended because of an error, the core ends too and has the error.
            let _ = tokio::time::timeout(CORE_END_DURATION_MAX, core_ended).await;
        }
    }
    let state = raft.metrics().borrow_watched().running_state.clone();
    match state {
        Err(Fatal::Stopped) => {}
        Err(error) => report(&failure, format!("Raft has stopped: {error}")),
        Ok(()) => report(&failure, "Raft has ended unexpectedly".to_owned()),
    }
}

/// Records the reason of a failure. Only the first reason counts.
fn report(failure: &Failure, reason: String) {
    failure.send_if_modified(|known| {
        let first = known.is_none();
        known.get_or_insert(reason);
        first
    });
}

/// Waits for the first value. Never returns if the sender is gone.
pub(crate) async fn until_some(mut reason: watch::Receiver<Option<String>>) -> String {
    let reason = reason.wait_for(Option::is_some).await;
    match reason.ok().and_then(|reason| reason.clone()) {
        Some(reason) => reason,
        None => std::future::pending().await,
    }
}
