//! The options of a campaign, and what follows from them.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crate::artifacts::Network;
use crate::error::{Result, RigError};
use crate::net::Net;
use crate::node::Settings;
use crate::swarm::Swarm;
use crate::workload::{
    self, LEASE_HOLDERS, LIVE_NAMES, Workload, discovery, health, stale, stranger,
};

/// The workloads beside the strangers in a campaign of strangers.
pub const BESIDE_STRANGERS: [&str; 7] = [
    "names", "once", "set", "tags", "removals", "registry", "large",
];

/// The nemeses in a campaign of strangers. None of them touches disks or clocks, so that any other failure of a
/// node is the work of the strangers.
pub const AMONG_STRANGERS: [&str; 17] = [
    "kill-one",
    "kill-leader",
    "kill-majority",
    "kill-all",
    "power-all",
    "pause-one",
    "pause-leader",
    "restart",
    "transfer-leader",
    "join-leave",
    "halves",
    "isolate-leader",
    "one-way",
    "slow",
    "lossy",
    "reordered",
    "impostor",
];

/// The parameters of a campaign.
#[derive(Debug, Clone)]
pub struct Options {
    /// The number of nodes at the beginning, three to seven.
    pub nodes: u64,
    /// The time in which faults are injected, in seconds.
    pub seconds: u64,
    /// The seed of all random choices.
    pub seed: u64,
    /// True if the settings of the nodes are drawn from the seed.
    pub swarm: bool,
    /// The target rate of all workloads together, in operations per second; `None` for no limit.
    pub rate: Option<u64>,
    /// The number of clients per workload.
    pub clients: u32,
    /// The names of the workloads.
    pub workloads: Vec<String>,
    /// The names of the nemeses; empty for a run without faults.
    pub nemeses: Vec<String>,
    /// The directory for the artifacts.
    pub folder: PathBuf,
    /// Use loopback addresses instead of network namespaces.
    pub loopback: bool,
    /// The `hearthd` under test; `None` for the one of this build.
    pub hearthd: Option<PathBuf>,
    /// Limit on the replicated log of each node, in bytes; `None` for the default of `hearthd`. With a short log, a
    /// node that was away for some seconds needs a snapshot.
    pub log_size_max: Option<u64>,
    /// Additional options of every node.
    pub node_options: Vec<String>,
    /// Additional environment variables of every node.
    pub environment: Vec<(String, String)>,
    /// The minimum number of faults of each nemesis. The run goes on after its time until they have been injected.
    pub min_installed: u64,
    /// The number of names to register before the workloads begin.
    pub names: u64,
    /// Limit on the resident memory of each node, in bytes.
    pub resident_max: Option<u64>,
    /// Limit on the time in which each node must serve after a restart at the end.
    pub restart_max: Option<Duration>,
    /// The command line, for `run.json`.
    pub arguments: Vec<String>,
}

impl Options {
    /// Returns the selected workloads.
    ///
    /// # Errors
    /// [`RigError::Refused`] if a name is unknown, or if health checks would connect to addresses outside of the run.
    pub(super) fn selected_workloads(&self) -> Result<Vec<Arc<dyn Workload>>> {
        let is_safe = |name: &String| LIVE_NAMES.contains(&name.as_str());
        if self.has_workload(health::NAME)
            && (self.names > 0 || !self.workloads.iter().all(is_safe))
        {
            return Err(RigError::Refused {
                what: format!("--workloads {}", self.workloads.join(",")),
                reason: format!(
                    "health checks would connect to the invented addresses of other names; select only from {}, \
                     without --names",
                    LIVE_NAMES.join(",")
                ),
            });
        }
        let selected = self.workloads.iter().map(|name| {
            workload::named(name).ok_or_else(|| RigError::Refused {
                what: format!("--workloads {name}"),
                reason: "unknown workload; `list` shows all of them".into(),
            })
        });
        selected.collect()
    }

    /// Returns the drawn settings, without those under which a selected workload cannot be judged.
    pub(super) fn drawn(&self) -> Swarm {
        // Untrusted clients and impostors test the plain ports.
        if !self.swarm
            || self.has_workload(stranger::NAME)
            || self.nemeses.iter().any(|it| it == "impostor")
        {
            return Swarm::default();
        }
        let has_only = |some: &[&str]| {
            self.names == 0 && self.workloads.iter().all(|it| some.contains(&it.as_str()))
        };
        let mut drawn = Swarm::draw(self.seed);
        drawn.floating &= !self.loopback;
        if has_only(&LEASE_HOLDERS) {
            return drawn;
        }
        // The others register invented addresses, test the reads themselves, or remove names by patterns.
        Swarm {
            tls: drawn.tls,
            floating: drawn.floating,
            access: drawn.access && has_only(&LIVE_NAMES),
            ..Swarm::default()
        }
    }

    /// Returns the network of the nodes.
    ///
    /// # Errors
    /// [`RigError::Refused`] if this machine cannot provide it.
    pub(super) fn network(&self) -> Result<Network> {
        if self.loopback {
            return Ok(Network::Loopback);
        }
        match Net::why_not() {
            None => Ok(Network::Namespaces),
            Some(reason) => Err(RigError::Refused {
                what: "a network of the run's own".into(),
                reason: format!(
                    "{reason}; run as root, or with --loopback and without network faults"
                ),
            }),
        }
    }

    /// Returns the settings that all nodes have in common.
    ///
    /// # Errors
    /// See [`Settings::new`].
    pub(super) fn settings(&self, network: Network) -> Result<Settings> {
        let mut settings = Settings::new()?;
        settings.hearthd.clone_from(&self.hearthd);
        // openraft logs a warning for each heartbeat to a dead node: 200 MB in an hour of faults.
        settings.log_level = "info,openraft=error".into();
        if self.has_workload(health::NAME) {
            settings.options.push("--health-check=pyro".into());
        }
        settings.options.extend(self.node_options.iter().cloned());
        settings
            .environment
            .extend(self.environment.iter().cloned());
        if let Some(size) = self.log_size_max {
            let variable = ("HEARTH_LOG_SIZE_MAX".to_owned(), size.to_string());
            settings.environment.push(variable);
        }
        settings.notes_syncs = true;
        settings.broadcast = network == Network::Namespaces && self.has_workload(discovery::NAME);
        Ok(settings)
    }

    /// Returns the node that answers with stale reads, if a workload needs one. The clients of all other workloads
    /// avoid it; otherwise it is a member like the others.
    pub(super) fn stale_node(&self) -> Option<u64> {
        self.has_workload(stale::NAME).then_some(self.nodes)
    }

    /// Returns the mean pause between two operations of a client, if so many workloads run.
    pub(super) fn interval(&self, workload_count: usize) -> Duration {
        let clients = workload_count as f64 * f64::from(self.clients);
        self.rate.map_or(Duration::ZERO, |rate| {
            Duration::from_secs_f64(clients / rate.max(1) as f64)
        })
    }

    fn has_workload(&self, name: &str) -> bool {
        self.workloads.iter().any(|selected| selected == name)
    }
}
