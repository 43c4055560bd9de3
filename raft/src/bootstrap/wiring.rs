//! Connects the services of a replica with its running Raft.

use super::watchers::report;
use super::{Core, Open, Services, Settled, named};
use crate::bootstrap::named::NamedNodes;
use crate::conditions::Condition;
use crate::config::{ClusterConfig, ReplicaConfig, Tuning};
use crate::disk_space;
use crate::handlers;
use crate::handlers::comparison::Inquiries;
use crate::handlers::leader::Lead;
use crate::handlers::leases::LeaseKeeper;
use crate::handlers::questions::Questions;
use crate::handlers::renewals::Renewals;
use crate::leader::fence::Fence;
use crate::leader::proposals::Proposals;
use crate::leader::router::{ReadRoute, Route};
use crate::membership::{Admin, VoterStorage};
use crate::read::Reads;
use crate::replication::snapshot_receive::Receiver;
use crate::report::{Reporter, watch_divergence};
use crate::write::{Pace, Writer};
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::{oneshot, watch};
use tokio::task::{JoinHandle, JoinSet};

/// Starts the services over `core`, and lets other nodes use them. Also returns the batcher of the writer.
pub(super) fn start_services(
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
        divergence: core.network.divergence.clone(),
    };
    let reads = Reads::start(Arc::clone(counters), route.clone(), tasks);

    let store = Arc::clone(&settled.store);
    let disk = disk_space::start(&config.storage, tuning, node.clone(), store, tasks);
    let admin = cluster.map(|cluster| {
        let storage = VoterStorage {
            is_durable: config.storage.data_dir().is_some(),
            memory_may_vote: tuning.memory_may_vote,
            founds_alone: super::sole_founder::founds_alone(cluster),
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
        syncs: core.log_store.syncs(),
        divergence: core.network.divergence.clone(),
        reversions: core.reversions.clone(),
        fence: fence_sender,
        flags: (1 << Condition::Starting as u32).into(),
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
    settled.incoming.runs(handlers::Services {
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
        inquiries: Inquiries::default(),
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
        divergence: core.network.divergence.clone(),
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

/// Starts the tasks that keep the membership true to the nodes. The result resolves when the nodes that the settings name
/// were asked once.
pub(super) fn watch_members(
    core: &Core,
    open: &Open,
    cluster: &ClusterConfig,
    tuning: &Tuning,
    tasks: &mut JoinSet<()>,
) -> oneshot::Receiver<()> {
    if let Some(admin) = &open.admin {
        admin.start(tuning.learner_absence_max, tasks);
        if tuning.measures_timeout() {
            let reporter = Arc::clone(&open.reporter);
            let can_lead = move || reporter.conditions().can_take_writes();
            tasks.spawn(Arc::clone(admin).replace_distant_leaders(can_lead));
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
