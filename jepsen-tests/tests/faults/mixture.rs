//! The program as a whole: runs with all workloads and nemeses, strangers among honest clients, and the
//! violations that it must detect, the arguments that it must refuse, and the processes that it must clean up.
//!
//! `HEARTH_SEED` selects other random choices; each run prints its seed.

// A panic in a helper fails its test, as it should.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use hearth_jepsen_tests::artifacts::{Network, RunDir, Valid, Verdict};
use hearth_jepsen_tests::campaign::{self, Options, verdict};
use hearth_jepsen_tests::nemesis;
use hearth_jepsen_tests::net::Net;
use hearth_jepsen_tests::swarm::Swarm;
use hearth_jepsen_tests::volume::Volume;
use hearth_jepsen_tests::{programs, workload};
use hearth_test_support::{Process, thread_count};
use rustix::process::{Pid, Signal, kill_process};
use tokio::sync::watch;

use crate::alone;

/// A run directory for one test, which is removed if the test succeeds.
struct Scratch(PathBuf);

impl Scratch {
    fn new(name: &str) -> Self {
        let name = format!("hearth-mixture-{name}-{}", std::process::id());
        let path = std::env::temp_dir().join(name);
        let _ = std::fs::remove_dir_all(&path);
        Self(path)
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the run's directory is kept: {}", self.0.display());
        } else {
            let _ = std::fs::remove_dir_all(&self.0);
        }
    }
}

fn options(folder: &Path) -> Options {
    Options {
        nodes: 5,
        seconds: 30,
        seed: hearth_test_support::seed(),
        swarm: true,
        rate: Some(200),
        clients: 3,
        workloads: Vec::new(),
        nemeses: Vec::new(),
        folder: folder.to_owned(),
        loopback: false,
        hearthd: None,
        log_size_max: Some(24 << 10),
        node_options: Vec::new(),
        environment: Vec::new(),
        min_installed: 1,
        names: 0,
        resident_max: None,
        restart_max: None,
        arguments: vec!["mixture.rs".to_owned()],
    }
}

/// Returns the workloads that can run on `network` and that have no test of their own. Reports those that this machine
/// could not run on any network as skipped.
fn all_workloads(network: Network) -> Vec<String> {
    let (mut here, _) = workload::all_here(network);
    let (_, not) = workload::all_here(Network::Namespaces);
    here.retain(|name| !workload::LIVE_NAMES.contains(&name.as_str()));
    here.retain(|name| !workload::LEASE_HOLDERS.contains(&name.as_str()));
    for (name, reason) in not {
        hearth_test_support::skipped(format_args!("workload {name}: {reason}"));
    }
    here
}

fn names<'a>(names: impl Iterator<Item = &'a str>) -> Vec<String> {
    names.map(str::to_owned).collect()
}

async fn run(options: &Options) -> Verdict {
    // The sender is kept, and never interrupts the run.
    let (_sender, interrupted) = watch::channel(false);
    campaign::run(options, interrupted).await.unwrap()
}

/// Repeats a run for longer if it found nothing wrong, but did too little for a verdict, as on a slow machine.
async fn run_until_decided(mut options: Options) -> Verdict {
    loop {
        let verdict = run(&options).await;
        let did_too_little = verdict.valid == Valid::Unknown
            && verdict
                .problems
                .iter()
                .all(|text| text.contains("too few for a meaningful"));
        if !did_too_little || options.seconds >= 120 {
            return verdict;
        }
        figures(&verdict);
        std::fs::remove_dir_all(&options.folder).unwrap();
        options.seconds *= 2;
    }
}

fn figures(verdict: &Verdict) {
    for checker in &verdict.checkers {
        eprintln!(
            "figure: {} {}: {}",
            checker.valid, checker.name, checker.text
        );
    }
    for (nemesis, counts) in &verdict.faults {
        eprintln!("figure: {nemesis}: {counts:?}");
    }
}

/// Asserts that a run has injected each of its nemeses, and has found no anomaly.
async fn assert_no_anomaly(options: Options) -> Verdict {
    let nemeses = options.nemeses.clone();
    let verdict = run_until_decided(options).await;
    figures(&verdict);
    assert_eq!(verdict.valid, Valid::True, "{verdict:#?}");
    for nemesis in nemeses {
        let installed = verdict.faults.get(&nemesis).map(|counts| counts.installed);
        assert!(installed >= Some(1), "{nemesis} was left out");
    }
    verdict
}

