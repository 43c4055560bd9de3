#!/usr/bin/env bash
# Runs cargo with the RocksDB of scripts/build/rocksdb.sh, or with the user's own if ROCKSDB_LIB_DIR names one. Afterwards
# plain `cargo` in this checkout uses the same library. On macOS it is plain `cargo`, which compiles RocksDB itself.
#
# usage: scripts/cargo.sh ARGUMENT_OF_CARGO...
set -euo pipefail
[ "$(uname)" = Linux ] || exec cargo "$@"
root=$(cd "$(dirname "$0")/.." && pwd)

pointer=$root/.cargo/$(grep -o 'rocksdb-[0-9.]*toml' "$root/.cargo/config.toml")
if [ -n "${ROCKSDB_LIB_DIR:-}" ]; then
    if ! compgen -G "$ROCKSDB_LIB_DIR/librocksdb.*" > /dev/null; then
        echo "cargo: ROCKSDB_LIB_DIR is '$ROCKSDB_LIB_DIR', which has no librocksdb.a or .so; unset it to use the one in the cache" >&2
        exit 1
    fi
    # The pointer would ask for a static library.
    [ -n "${ROCKSDB_STATIC+set}" ] || rm -f "$pointer"
else
    ROCKSDB_LIB_DIR=$("$root/scripts/build/rocksdb.sh")
    export ROCKSDB_LIB_DIR ROCKSDB_STATIC=1
    # The crate reads this variable too, and would compile RocksDB once more.
    unset ROCKSDB_COMPILE
    quoted=${ROCKSDB_LIB_DIR//\\/\\\\}
    text=$(printf '[env]\nROCKSDB_LIB_DIR = "%s"\nROCKSDB_STATIC = "1"' "${quoted//\"/\\\"}")
    if [ -w "$root/.cargo" ] && [ "$(cat "$pointer" 2> /dev/null)" != "$text" ]; then
        echo "$text" > "$pointer"
    fi
fi
# jemalloc's Makefile compiles each file twice, and only the position-independent objects are linked.
export MAKEFLAGS="C_OBJS="
exec cargo "$@"
