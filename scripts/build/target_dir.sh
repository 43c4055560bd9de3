#!/usr/bin/env bash
# Prints cargo's build directory, wherever a variable or a file of cargo's settings puts it.
set -euo pipefail
cd "$(dirname "$0")/../.."
cargo metadata --no-deps --format-version 1 | grep -o '"target_directory":"[^"]*"' | cut -d '"' -f 4
