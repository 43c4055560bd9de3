//! A campaign: workloads and faults at the same time on a real cluster, followed by healing and a verdict.
//!
//! ```text
//! bootstrap ─ faults, one after the other ─ heal all ─ liveness ─ restart all ─ final reads ─ verdict
//!             └───────────── workloads ──────────────────────┘
//! ```
//!
//! The artifacts ([`crate::artifacts`]) are written while the campaign goes on. Everything else belongs to a [`Run`],
//! whose guardian removes it even if this process is killed.

pub mod availability;
mod clients;
pub mod footprint;
pub mod liveness;
mod options;
mod restarts;
mod sampler;
pub mod states;
pub mod verdict;

use std::collections::BTreeMap;
use std::fs;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use rand::SeedableRng;
use rand::rngs::SmallRng;
use tokio::sync::watch;

use crate::artifacts::{
    CheckerVerdict, FORMAT, FaultLine, JsonLines, Network, NodeFigures, Phase, RunDir, RunInfo,
    Verdict,
};
use crate::client::Recorder;
use crate::cluster::{Cluster, RECOVERY_TIMEOUT};
use crate::error::{Result, RigError};
use crate::floating;
use crate::history::Nanos;
use crate::nemesis::schedule::{self, Schedule};
use crate::nemesis::{self, Nemesis};
use crate::net::Net;
use crate::node::{self, Node, Settings};
use crate::preload;
use crate::process::Process;
use crate::run::Run;
use clients::Clients;
use sampler::Sampler;

pub use options::{AMONG_STRANGERS, BESIDE_STRANGERS, Options};

/// The number of places in the network for nodes that join during the campaign.
const SPARE_PLACES: u64 = 4;

/// The number of places after those: one for a drawn learner, and one for the machine of client programs.
const EXTRA_PLACES: u64 = 2;

/// The first client id of the operations that check liveness.
const LIVENESS_PROCESS: u32 = u32::MAX - 100;

/// Runs a campaign and writes its artifacts. If `interrupted` becomes true, the injection of faults ends early; all
/// checks follow as usual.
///
/// # Errors
/// A failure of the rig, which says nothing about Hearth.
pub async fn run(options: &Options, mut interrupted: watch::Receiver<bool>) -> Result<Verdict> {
    let mut nemeses = nemesis::named(&options.nemeses)?;
    let mut campaign = Campaign::start(options, &nemeses).await?;
    let faults = campaign.inject(&mut nemeses, &mut interrupted).await?;
    if *interrupted.borrow() {
        let seconds = campaign.clock.now() / 1_000_000_000;
        campaign
            .problems
            .add(format!("interrupted after {seconds} s"));
    }
    let results = campaign.check_nodes().await;
    campaign.conclude(&faults, results).await
}

/// The reasons why a run shows less than was requested.
#[derive(Debug, Default)]
struct Problems(Vec<String>);

impl Problems {
    fn add(&mut self, text: String) {
        eprintln!("problem: {text}");
        self.0.push(text);
    }
}

/// The results of the checks that need running nodes.
struct NodeResults {
    checkers: Vec<CheckerVerdict>,
    restarts: restarts::Restarts,
}

/// A running campaign.
struct Campaign<'a> {
    options: &'a Options,
    dir: RunDir,
    info: RunInfo,
    /// No nemesis stops it.
    learner: Option<Node>,
    keepalived: Vec<Process>,
    cluster: Cluster,
    begin: Instant,
    history: Arc<JsonLines>,
    /// Provides the time since the beginning, and records the operations that check liveness.
    clock: Arc<Recorder>,
    clients: Clients,
    states: Sampler<()>,
    footprints: Sampler<BTreeMap<u64, NodeFigures>>,
    problems: Problems,
}