/// Without network namespaces, as for an ordinary user, the nodes run on loopback addresses. The leader is then paused
/// instead of partitioned, and the workloads that need a network are left out.
#[tokio::test(flavor = "multi_thread")]
async fn a_killed_leader_a_silent_leader_and_a_power_failure_show_no_anomaly() {
    let _alone = alone().await;
    let scratch = Scratch::new("quick");
    let (network, silence) = match Net::why_not() {
        None => (Network::Namespaces, "isolate-leader"),
        Some(_) => (Network::Loopback, "pause-leader"),
    };
    assert_no_anomaly(Options {
        // With three nodes, the leader and one follower are a majority, and followers read on another path.
        nodes: 3,
        seconds: 20,
        loopback: network == Network::Loopback,
        workloads: all_workloads(network),
        nemeses: names(["kill-leader", silence, "power-all"].into_iter()),
        ..options(&scratch.0)
    })
    .await;
    let history = std::fs::read_to_string(scratch.0.join("history.jsonl")).unwrap();
    let has_broadcasts = history.contains(hearth_jepsen_tests::check::discovery::START);
    assert_eq!(has_broadcasts, network == Network::Namespaces);
    for file in [
        "run.json",
        "history.jsonl",
        "faults.jsonl",
        "footprints.jsonl",
        "node1.log",
        "report.html",
    ] {
        assert!(scratch.0.join(file).exists(), "{file}");
    }
}

