#!/bin/sh
# Runs a test program if it belongs to a lane of scripts/test/run.sh, as the runner of `cargo test`. All lanes build the
# whole workspace, because a part of it would have dependencies with other features, compiled once more.
#
# usage: scripts/test/lane.sh all|loaded|light|untimed PROGRAM ARGUMENT...
#
#   loaded    Servers under load, which fail if the machine answers late. New test programs begin here.
#   light     Tests that mostly wait, or whose deadlines are far away.
#   untimed   Computations without deadlines.
program=${2##*/}
case ${PWD##*/}/${program%-*} in
    wire/* | jepsen-tests/simulation) lane=untimed ;;
    # These wait for timeouts, so more of their tests run at once than two cores would suggest.
    jepsen-tests/doctor | node/autoclean | node/http) lane=light && export RUST_TEST_THREADS="${RUST_TEST_THREADS:-4}" ;;
    cli/* | storage/* | jepsen-tests/guide | jepsen-tests/python_package | jepsen-tests/scripts) lane=light ;;
    node/audit | node/backups | node/embedded | node/page | node/pyro_files) lane=light ;;
    *) lane=loaded ;;
esac
case $1 in
    all | "$lane") shift && exec "$@" ;;
esac
