#!/usr/bin/env bash
# Makes DIRECTORY/payload.img, the guest's /mnt: the package, and the checkout with the package's programs in target/release.
# The package is HEARTH_DEB, or else `make dist` builds it. `last.deb` and `last` are the same for the last release.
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

add_package() { # its file, its name in the payload
    mkdir -p "$payload/$2/target/release"
    cp "$1" "$payload/$2.deb"
    dpkg-deb --fsys-tarfile "$1" | tar -x -C "$payload/$2/target/release" --strip-components 3 ./usr/bin/{hearthd,nsctl}
}

add_package "$package" hearth
git ls-files -z deploy docs examples python ":(glob)*" | xargs -0 cp --parents -t "$payload/hearth"

# The package of the last release, made once by that release's own script. Its programs are a debug build, without their symbols.
programs=$(env -u HEARTH_PREVIOUS_BIN_DIR scripts/test/find.sh release)
commit=$(basename "$programs" -x86_64)
if [ ! -e "$programs/hearth.deb" ]; then
    old=$payload/old
    built=$old/target/x86_64-unknown-linux-gnu/release
    mkdir -p "$built"
    git archive "$commit" | tar -x -C "$old"
    for name in hearthd nsctl; do strip -o "$built/$name" "$programs/$name"; done
    CARGO_TARGET_DIR=$old/target HEARTH_BIN_DIR=$built \
        SOURCE_DATE_EPOCH=$(git log -1 --format=%ct "$commit") PATH=${XDG_CACHE_HOME:-$HOME/.cache}/hearth/tools/bin:$PATH \
        "$old/scripts/release/dist.sh" "$old/dist" > /dev/null
    mv "$old"/dist/*.deb "$programs/hearth.deb"
    rm -r "$old"
fi
add_package "$programs/hearth.deb" last
git archive "$commit" deploy | tar -x -C "$payload/last"
chmod -R a+rX "$payload"
PATH=$PATH:/usr/sbin mke2fs -q -t ext4 -d "$payload" "$payload.img" 1G > /dev/null
