//! All places agree whether a node is ready, in each of its conditions: the scenes of `programs/readiness.py`. They need
//! root.

use crate::oracle::run;

macro_rules! scenes {
    ($($scene:ident,)*) => {$(
        #[test]
        #[ignore = "slow"]
        fn $scene() {
            run("readiness.py", &[stringify!($scene).as_ref()], "all is well");
        }
    )*};
}

scenes! {
    a_starting_node_is_not_ready,
    a_stopping_node_is_not_ready,
    a_cut_off_node_is_not_ready,
    a_lookup_at_a_cut_off_node_leaves_no_alarm,
    a_node_that_is_behind_is_not_ready,
    an_idle_follower_whose_syncs_hang_is_not_ready,
    stale_reads_ignore_a_hung_disk,
    a_leader_whose_syncs_hang_keeps_leading_and_gives_up_its_clients,
    programs_that_search_are_served_beside_a_hung_leader,
    the_leader_answers_broadcasts_while_all_disks_hang,
    a_single_node_answers_broadcasts_while_its_disk_hangs,
    a_stopping_leader_chooses_a_sound_successor,
    a_node_whose_writes_block_names_only_its_disk,
    a_node_with_a_nearly_full_disk_is_ready_but_no_other_may_stop,
    a_node_with_a_full_disk_is_ready_until_it_misses_a_write,
    the_address_leaves_a_cut_off_node_also_if_all_disks_are_nearly_full,
    only_standbys_may_stop_while_the_address_cannot_move,
    an_emptied_founder_draws_no_clients_beside_its_cluster,
    a_diverged_voter_serves_nobody_and_keeps_its_names,
    a_voter_diverges_from_a_log_that_has_outgrown_its_own,
    diverged_learners_serve_nobody_and_keep_their_names,
    learners_with_stale_reads_diverge_from_a_log_that_has_outgrown_theirs,
    a_learner_diverges_although_both_histories_have_the_same_log_ids,
}
