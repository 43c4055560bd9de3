#!/usr/bin/env bash
# Builds hearthd and nsctl for every Linux with glibc 2.28 or newer, and prints their directory. They contain the C++
# library. Needs `scripts/setup.sh dist ARCH`.
#
# usage: scripts/release/portable.sh x86_64|aarch64
set -euo pipefail
cd "$(dirname "$0")/../.."

arch=${1:?the processor: x86_64 or aarch64}
glibc=2.28
target=$arch-unknown-linux-gnu
cache=${XDG_CACHE_HOME:-$HOME/.cache}/hearth
PATH=${HEARTH_VENV:-$cache/venv}/bin:$PATH
zig=$(python -c 'import pathlib, ziglang; print(pathlib.Path(ziglang.__file__).parent)')
PATH=$zig:$PATH

if [ -n "${ROCKSDB_LIB_DIR:-}" ]; then
    echo "portable: using the RocksDB in $ROCKSDB_LIB_DIR, which must be compiled by zig for $arch and glibc $glibc" >&2
else
    ROCKSDB_LIB_DIR=$(CXX="zig c++ -target $arch-linux-gnu.$glibc -g0" AR="zig ar" scripts/build/rocksdb.sh "$target")
    unset ROCKSDB_COMPILE
fi
export ROCKSDB_LIB_DIR ROCKSDB_STATIC=1
# jemalloc runs only on pages up to the size that it was built for. Kernels for Arm have 4, 16 (Raspberry Pi 5) or 64 KiB.
[ "$arch" != aarch64 ] || export JEMALLOC_SYS_WITH_LG_PAGE=16
scripts/cargo.sh zigbuild --release --locked --target "$target.$glibc" --package hearth-node --package hearth-cli >&2
echo "$(scripts/build/target_dir.sh)/$target/release"
