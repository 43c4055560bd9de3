//! The command line. The doc comments are its help texts.

use std::path::PathBuf;

use clap::{Args as ClapArgs, Parser, Subcommand};
use hearth_jepsen_tests::artifacts::Network;
use hearth_jepsen_tests::campaign;
use hearth_jepsen_tests::nemesis;
use hearth_jepsen_tests::operator::Step;
use hearth_jepsen_tests::{sim, workload};

/// Tests real nodes of Hearth under real faults, and judges the results
#[derive(Debug, Parser)]
#[command(version, about, max_term_width = 100)]
pub(crate) struct Args {
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// The default limit on the log of a node, in bytes: the commands of a few seconds at the default rate.
const LOG_SIZE_MAX: u64 = 24 << 10;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Start nodes, inject faults while clients work, and check the recorded histories
    Run(RunArgs),
    /// Run all workloads and all nemeses for a long time, with three nodes and then with five
    Nightly(NightlyArgs),
    /// Send every kind of wrong request from clients without a key, while faults are injected and other clients
    /// work. At the end every node must restart in time, with bounded memory and log size
    Stranger(StrangerArgs),
    /// Restore, roll back, clone, wipe, recover and move nodes while clients write, and check what `health` says
    /// and which writes are lost. HEARTH_BIN_DIR names the directory of other programs to test
    Operator(OperatorArgs),
    /// Kill, stop and cut off Pyro workers, and print how soon PYROMETA no longer hands them out, and how soon it
    /// does again. HEARTH_BIN_DIR names the directory of other programs to test
    Pool {
        /// Number of rounds, in which Pyro4 and Pyro5 workers fail in turn
        #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..))]
        rounds: u16,
        /// Time for which the workers fail in each round
        #[arg(long, default_value_t = 30, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(25..))]
        away: u64,
    },
    /// Run simulated clusters, each of which is fully determined by its seed
    Simulate {
        /// Seeds: a range A..B, or one seed
        #[arg(long, default_value = "0..200", value_parser = sim::seeds)]
        seeds: std::ops::Range<u64>,
    },
    /// List all workloads and nemeses
    List,
    /// Generate the report of a run again from its directory
    Report {
        /// Directory of the run
        folder: PathBuf,
    },
    /// Run the checkers again on the recorded history of a run
    Check {
        /// Directory of the run
        folder: PathBuf,
    },
}

#[derive(Debug, ClapArgs)]
pub(crate) struct RunArgs {
    /// Number of nodes at the beginning; a list means one run after the other. Three voters and five voters
    /// read in different ways
    #[arg(long, default_value = "3,5", value_delimiter = ',', value_parser = clap::value_parser!(u64).range(3..=7))]
    pub(crate) nodes: Vec<u64>,
    /// Time in which faults are injected, in seconds per run
    #[arg(long, default_value_t = 60)]
    pub(crate) seconds: u64,
    /// Seed of all random choices; printed at the beginning of each run
    #[arg(long)]
    pub(crate) seed: Option<u64>,
    /// Target rate of all workloads together, in operations per second; 0 for no limit
    #[arg(long, default_value_t = 250)]
    pub(crate) rate: u64,
    /// Number of clients per workload
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub(crate) clients: u32,
    /// Draw no settings of the nodes from the seed
    #[arg(long)]
    pub(crate) no_swarm: bool,
    /// List of workloads, `all`, or `holders` for those under which all settings are drawn
    #[arg(long, default_value = "all", value_delimiter = ',')]
    workloads: Vec<String>,
    /// List of nemeses, `all` or `none`
    #[arg(long, default_value = "all", value_delimiter = ',')]
    nemeses: Vec<String>,
    /// Directory for the results; by default a new one in the current directory. Several runs use
    /// subdirectories
    #[arg(long)]
    pub(crate) folder: Option<PathBuf>,
    /// Use loopback addresses, which need neither root nor network namespaces, but permit no network faults
    #[arg(long)]
    pub(crate) loopback: bool,
    /// The `hearthd` under test; by default the one beside this program
    #[arg(long, value_name = "PATH")]
    pub(crate) hearthd: Option<PathBuf>,
    /// Limit on the replicated log of each node. The default is so short that a node that was away for some
    /// seconds needs a snapshot. 0 for the default of `hearthd`
    #[arg(long, value_name = "BYTES", default_value_t = LOG_SIZE_MAX)]
    pub(crate) log_size_max: u64,
    /// Additional option of every node, for example --node-option=--heartbeat-interval=200
    #[arg(
        long = "node-option",
        value_name = "OPTION",
        allow_hyphen_values = true
    )]
    pub(crate) node_options: Vec<String>,
    /// Minimum number of faults of each selected nemesis; the run goes on after --seconds until it has them
    #[arg(long, value_name = "N")]
    pub(crate) min_installed: Option<u64>,
    /// Number of names to register before the workloads begin
    #[arg(long, default_value_t = 0, value_name = "N")]
    pub(crate) names: u64,
    /// Limit on the resident memory of each node
    #[arg(long, value_name = "MB")]
    pub(crate) memory_max: Option<u64>,
    /// Limit on the time in which each node must serve after a restart at the end
    #[arg(long, value_name = "SECONDS")]
    pub(crate) restart_max: Option<u64>,
}

