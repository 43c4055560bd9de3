//! Starts a replica: opens and checks the storage, recovers, and opens the node's session.

mod catch_up;
pub(crate) mod data_dir;
mod founding;
mod joining;
mod named;
mod ran_alone;
mod removal;
mod sole_founder;
mod storage;
mod waits;
mod watchers;
mod wiring;

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};

use hearth_storage::{Home, LogHome, Registry, Store};

use self::catch_up::{found_cluster, take_part};
use self::storage::{check_alone, check_log, check_voter, known_address, open_store};
pub(crate) use self::watchers::until_some;
use self::watchers::{follow_members, stop_on_failure, watch_core, watch_link};
use self::wiring::{start_services, watch_members};
use crate::bootstrap::data_dir::DataDir;
use crate::bootstrap::founding::identity_in_cluster;
use crate::bootstrap::removal::Farewell;
use crate::codec::{Identity, OwnerRecord};
use crate::conditions::Condition;
use crate::config::{ReplicaConfig, Tuning};
use crate::disk_space::Disk;
use crate::divergence::Divergence;
use crate::environment::Environment;
use crate::error::StartError;
use crate::handlers::Incoming;
use crate::handlers::questions::Questions;
use crate::handlers::renewals::Renewals;
use crate::leader;
use crate::leader::fence::Fence;
use crate::leader::tracker::Leadership;
use crate::membership::Admin;
use crate::membership::own_address::{has_twin_at, runs_twice};
use crate::node::Node;
use crate::offline::last_membership;
use crate::read::Reads;
use crate::replication::network::Network;
use crate::replication::retention::{Limits, keep_log_short};
use crate::replication::reversions::Reversions;
use crate::replication::snapshot_send::Outgoing;
use crate::report::Reporter;
use crate::roles::Roles;
use crate::rpc::credentials::{Credentials, LocalNode};
use crate::rpc::refusal::{Refusal, RefusalCode};
use crate::rpc::{Peers, server};
use crate::store::Raft;
use crate::store::log_store::LogStore;
use crate::store::roster::{Rejection, Roster};
use crate::store::sole_voter::FastPath;
use crate::store::state_machine::{Counters, StateMachine};
use crate::store::syncs::Syncs;
use crate::write::Writer;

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
    pub(crate) syncs: Arc<Syncs>,
    /// Set while this node accepts no writes because there is a second registry, with the reason.
    pub(crate) fence: Fence,
    pub(crate) divergence: Divergence,
    /// Set when the storage or Raft has failed, with the reason.
    pub(crate) failure: watch::Receiver<Option<String>>,
    /// Set when the cluster has removed this node, with the reason.
    pub(crate) removed: watch::Receiver<Option<String>>,
    /// True if a new node with the same configuration is to take the place of the removed one.
    pub(crate) may_rejoin: Arc<AtomicBool>,
}

impl Services {
    /// Fails with the reason if this node refuses writes and renewals, whatever its leader would do with them.
    pub(crate) fn check_writes(&self) -> Result<(), String> {
        self.divergence.check().and(self.fence.check())
    }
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
        take_part(&core, &services, majority_wait).await?;
        if let Some(asked) = asked {
            named::await_first_look(&open.reporter, asked, began, core.is_new).await;
            open.reporter.compare_with_majority().await;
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
    open.reporter.set_condition(Condition::Starting, false);
    if config.cluster.is_some() {
        tasks.spawn(Arc::clone(&services.reads).confirm_returns());
        tasks.spawn(watch_link(core.node.clone(), Arc::clone(&services.reads)));
    }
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
        // Before a store is created, so that a refused node leaves its directory empty.
        if sole_founder::lacks_data(config) {
            sole_founder::check_may_found(config)?;
        }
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
        if data_dir.identity().is_none() {
            sole_founder::check_may_found(config)?;
        }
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
        sole_founder::keep_note(config, &membership, id);

        let failure = Failure::default();
        stop_on_failure(&**store, &fast_path, &failure);
        let (outgoing, reversions) = (Outgoing::default(), Reversions::default());
        let end = state_machine.end();
        let network = Network::new(
            settled.peers.clone(),
            outgoing.clone(),
            reversions.clone(),
            log_store.clone(),
        );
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
            roles: Roles::watch(&raft, tasks),
            raft,
            peers: settled.peers.clone(),
            timer_pause_count: Arc::default(),
        };
        tasks.spawn(watch_core(node.clone(), end, Arc::clone(&failure)));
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
