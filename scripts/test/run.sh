#!/usr/bin/env bash
# Runs one tier: that of `make test` (quick), `make test-ci` (ci) or `make test-full` (full). They have no test in common,
# and together they have all. `repeat` runs tests TIMES times: the quick ones, or those of any tier that are picked.
#
# PARTS picks among the parts of a tier. TESTS is a filter of nextest, and PYTESTS an expression for `pytest -k`; with
# either, only those tests of the tier run. BUSY is a number of busy loops that run beside the tests. CORES is a number of
# cores that the tests and their programs see in place of this machine's. The time of each test goes to target/test-times.
# The last line has the verdict, and says how many tests skipped themselves.
#
# usage: [BUSY=0] [CORES=N] [PARTS='rust python' | TESTS='test(plateau::)' PYTESTS=doctor] scripts/test/run.sh quick|ci|full
#        [BUSY=0] [CORES=N] [TIMES=10] [TESTS='test(plateau::)'] [PYTESTS=doctor] scripts/test/run.sh repeat
set -euo pipefail
cd "$(dirname "$0")/../.."

refuse() {
    echo "$*" >&2
    exit 2
}

# `default()` is the list of the profile `full` in .config/nextest.toml.
slow=(--run-ignored only --profile full --ignore-default-filter --test-threads 5)
marks="not slow and not full" workers=4 rounds=1
tier=${1:-}
case $tier in
    quick) parts="rust examples python" options=() filter="all()" ;;
    ci) parts="rust python browser ansible seeds" options=("${slow[@]}") filter="not default()" marks="slow and not full" workers=7 ;;
    full) parts="dependencies loadgen packages rust python ansible fuzz search" options=("${slow[@]}") filter="default()" marks=full ;;
    repeat) parts="rust python" rounds=${TIMES:-10} options=(--stress-count "$rounds" ${TESTS:+--run-ignored all}) filter="all()" ;;
    *) refuse "$(sed -n 's/^# \(usage: \|       \)/\1/p' scripts/test/run.sh)" ;;
esac
has_part() { [[ " $parts " = *" $1 "* ]]; }

PATH=${XDG_CACHE_HOME:-$HOME/.cache}/hearth/tools/bin:$PATH
[[ ${BUSY:-0} =~ ^(0|[1-9][0-9]?)$ ]] || refuse "invalid BUSY '$BUSY': expected 0 to 99"
[[ ${CORES:-1} =~ ^[1-9][0-9]{0,2}$ ]] || refuse "invalid CORES '$CORES': expected 1 to 999"
[[ $rounds =~ ^[1-9][0-9]{0,5}$ ]] || refuse "invalid TIMES '$rounds': expected 1 to 999999"
[[ ${MINUTES:-1} =~ ^[1-9][0-9]{0,3}$ ]] || refuse "invalid MINUTES '$MINUTES': expected 1 to 9999"
if [ -n "${PARTS:-}" ]; then
    [ -z "${TESTS:-}${PYTESTS:-}" ] || refuse "give either PARTS, or TESTS and PYTESTS"
    read -ra chosen <<< "$PARTS"
    for part in "${chosen[@]:-}"; do
        has_part "$part" || refuse "invalid part '$part' in PARTS: expected some of: $parts"
    done
    parts=${chosen[*]}
fi
picked=${TESTS:-} keywords=${PYTESTS:-}
[ -z "$picked$keywords" ] || parts="${picked:+rust} ${keywords:+python}"
[ "$tier${keywords:+ picked}" != "repeat picked" ] || marks="slow or not slow"
# Tests and the search run this script too.
unset PARTS TESTS PYTESTS

python=$(scripts/test/find.sh python)
times=$(scripts/build/target_dir.sh)/test-times
mkdir -p "$times"
scratch=$(mktemp -d)
trap 'jobs -p | xargs -r kill 2> /dev/null || true; rm -rf "$scratch"' EXIT
# nextest catches Ctrl-C and only fails.
trap 'exit 130' INT
status=0
# Each test that skips itself gets a line `skipped: NAME: REASON` in this file. The search runs this script for each of its
# cases, which add their lines to the file of the tier.
export HEARTH_SKIPPED_LIST=${HEARTH_SKIPPED_LIST:-$scratch/skipped}
touch "$HEARTH_SKIPPED_LIST"

step() { printf '\n== %s (after %d s)\n' "$*" "$SECONDS"; }

# `timeout` ends a hang. Tests send the signals that nohup and `&` ignore.
limit=(timeout --foreground --verbose --kill-after=30 3h env "--default-signal=HUP,INT,QUIT")

nextest() { # the name of the part, a filter, further options
    printf '[profile.default.junit]\npath = "%s"\n' "$times/$tier-$1.xml" > "$scratch/times.toml"
    "${limit[@]}" scripts/test/cargo.sh nextest run --locked --workspace --tests --no-tests=fail \
        --tool-config-file "hearth:$scratch/times.toml" "${options[@]}" -E "($filter) & ($2)" "${@:3}"
}

# Like nextest, it exits with 100 if a test has failed.
pytest() ( # the name of the part, marks, further options
    trap 'jobs -p | xargs -r kill 2> /dev/null' EXIT
    for ((round = 0; round < rounds; round++)); do
        "${limit[@]}" "$python" -B -m pytest -q --maxschedchunk 1 --junit-xml "$times/$tier-$1.xml" -m "${@:2}" &
        wait $! || exit $(($? == 1 ? 100 : $?))
    done
)