impl RunArgs {
    /// Returns the selected workloads. `all` leaves out those that this machine cannot run, and reports them.
    pub(crate) fn workloads(&self) -> Vec<String> {
        let network = match self.loopback {
            true => Network::Loopback,
            false => Network::Namespaces,
        };
        let all = || {
            let (here, not) = workload::all_here(network);
            for (name, reason) in not {
                eprintln!("workload {name} is left out: {reason}");
            }
            here
        };
        if self.workloads == ["holders"] {
            return workload::LEASE_HOLDERS.map(str::to_owned).into();
        }
        chosen(&self.workloads, all)
    }

    pub(crate) fn nemeses(&self) -> Vec<String> {
        let all = || {
            nemesis::all()
                .iter()
                .map(|one| one.name().to_owned())
                .collect()
        };
        chosen(&self.nemeses, all)
    }
}

fn chosen(given: &[String], all: impl Fn() -> Vec<String>) -> Vec<String> {
    match given {
        [one] if one == "all" => all(),
        [one] if one == "none" => Vec::new(),
        some => some.to_vec(),
    }
}

#[derive(Debug, ClapArgs)]
pub(crate) struct NightlyArgs {
    /// Number of nodes at the beginning, one run after the other
    #[arg(long, default_value = "3,5", value_delimiter = ',', value_parser = clap::value_parser!(u64).range(3..=7))]
    nodes: Vec<u64>,
    /// Time in which faults are injected, in seconds per run
    #[arg(long, default_value_t = 1_950)]
    seconds: u64,
    /// Seed of all random choices; printed at the beginning of each run
    #[arg(long)]
    seed: Option<u64>,
    /// Target rate of all workloads together, in operations per second
    #[arg(long, default_value_t = 400)]
    rate: u64,
    /// Directory for the results; by default a new one in the current directory
    #[arg(long)]
    folder: Option<PathBuf>,
    /// The `hearthd` under test; by default the one beside this program
    #[arg(long, value_name = "PATH")]
    hearthd: Option<PathBuf>,
    /// Minimum number of faults of each nemesis; the run goes on after --seconds until it has them
    #[arg(long, default_value_t = 5, value_name = "N")]
    pub(crate) min_installed: u64,
}

impl NightlyArgs {
    /// Returns the equivalent arguments of `run`.
    pub(crate) fn to_run(&self) -> RunArgs {
        RunArgs {
            nodes: self.nodes.clone(),
            seconds: self.seconds,
            seed: self.seed,
            rate: self.rate,
            clients: 5,
            workloads: vec!["all".into()],
            nemeses: vec!["all".into()],
            folder: self.folder.clone(),
            loopback: false,
            no_swarm: false,
            hearthd: self.hearthd.clone(),
            log_size_max: LOG_SIZE_MAX,
            node_options: Vec::new(),
            min_installed: Some(self.min_installed),
            names: 0,
            memory_max: None,
            restart_max: None,
        }
    }
}

