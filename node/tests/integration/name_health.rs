//! Health checks of real Pyro4 and Pyro5 daemons, on one node and on three. The scenarios are in `name_health/`.

// A helper may panic, which fails its test.
#![allow(clippy::unwrap_used)]

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use hearth_test_support::skipped;
use hearth_test_support::{reserved_addrs, reserved_port};

use crate::support::authority::Authority;
use crate::support::{hearthd, python};

#[test]
#[ignore = "slow"]
fn daemons_of_every_kind_are_healthy_and_log_no_warning() {
    let folder = tempfile::tempdir().unwrap();
    let authority = Authority::new(folder.path(), "lab");
    let files = authority.issue("daemon", Duration::from_secs(100 * 86_400));
    run(
        "daemons.py",
        &[authority.file, files.certificate, files.key],
    );
}

#[test]
fn tag_queries_leave_out_dead_hung_and_missing_objects() {
    run(
        "single.py",
        &["hiding".to_owned(), reserved_port().to_string()],
    );
}

#[test]
#[ignore = "slow"]
fn marks_outlast_a_restart_but_not_their_names_or_the_checks() {
    run("single.py", &["marks".to_owned()]);
}

#[test]
#[ignore = "slow"]
fn a_missing_object_stays_hidden_while_its_daemon_is_too_slow_to_tell() {
    run("single.py", &["hesitation".to_owned()]);
}

#[test]
#[ignore = "slow"]
fn a_daemon_is_checked_once_for_all_its_names_and_for_autoclean() {
    run("single.py", &["sharing".to_owned()]);
}

#[test]
#[ignore = "slow"]
fn busy_daemons_stay_alive_and_registered_and_take_a_client_afterwards() {
    let folder = tempfile::tempdir().unwrap();
    let authority = Authority::new(folder.path(), "lab");
    let files = authority.issue("daemon", Duration::from_secs(100 * 86_400));
    let seconds = std::env::var("HEARTH_TEST_BUSY_SECONDS").unwrap_or_else(|_| "30".to_owned());
    let arguments = [seconds, files.certificate, files.key];
    run("busy.py", &[&arguments, &*reserved_addrs(3)].concat());
}

#[test]
#[ignore = "slow"]
fn a_hung_daemon_with_a_full_queue_outlasts_a_restart_of_the_node() {
    run("single.py", &["restart".to_owned()]);
}

#[test]
#[ignore = "slow"]
fn all_nodes_hide_the_same_and_a_new_leader_writes_nothing() {
    run(
        "cluster.py",
        &[&["leaders".to_owned()], &*reserved_addrs(3)].concat(),
    );
}

#[test]
#[ignore = "slow"]
fn nodes_with_other_settings_are_reported_and_the_leaders_apply() {
    run(
        "cluster.py",
        &[&["settings".to_owned()], &*reserved_addrs(3)].concat(),
    );
}

#[test]
#[ignore = "slow"]
fn a_daemon_that_only_a_follower_reaches_is_not_hidden() {
    run_on_two_machines("opinion");
}

#[test]
#[ignore = "slow"]
fn a_cut_off_daemon_is_hidden_but_a_cut_off_node_hides_nothing() {
    run_on_two_machines("guard");
}

#[test]
#[ignore = "slow"]
fn a_missing_object_stays_hidden_while_a_follower_gets_no_answer_about_it() {
    run_on_two_machines("hesitation");
}

#[test]
#[ignore = "slow"]
fn a_check_that_fails_on_the_node_brings_no_dead_daemon_back() {
    run_on_two_machines("hindrance");
}

fn run(script: &str, arguments: &[String]) {
    run_by(&[], script, arguments);
}

/// Runs a scenario in a network namespace, which it connects to a second one.
fn run_on_two_machines(scenario: &str) {
    let unshare = [
        "unshare",
        "--user",
        "--map-root-user",
        "--net",
        "--pid",
        "--fork",
        "--kill-child",
    ];
    let pair = ["sh", "-ec", "ip link add one type veth peer name two"];
    let possible = Command::new(unshare[0])
        .args(&unshare[1..])
        .args(pair)
        .output();
    if !possible.is_ok_and(|output| output.status.success()) {
        return skipped("no network namespaces can be made and connected here");
    }
    run_by(&unshare, "network.py", &[scenario.to_owned()]);
}

/// Runs a script, as the last argument of the command `launcher` if there is one.
fn run_by(launcher: &[&str], script: &str, arguments: &[String]) {
    let python = python();
    let tests = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/integration");
    let words = [launcher, &[python.as_str()]].concat();
    let output = Command::new(words[0])
        .args(&words[1..])
        .arg(tests.join("name_health").join(script))
        .arg(hearthd(&[]).get_program())
        .args(arguments)
        // For `machines.py`.
        .env("PYTHONPATH", tests.join("autoclean"))
        // Python would leave its compiled modules in the source folder.
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{text}{errors}");
    assert!(text.contains("all is well"), "{text}{errors}");
}
