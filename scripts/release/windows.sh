#!/usr/bin/env bash
# Builds hearthd.exe and nsctl.exe on Linux, optimised, and prints their directory. They need only the libraries of
# Windows 10. Needs `scripts/setup.sh dist windows`.
#
# usage: scripts/release/windows.sh [clippy|test]    `clippy` only lints them; `test` runs the unit tests of libs/platform under Wine
set -euo pipefail
cd "$(dirname "$0")/../.."

target=x86_64-pc-windows-gnu
cache=${XDG_CACHE_HOME:-$HOME/.cache}/hearth
PATH=${HEARTH_VENV:-$cache/venv}/bin:$PATH
PATH=$(python -c 'import pathlib, ziglang; print(pathlib.Path(ziglang.__file__).parent)'):$PATH
folder=$(scripts/build/target_dir.sh)/windows
options=(--release --locked --target "$target" --target-dir "$folder")

if [ "${1:-}" = test ]; then
    export CARGO_TARGET_X86_64_PC_WINDOWS_GNU_RUNNER="$PWD/scripts/platforms/in_wine.sh wine"
    exec cargo-zigbuild test "${options[@]}" --package hearth-platform --lib
fi

options+=(--package hearth-node --package hearth-cli)
ROCKSDB_LIB_DIR=$(CXX="zig c++ -target x86_64-windows-gnu -g0" AR="zig ar" scripts/build/rocksdb.sh $target)
export ROCKSDB_LIB_DIR ROCKSDB_STATIC=1 CXXSTDLIB=c++
unset ROCKSDB_COMPILE
# For this target, the one lint that is allowed also fires where `const` already stands.
[ "${1:-}" != clippy ] || exec cargo-zigbuild clippy "${options[@]}" -- -D warnings -A clippy::missing_const_for_thread_local
cargo-zigbuild zigbuild "${options[@]}" >&2
echo "$folder/$target/release"
