//! Tests of the rig itself: nodes with an injected bug must be detected.
//!
//! `scripts/test/mutants.sh` builds those nodes. Bugs that show only if a power failure hits the
//! right microsecond are tested in the simulation alone (`simulation.rs`).

// A panic in a helper fails its test, as it should.
#![allow(clippy::unwrap_used)]

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use hearth_jepsen_tests::artifacts::Valid;
use hearth_jepsen_tests::campaign::{self, Options};
use hearth_jepsen_tests::check::{Verdict, name};
use hearth_jepsen_tests::client::{Client, Recorder, long, plain};
use hearth_jepsen_tests::cluster::{Cluster, RECOVERY_TIMEOUT as PATIENCE, until};
use hearth_jepsen_tests::history::{Action, Outcome};
use hearth_jepsen_tests::net::Net;
use hearth_jepsen_tests::node::Settings;
use tokio::sync::watch;

use crate::alone;

const MUTANT: &str = "HEARTH_MUTANT";

/// The number of runs within which a mutant must be detected.
const ATTEMPTS: u64 = 16;

/// The lowest limit that `hearthd` accepts for its log, in bytes.
const LOG_SIZE_MAX: u16 = 16 << 10;

/// The pause between two tries.
const PAUSE: Duration = Duration::from_millis(100);

/// The clients of a run, as in [`Options`], and the checker of their history that must fail.
struct Load {
    workloads: &'static [&'static str],
    clients: u32,
    rate: Option<u64>,
    checker: &'static str,
}

/// A load for bugs that show in any read after the fault.
const STEADY: Load = Load {
    workloads: &["names", "set"],
    clients: 4,
    rate: Some(400),
    checker: "linearizable per name",
};

/// Returns the `hearthd` with injected bugs.
fn mutant_hearthd() -> PathBuf {
    hearth_test_support::mutants().join("hearthd")
}

/// Returns the settings of nodes that have one injected bug.
fn settings_with(mutant: &str) -> Settings {
    let mut settings = Settings::new().unwrap();
    settings.hearthd = Some(mutant_hearthd());
    let mutant = (MUTANT.to_owned(), mutant.to_owned());
    settings.environment.push(mutant);
    settings
}

/// Returns the `hearthd` with injected bugs, on a machine whose network can be partitioned.
fn mutant_on_a_network() -> Result<PathBuf, String> {
    match Net::why_not() {
        Some(reason) => Err(reason),
        None => Ok(mutant_hearthd()),
    }
}

/// Runs nodes with an injected bug under nemeses until the load's checker detects it. The runs cycle through the
/// cluster sizes. Panics if no run detects it.
async fn assert_seen(hearthd: &Path, mutant: &str, sizes: &[u64], nemeses: &[&str], load: &Load) {
    let _alone = alone().await;
    let begin = Instant::now();
    for (attempt, &nodes) in (1..=ATTEMPTS).zip(sizes.iter().cycle()) {
        let folder = tempfile::tempdir().unwrap();
        let options = Options {
            nodes,
            seconds: 10,
            seed: hearth_test_support::seed().wrapping_add(attempt),
            swarm: false,
            rate: load.rate,
            clients: load.clients,
            workloads: load.workloads.iter().map(ToString::to_string).collect(),
            nemeses: nemeses.iter().map(ToString::to_string).collect(),
            folder: folder.path().join("run"),
            loopback: false,
            hearthd: Some(hearthd.to_owned()),
            log_size_max: Some(LOG_SIZE_MAX.into()),
            node_options: Vec::new(),
            environment: vec![(MUTANT.to_owned(), mutant.to_owned())],
            min_installed: 0,
            names: 0,
            resident_max: None,
            restart_max: None,
            arguments: vec!["mutants.rs".to_owned()],
        };
        // The sender is kept, and never interrupts the run.
        let (_sender, interrupted) = watch::channel(false);
        let verdict = campaign::run(&options, interrupted).await.unwrap();
        let seen_by: Vec<&str> = verdict
            .checkers
            .iter()
            .filter(|checker| checker.valid == Valid::False)
            .map(|checker| checker.name.as_str())
            .collect();
        if seen_by.contains(&load.checker) {
            eprintln!(
                "figure: {mutant}: seen with {nodes} nodes in run {attempt} of 10 s, after {:.0} s in all, by: {}",
                begin.elapsed().as_secs_f64(),
                seen_by.join(", ")
            );
            return;
        }
        for checker in &verdict.checkers {
            eprintln!("{} {}: {}", checker.valid, checker.name, checker.text);
        }
    }
    panic!(
        "{mutant}: not seen by {:?} in {ATTEMPTS} runs",
        load.checker
    );
}