/// An odd seed, such as the default one, gives five nodes. An even seed gives three.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn every_kind_of_fault_shows_no_anomaly() {
    if let Some(reason) = Net::why_not() {
        return hearth_test_support::skipped(reason);
    }
    let _alone = alone().await;
    let mut nemeses = nemesis::all();
    if let Some(reason) = Volume::why_not() {
        hearth_test_support::skipped(format_args!("disk-full: {reason}"));
        nemeses.retain(|one| one.name() != "disk-full");
    }
    let scratch = Scratch::new("every-kind");
    let options = options(&scratch.0);
    assert_no_anomaly(Options {
        nodes: if options.seed % 2 == 1 { 5 } else { 3 },
        workloads: all_workloads(Network::Namespaces),
        nemeses: names(nemeses.iter().map(|one| one.name())),
        ..options
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn leases_elections_watches_and_health_checks_hold_under_faults() {
    if let Some(reason) = Net::why_not() {
        return hearth_test_support::skipped(reason);
    }
    let _alone = alone().await;
    let scratch = Scratch::new("live-names");
    let nemeses = [
        "kill-leader",
        "pause-leader",
        "isolate-leader",
        "clock-jump",
    ];
    assert_no_anomaly(Options {
        nodes: 3,
        rate: Some(100),
        workloads: names(workload::LIVE_NAMES.into_iter()),
        nemeses: names(nemeses.into_iter()),
        node_options: vec![
            "--health-interval=2".to_owned(),
            "--health-timeout=3".to_owned(),
        ],
        ..options(&scratch.0)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn holders_keep_their_names_under_drawn_settings() {
    if let Some(reason) = Net::why_not() {
        return hearth_test_support::skipped(reason);
    }
    let _alone = alone().await;
    let scratch = Scratch::new("holders");
    let nemeses = ["pause-one", "halves", "client-address", "client-firewall"];
    assert_no_anomaly(Options {
        nodes: 3,
        seconds: 45,
        workloads: names(workload::LEASE_HOLDERS.into_iter()),
        nemeses: names(nemeses.into_iter()),
        ..options(&scratch.0)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn histories_through_the_floating_address_are_linearizable() {
    if let Some(reason) = Net::why_not() {
        return hearth_test_support::skipped(reason);
    }
    let _alone = alone().await;
    let scratch = Scratch::new("floating");
    // Each side of a partition has a holder.
    let nemeses = [
        "halves",
        "isolate-leader",
        "kill-one",
        "pause-one",
        "restart",
    ];
    let mut options = options(&scratch.0);
    while !Swarm::draw(options.seed).floating {
        options.seed = options.seed.wrapping_add(1);
    }
    assert_no_anomaly(Options {
        nodes: 3,
        rate: Some(100),
        workloads: names([workload::kept::NAME, workload::discovery::NAME].into_iter()),
        nemeses: names(nemeses.into_iter()),
        ..options
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn strangers_get_nothing_and_harm_nobody() {
    if let Some(reason) = Net::why_not() {
        return hearth_test_support::skipped(reason);
    }
    let _alone = alone().await;
    let scratch = Scratch::new("strangers");
    let workloads = campaign::BESIDE_STRANGERS.into_iter();
    let nemeses = ["kill-one", "kill-leader", "pause-one", "halves", "impostor"];
    let verdict = assert_no_anomaly(Options {
        nodes: 3,
        rate: Some(100),
        clients: 2,
        workloads: names(workloads.chain([workload::stranger::NAME])),
        nemeses: names(nemeses.into_iter()),
        log_size_max: None,
        names: 3_000,
        ..options(&scratch.0)
    })
    .await;
    assert!(
        verdict
            .nodes
            .values()
            .all(|node| node.restarts_ms.len() == 2),
        "{:?}",
        verdict.nodes
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn old_reads_are_seen_and_a_recorded_history_is_judged_the_same() {
    let _alone = alone().await;
    let valid = |verdict: &Verdict| -> BTreeMap<String, Valid> {
        let of =
            |one: &hearth_jepsen_tests::artifacts::CheckerVerdict| (one.name.clone(), one.valid);
        verdict.checkers.iter().map(of).collect()
    };
    let checkers = [
        "linearizable per name",
        "growing set",
        "whole lists in one order",
    ];
    // An old read takes a number of operations, for which a busy machine needs longer.
    let mut seconds = 5;
    let (scratch, verdict) = loop {
        let scratch = Scratch::new("stale");
        let options = Options {
            nodes: 3,
            seconds,
            rate: None,
            clients: 6,
            loopback: true,
            workloads: names(["names", "set", "registry"].into_iter()),
            nemeses: Vec::new(),
            node_options: vec!["--reads".to_owned(), "stale".to_owned()],
            ..options(&scratch.0)
        };
        let verdict = run(&options).await;
        figures(&verdict);
        let found = valid(&verdict);
        if checkers.iter().all(|name| found[*name] == Valid::False) {
            break (scratch, verdict);
        }
        assert!(seconds < 135, "{found:?}");
        seconds *= 3;
    };
    let evidence =
        |one: &&hearth_jepsen_tests::artifacts::CheckerVerdict| one.valid == Valid::False;
    assert!(
        verdict
            .checkers
            .iter()
            .filter(evidence)
            .all(|one| !one.counterexample.is_empty())
    );
    assert_eq!(verdict.valid, Valid::False);
    let again = verdict::recheck(&RunDir::open(&scratch.0).unwrap())
        .await
        .unwrap();
    assert_eq!(valid(&again), valid(&verdict));
}

/// The running program, with nodes on loopback addresses.
struct Program {
    child: Process,
    /// The process ids of its nodes.
    nodes: Vec<u32>,
}

impl Program {
    fn start(folder: &Path) -> Self {
        let mut child = Command::new(env!("CARGO_BIN_EXE_hearth-jepsen-tests"))
            .args(["run", "--loopback", "--nodes", "3", "--seconds", "600"])
            .args(["--workloads", "names,set", "--nemeses", "none", "--folder"])
            .arg(folder)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let errors = child.stderr.take().unwrap();
        let mut lines = BufReader::new(errors).lines();
        let serving = lines.find(|line| line.as_ref().unwrap().contains("nodes serve on"));
        assert!(serving.is_some(), "it ended before its nodes served");
        // The program continues to write to this pipe.
        std::thread::spawn(move || lines.for_each(drop));
        let nodes = children(child.id());
        // Threads for blocking work have the same name as the workers, but far fewer of them exist this early.
        let has_eight_workers = |node: &&u32| thread_count(**node, "hearth-front") >= 8;
        assert!(
            nodes.iter().filter(has_eight_workers).count() >= 3,
            "{nodes:?}"
        );
        Self {
            child: Process(child),
            nodes,
        }
    }

    fn wait(&mut self) -> std::process::ExitStatus {
        let begin = Instant::now();
        loop {
            if let Some(status) = self.child.try_wait().unwrap() {
                return status;
            }
            assert!(
                begin.elapsed() < hearth_test_support::PATIENCE,
                "it does not end"
            );
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    fn expect_no_nodes(&self) {
        let begin = Instant::now();
        while let Some(node) = self.nodes.iter().find(|&&node| is_alive(node)) {
            assert!(
                begin.elapsed() < hearth_test_support::PATIENCE,
                "process {node} is left"
            );
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

fn children(of: u32) -> Vec<u32> {
    let is_child = |id: &u32| stat(*id).is_some_and(|words| words[1] == of.to_string());
    let ids = std::fs::read_dir("/proc").unwrap();
    ids.filter_map(|entry| entry.unwrap().file_name().to_str()?.parse().ok())
        .filter(is_child)
        .collect()
}

/// Returns the fields of `/proc/ID/stat` after the name: state, parent, ….
fn stat(id: u32) -> Option<Vec<String>> {
    let text = std::fs::read_to_string(format!("/proc/{id}/stat")).ok()?;
    let (_, rest) = text.rsplit_once(") ")?;
    Some(rest.split(' ').map(str::to_owned).collect())
}

fn is_alive(id: u32) -> bool {
    stat(id).is_some_and(|words| words[0] != "Z")
}

fn signal(id: u32, signal: Signal) {
    let id = Pid::from_raw(id.try_into().unwrap()).unwrap();
    kill_process(id, signal).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn an_interrupted_run_still_gives_a_verdict_and_a_killed_one_leaves_no_process() {
    let _alone = alone().await;
    programs::folder().unwrap();
    let scratch = Scratch::new("interrupted");
    let mut program = Program::start(&scratch.0);
    signal(program.child.id(), Signal::INT);
    let status = program.wait();
    // No violation was found, but the run is incomplete.
    assert_eq!(status.code(), Some(3));
    program.expect_no_nodes();
    let folder = RunDir::open(&scratch.0).unwrap();
    let verdict = folder.verdict().unwrap().unwrap();
    assert!(
        verdict
            .problems
            .iter()
            .any(|text| text.contains("interrupted"))
    );
    assert!(folder.run_info().unwrap().ended_unix_ms.is_some());

    let scratch = Scratch::new("killed");
    let mut program = Program::start(&scratch.0);
    let folder = RunDir::open(&scratch.0).unwrap();
    let begin = Instant::now();
    // The history is written while the run goes on.
    let has_history = || folder.history().is_ok_and(|history| !history.is_empty());
    while !has_history() {
        assert!(
            begin.elapsed() < hearth_test_support::PATIENCE,
            "no history"
        );
        std::thread::sleep(Duration::from_millis(20));
    }
    signal(program.child.id(), Signal::KILL);
    program.wait();
    program.expect_no_nodes();
    assert_eq!(folder.verdict().unwrap(), None);
    assert!(folder.run_info().unwrap().ended_unix_ms.is_none());
}

#[test]
#[ignore = "slow"]
fn what_cannot_be_run_is_said_with_the_way_out() {
    let try_to = |words: &[&str]| {
        let output = Command::new(env!("CARGO_BIN_EXE_hearth-jepsen-tests"))
            .args(words)
            .output()
            .unwrap();
        (
            output.status.code(),
            String::from_utf8(output.stderr).unwrap(),
        )
    };
    let (code, text) = try_to(&["run", "--loopback", "--workloads", "naps"]);
    assert_eq!(code, Some(2));
    assert!(text.contains("naps") && text.contains("list"), "{text}");
    let (code, text) = try_to(&["run", "--loopback", "--nemeses", "storm"]);
    assert_eq!(code, Some(2));
    assert!(text.contains("storm"), "{text}");
    let (code, text) = try_to(&["run", "--loopback", "--workloads", "health,names"]);
    assert_eq!(code, Some(2));
    assert!(text.contains("select only from leases,"), "{text}");
    let (code, text) = try_to(&["run", "--nodes", "2"]);
    assert_eq!(code, Some(2));
    assert!(text.contains("3..=7"), "{text}");
    let (code, _) = try_to(&["check", "/nonexistent"]);
    assert_eq!(code, Some(2));
}
