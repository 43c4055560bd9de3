//! `hearth-jepsen-tests`: tests real nodes under real faults. Prints the verdict to standard output, and the
//! progress to standard error.
//!
//! Exit codes: 0 if all checks hold; 1 if one is violated; 2 if the run could not be carried out; 3 if no
//! violation was found, but some checks were undecided or some faults were not injected.

mod args;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Parser;
use hearth_jepsen_tests::artifacts::{OutcomeKind, RunDir, Valid, Verdict};
use hearth_jepsen_tests::campaign::{self, Options, verdict};
use hearth_jepsen_tests::nemesis;
use hearth_jepsen_tests::{operator, pool, report, sim, workload};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use args::{Args, Command, OperatorArgs, RunArgs};

fn main() -> ExitCode {
    if cfg!(not(target_os = "linux")) {
        eprintln!("error: the fault runs and the simulation need Linux");
        return ExitCode::from(2);
    }
    if let Some(code) = sim::run_if_told() {
        return code;
    }
    let args = Args::parse();
    match work(args.command) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::from(2)
        }
    }
}

fn work(command: Command) -> Result<ExitCode> {
    let runtime = tokio::runtime::Runtime::new().context("cannot start the runtime")?;
    match command {
        Command::Run(args) => runtime.block_on(run(&args, 0)),
        Command::Nightly(args) => runtime.block_on(run(&args.to_run(), args.min_installed)),
        Command::Stranger(args) => runtime.block_on(run(&args.to_run(), 0)),
        Command::Operator(args) => runtime.block_on(operate(&args)),
        Command::Pool { rounds, away } => {
            let valid = pool::run(rounds.into(), Duration::from_secs(away));
            Ok(exit_code(runtime.block_on(valid)?))
        }
        Command::Simulate { seeds } => simulate(seeds),
        Command::List => {
            list();
            Ok(ExitCode::SUCCESS)
        }
        Command::Report { folder } => {
            let dir = RunDir::open(&folder)?;
            report::write(&dir)?;
            println!("{}", dir.report_path().display());
            Ok(ExitCode::SUCCESS)
        }
        Command::Check { folder } => {
            let dir = RunDir::open(&folder)?;
            let verdict = runtime.block_on(verdict::recheck(&dir))?;
            dir.write_verdict(&verdict)?;
            report::write(&dir)?;
            conclude(&verdict, dir.path());
            Ok(exit_code(verdict.valid))
        }
    }
}

/// Runs each seed in a process of its own, and prints those that fail.
fn simulate(seeds: std::ops::Range<u64>) -> Result<ExitCode> {
    let program = std::env::current_exe().context("cannot find this program")?;
    let one = seeds.end - seeds.start == 1;
    let mut summary = sim::Summary::default();
    sim::Simulator::new(program).run_all(seeds, |report| {
        if one || !report.holds() {
            println!("{report}");
        }
        summary.add(&report);
        if summary.seeds.is_multiple_of(500) {
            eprintln!(
                "{} seeds, {} failed, {} checks undecided",
                summary.seeds, summary.wrong, summary.undecided
            );
        }
        true
    });
    println!("{summary}");
    Ok(match (summary.wrong, summary.undecided) {
        (0, 0) => ExitCode::SUCCESS,
        (0, _) => ExitCode::from(3),
        _ => ExitCode::from(1),
    })
}

fn list() {
    println!("workloads:");
    for workload in workload::all() {
        println!("  {:<15} {}", workload.name(), workload.about());
    }
    println!("nemeses:");
    for nemesis in nemesis::all() {
        println!("  {:<15} {}", nemesis.name(), nemesis.about());
    }
}

/// Carries out one run for each number of nodes.
async fn run(args: &RunArgs, least: u64) -> Result<ExitCode> {
    let interrupted = interruptions()?;
    let runs = async {
        let mut worst = Valid::True;
        for &nodes in &args.nodes {
            if *interrupted.once.borrow() {
                break;
            }
            let options = options(args, nodes, least);
            // The seed is printed first, so that a failed run can be repeated.
            println!("{nodes} nodes, seed {}", options.seed);
            let verdict = campaign::run(&options, interrupted.once.clone()).await?;
            conclude(&verdict, &options.folder);
            worst = worst.and(verdict.valid);
        }
        Ok(exit_code(worst))
    };
    unless_aborted(runs, interrupted.twice).await
}

/// Carries out one run with an operator for each number of voters.
async fn operate(args: &OperatorArgs) -> Result<ExitCode> {
    let interrupted = interruptions()?;
    let runs = async {
        let mut worst = Valid::True;
        for &voters in &args.nodes {
            if *interrupted.once.borrow() {
                break;
            }
            let seed = args.seed.unwrap_or_else(rand::random);
            let options = operator::Options {
                voters,
                time: Duration::from_secs(args.seconds),
                seed,
                steps: args.steps.clone(),
                folder: folder(args.folder.as_deref(), &args.nodes, voters, seed),
            };
            println!("{voters} voters, seed {seed}");
            let report = operator::run(&options, interrupted.once.clone()).await?;
            println!("\n{report}; see {}", options.folder.display());
            worst = worst.and(report.valid());
        }
        Ok(exit_code(worst))
    };
    unless_aborted(runs, interrupted.twice).await
}

async fn unless_aborted(
    runs: impl Future<Output = Result<ExitCode>>,
    aborted: impl Future<Output = ()>,
) -> Result<ExitCode> {
    tokio::select! {
        code = runs => code,
        () = aborted => {
            anyhow::bail!("interrupted twice: the run was aborted, and everything that it created is removed")
        }
    }
}

