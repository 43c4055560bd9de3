#!/usr/bin/env bash
# Prints the directory with hearthd and nsctl of an earlier commit, after building them into the user's cache if they
# are not there yet.
#
# usage: scripts/release/earlier.sh COMMIT
set -euo pipefail
cd "$(dirname "$0")/../.."
root=$PWD

commit=$(git rev-parse --verify --quiet "${1:?a commit}^{commit}") || {
    echo "earlier: this clone has no commit $1; for a shallow one, run: git fetch --unshallow" >&2
    exit 1
}
programs=${XDG_CACHE_HOME:-$HOME/.cache}/hearth/releases/$commit-$(uname -m)
if [ -x "$programs/hearthd" ]; then
    echo "$programs"
    exit
fi

echo "earlier: building $1, once, into $programs" >&2
# The releases share their compiled dependencies, one build at a time. Cargo tells their own crates apart only by the times
# of the files, so each tree is extracted with the present time, and the checkout's build directory is only copied.
shared=$(dirname "$programs")/build
mkdir -p "$shared"
exec 9> "$shared/lock"
flock 9
[ -d "$shared/release" ] || scripts/build/dependencies.sh copy "$shared"
source=$(mktemp -d)
trap 'rm -rf "$source"' EXIT
git archive "$commit" | tar --extract --touch --directory "$source"
cd "$source"
# Today's way to build, which is faster: the tests' profile, and RocksDB in the version of that commit from the cache.
sed -i '/^\[profile/,$d' Cargo.toml
sed -n '/^\[profile/,$p' "$root/Cargo.toml" >> Cargo.toml
install -D -t scripts/build "$root"/scripts/build/*.sh
if [ -z "${ROCKSDB_LIB_DIR:-}" ]; then
    ROCKSDB_LIB_DIR=$(scripts/build/rocksdb.sh)
    export ROCKSDB_LIB_DIR ROCKSDB_STATIC=1
    unset ROCKSDB_COMPILE
fi
export CARGO_TARGET_DIR=$source/target CARGO_BUILD_BUILD_DIR=$shared CARGO_INCREMENTAL=0 CFLAGS=${CFLAGS:--g0}
packages=(--package hearth-node --package hearth-cli --release --config "$root/.cargo/tests.toml")
# Optimising hearth-raft takes longer than all tests of these programs.
packages+=(--config profile.release.package.hearth-raft.opt-level=0 --config profile.release.package.hearth-raft.codegen-units=16)
cargo build --quiet --locked "${packages[@]}" 2> log || { cat log >&2 && exit 1; }
mkdir -p "$programs"
cp target/release/nsctl "$programs"
cp target/release/hearthd "$programs/partial"
mv "$programs/partial" "$programs/hearthd"
echo "$programs"
