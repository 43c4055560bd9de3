#!/usr/bin/env bash
# Runs those tests of a test program that belong to a lane of scripts/test/run.sh, as the runner of `cargo test`.
#
# usage: scripts/test/lane.sh LANE PROGRAM ARGUMENT...
#
#   make test   make test-full
#   loaded      slow-loaded      Servers under load, which fail if the machine answers late.
#   light       slow-light       Tests that mostly wait, or whose deadlines are far away.
#   untimed     slow-untimed     Computations without deadlines.
set -euo pipefail
shopt -s extglob

# Sets the lane of CRATE/PROGRAM/TEST. The first pattern that fits decides, so each test has one lane.
classify() {
    case $1 in
        # More than 15 seconds, or in need of more tools than Python.
        */simulation::* | raft/*::model::* | raft/*/rpc::frame::tests::what_was_written_is_read | \
            raft/*::a_folder_with_a_record_of_more_than_256_mib* | storage/*/random::* | \
            storage/*/damage::a_wal_cut_anywhere* | storage/*/file::dbm_files_follow_the_registry) lane=slow-untimed ;;
        raft/*::crash::* | storage/*/crash::*_any_* | node/*/autoclean::what_is_dead_goes* | \
            node/*/autoclean::nothing_goes_while* | node/*/originals::every_method_answers_from_* | \
            node/*/http::conditions::only_a_change_that_needs_new_rules* | \
            node/*/page::* | node/*/deploy::the_units_* | node/*/deploy::the_manifests_* | node/*/deploy::the_alerts_* | \
            */project/doctor::servers_* | */project/scripts::the_@(linters|mutants)_* | \
            */project/python_package::@(*_wheel_*|its_client_*) | node/*/name_health::daemons_of_every_kind*) lane=slow-light ;;
        */acceptance/names::* | */acceptance/failover::* | */mixture::*_on_three_nodes) lane=loaded ;;
        jepsen-tests/acceptance/* | jepsen-tests/faults/* | node/*/hostile::misbehaving_clients* | \
            node/*/limits::a_pattern_that_explodes* | node/*/limits::many_clients_*) lane=slow-loaded ;;
        node/integration/@(audit|autoclean|backups|embedded|http|legacy|originals|own_store|pyro_files)::*) lane=light ;;
        node/integration/* | raft/integration/*) lane=loaded ;;
        wire/* | storage/*) lane=untimed ;;
        *) lane=light ;;
    esac
}

wanted=$1
program=${2##*/}
listed=$("$2" --list --format terse)
tests=()
while IFS= read -r line; do
    [[ $line = *": test" ]] || continue
    classify "${PWD##*/}/${program%-*}/${line%: test}"
    [ "$lane" != "$wanted" ] || tests+=("${line%: test}")
done <<< "$listed"
[ ${#tests[@]} -gt 0 ] || exit 0
# Light tests wait for timeouts, so more of them run at once than there are cores.
[[ $wanted != *light ]] || export RUST_TEST_THREADS=${RUST_TEST_THREADS:-$(($(nproc) + 2))}
exec "${@:2}" --exact "${tests[@]}"
