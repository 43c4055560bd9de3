//! Unchanged programs and the loss of a node: the scenes of `programs/failover.py`, on separate hosts with the real
//! keepalived. It runs no checks in a user namespace, so these need root.

#![allow(clippy::unwrap_used)]

use std::process::Command;

use hearth_jepsen_tests::net::Net;
use hearth_jepsen_tests::programs;

use crate::workspace::root;

/// `release` is the commit of an earlier release whose programs the scene needs.
fn run_scene(scene: &str, release: Option<&str>) {
    if let Some(reason) = Net::why_not() {
        return hearth_test_support::skipped(reason);
    }
    let mut command = Command::new(programs::python().unwrap());
    programs::clear_environment(&mut command);
    let output = command
        .arg("-B")
        .arg(root().join("tests/programs/failover.py"))
        .args([programs::folder().unwrap().as_os_str(), scene.as_ref()])
        .args(release.map(hearth_test_support::release))
        .output()
        .unwrap();
    let [printed, errors] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    assert!(
        output.status.success() && printed.contains("all is well"),
        "{printed}\n{errors}"
    );
}

/// Defines a test for each scene.
macro_rules! scenes {
    ($($(#[$mark:meta])* $scene:ident,)*) => {$(
        #[test]
        $(#[$mark])*
        fn $scene() {
            run_scene(stringify!($scene), None);
        }
    )*};
}

scenes! {
    programs_outlive_a_holder_that_is_stopped_killed_or_frozen,
    #[ignore = "slow"]
    programs_outlive_a_holder_that_is_cut_off_or_unplugged,
    #[ignore = "slow"]
    the_address_does_not_move_back_and_stays_without_a_majority,
    #[ignore = "slow"]
    a_node_that_can_write_beats_one_that_only_reads,
    #[ignore = "slow"]
    a_check_that_stalls_does_not_move_the_address,
    #[ignore = "slow"]
    a_killed_holder_resigns_and_a_dead_cluster_refuses_clients,
    #[ignore = "slow"]
    the_file_may_be_merged_with_one_that_has_vrrp_strict,
    #[ignore = "slow"]
    the_interface_may_appear_after_keepalived_has_started,
    #[ignore = "slow"]
    unicast_works_where_multicast_is_dropped,
    #[ignore = "slow"]
    unicast_works_with_ipv6,
    #[ignore = "slow"]
    a_stopping_node_serves_until_the_address_has_left,
    #[ignore = "slow"]
    without_keepalived_broadcasts_lead_to_the_nodes,
    #[ignore = "slow"]
    a_firewall_that_drops_vrrp_raises_an_alarm,
    #[ignore = "slow"]
    an_unusable_address_is_refused_with_the_way_out,
    #[ignore = "slow"]
    a_running_cluster_gets_an_address_and_loses_it,
    #[ignore = "slow"]
    two_clusters_share_a_subnet,
    #[ignore = "slow"]
    the_address_may_be_ipv6,
    #[ignore = "slow"]
    the_address_works_with_tls_a_key_rules_checks_and_leases,
    #[ignore = "slow"]
    programs_on_the_holder_use_the_address_of_their_machine,
    #[ignore = "slow"]
    doctor_says_whether_programs_survive,
    #[ignore = "slow"]
    a_local_learner_needs_no_disk_and_attracts_nobody,
}

#[test]
#[ignore = "slow"]
fn hosts_change_from_the_file_of_0_5_0_one_by_one() {
    run_scene(
        "hosts_change_from_the_file_of_0_5_0_one_by_one",
        Some("08849d7c"),
    );
}

#[test]
#[ignore = "slow"]
fn an_id_that_was_edited_for_0_5_0_reaches_a_new_voter() {
    run_scene(
        "an_id_that_was_edited_for_0_5_0_reaches_a_new_voter",
        Some("08849d7c"),
    );
}
