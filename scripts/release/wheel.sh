#!/usr/bin/env bash
# Builds the Python wheel `hearth-ns` from built programs, those in HEARTH_BIN_DIR or in target/release. Its name says
# which systems it runs on: on Linux, auditwheel finds the oldest glibc that has all symbols.
#
# usage: scripts/release/wheel.sh PYTHON_WITH_HATCHLING_AND_AUDITWHEEL OUTPUT_DIRECTORY
set -euo pipefail

python=$1
mkdir -p "$2"
output=$(cd "$2" && pwd)
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

run() { # a module of Python and its arguments; quiet unless it fails
    "$python" -m "$@" > "$scratch/log" 2>&1 || { cat "$scratch/log" >&2; exit 1; }
}

cd "$(dirname "$0")/../../python"
run hatchling build --target wheel --directory "$scratch"
if [ "$(uname)" = Linux ]; then
    # Nothing is patched or added: the libraries that the programs need belong to every such system.
    run auditwheel repair --patcher none --wheel-dir "$scratch/named" "$scratch"/*.whl
    rm "$scratch"/*.whl
    mv "$scratch"/named/*.whl "$scratch"
fi
for wheel in "$scratch"/*.whl; do
    mv "$wheel" "$output"
    echo "$output/$(basename "$wheel")"
done
