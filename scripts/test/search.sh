#!/usr/bin/env bash
# Searches for faults: runs the suites below in a random order, each with a new seed and beside BUSY busy loops. It begins
# no suite after MINUTES minutes. With arguments it repeats one case, or the cases of a file such as seeds.txt.
#
# usage: [MINUTES=20] [BUSY=2] [CORES=9] scripts/test/search.sh
#        [BUSY=0] [CORES=9] scripts/test/search.sh SUITE SEED
#        [BUSY=0] [CORES=9] scripts/test/search.sh --replay FILE
set -euo pipefail
scripts=$(dirname "$0")
# With nine cores a node has eight worker threads, and races between them can show on a small machine too.
export CORES=${CORES:-9}

declare -A suites=(
    [simulation]='test(/^simulation::forty_seeds_hold$/)'
    [faults]='test(/^mixture::every_kind_of_fault_/)'
    [leases]='test(/^mixture::leases_/) | test(/^mixture::holders_/)'
    [floating]='test(/^mixture::histories_through_the_floating_/)'
    [strangers]='test(/^mixture::strangers_/) | test(/^hostile::/)'
    [operator]='test(/^operator::no_step_/)'
    [oracle]=''
    [callers]=''
    [locks]=''
    [crashes]='test(/^power::/) | test(/^kill::/) | package(hearth-storage) & test(/^crash::/)'
    [originals]='test(/::generated_command_lines_/)'
    [properties]='package(hearth-wire) | package(hearth-storage) & (test(/^random::/) | test(/^file::/) | test(/^leases::/))
        | package(hearth-raft) & kind(lib) & !test(/::model::/) | test(/^check::wgl::/)'
)
declare -A pytests=(
    [oracle]=test_a_drawn_case
    [callers]=test_no_call_runs_twice
    [locks]=test_jobs_never_overlap_under_drawn_faults
    [originals]=test_every_method_answers_as_the_originals_do
)
count=0
failed=()

refuse() {
    echo "$*" >&2
    exit 2
}

run_case() { # a suite, a seed
    [ -n "${suites[${1:-none}]+known}" ] || refuse "unknown suite '$1': expected one of: ${!suites[*]}"
    [[ $2 =~ ^[0-9]{1,19}$ ]] || refuse "invalid seed '$2' for $1: expected a number of at most 19 digits"
    printf '\n== search: %s %s\n' "$1" "$2"
    local code=0
    HEARTH_SEED=$2 PROPTEST_RNG_SEED=$2 TIMES=1 TESTS=${suites[$1]} PYTESTS=${pytests[$1]:-} "$scripts/run.sh" repeat < /dev/null || code=$?
    # It exits with 100 if a test has failed. Any other error would come again with each seed.
    case $code in
        0) ;;
        100) failed+=("$1 $2") ;;
        *) exit $code ;;
    esac
    count=$((count + 1))
}

report() {
    echo "search: ${#failed[@]} of $count cases failed"
    [ ${#failed[@]} != 0 ] || return 0
    printf "    BUSY=${BUSY:-0} CORES=$CORES scripts/test/search.sh %s\n" "${failed[@]}"
    echo "These commands repeat them. With the fix, add the suite and the seed to scripts/test/seeds.txt."
}

trap '[ $count = 0 ] || report' EXIT
trap 'exit 130' INT
[ -z "${TESTS:-}${PYTESTS:-}${HEARTH_SEED:-}" ] || refuse "the search sets TESTS, PYTESTS and HEARTH_SEED itself; for one case, run: scripts/test/search.sh SUITE SEED"
if [ $# = 0 ]; then
    [[ ${MINUTES:=20} =~ ^[1-9][0-9]{0,3}$ ]] || refuse "invalid MINUTES '$MINUTES': expected 1 to 9999"
    export BUSY=${BUSY:-2}
    "$scripts/cargo.sh" build --quiet --locked --workspace --bins --tests
    end=$((SECONDS + 60 * MINUTES))
    while [ $SECONDS -lt $end ]; do
        for suite in $(shuf -e "${!suites[@]}"); do
            [ $SECONDS -ge $end ] || run_case "$suite" $((RANDOM << 15 | RANDOM))
        done
    done
elif [ $# != 2 ]; then
    refuse "$(sed -n 's/^# \(usage: \|       \)/\1/p' "$0")"
elif [ "$1" = --replay ]; then
    cases=$(sed 's/^\xEF\xBB\xBF//; s/#.*//; s/\r$//' "$2")
    while read -r suite seed; do
        [ -z "$suite" ] || run_case "$suite" "$seed"
    done <<< "$cases"
else
    run_case "$1" "$2"
fi
[ ${#failed[@]} = 0 ]
