#!/usr/bin/env bash
# Builds the fuzz targets of tests/fuzz, and runs each for FUZZ_SECONDS from its seeds. Without arguments it runs all of them.
# Their logs, and each input that fails, go to target/fuzz/findings.
#
# usage: [FUZZ_SECONDS=60] scripts/test/fuzz.sh [TARGET...]
set -euo pipefail
cd "$(dirname "$0")/../.."

refuse() {
    echo "$*" >&2
    exit 2
}

seconds=${FUZZ_SECONDS:-60}
[[ $seconds =~ ^[1-9][0-9]{0,5}$ ]] || refuse "invalid FUZZ_SECONDS '$seconds': expected 1 to 999999"
mapfile -t known < <(basename --suffix=.rs tests/fuzz/fuzz_targets/*.rs)
[ $# != 0 ] || set -- "${known[@]}"
for name in "$@"; do
    [ -f "tests/fuzz/fuzz_targets/$name.rs" ] || refuse "unknown target '$name': expected some of: ${known[*]}"
done

# These are the flags of `cargo fuzz` without a sanitizer, which need no nightly compiler. The product forbids unsafe code, so
# the address sanitizer would only slow the runs. With --target, cargo leaves build scripts and macros without the flags.
flags=(--cfg fuzzing -Cdebug-assertions -Coverflow-checks -Cpasses=sancov-module)
flags+=(-Cllvm-args=-sanitizer-coverage-{level=4,inline-8bit-counters,pc-table,trace-compares})
host=$(rustc --print host-tuple)
directory=$(scripts/build/target_dir.sh)/fuzz
# Optimising hearth-raft would take minutes, and the handshake spends its time in other crates.
RUSTFLAGS=${flags[*]} scripts/cargo.sh build --quiet --locked --release --package hearth-fuzz --features targets \
    --target "$host" --target-dir "$directory" --config profile.release.package.hearth-raft.opt-level=0

findings=$directory/findings
mkdir -p "$findings"
# libFuzzer adds new inputs to the first directory that it is given, so that must not be the one with the seeds.
corpus=$(mktemp -d)
trap 'rm -rf "$corpus"' EXIT
status=0
for name in "$@"; do
    program=$directory/$host/release/$name
    log=$findings/$name.log
    mkdir -p "$corpus/$name"
    # The timeout for one input only ends a hang.
    options=(-max_total_time="$seconds" -timeout=120 -max_len=8192 -dict=tests/fuzz/pyro.dict -artifact_prefix="$findings/$name-")
    if "$program" "${options[@]}" "$corpus/$name" "tests/fuzz/seeds/$name" > "$log" 2>&1; then
        echo "$name: $(tail -n 1 "$log")"
    else
        tail -n 60 "$log"
        echo "$name: FAILED. To repeat it, give the file that is named above to ${program@Q}"
        status=1
    fi
done
exit $status
