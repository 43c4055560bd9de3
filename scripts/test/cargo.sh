#!/usr/bin/env bash
# Runs a command of cargo with the profile of the tests (.cargo/tests.toml). It shares the intermediate files with
# `make run`. Its programs go to target/test/release, so that they never replace the optimised ones.
#
# usage: scripts/test/cargo.sh build|test|clippy|doc|nextest run ARGUMENT_OF_CARGO...
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)

[ "$1" = nextest ] && words=2 || words=1
target=$("$root/scripts/build/target_dir.sh")
shared=$("$root/scripts/build/target_dir.sh" build)
exec "$root/scripts/cargo.sh" "${@:1:words}" --release --config "$root/.cargo/tests.toml" \
    --config "build.build-dir = \"$shared\"" --target-dir "$target/test" "${@:words+1}"