if has_part dependencies; then
    step "dependencies: licences, sources, bans, advisories"
    cargo-deny --log-level error check licenses sources bans || status=$?
    if fetched=$(cargo-deny fetch db 2>&1); then
        cargo-deny --log-level error check advisories || status=$?
    else
        # Offline there is no database to compare with; the next run with a network finds the advisories.
        echo "skipped: advisories: their database cannot be fetched: $(tail -n 1 <<< "$fetched")" | tee -a "$HEARTH_SKIPPED_LIST"
    fi
fi
if has_part loadgen; then
    step "the load generator"
    cargo test --quiet --locked --manifest-path scripts/measure/loadgen/Cargo.toml \
        --target-dir "$(scripts/build/target_dir.sh)/loadgen" || status=$?
fi
shipped=${HEARTH_BIN_DIR:-}
if has_part packages; then
    step "the files of a release"
    scripts/release/all.sh dist "$(uname -m)" && shipped=${shipped:-$(scripts/release/portable.sh "$(uname -m)")} || status=$?
fi

if has_part rust || has_part python || has_part browser || has_part ansible; then
    step "compiling"
    ! has_part rust || scripts/test/cargo.sh build --quiet --locked --workspace --bins --tests
    # Hundreds of programs import the package, and none of them writes bytecode.
    "$python" -m compileall -q --invalidation-mode checked-hash python/hearth
    # This spares each test the question whether the programs are up to date.
    HEARTH_BIN_DIR=$(scripts/test/find.sh programs test)
    export HEARTH_BIN_DIR
    if [ "$tier" = ci ]; then
        ! has_part rust || scripts/test/filters.sh
        step "the programs of the last release"
        HEARTH_PREVIOUS_BIN_DIR=$(scripts/test/find.sh release)
        # A test that asks for the programs with injected bugs fails.
        export HEARTH_PREVIOUS_BIN_DIR HEARTH_MUTANT_BIN_DIR=/only/for/make/test-full
    elif [ "$tier$picked" = full ] && has_part rust; then
        # A test would build them too, but would then starve the others.
        step "the programs of the last release, and those with injected bugs"
        HEARTH_PREVIOUS_BIN_DIR=$(scripts/test/find.sh release)
        HEARTH_MUTANT_BIN_DIR=$(scripts/test/find.sh mutants)
        export HEARTH_PREVIOUS_BIN_DIR HEARTH_MUTANT_BIN_DIR
    fi
fi

if [ -n "${CORES:-}" ]; then
    # Compilers keep to the real cores.
    export CARGO_BUILD_JOBS=${CARGO_BUILD_JOBS:-$(nproc)}
    cc -shared -fPIC -O1 -DCORE_COUNT="$CORES" -o "$scratch/cores.so" tests/support/src/cores.c
    # Some tests start programs as another user.
    chmod a+rx "$scratch" "$scratch/cores.so"
    export LD_PRELOAD=$scratch/cores.so${LD_PRELOAD:+:$LD_PRELOAD}
fi
for ((loop = 0; loop < ${BUSY:-0}; loop++)); do
    while kill -0 $$ 2> /dev/null; do :; done &
done

others=("($marks) and not browser and not ansible" -n "$workers")
[ -z "$keywords" ] || others=("$marks" -n 3 -k "$keywords")
beside=
# Python's tests mostly wait, so they run beside Rust's. The slow ones keep two cores busy by themselves: beside each other,
# the two suites end no sooner, and starve their nodes.
if has_part python && [ "$tier" != ci ]; then
    pytest python "${others[@]}" > "$scratch/pytest.log" 2>&1 &
    beside=$!
fi
if has_part examples; then
    step "examples in the documentation"
    "${limit[@]}" scripts/test/cargo.sh test --quiet --locked --workspace --doc --no-fail-fast || status=$?
fi
if has_part rust; then
    step "the Rust tests"
    nextest rust "${picked:-all()}" || status=$?
fi
if has_part python; then
    step "pytest"
    if [ -n "$beside" ]; then
        wait "$beside" || status=$?
        cat "$scratch/pytest.log"
    else
        pytest python "${others[@]}" || status=$?
    fi
fi
if has_part browser; then
    step "the web page"
    # Chromium aborts its requests when an interface of its machine changes, so it gets its own network where it may.
    apart=(unshare --net sh -c 'PATH=/usr/sbin:/sbin:/usr/bin ip link set lo up && exec "$@"' sh)
    "${apart[@]}" true 2> /dev/null || apart=()
    (limit+=("${apart[@]}") && pytest browser "($marks) and browser" -n 3) || status=$?
fi
# Each login on their hosts is a session, and the kernel shares the processors among sessions. So beside these tests, the
# others would get only a small part.
if has_part ansible; then
    step "the tests with Ansible"
    # They install the programs of the release, as an operator does, if those were built.
    HEARTH_BIN_DIR=$(realpath "${shipped:-$HEARTH_BIN_DIR}") pytest ansible "($marks) and ansible" -n 4 || status=$?
fi
# The search starts its own busy loops.
jobs -p | xargs -r kill 2> /dev/null || true
if has_part fuzz; then
    step "the fuzz targets"
    scripts/test/fuzz.sh || status=$?
fi
if has_part seeds; then
    step "the seeds that have found a fault"
    env -u HEARTH_SEED scripts/test/search.sh --replay scripts/test/seeds.txt || status=$?
fi
if has_part search; then
    env -u HEARTH_SEED scripts/test/search.sh || status=$?
fi
# A test may skip several of its parts, and run several times.
skipped_count=$(awk -F ': ' '{ print $2 }' "$HEARTH_SKIPPED_LIST" | sort -u | wc -l)
[ $status = 0 ] && verdict=passed || verdict="FAILED; see above"
step "$verdict; tests that skipped themselves: $skipped_count"
exit $status
