//! The verdict of `cluster health` is true: cases of `programs/oracle.py`, which hides a fault in a cluster on separate
//! hosts and tests what the verdict predicts. The scenes of `programs/trials.py` show what the cluster does about it.
//! Like the scenes of `failover.rs`, they need root.

#![allow(clippy::unwrap_used)]

use std::ffi::OsStr;
use std::process::Command;

use hearth_jepsen_tests::net::Net;
use hearth_jepsen_tests::programs;

use crate::workspace::root;

/// Runs a file of `programs` with the folder of `hearthd` and these arguments. It must print `success`.
pub(crate) fn run(file: &str, arguments: &[&OsStr], success: &str) {
    if let Some(reason) = Net::why_not() {
        return hearth_test_support::skipped(reason);
    }
    let mut command = Command::new(programs::python().unwrap());
    programs::clear_environment(&mut command);
    let output = command
        .arg("-B")
        .arg(root().join("tests/programs").join(file))
        .arg(programs::folder().unwrap())
        .args(arguments)
        .output()
        .unwrap();
    let [printed, errors] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    assert!(
        output.status.success() && printed.contains(success),
        "{printed}\n{errors}"
    );
}

fn run_case(case: &str) {
    run(
        "oracle.py",
        &[case.as_ref(), "--verbose".as_ref()],
        "agrees in 1 of 1",
    );
}

fn run_scene(scene: &str) {
    run("trials.py", &[scene.as_ref()], "all is well");
}

/// Defines a test for each name, which `$run` gets.
macro_rules! cases {
    ($run:ident: $($(#[$mark:meta])* $kind:ident,)*) => {$(
        #[test]
        $(#[$mark])*
        fn $kind() {
            $run(stringify!($kind));
        }
    )*};
}

// Each kind of fault, on a plain cluster with a floating address.
cases! {
    run_case:
    disk_hangs_at_followers,
    #[ignore = "slow"]
    other_ca_at_all,
    #[ignore = "slow"]
    address_dropped_at_all,
    #[ignore = "slow"]
    only_clients_at_client_port,
    #[ignore = "slow"]
    disk_hangs_at_leader,
    #[ignore = "slow"]
    disk_too_slow_at_followers,
    #[ignore = "slow"]
    peer_port_closed_inwards,
    #[ignore = "slow"]
    name_wrong,
    #[ignore = "slow"]
    address_dropped_at_standbys,
    #[ignore = "slow"]
    address_taken,
    #[ignore = "slow"]
    slow_syncs,
    #[ignore = "slow"]
    disk_nearly_full_at_one,
    #[ignore = "slow"]
    disk_full_at_follower,
    #[ignore = "slow"]
    disk_full_at_leader,
    #[ignore = "slow"]
    keepalived_stopped_at_standbys,
    #[ignore = "slow"]
    restored_in_turn,
    #[ignore = "slow"]
    restored_and_outgrown,
}

#[test]
#[ignore = "slow"]
fn a_pair_of_faults() {
    run_case("keepalived_stopped_at_one+disk_nearly_full_at_one:1");
}

#[test]
#[ignore = "slow"]
fn a_drawn_case() {
    run_case(&hearth_test_support::seed().to_string());
}

cases! {
    run_scene:
    #[ignore = "slow"]
    trials_are_no_clients_and_an_idle_node_does_not_sync,
    #[ignore = "slow"]
    a_container_on_the_holder_is_no_other_machine,
    #[ignore = "slow"]
    other_hosts_cannot_crowd_out_the_checks_of_keepalived,
    the_address_avoids_a_restored_node_that_refuses_writes,
    #[ignore = "slow"]
    a_machine_that_has_the_address_gets_no_rights_and_no_rival,
    #[ignore = "slow"]
    verify_fails_until_keepalived_runs_the_directorys_file,
}

#[test]
#[ignore = "slow"]
fn a_cluster_of_0_5_0_upgrades_behind_a_firewall_with_health_as_its_gate() {
    let scene = "a_cluster_of_0_5_0_upgrades_behind_a_firewall_with_health_as_its_gate";
    let earlier = hearth_test_support::release("08849d7c");
    run(
        "trials.py",
        &[scene.as_ref(), earlier.as_os_str()],
        "all is well",
    );
}
