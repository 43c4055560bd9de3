#!/usr/bin/env bash
# Makes DIRECTORY/payload.img, the guest's /mnt: the package, that of 0.4.0, and the checkout with the package's programs
# in target/release. The package is HEARTH_DEB, or else `make dist` builds it.
#
# usage: scripts/deploy/payload.sh DIRECTORY
set -euo pipefail
umask 022
payload=$(realpath "$1")/payload
package=${HEARTH_DEB:+$(realpath "$HEARTH_DEB")}
cd "$(dirname "$0")/../.."

if [ -z "$package" ]; then
    make dist ARCH=x86_64
    dist=$(scripts/build/target_dir.sh)/dist
    package=$dist/$(grep -o 'hearth_.*_amd64\.deb' "$dist/SHA256SUMS")
fi
mkdir -p "$payload/hearth/target/release"
cp "$package" "$payload/hearth.deb"
dpkg-deb --fsys-tarfile "$package" | tar -x -C "$payload/hearth/target/release" --strip-components 3 ./usr/bin/{hearthd,nsctl}
git ls-files -z deploy docs examples python ":(glob)*" | xargs -0 cp --parents -t "$payload/hearth"

# The package of 0.4.0, made once by that release's own script. Its programs are a debug build, without their symbols.
programs=$(scripts/release/earlier.sh c7fc9d8)
if [ ! -e "$programs/hearth.deb" ]; then
    old=$payload/old
    export CARGO_TARGET_DIR=$old/target HEARTH_BIN_DIR=$old/target/x86_64-unknown-linux-gnu/release
    mkdir -p "$HEARTH_BIN_DIR"
    git archive c7fc9d8 | tar -x -C "$old"
    for name in hearthd nsctl; do strip -o "$HEARTH_BIN_DIR/$name" "$programs/$name"; done
    SOURCE_DATE_EPOCH=$(git log -1 --format=%ct c7fc9d8) PATH=${XDG_CACHE_HOME:-$HOME/.cache}/hearth/tools/bin:$PATH \
        "$old/scripts/release/dist.sh" "$old/dist" > /dev/null
    mv "$old"/dist/*.deb "$programs/hearth.deb"
    rm -r "$old"
fi
cp "$programs/hearth.deb" "$payload/0.4.0.deb"
chmod -R a+rX "$payload"
PATH=$PATH:/usr/sbin mke2fs -q -t ext4 -d "$payload" "$payload.img" 1G > /dev/null