impl<'a> Campaign<'a> {
    /// Bootstraps the cluster, registers the initial names, and starts all clients.
    async fn start(options: &'a Options, nemeses: &[Box<dyn Nemesis>]) -> Result<Self> {
        let workloads = options.selected_workloads()?;
        let network = options.network()?;
        let dir = RunDir::create(&options.folder)?;
        let mut settings = options.settings(network)?;
        let mut info = run_info(options, &settings, network);
        dir.write_run_info(&info)?;

        let run = Run::begin("campaign")?;
        settings.imitate_cores(&run)?;
        nemesis::prepare(&mut settings, nemeses, &run, network);
        let (mut cluster, keepalived) = bootstrap(options, settings, &run, network).await?;
        let learner = start_learner(options, &mut cluster).await?;
        info.node_options = cluster.settings().all_options();
        eprintln!("settings: {}", options.drawn());
        eprintln!(
            "{} nodes serve on {}; seed {}, {} s, {} workloads, {} nemeses",
            options.nodes,
            match network {
                Network::Namespaces => "a network of their own",
                Network::Loopback => "loopback addresses",
            },
            options.seed,
            options.seconds,
            workloads.len(),
            nemeses.len()
        );
        if options.names > 0 {
            register_names(&cluster, options.names).await?;
        }

        let begin = Instant::now();
        let history = Arc::new(JsonLines::create(&dir.history_path())?);
        let clock = Recorder::of_workload(begin, liveness::LIVENESS, Arc::clone(&history));
        let random = random(options, "states");
        let states = states::States::create(&dir, begin, cluster.endpoints(), random)?;
        let footprints = footprint::Footprints::create(&dir, begin, &run)?;
        let mut problems = Problems::default();
        let clients = Clients::start(
            options,
            &workloads,
            network,
            &mut cluster,
            learner.as_ref(),
            (begin, &history),
            &mut problems,
        );
        Ok(Self {
            options,
            dir,
            info,
            learner,
            keepalived,
            cluster,
            begin,
            history,
            clock: Arc::new(clock),
            clients,
            states: Sampler::start(states),
            footprints: Sampler::start(footprints),
            problems,
        })
    }

    /// Injects and heals faults. Returns the fault log.
    async fn inject(
        &mut self,
        nemeses: &mut [Box<dyn Nemesis>],
        interrupted: &mut watch::Receiver<bool>,
    ) -> Result<Vec<FaultLine>> {
        let mut schedule = Schedule {
            nemeses,
            random: random(self.options, "faults"),
            until: self.begin + Duration::from_secs(self.options.seconds),
            min_installed: self.options.min_installed,
            clock: Arc::clone(&self.clock),
            log: JsonLines::create(&self.dir.faults_path())?,
            faults: Vec::new(),
        };
        schedule.run(&mut self.cluster, interrupted).await?;
        let faults = schedule.faults;
        self.end_phase("faults");
        for text in schedule::missing(&faults, &self.options.nemeses, self.options.min_installed) {
            self.problems.add(text);
        }
        Ok(faults)
    }

    /// Checks the running nodes after all faults are healed, stops the clients, and restarts the nodes.
    async fn check_nodes(&mut self) -> NodeResults {
        let cluster = &mut self.cluster;
        let mut checkers = vec![liveness::check(cluster, &self.clock, LIVENESS_PROCESS).await];
        self.clients.stop(&mut self.problems).await;
        checkers.push(liveness::processes(cluster));
        self.end_phase("liveness");

        let cluster = &mut self.cluster;
        let (restarted, restarts) = restarts::check(cluster, self.options.restart_max).await;
        let all_serve = restarted_twice(&restarts, cluster.numbers().len());
        checkers.push(restarted);
        self.end_phase("restarts");

        // Each workload would wait for the answers of a node that does not serve.
        if all_serve {
            self.clients.final_reads(&mut self.problems).await;
            checkers.push(liveness::same_state(&mut self.cluster).await);
            let count = self.options.names;
            if count > 0 {
                let mut random = random(self.options, "names");
                let endpoints = self.cluster.endpoints();
                checkers.push(preload::check(&endpoints, count, &mut random).await);
            }
        }
        self.end_phase("final reads");
        NodeResults { checkers, restarts }
    }

    /// Stops the nodes, runs the checkers on the histories, and writes the verdict and the report.
    async fn conclude(mut self, faults: &[FaultLine], results: NodeResults) -> Result<Verdict> {
        let NodeResults {
            mut checkers,
            restarts,
        } = results;
        self.states.stop().await?;
        let mut figures = self.footprints.stop().await?;
        checkers.extend(footprint::check(
            &figures,
            self.options.resident_max,
            self.begin.elapsed(),
        ));
        for (node, times) in restarts {
            figures.entry(node).or_default().restarts_ms = times;
        }
        self.history.flush()?;
        for (place, log) in node::logs(self.cluster.run()) {
            let to = self.dir.log_path(place);
            fs::copy(&log, &to).map_err(RigError::system(to.display().to_string()))?;
        }
        drop((self.keepalived, self.learner, self.cluster));
        self.info.ended_unix_ms = Some(unix_ms());
        self.dir.write_run_info(&self.info)?;

        let histories = self.clients.into_histories();
        let problems = self.problems.0;
        let verdict =
            verdict::judge(&self.dir, histories, faults, checkers, figures, problems).await?;
        self.dir.write_verdict(&verdict)?;
        crate::report::write(&self.dir)?;
        Ok(verdict)
    }

