#!/usr/bin/env bash
# Prints cargo's build directory, wherever a variable or a file of cargo's settings puts it. With the
# argument `build`, prints that of the intermediate files, which by default is the same.
set -euo pipefail
cd "$(dirname "$0")/../.."
cargo metadata --no-deps --format-version 1 | grep -o "\"${1:-target}_directory\":\"[^\"]*\"" | cut -d '"' -f 4
