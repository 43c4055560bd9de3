#!/usr/bin/env bash
# Kills a server with rocksdb storage under load with -9, for the given number of rounds (100 by default). The test
# is node/tests/integration/kill.rs; it prints a new seed, and HEARTH_SEED repeats the random choices of a run.
set -euo pipefail
cd "$(dirname "$0")/../.."
export HEARTH_KILL_ROUNDS=${1:-100} HEARTH_SEED=${HEARTH_SEED:-$RANDOM}
exec scripts/cargo.sh test -p hearth-node --test integration kill:: -- --include-ignored --nocapture