macro_rules! or_skip {
    ($found:expr) => {
        match $found {
            Ok(found) => found,
            Err(reason) => {
                return hearth_test_support::skipped(reason);
            }
        }
    };
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn reads_without_a_question_are_seen() {
    let hearthd = or_skip!(mutant_on_a_network());
    let nemeses = ["halves", "isolate-leader", "pause-one"];
    assert_seen(&hearthd, "local-reads", &[3], &nemeses, &STEADY).await;
    assert_seen(&hearthd, "local-reads", &[5], &nemeses, &STEADY).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn commands_that_are_executed_twice_are_seen() {
    let hearthd = or_skip!(mutant_on_a_network());
    let nemeses = ["kill-leader", "isolate-leader", "pause-leader"];
    // The bug shows only in a command that is replicated but not answered when the leader goes.
    let load = Load {
        workloads: &["once"],
        clients: 32,
        rate: None,
        checker: "exactly once",
    };
    assert_seen(&hearthd, "no-deduplication", &[3, 5], &nemeses, &load).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_snapshot_without_its_switch_is_seen() {
    let _alone = alone().await;
    let correct = read_after_a_snapshot(3, Settings::new().unwrap()).await;
    assert!(correct.holds(), "{correct:?}");
    for size in [3, 5] {
        let begin = Instant::now();
        let verdict = read_after_a_snapshot(size, settings_with("no-switch")).await;
        assert!(matches!(verdict, Verdict::Violated(_)), "{verdict:?}");
        eprintln!(
            "figure: no-switch: seen with {size} nodes after {:.0} s by: linearizable per name",
            begin.elapsed().as_secs_f64()
        );
    }
}

/// Keeps node 3 away until it needs a snapshot, and judges what it answers afterwards.
///
/// A fault run would not do: its faults last for seconds, in which a slow machine writes too little for a snapshot.
async fn read_after_a_snapshot(size: u64, mut settings: Settings) -> Verdict {
    let limit = ("HEARTH_LOG_SIZE_MAX".to_owned(), LOG_SIZE_MAX.to_string());
    settings.environment.push(limit);
    let mut cluster = Cluster::found("snapshot", size, settings).await.unwrap();
    cluster.wait_until_healthy(1, PATIENCE).await.unwrap();
    cluster.node(3).kill();
    let recorder = Arc::new(Recorder::default());
    let mut client = Client::new(1, cluster.endpoints_from(1), &recorder);
    let register = |name: &str, entry| Action::Register {
        name: name.to_owned(),
        entry,
        safe: false,
    };
    insist(&mut client, register("missed", plain("PYRO:o@h:1"))).await;
    let members = async || {
        let status = cluster.status_at(1).await.map_err(|it| it.to_string())?;
        let running = Vec::from_iter(status.members.into_iter().filter(|it| it.id != 3));
        let all_answer = running.iter().all(|it| it.last_applied.is_some());
        all_answer
            .then_some(running)
            .ok_or("some are silent".into())
    };
    let before = until("all reports", PATIENCE, &members).await.unwrap();
    let missed = before.iter().filter_map(|it| it.last_applied).max();
    let deadline = Instant::now() + PATIENCE;
    // Any of the others may lead when the node returns, so all must have purged what it missed.
    for number in 0.. {
        let name = format!("filler.{number}");
        let entry = long(LOG_SIZE_MAX.into(), &name);
        insist(&mut client, register(&name, entry)).await;
        let now = until("all reports", PATIENCE, &members).await.unwrap();
        let mut purged = now.iter().map(|it| it.purged_index);
        if purged.all(|index| index >= missed) {
            break;
        }
        assert!(Instant::now() < deadline, "not purged: {now:?}");
        tokio::time::sleep(PAUSE).await;
    }
    cluster.node(3).start().unwrap();
    let mut client = Client::new(2, vec![(3, cluster.node(3).address())], &recorder);
    let name = "missed".to_owned();
    insist(&mut client, Action::Lookup { name }).await;
    name::check(&recorder.operations())
}

/// Repeats an operation until it is answered.
async fn insist(client: &mut Client, action: Action) {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let told = client.perform(action.clone()).await;
        if matches!(told.outcome, Outcome::Ok(_)) {
            return;
        }
        assert!(Instant::now() < deadline, "{told:?}");
        tokio::time::sleep(PAUSE).await;
    }
}

/// A voter that lost its data directory returns under its old node id while the only node that knows the
/// acknowledged writes is down. Together with a lagging node it is a majority, which has lost those writes.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_number_that_is_used_again_is_seen() {
    let settings = settings_with("reused-id");
    let _alone = alone().await;
    let begin = Instant::now();
    let mut cluster = Cluster::found("reused id", 3, settings).await.unwrap();
    cluster.wait_until_healthy(1, PATIENCE).await.unwrap();
    cluster.node(3).kill();
    let recorder = Arc::new(Recorder::default());
    let mut client = Client::new(1, cluster.endpoints_from(1), &recorder);
    for number in 0..20 {
        let action = Action::Register {
            name: format!("reused.{number}"),
            entry: plain(format!("PYRO:o{number}@h:1")),
            safe: false,
        };
        insist(&mut client, action).await;
    }
    cluster.node(1).kill();
    cluster.node(2).kill();
    cluster.node(2).wipe().unwrap();
    cluster.node(2).start().unwrap();
    cluster.node(3).start().unwrap();
    // Correct nodes would refuse to form a majority; these two do form one.
    let served = cluster.node(3).wait_until_it_serves(PATIENCE).await;
    served.unwrap();
    let mut client = Client::new(2, cluster.endpoints_from(3), &recorder);
    for number in 0..20 {
        let name = format!("reused.{number}");
        client.perform(Action::Lookup { name }).await;
    }
    let verdict = name::check(&recorder.operations());
    assert!(!verdict.holds(), "{verdict:?}");
    eprintln!(
        "figure: reused-id: seen after {:.0} s by: linearizable per name",
        begin.elapsed().as_secs_f64()
    );
}
