#!/usr/bin/env bash
# Runs the tests of `make test` (quick), or the checks and the slow tests of `make test-full` (full). The two have no test
# in common, and together they have all. `repeat` runs Rust's tests TIMES times, by default the quick ones; TESTS is a
# filter of nextest. BUSY is a number of busy loops that run beside the tests. With nextest, APPLY_SCENES is a regular
# expression that picks among the scenes of tests/project/applying.rs; by default all run.
#
# usage: [BUSY=0] scripts/test/run.sh quick|full
#        [BUSY=0] [TIMES=10] [TESTS='test(plateau::)'] scripts/test/run.sh repeat
set -euo pipefail
cd "$(dirname "$0")/../.."

what=${1:-}
if ! [[ $what =~ ^(quick|full|repeat)$ ]]; then
    sed -n 's/^# \(usage: \|       \)/\1/p' scripts/test/run.sh >&2
    exit 2
elif ! [[ ${BUSY:=0} =~ ^(0|[1-9][0-9]?)$ ]]; then
    echo "invalid BUSY '$BUSY': expected 0 to 99" >&2
    exit 2
fi
PATH=${XDG_CACHE_HOME:-$HOME/.cache}/hearth/tools/bin:$PATH
python=$(scripts/test/find.sh python)

step() { printf '\n== %s (after %d s)\n' "$*" "$SECONDS"; }

if [ "$what" = full ]; then
    step "documentation"
    RUSTDOCFLAGS="-D warnings" scripts/test/cargo.sh doc --quiet --locked --workspace --no-deps

    step "dependencies: licences, sources, bans, advisories"
    cargo-deny --log-level error check licenses sources bans
    if fetched=$(cargo-deny fetch db 2>&1); then
        cargo-deny --log-level error check advisories
    else
        # Offline there is no database to compare with; the next run with a network finds the advisories.
        echo "skipped: the advisory database cannot be fetched: $(tail -n 1 <<< "$fetched")"
    fi

    step "the files of a release"
    scripts/release/all.sh dist "$(uname -m)"
    shipped=${HEARTH_BIN_DIR:-$(scripts/release/portable.sh "$(uname -m)")}

    step "the programs of earlier releases, and those with injected bugs"
    HEARTH_PREVIOUS_BIN_DIR=$(scripts/test/find.sh releases)
    HEARTH_MUTANT_BIN_DIR=$(scripts/test/find.sh mutants)
    export HEARTH_PREVIOUS_BIN_DIR HEARTH_MUTANT_BIN_DIR
fi

step "compiling the tests"
scripts/test/cargo.sh build --quiet --locked --workspace --bins --tests
# This spares each test the question whether the programs are up to date.
HEARTH_BIN_DIR=$(scripts/test/find.sh programs test)
export HEARTH_BIN_DIR

log=$(mktemp)
trap 'jobs -p | xargs -r kill 2> /dev/null || true; rm -f "$log"' EXIT
for ((loop = 0; loop < BUSY; loop++)); do
    while kill -0 $$ 2> /dev/null; do :; done &
done

if [ "$what" = repeat ]; then
    scripts/test/cargo.sh nextest run --locked --workspace --stress-count "${TIMES:-10}" ${TESTS:+--run-ignored all -E "$TESTS"}
    exit
fi

# `timeout` ends a hang. It also restores the signals that nohup and `&` ignore, which tests send.
limit=(timeout --foreground --verbose --kill-after=30 3h)
runner=(nextest run)
cargo nextest show-config version > /dev/null 2>&1 || runner=(test)
[ "$what" = quick ] && slow= || slow=slow
status=0

# The tests with Ansible run afterwards, three at a time. Each login on their hosts is a session, and the kernel shares the
# processors among sessions, so beside them the other tests would get only a small part.
with_ansible='package(hearth-tests) & test(/^applying::|^guide::(readme|cluster|changing|failover|migration)$/)'
others=()
[ "$what ${runner[0]}" != "full nextest" ] || others=(-E "not ($with_ansible)")

step "cargo ${runner[*]}"
# Python's tests mostly wait, so they run beside Rust's.
"${limit[@]}" "$python" -B -m pytest -q -n 3 ${slow:+-m slow} > "$log" 2>&1 &
pytest=$!
"${limit[@]}" scripts/test/cargo.sh "${runner[@]}" --locked --workspace --tests --no-fail-fast "${others[@]}" ${slow:+-- --ignored} || status=$?
if [ "$what" = quick ]; then
    step "examples in the documentation"
    "${limit[@]}" scripts/test/cargo.sh test --quiet --locked --workspace --doc --no-fail-fast || status=$?
fi
step "pytest"
wait $pytest || status=$?
cat "$log"
if [ ${#others[@]} != 0 ]; then
    step "the tests with Ansible${APPLY_SCENES:+: the guides, and only the scenes $APPLY_SCENES}"
    # They install the programs of the release, as an operator does.
    HEARTH_BIN_DIR=$(realpath "$shipped")
    "${limit[@]}" scripts/test/cargo.sh nextest run --locked --workspace --tests --no-fail-fast --test-threads 3 \
        -E "$with_ansible & test(/^guide::|${APPLY_SCENES:-.}/)" -- --ignored || status=$?
fi
step "$([ $status = 0 ] && echo passed || echo "FAILED; see above")"
exit $status
