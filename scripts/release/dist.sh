#!/usr/bin/env bash
# Packs the programs in HEARTH_BIN_DIR for others: a Debian package, an archive, a list of all components (an SBOM in
# CycloneDX's format), and the checksums of all files of this version in the directory. For Windows, the archive is a zip file,
# and there is no package.
#
# usage: scripts/release/dist.sh [--no-deb] OUTPUT_DIRECTORY [x86_64|aarch64|windows]
#
# The same programs and the same commit give the same bytes: all times are that of source_date.sh.
# --no-deb leaves out the Debian package, which needs cargo-deb (scripts/setup.sh dist installs it) and the
# programs of scripts/release/portable.sh in their place.
set -euo pipefail

with_deb=yes
if [ "${1:-}" = --no-deb ]; then
    with_deb=no
    shift
fi
[ $# = 1 ] || [ $# = 2 ] || { sed -n 's/^# usage/usage/p' "$0" >&2; exit 2; }
arch=${2:-$(uname -m)}
mkdir -p "$1"
output=$(cd "$1" && pwd)
cd "$(dirname "$0")/../.."
programs=${HEARTH_BIN_DIR:?names the programs to pack; make dist builds them}
SOURCE_DATE_EPOCH=$(scripts/release/source_date.sh)
export SOURCE_DATE_EPOCH LC_ALL=C
# Packages are for everybody to read, whatever the umask of who makes them.
umask 022
version=$(sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"$/\1/p' Cargo.toml)
name=hearth-$version-$arch-linux
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

write_checksums() {
    cd "$output"
    rm -f SHA256SUMS
    find . -maxdepth 1 -type f \( -name "hearth[-_]${version}*" -o -name "hearth_ns-${version}*" \) -printf '%P\n' | sort | xargs sha256sum > "$scratch/sums"
    mv "$scratch/sums" SHA256SUMS
    cat SHA256SUMS
}

if [ "$arch" = windows ]; then
    name=hearth-$version-x86_64-windows
    install -D -m 644 -t "$scratch/$name" "$programs"/{hearthd,nsctl}.exe LICENSE-APACHE LICENSE-MIT CHANGELOG.md README.md
    find "$scratch/$name" -exec touch --date="@$SOURCE_DATE_EPOCH" {} +
    TZ=UTC python3 -m zipfile --create "$output/$name.zip" "$scratch/$name"
    python3 scripts/release/sbom.py x86_64-pc-windows-gnu > "$output/$name.cdx.json"
    write_checksums
    exit
fi

for program in hearthd nsctl; do
    [ -x "$programs/$program" ] || { echo "dist: there is no $programs/$program; run: make dist" >&2; exit 1; }
done

# Manual pages and completions, as the programs themselves write them.
share=$scratch/$name/share
mkdir -p "$share/man"
run() { scripts/release/emulate.sh "$arch" "$programs/$1" "${@:2}"; }
run hearthd man "$share/man"
run nsctl man "$share/man" > /dev/null
gzip -n -9 "$share"/man/*.1
run nsctl completions bash > "$share/nsctl.bash"
run nsctl completions zsh > "$share/_nsctl"
run nsctl completions fish > "$share/nsctl.fish"

if [ $with_deb = yes ]; then
    PATH=${XDG_CACHE_HOME:-$HOME/.cache}/hearth/tools/bin:$PATH
    cargo-deb --version > /dev/null 2>&1 ||
        { echo "dist: there is no cargo-deb; run: scripts/setup.sh dist, or leave out the package: --no-deb" >&2; exit 1; }
    # node/Cargo.toml lists the contents. The programs keep their symbols, which make a report of a crash readable.
    rm -rf "$programs/share"
    cp -r "$share" "$programs/share"
    cargo-deb --quiet --locked --no-build --no-strip --package hearth-node --target "$arch-unknown-linux-gnu" --output "$output/"
fi

mkdir "$scratch/$name/bin"
cp "$programs/hearthd" "$programs/nsctl" "$scratch/$name/bin"
cp -r deploy/systemd deploy/etc LICENSE-APACHE LICENSE-MIT CHANGELOG.md README.md "$scratch/$name"
chmod -R u=rwX,go=rX "$scratch/$name"
tar --create --directory "$scratch" --sort=name --format=ustar --owner=0 --group=0 --numeric-owner \
    --mtime="@$SOURCE_DATE_EPOCH" "$name" | gzip -n -9 > "$output/$name.tar.gz"

python3 scripts/release/sbom.py > "$output/hearth-$version.cdx.json"

write_checksums