#[derive(Debug, ClapArgs)]
pub(crate) struct StrangerArgs {
    /// Number of nodes
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(3..=7))]
    nodes: u64,
    /// Time in which strangers work and faults are injected, in seconds
    #[arg(long, default_value_t = 3_600)]
    seconds: u64,
    /// Number of names to register before the workloads begin
    #[arg(long, default_value_t = 1_000_000, value_name = "N")]
    names: u64,
    /// Seed of all random choices; printed at the beginning
    #[arg(long)]
    seed: Option<u64>,
    /// Target rate of all other workloads together, in operations per second
    #[arg(long, default_value_t = 150)]
    rate: u64,
    /// List of nemeses, or `none`
    #[arg(long, value_delimiter = ',', default_values_t = campaign::AMONG_STRANGERS.map(str::to_owned))]
    nemeses: Vec<String>,
    /// Directory for the results; by default a new one in the current directory
    #[arg(long)]
    folder: Option<PathBuf>,
    /// The `hearthd` under test; by default the one beside this program
    #[arg(long, value_name = "PATH")]
    hearthd: Option<PathBuf>,
    /// Limit on the resident memory of each node
    #[arg(long, default_value_t = 500, value_name = "MB")]
    memory_max: u64,
    /// Limit on the time in which each node must serve after a restart at the end
    #[arg(long, default_value_t = 5, value_name = "SECONDS")]
    restart_max: u64,
    /// Additional option of every node
    #[arg(
        long = "node-option",
        value_name = "OPTION",
        allow_hyphen_values = true
    )]
    node_options: Vec<String>,
}

impl StrangerArgs {
    /// Returns the equivalent arguments of `run`.
    pub(crate) fn to_run(&self) -> RunArgs {
        let workloads = campaign::BESIDE_STRANGERS
            .iter()
            .chain([&workload::stranger::NAME]);
        RunArgs {
            nodes: vec![self.nodes],
            seconds: self.seconds,
            seed: self.seed,
            rate: self.rate,
            clients: 3,
            workloads: workloads.map(|&name| name.to_owned()).collect(),
            nemeses: self.nemeses.clone(),
            folder: self.folder.clone(),
            loopback: false,
            no_swarm: false,
            hearthd: self.hearthd.clone(),
            // With many names, each snapshot takes long.
            log_size_max: 0,
            node_options: self.node_options.clone(),
            min_installed: None,
            names: self.names,
            memory_max: Some(self.memory_max),
            restart_max: Some(self.restart_max),
        }
    }
}

#[derive(Debug, ClapArgs)]
pub(crate) struct OperatorArgs {
    /// Number of voters; a list means one run after the other
    #[arg(long, default_value = "3,5", value_delimiter = ',', value_parser = clap::value_parser!(u64).range(3..=7))]
    pub(crate) nodes: Vec<u64>,
    /// Time in which steps begin, in seconds per run. Each step gets one turn in any case
    #[arg(long, default_value_t = 1_200)]
    pub(crate) seconds: u64,
    /// Seed of all random choices; printed at the beginning of each run
    #[arg(long)]
    pub(crate) seed: Option<u64>,
    /// List of steps
    #[arg(long, value_delimiter = ',', default_values_t = Step::all(), hide_default_value = true)]
    pub(crate) steps: Vec<Step>,
    /// Directory for the results; by default a new one in the current directory. Several runs use
    /// subdirectories
    #[arg(long)]
    pub(crate) folder: Option<PathBuf>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_definitions_are_consistent() {
        Args::command().debug_assert();
    }

    fn run(words: &[&str]) -> RunArgs {
        let words = ["hearth-jepsen-tests", "run"].iter().chain(words);
        match Args::parse_from(words).command {
            Command::Run(args) => args,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn all_is_all_and_lists_have_commas() {
        let args = run(&["--workloads", "names,once", "--nemeses", "none"]);
        assert_eq!(args.workloads(), ["names", "once"]);
        assert!(args.nemeses().is_empty());
        assert_eq!(run(&[]).nemeses().len(), nemesis::all().len());
        assert_eq!(
            run(&["--node-option=--reads=stale"]).node_options,
            ["--reads=stale"]
        );
    }
}
