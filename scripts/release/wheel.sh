#!/usr/bin/env bash
# Builds the Python wheel `hearth-ns` from the programs in HEARTH_BIN_DIR. Its name says which systems it runs on:
# auditwheel finds the oldest glibc that has all symbols. --no-programs builds the wheel for all other platforms.
#
# usage: scripts/release/wheel.sh [--no-programs] PYTHON_WITH_HATCHLING_AND_AUDITWHEEL OUTPUT_DIRECTORY
set -euo pipefail

export HEARTH_NO_PROGRAMS=0
if [ "$1" = --no-programs ]; then
    HEARTH_NO_PROGRAMS=1
    shift
fi
python=$1
mkdir -p "$2"
output=$(cd "$2" && pwd)
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

run() { # a module of Python and its arguments; quiet unless it fails
    "$python" -m "$@" > "$scratch/log" 2>&1 || { cat "$scratch/log" >&2; exit 1; }
}

cd "$(dirname "$0")/../.."
if [ $HEARTH_NO_PROGRAMS = 1 ] || [ -f "${HEARTH_BIN_DIR:-}/hearthd.exe" ]; then
    run hatchling build --target wheel --directory "$scratch/named"
else
    run hatchling build --target wheel --directory "$scratch"
    # Nothing is patched or added: the libraries that the programs need belong to every such system.
    run auditwheel repair --patcher none --wheel-dir "$scratch/named" "$scratch"/*.whl
fi
for wheel in "$scratch"/named/*.whl; do
    mv "$wheel" "$output"
    echo "$output/$(basename "$wheel")"
done
