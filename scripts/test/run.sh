#!/usr/bin/env bash
# Runs the tests of `make test` (quick), or the checks and tests of `make test-full` (full); the last line counts the tests.
# The two have no test in common, and together they have all. Changes no source file.
#
# `repeat` looks for flaky tests. It runs those of `make test` that take less than a second TIMES times, beside BUSY busy
# loops. With TESTS, a pattern of scripts/test/lane.sh, it repeats the tests that match, however long they take.
#
# usage: scripts/test/run.sh quick|full
#        [TIMES=100] [BUSY=0] [TESTS='storage/*/plateau::*'] scripts/test/run.sh repeat
set -euo pipefail
cd "$(dirname "$0")/../.."

what=${1:-}
busy_count=0
unset HEARTH_REPEAT_TIMES HEARTH_REPEAT_TESTS
case $what in
    quick) lanes=(loaded light untimed) ;;
    full) lanes=(slow-loaded slow-light slow-untimed) ;;
    repeat)
        lanes=(loaded light untimed)
        [ -z "${TESTS:-}" ] || lanes+=(slow-loaded slow-light slow-untimed)
        export HEARTH_REPEAT_TIMES=${TIMES:-100} HEARTH_REPEAT_TESTS=${TESTS:-}
        busy_count=${BUSY:-0}
        if ! [[ $HEARTH_REPEAT_TIMES =~ ^[1-9][0-9]*$ && $busy_count =~ ^(0|[1-9][0-9]?)$ ]]; then
            echo "invalid TIMES '$HEARTH_REPEAT_TIMES' or BUSY '$busy_count': expected 1 or more, and 0 to 99" >&2
            exit 2
        fi
        ;;
    *)
        echo "usage: scripts/test/run.sh quick|full|repeat" >&2
        exit 2
        ;;
esac
export HEARTH_VENV=${HEARTH_VENV:-${XDG_CACHE_HOME:-$HOME/.cache}/hearth/venv}
export HEARTH_TEST_PYTHON=${HEARTH_TEST_PYTHON:-$HEARTH_VENV/bin/python}
# Debian has nft and mkfs here, which is not in the PATH of ordinary users.
PATH=$PATH:/usr/sbin:/sbin
target=$(scripts/build/target_dir.sh)

step() { printf '\n== %s (after %d s)\n' "$*" "$SECONDS"; }

# Adds the elapsed time to the lines that announce a test program, to show where a slow run spent its time.
with_times() {
    local line
    while IFS= read -r line; do
        case $line in
            "     Running "* | "   Doc-tests "*) printf '%s, after %d s\n' "$line" "$SECONDS" ;;
            *) printf '%s\n' "$line" ;;
        esac
    done
}

# Without a terminal, where nobody can stop a test that hangs, this limit ends the run and reports it.
test_seconds_max=2700
# Repetition has no limit, but `timeout` also restores the signals that nohup ignores.
[ "$what" != repeat ] || test_seconds_max=0
limit=()
[ -t 0 ] || limit=(timeout --kill-after=30 "$test_seconds_max")

