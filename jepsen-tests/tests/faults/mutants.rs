//! Tests of the rig itself: nodes with an injected bug must be detected.
//!
//! `scripts/test/mutants.sh` builds those nodes. Bugs that show only if a power failure hits the
//! right microsecond are tested in the simulation alone (`simulation.rs`).

// A panic in a helper fails its test, as it should.
#![allow(clippy::unwrap_used)]

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use hearth_jepsen_tests::artifacts::Valid;
use hearth_jepsen_tests::campaign::{self, Options};
use hearth_jepsen_tests::check::name;
use hearth_jepsen_tests::client::{Client, Recorder, plain};
use hearth_jepsen_tests::cluster::{Cluster, RECOVERY_TIMEOUT as PATIENCE};
use hearth_jepsen_tests::history::{Action, Outcome};
use hearth_jepsen_tests::net::Net;
use hearth_jepsen_tests::node::Settings;
use tokio::sync::watch;

use crate::alone;

const MUTANT: &str = "HEARTH_MUTANT";

/// The number of runs within which a mutant must be detected.
const ATTEMPTS: u64 = 16;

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
            seed: rand::random(),
            swarm: false,
            rate: load.rate,
            clients: load.clients,
            workloads: load.workloads.iter().map(ToString::to_string).collect(),
            nemeses: nemeses.iter().map(ToString::to_string).collect(),
            folder: folder.path().join("run"),
            loopback: false,
            hearthd: Some(hearthd.to_owned()),
            log_size_max: Some(16 << 10),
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
    let hearthd = or_skip!(mutant_on_a_network());
    // A paused node may find all entries in its socket, and need no snapshot.
    let nemeses = ["kill-one"];
    assert_seen(&hearthd, "no-switch", &[5, 3], &nemeses, &STEADY).await;
}

/// A voter that lost its data directory returns under its old node id while the only node that knows the
/// acknowledged writes is down. Together with a lagging node it is a majority, which has lost those writes.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_number_that_is_used_again_is_seen() {
    let hearthd = mutant_hearthd();
    let _alone = alone().await;
    let begin = Instant::now();
    let mut settings = Settings::new().unwrap();
    settings.hearthd = Some(hearthd);
    let mutant = (MUTANT.to_owned(), "reused-id".to_owned());
    settings.environment.push(mutant);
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
        let told = client.perform(action).await;
        assert!(matches!(told.outcome, Outcome::Ok(_)), "{told:?}");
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