fn options(args: &RunArgs, nodes: u64, least: u64) -> Options {
    let seed = args.seed.unwrap_or_else(rand::random);
    let folder = folder(args.folder.as_deref(), &args.nodes, nodes, seed);
    Options {
        nodes,
        seconds: args.seconds,
        seed,
        swarm: !args.no_swarm,
        rate: (args.rate > 0).then_some(args.rate),
        clients: args.clients,
        workloads: args.workloads(),
        nemeses: args.nemeses(),
        folder,
        loopback: args.loopback,
        hearthd: args.hearthd.clone(),
        log_size_max: (args.log_size_max > 0).then_some(args.log_size_max),
        node_options: args.node_options.clone(),
        environment: Vec::new(),
        min_installed: args.min_installed.unwrap_or(least),
        names: args.names,
        resident_max: args.memory_max.map(|megabytes| megabytes << 20),
        restart_max: args.restart_max.map(Duration::from_secs),
        arguments: std::env::args().skip(1).collect(),
    }
}

/// Returns the directory of the run with `nodes` nodes, which is one of the runs with `sizes` nodes.
fn folder(given: Option<&Path>, sizes: &[u64], nodes: u64, seed: u64) -> PathBuf {
    match given {
        Some(folder) if sizes.len() > 1 => folder.join(format!("{nodes}-nodes")),
        Some(folder) => folder.to_owned(),
        None => new_folder(seed),
    }
}

/// Returns the path of a new directory.
fn new_folder(seed: u64) -> PathBuf {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let seconds = since.map_or(0, |since| since.as_secs());
    PathBuf::from(format!("hearth-run-{seconds}-{seed}"))
}

struct Interruptions<F> {
    /// Becomes true after the first signal.
    once: watch::Receiver<bool>,
    /// Completes after the second signal.
    twice: F,
}

/// Handles SIGINT and SIGTERM: the first signal ends the injection of faults, the second one ends the run.
fn interruptions() -> Result<Interruptions<impl Future<Output = ()>>> {
    let mut interrupt = signal(SignalKind::interrupt()).context("cannot listen to SIGINT")?;
    let mut terminate = signal(SignalKind::terminate()).context("cannot listen to SIGTERM")?;
    let (told, once) = watch::channel(false);
    let twice = async move {
        for count in 1..=2 {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
            if count == 1 {
                eprintln!(
                    "interrupted: healing the faults and checking the results; interrupt again to abort"
                );
                // This fails if the run has ended already.
                let _ = told.send(true);
            }
        }
    };
    Ok(Interruptions { once, twice })
}

fn exit_code(valid: Valid) -> ExitCode {
    ExitCode::from(match valid {
        Valid::True => 0,
        Valid::False => 1,
        Valid::Unknown => 3,
    })
}

/// Prints the verdict.
fn conclude(verdict: &Verdict, dir: &Path) {
    println!("\noperations               ok   failed  unknown");
    for (workload, counts) in &verdict.operations {
        let of = |kind| counts.get(&kind).copied().unwrap_or(0);
        println!(
            "  {workload:<16} {:>8} {:>8} {:>8}",
            of(OutcomeKind::Ok),
            of(OutcomeKind::Failed),
            of(OutcomeKind::Unknown)
        );
    }
    if !verdict.faults.is_empty() {
        println!(
            "\nfaults            installed  skipped  indeterminate  ok meanwhile  longest gap in writes"
        );
    }
    for (nemesis, counts) in &verdict.faults {
        let figures = verdict.availability.get(nemesis).copied();
        let figures = figures.unwrap_or_default();
        let share = 100.0 * figures.ok as f64 / figures.operations.max(1) as f64;
        println!(
            "  {nemesis:<16} {:>8} {:>8} {:>14} {:>12} {:>14}",
            counts.installed,
            counts.skipped,
            counts.indeterminate,
            if figures.operations > 0 {
                format!("{share:.1} %")
            } else {
                "-".into()
            },
            if figures.faults > 0 {
                format!("{:.1} s", figures.longest_gap_ms as f64 / 1e3)
            } else {
                "-".into()
            },
        );
    }
    if verdict.overall.faults + verdict.overall.operations > 0 {
        println!(
            "\nlongest time without an acknowledged write: {:.1} s; without a fault that explains it: {:.1} s",
            verdict.overall.longest_gap_ms as f64 / 1e3,
            verdict.calm_gap_ms as f64 / 1e3
        );
    }
    if !verdict.nodes.is_empty() {
        println!(
            "\nnodes       max. memory   at the end        log   starts   restarts at the end"
        );
    }
    for (node, figures) in &verdict.nodes {
        let restarts: Vec<String> = figures.restarts_ms.iter().map(u64::to_string).collect();
        println!(
            "  {node:<3} {:>14} MB {:>9} MB {:>7} kB {:>8}   {} ms",
            figures.resident_max >> 20,
            figures.resident_end >> 20,
            figures.log_len >> 10,
            figures.starts,
            restarts.join(", ")
        );
    }
    println!("\ncheckers");
    for checker in &verdict.checkers {
        let of = checker.workload.as_deref().map(|name| format!(" ({name})"));
        println!(
            "  {:<8} {}{}: {}",
            checker.valid.to_string(),
            checker.name,
            of.unwrap_or_default(),
            checker.text
        );
    }
    for problem in &verdict.problems {
        println!("problem: {problem}");
    }
    println!("\nvalid: {}; see {}", verdict.valid, dir.display());
}