full_checks() {
    step "documentation"
    RUSTDOCFLAGS="-D warnings" scripts/test/cargo.sh doc --quiet --locked --workspace --no-deps

    step "dependencies: licences, sources, bans"
    cargo deny --log-level error check licenses sources bans

    step "dependencies: advisories"
    if fetched=$(cargo deny fetch db 2>&1); then
        cargo deny --log-level error check advisories
    else
        # Offline there is no database to compare with; the next run with a network finds the advisories.
        echo "skipped: the advisory database cannot be fetched: $(tail -n 1 <<< "$fetched")"
    fi

    step "the files of a release"
    scripts/release/all.sh dist "$(uname -m)"

    step "the programs of earlier releases"
    for release in tests/releases/*/surface.txt; do
        programs=$(scripts/release/earlier.sh "$(basename "$(dirname "$release")")")
        export HEARTH_PREVIOUS_BIN_DIR=${HEARTH_PREVIOUS_BIN_DIR:+$HEARTH_PREVIOUS_BIN_DIR:}$programs
    done

    step "programs with injected bugs"
    export HEARTH_MUTANT_BIN_DIR=$target/mutants/bin
    scripts/test/mutants.sh "$HEARTH_MUTANT_BIN_DIR"
}

[ "$what" != full ] || full_checks

# Built together with the tests, so that all dependencies get the features that they have in `cargo test`, and are
# compiled only once. For the same reason, each lane runs the whole workspace.
step "programs"
scripts/test/cargo.sh build --quiet --locked --workspace --bins --tests
export HEARTH_BIN_DIR=$target/test/release

step "tests"
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
log=$scratch/log
# A test that finds that it cannot run here writes a line to this file (tests/support).
export HEARTH_SKIP_LOG=$scratch/skipped
: > "$HEARTH_SKIP_LOG"
run() { # a lane of scripts/test/lane.sh
    local self=$BASHPID status=0 test=("${limit[@]}" scripts/test/cargo.sh test --locked --workspace --no-fail-fast)
    [ "$1" != slow-untimed ] || chrt --idle --pid 0 "$self" 2> /dev/null || renice -n 19 -p "$self" > /dev/null
    "${test[@]}" --tests --config "target.'cfg(all())'.runner = ['$PWD/scripts/test/lane.sh', '$1']" 2>&1 | with_times ||
        status=$?
    [ "$1" != untimed ] || [ "$what" = repeat ] || "${test[@]}" --doc 2>&1 | with_times || status=$?
    return "$status"
}

# Tests of real programs wait for half of their time, so the lanes run side by side. The long computations of
# `make test-full` get the time that is left.
status=0
beside=()
loops=()
trap 'kill "${beside[@]}" "${loops[@]}" 2> /dev/null || true; rm -rf "$scratch"' EXIT
while [ ${#loops[@]} -lt "$busy_count" ]; do
    while kill -0 $$ 2> /dev/null; do :; done &
    loops+=($!)
done
for lane in "${lanes[@]:1}"; do
    run "$lane" > "$scratch/beside.$lane" &
    beside+=($!)
done
run "${lanes[0]}" | tee "$log" || status=$?
for job in "${beside[@]}"; do
    wait "$job" || status=$?
done
beside=()
cat "$scratch"/beside.* | tee -a "$log"
if [ "$status" = 124 ]; then
    echo "timed out: the tests took more than $test_seconds_max s" >&2
fi

step "result"
sed -n 's/^test \(.*\) \.\.\. FAILED.*/\1/p' "$log" | sort | uniq -c |
    awk '{ count = $1; $1 = ""; print "failed:" $0 (count > 1 ? ", " count " times" : "") }'
sed -n 's/^test \(.*\) \.\.\. ignored/skipped: \1/p' "$log"
sort -u "$HEARTH_SKIP_LOG" | sed 's/^/skipped: /; s/\t/: /'
# Skipped tests that cargo counted as passed.
unnoticed=$(cut -f 1 "$HEARTH_SKIP_LOG" | sort -u | wc -l)
awk -v unnoticed="$unnoticed" '/^test result:/ { passed += $4; failed += $6; skipped += $8 }
     END { printf "%d passed, %d failed, %d skipped\n", passed - unnoticed, failed, skipped + unnoticed }' "$log"

if [ "$what" = repeat ] && [ "$status" = 0 ] && ! grep -q '^test result:' "$log"; then
    echo "no test matches TESTS='${TESTS:-}': expected a pattern for CRATE/PROGRAM/TEST, such as 'storage/*/plateau::*'" >&2
    status=2
fi
# CI has everything that the tests need.
if [ "${CI:-}" = true ] && [ "$status" = 0 ] && [ "$unnoticed" -gt 0 ]; then
    echo "skipped in CI: $unnoticed tests that it can run" >&2
    status=1
fi
exit "$status"
