#!/usr/bin/env bash
# Packs the programs of `make build` for others: a Debian package, an archive for any Linux, a list of all components
# (an SBOM in CycloneDX's format), and their checksums.
#
# usage: scripts/release/dist.sh [--no-deb] OUTPUT_DIRECTORY
#
# The same programs and the same commit give the same bytes: all times are SOURCE_DATE_EPOCH, by default the time of the
# last commit. --no-deb leaves out the Debian package, which needs cargo-deb (scripts/setup.sh dist installs it).
# HEARTH_BIN_DIR names another directory of programs, for which no Debian package can be made.
set -euo pipefail

with_deb=yes
if [ "${1:-}" = --no-deb ]; then
    with_deb=no
    shift
fi
[ $# = 1 ] || { echo "usage: scripts/release/dist.sh [--no-deb] OUTPUT_DIRECTORY" >&2; exit 2; }
mkdir -p "$1"
output=$(cd "$1" && pwd)
cd "$(dirname "$0")/../.."
programs=${HEARTH_BIN_DIR:-${CARGO_TARGET_DIR:-target}/release}
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct)}
export SOURCE_DATE_EPOCH LC_ALL=C
# Packages are for everybody to read, whatever the umask of who makes them.
umask 022
version=$(sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"$/\1/p' Cargo.toml)
name=hearth-$version-$(uname -m)-linux
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

for program in hearthd nsctl; do
    [ -x "$programs/$program" ] || { echo "dist: there is no $programs/$program; run: make build" >&2; exit 1; }
done

# Manual pages and completions, as the programs themselves write them.
share=$scratch/$name/share
mkdir -p "$share/man"
"$programs/hearthd" man "$share/man"
"$programs/nsctl" man "$share/man" > /dev/null
gzip -n -9 "$share"/man/*.1
"$programs/nsctl" completions bash > "$share/nsctl.bash"
"$programs/nsctl" completions zsh > "$share/_nsctl"
"$programs/nsctl" completions fish > "$share/nsctl.fish"

if [ $with_deb = yes ]; then
    cargo deb --version > /dev/null 2>&1 ||
        { echo "dist: there is no cargo-deb; run: scripts/setup.sh dist, or leave out the package: --no-deb" >&2; exit 1; }
    # node/Cargo.toml lists the contents. The programs keep their symbols, which make a report of a crash readable.
    rm -rf "$programs/share"
    cp -r "$share" "$programs/share"
    cargo deb --quiet --locked --no-build --no-strip --package hearth-node --output "$output/"
fi

mkdir "$scratch/$name/bin"
cp "$programs/hearthd" "$programs/nsctl" "$scratch/$name/bin"
cp -r deploy/systemd deploy/etc LICENSE-APACHE LICENSE-MIT CHANGELOG.md README.md "$scratch/$name"
chmod -R u=rwX,go=rX "$scratch/$name"
tar --create --directory "$scratch" --sort=name --format=ustar --owner=0 --group=0 --numeric-owner \
    --mtime="@$SOURCE_DATE_EPOCH" "$name" | gzip -n -9 > "$output/$name.tar.gz"

python3 scripts/release/sbom.py > "$output/hearth-$version.cdx.json"

cd "$output"
rm -f SHA256SUMS
find . -maxdepth 1 -type f -name "hearth[-_]${version}*" -printf '%P\n' | sort | xargs sha256sum > "$scratch/sums"
mv "$scratch/sums" SHA256SUMS
cat SHA256SUMS
