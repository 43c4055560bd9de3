#!/usr/bin/env bash
# Makes DIRECTORY/payload.img, the guest's /mnt: the package, those of 0.4.0 and 0.5.0, and the checkout with the package's programs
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

# The earlier packages, each made once by that release's own script. Their programs are a debug build, without their symbols.
for release in 0.4.0:c7fc9d8 0.5.0:08849d7c; do
    version=${release%:*} commit=${release#*:}
    programs=$(scripts/release/earlier.sh "$commit")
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
    cp "$programs/hearth.deb" "$payload/$version.deb"
done
chmod -R a+rX "$payload"
PATH=$PATH:/usr/sbin mke2fs -q -t ext4 -d "$payload" "$payload.img" 1G > /dev/null
