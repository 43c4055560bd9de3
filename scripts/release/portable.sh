#!/usr/bin/env bash
# Builds hearthd and nsctl for every Linux with glibc 2.28 or newer, and prints their directory. They contain the C++
# library. Needs `scripts/setup.sh dist ARCH`.
#
# With HEARTH_KEEP_PROGRAMS=1 they stay in the user's cache, for another clean clone of the same sources. Documents
# and tests may differ.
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
[ -d "$(rustc --print target-libdir --target "$target")" ] || export RUSTC=$cache/debian-rust/usr/bin/rustc

if [ -n "${ROCKSDB_LIB_DIR:-}" ]; then
    echo "portable: using the RocksDB in $ROCKSDB_LIB_DIR, which must be compiled by zig for $arch and glibc $glibc" >&2
else
    ROCKSDB_LIB_DIR=$(CXX="zig c++ -target $arch-linux-gnu.$glibc -g0" AR="zig ar" scripts/build/rocksdb.sh "$target")
    unset ROCKSDB_COMPILE
fi
export ROCKSDB_LIB_DIR ROCKSDB_STATIC=1
# jemalloc runs only on pages up to the size that it was built for. Kernels for Arm have 4, 16 (Raspberry Pi 5) or 64 KiB.
[ "$arch" != aarch64 ] || export JEMALLOC_SYS_WITH_LG_PAGE=16
programs=$(scripts/build/target_dir.sh)/$target/release
kept=
if [ "${HEARTH_KEEP_PROGRAMS:-}" = 1 ] && changes=$(git status --porcelain) && [ -z "$changes" ]; then
    sources=$(git ls-files --stage -- ':!*.md' ':(exclude,glob)**/tests/**' ':!scripts/test' ':!.config' ':!.ci')
    inputs=$(echo "$sources" && "${RUSTC:-rustc}" -vV && zig version && echo "$ROCKSDB_LIB_DIR ${RUSTFLAGS:-}")
    kept=$cache/portable/$target/$(git hash-object --stdin <<< "$inputs")
    if [ -d "$kept" ]; then
        echo "portable: using the programs in $kept, which were built from the same sources" >&2
        # cargo-deb looks for them there.
        install -D -t "$programs" "$kept"/{hearthd,nsctl}
        echo "$programs"
        exit
    fi
fi
scripts/cargo.sh zigbuild --release --locked --target "$target.$glibc" --package hearth-node --package hearth-cli >&2
if [ -n "$kept" ]; then
    rm -rf "${kept%/*}"
    install -D -t "$kept.partial" "$programs"/{hearthd,nsctl}
    mv "$kept.partial" "$kept"
fi
echo "$programs"