    /// Records a phase from the end of the last one until now.
    fn end_phase(&mut self, name: &str) {
        let phases = &mut self.info.phases;
        let begin_ns: Nanos = phases.last().map_or(0, |last| last.end_ns);
        phases.push(Phase {
            name: name.to_owned(),
            begin_ns,
            end_ns: self.clock.now(),
        });
    }
}

/// Starts the nodes, and waits until all of them serve. Also returns the processes of keepalived.
async fn bootstrap(
    options: &Options,
    mut settings: Settings,
    run: &Arc<Run>,
    network: Network,
) -> Result<(Cluster, Vec<Process>)> {
    let size = options.nodes + SPARE_PLACES + EXTRA_PLACES;
    let net = match network {
        Network::Namespaces => Some(Net::build(run, size)?),
        Network::Loopback => None,
    };
    let hosts = (1..=size).map(|place| node::place(run, net.as_ref(), place).0);
    let hosts = hosts.chain(net.as_ref().map(|it| floating::address(it).to_string()));
    options.drawn().apply(&mut settings, run, hosts)?;
    let stale = options.stale_node();
    // Reads at the floating address are judged as linearizable.
    let places = Vec::from_iter((1..=options.nodes).filter(|&it| Some(it) != stale));
    let keepalived = match net.as_ref().filter(|_| options.drawn().floating) {
        Some(net) => floating::start(run, net, &mut settings, &places)?,
        None => Vec::new(),
    };
    let mut cluster = Cluster::new(Arc::clone(run), net, settings);
    cluster
        .found_with_each(options.nodes, |number, settings| {
            settings.stale_reads = Some(number) == stale;
        })
        .await?;
    cluster.wait_until_healthy(1, RECOVERY_TIMEOUT).await?;
    Ok((cluster, keepalived))
}

/// Starts a learner in memory, if the run has drawn one.
async fn start_learner(options: &Options, cluster: &mut Cluster) -> Result<Option<Node>> {
    if !options.drawn().learner {
        return Ok(None);
    }
    let place = options.nodes + SPARE_PLACES + 1;
    let (own, seed) = (cluster.peer_addr_of(place), cluster.peer_addr_of(1));
    let words = [
        "--learner",
        "-s",
        "memory",
        "--peer-addr",
        &own,
        "--join",
        &seed,
    ];
    let node = cluster.add(place, words.map(str::to_owned).into())?;
    node.start()?;
    node.wait_until_it_serves(RECOVERY_TIMEOUT).await?;
    Ok(cluster.take(place))
}

/// Registers `count` names, and waits until all nodes have them.
async fn register_names(cluster: &Cluster, count: u64) -> Result<()> {
    let begin = Instant::now();
    preload::register(&cluster.endpoints(), count).await?;
    cluster.same_state(1, RECOVERY_TIMEOUT).await?;
    let seconds = begin.elapsed().as_secs_f64();
    eprintln!(
        "{count} names registered in {seconds:.1} s, {:.0} per second",
        count as f64 / seconds
    );
    Ok(())
}

/// Returns true if each of `count` nodes has served after both of its restarts.
fn restarted_twice(restarts: &restarts::Restarts, count: usize) -> bool {
    restarts.len() == count && restarts.values().all(|times| times.len() == 2)
}

/// Returns the random numbers for one purpose.
fn random(options: &Options, purpose: &str) -> SmallRng {
    SmallRng::seed_from_u64(crate::seed::for_purpose(options.seed, purpose))
}

fn run_info(options: &Options, settings: &Settings, network: Network) -> RunInfo {
    let hearthd = settings.program();
    let version = std::process::Command::new(&hearthd)
        .arg("--version")
        .output()
        .map(|output| String::from_utf8_lossy(&output.stdout).trim().to_owned())
        .unwrap_or_default();
    RunInfo {
        format: FORMAT,
        seed: options.seed,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        hearthd,
        hearthd_version: version,
        arguments: options.arguments.clone(),
        node_options: settings.all_options(),
        nodes: options.nodes,
        seconds: options.seconds,
        rate: options.rate,
        clients: options.clients,
        names: options.names,
        network,
        workloads: options.workloads.clone(),
        nemeses: options.nemeses.clone(),
        began_unix_ms: unix_ms(),
        ended_unix_ms: None,
        phases: Vec::new(),
    }
}

fn unix_ms() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |since| {
            u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
        })
}
