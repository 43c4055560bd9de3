//! `nsctl cluster apply` with the real Ansible and sshd: the scenes of `programs/applying.py`. They need root.
//!
//! With `debian`, a scene has the distribution's ansible-core in place of the current one.

use crate::oracle::run;

macro_rules! scenes {
    ($($test:ident: $scene:literal,)*) => {$(
        #[test]
        #[ignore = "slow"]
        fn $test() {
            run("applying.py", &[$scene.as_ref()], "all is well");
        }
    )*};
}

scenes! {
    bare_hosts_become_a_cluster: "three_bare_hosts_become_a_cluster_that_returns_after_a_power_failure",
    bare_hosts_become_a_cluster_with_debians_ansible:
        "three_bare_hosts_become_a_cluster_that_returns_after_a_power_failure debian",
    bad_input_changes_nothing: "bad_input_changes_nothing",
    a_cut_off_is_rolled_back_with_linearizable_reads: "a_change_that_cuts_a_node_off_is_rolled_back linearizable",
    a_cut_off_is_rolled_back_with_available_reads: "a_change_that_cuts_a_node_off_is_rolled_back available debian",
    a_cut_off_is_rolled_back_with_stale_reads: "a_change_that_cuts_a_node_off_is_rolled_back stale debian",
    with_one_voter_down_no_other_is_restarted: "with_one_voter_down_no_other_is_restarted debian",
    a_recovered_node_gets_the_others_back: "a_recovered_node_gets_the_others_back debian",
    one_voter_gets_out_of_interrupted_and_wrong_changes: "one_voter_gets_out_of_interrupted_and_wrong_changes debian",
    killed_at_each_step_it_ends_verified: "killed_at_each_step_it_ends_verified",
}

fn upgrade(scene: &str, release: &str) {
    let earlier = hearth_test_support::release(release);
    run(
        "applying.py",
        &[scene.as_ref(), earlier.as_os_str()],
        "all is well",
    );
}

#[test]
#[ignore = "slow"]
fn a_cluster_of_0_5_0_is_upgraded() {
    upgrade(
        "a_cluster_of_0_5_0_is_upgraded_while_a_program_calls",
        "08849d7c",
    );
}

#[test]
#[ignore = "slow"]
fn hosts_of_the_last_release_are_upgraded() {
    upgrade(
        "hosts_that_the_last_release_has_set_up_are_upgraded debian",
        "last",
    );
}
