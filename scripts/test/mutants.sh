#!/usr/bin/env bash
# Builds the programs into which the tests inject faults (jepsen-tests/mutants/README.md): copies the sources, applies
# the patch that adds the mutants, and builds hearthd and hearth-jepsen-tests from the copy. The production sources
# contain none of this.
#
# usage: scripts/test/mutants.sh DIR       builds, and puts the two programs into DIR
#        scripts/test/mutants.sh --edit    applies the patch to the working tree, to change it
#        scripts/test/mutants.sh --save    makes the changes of the working tree the patch, and takes them back
set -euo pipefail
cd "$(dirname "$0")/../.."

patch=jepsen-tests/mutants/mutants.patch

case ${1:-} in
    --edit)
        git apply --recount --3way "$patch"
        git reset --quiet
        exit
        ;;
    --save)
        git add --intent-to-add raft
        git diff -- raft > "$patch.new"
        mv "$patch.new" "$patch"
        git apply --reverse "$patch"
        git reset --quiet
        exit
        ;;
    "" | -*)
        sed -n 's/^# \(usage: \|       \)/\1/p' "$0" >&2
        exit 2
        ;;
esac

mkdir -p "$1"
programs=$(cd "$1" && pwd)
target=$(scripts/build/target_dir.sh)
shared=$(scripts/build/target_dir.sh build)
# The copy lies outside the target directory. Of sources inside it cargo remembers the place, and would then miss the
# checkout's changes to crates that both trees share.
source=$(mktemp -d)
trap 'rm -rf "$source"' EXIT

# Files keep their times, to the nanosecond, so that cargo builds only what has changed since the last run.
tar --create --format=posix --exclude-caches-all --exclude=./target --exclude=./.git --exclude=__pycache__ . |
    tar --extract --directory "$source"
patch --directory "$source" --strip=1 --quiet --forward --no-backup-if-mismatch < "$patch" || {
    echo "mutants: the patch no longer fits the sources: scripts/test/mutants.sh --edit, mend it, --save" >&2
    exit 1
}
sed -n 's|^+++ b/||p' "$patch" | while IFS= read -r file; do
    if [ "$file" -nt "$patch" ]; then newer=$file; else newer=$patch; fi
    touch --reference="$newer" "$source/$file"
done

# Its path is a part of the artifacts' names.
export RUSTC_WORKSPACE_WRAPPER=$PWD/scripts/test/rustc.sh
cd "$source"
# The two trees share the intermediate files, and with them all dependencies. The feature keeps their artifacts apart.
CARGO_TARGET_DIR=$target/mutants CARGO_BUILD_BUILD_DIR=$shared scripts/test/cargo.sh build --quiet --locked --workspace --bins \
    --test configuration --features hearth-raft/mutants
# Another test may be running them.
install --compare -t "$programs" "$target"/mutants/test/release/{hearthd,hearth-jepsen-tests}
