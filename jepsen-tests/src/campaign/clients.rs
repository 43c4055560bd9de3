//! The clients of all workloads in a campaign.

use std::sync::Arc;
use std::time::Instant;

use tokio::sync::watch;
use tokio::task::JoinSet;

use super::verdict::History;
use super::{Options, Problems, SPARE_PLACES};
use crate::artifacts::{JsonLines, Network};
use crate::client::Recorder;
use crate::cluster::Cluster;
use crate::error::Result;
use crate::node::Node;
use crate::workload::{Stage, Workload};

/// The number of client ids that each workload may use.
const PROCESSES_PER_WORKLOAD: u32 = 1_000;

/// Running clients, or their histories after [`Self::stop`].
pub(super) struct Clients {
    workloads: Vec<(Arc<dyn Workload>, Arc<Stage>)>,
    tasks: JoinSet<(&'static str, Result<()>)>,
    over: watch::Sender<bool>,
}

impl Clients {
    /// Starts the clients of all workloads that can run here. The others count as problems.
    pub(super) fn start(
        options: &Options,
        selected: &[Arc<dyn Workload>],
        network: Network,
        cluster: &mut Cluster,
        learner: Option<&Node>,
        (begin, history): (Instant, &Arc<JsonLines>),
        problems: &mut Problems,
    ) -> Self {
        let (over, over_seen) = watch::channel(false);
        let stale = options.stale_node();
        let endpoints = |is_stale: bool| {
            let mut endpoints = cluster.endpoints();
            endpoints.extend(learner.map(|it| (it.number(), it.address())));
            endpoints.retain(|&(node, _)| (Some(node) == stale) == is_stale);
            endpoints
        };
        let (fresh, stale) = (endpoints(false), endpoints(true));
        let mut clients = Self {
            workloads: Vec::new(),
            tasks: JoinSet::new(),
            over,
        };
        for (number, workload) in (0_u32..).zip(selected) {
            let name = workload.name();
            let recorder = Recorder::of_workload(begin, name, Arc::clone(history));
            let stage = Arc::new(Stage {
                seed: crate::seed::for_purpose(options.seed, name),
                clients: options.clients,
                first_process: number * PROCESSES_PER_WORKLOAD,
                endpoints: fresh.clone(),
                stale: stale.clone(),
                interval: options.interval(selected.len()),
                recorder: Arc::new(recorder),
                run: Arc::clone(cluster.run()),
                net: cluster.shared_net(),
                settings: cluster.settings().clone(),
                swarm: options.drawn(),
                peer_addrs: (1..=options.nodes)
                    .map(|node| cluster.peer_addr_of(node))
                    .collect(),
                free_place: options.nodes + SPARE_PLACES,
                over: over_seen.clone(),
            });
            let why_not = workload.why_not_here(network);
            if let Some(reason) = why_not.or_else(|| workload.why_not(&stage)) {
                problems.add(format!("workload {name}: {reason}"));
                continue;
            }
            let work = workload.work(Arc::clone(&stage));
            clients.tasks.spawn(async move { (name, work.await) });
            clients.workloads.push((Arc::clone(workload), stage));
        }
        clients
    }

    /// Stops all clients, and waits until they have completed their last operations.
    pub(super) async fn stop(&mut self, problems: &mut Problems) {
        // This fails if all clients have ended already.
        let _ = self.over.send(true);
        while let Some(ended) = self.tasks.join_next().await {
            match ended {
                Ok((_, Ok(()))) => {}
                Ok((workload, Err(error))) => {
                    problems.add(format!("workload {workload}: {error}"));
                }
                Err(error) => problems.add(format!("a workload panicked: {error}")),
            }
        }
    }

    /// Performs the final reads of each workload, one workload after the other.
    pub(super) async fn final_reads(&self, problems: &mut Problems) {
        for (workload, stage) in &self.workloads {
            if let Err(error) = workload.final_reads(Arc::clone(stage)).await {
                problems.add(format!("workload {}: {error}", workload.name()));
            }
        }
    }

    /// Returns the history of each workload.
    pub(super) fn into_histories(self) -> Vec<History> {
        let history = |(workload, stage): (Arc<dyn Workload>, Arc<Stage>)| History {
            workload,
            operations: stage.recorder.operations(),
        };
        self.workloads.into_iter().map(history).collect()
    }
}
