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

# Tests that take more than about 3 seconds of processor time, and whose feature has another test in `make test`.
costly=$(grep -v '^#\|^$' "$(dirname "$0")/costly.txt" | paste -s -d '|')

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
            */project/python_package::@(*_wheel_*|its_client_*) | \
            node/*/name_health::@(daemons_of_every_kind|busy_daemons|a_hung_daemon)*) lane=slow-light ;;
        */acceptance/names::* | */acceptance/failover::* | */mixture::*_on_three_nodes) lane=loaded ;;
        jepsen-tests/acceptance/* | jepsen-tests/faults/* | node/*/hostile::misbehaving_clients* | \
            node/*/limits::a_pattern_that_explodes* | node/*/limits::many_clients_*) lane=slow-loaded ;;
        node/integration/@(audit|autoclean|backups|embedded|http|legacy|originals|own_store|pyro_files)::*) lane=light ;;
        node/integration/* | raft/integration/*) lane=loaded ;;
        wire/* | storage/*) lane=untimed ;;
        *) lane=light ;;
    esac
    [[ $lane = slow-* || $1 != @($costly) ]] || printf -v lane slow-%s "$lane"
}

wanted=$1
program=${2##*/}
listed=$("$2" --list --format terse)
tests=()
while IFS= read -r line; do
    [[ $line = *": test" ]] || continue
    name=${PWD##*/}/${program%-*}/${line%: test}
    classify "$name"
    # shellcheck disable=SC2053 # a pattern
    [[ $lane != "$wanted" || $name != ${HEARTH_REPEAT_TESTS:-*} ]] || tests+=("${line%: test}")
done <<< "$listed"
[ ${#tests[@]} -gt 0 ] || exit 0
# Tests of servers mostly wait, so more of them run at once than there are cores.
[[ $wanted != @(loaded|*light) ]] || export RUST_TEST_THREADS=${RUST_TEST_THREADS:-$(($(nproc) + 2))}
[ -n "${HEARTH_REPEAT_TIMES:-}" ] || exec "${@:2}" --exact "${tests[@]}"

status=0
if [ -z "${HEARTH_REPEAT_TESTS:-}" ]; then
    # A first run finds the quick ones. Test programs report times only to a nightly compiler, or with this variable.
    timed=$(RUSTC_BOOTSTRAP=1 "${@:2}" -Z unstable-options --report-time --exact "${tests[@]}" 2>&1) || status=$?
    grep -v ' \.\.\. ok' <<< "$timed" || true
    mapfile -t tests < <(sed -En 's/^test ([^ ]+) .*\.\.\. ok <0\.[0-9]+s>$/\1/p' <<< "$timed")
fi
for ((round = 0; ${#tests[@]} > 0 && round < HEARTH_REPEAT_TIMES; round++)); do
    "${@:2}" --exact "${tests[@]}" 2>&1 | grep -Ev ' \.\.\. ok$|^running |^$' || status=$?
done
exit "$status"
