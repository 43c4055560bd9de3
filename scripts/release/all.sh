#!/usr/bin/env bash
# Builds the files of a release for one processor or for Windows, and tries them. Needs `scripts/setup.sh dist ARCH`.
#
# usage: scripts/release/all.sh wheel|dist x86_64|aarch64|windows
#
# `wheel` puts the wheel into target/wheels, and beside it the one without programs. `dist` puts both into target/dist,
# with the sdist and what dist.sh makes.
set -euo pipefail
cd "$(dirname "$0")/../.."

what=$1
arch=$2
python=${HEARTH_VENV:-${XDG_CACHE_HOME:-$HOME/.cache}/hearth/venv}/bin/python
try=("$python" scripts/release/try_files.py "$arch")
if [ "$arch" = windows ]; then
    HEARTH_BIN_DIR=$(scripts/release/windows.sh)
    try=(scripts/platforms/in_wine.sh "${try[@]}")
else
    HEARTH_BIN_DIR=$(scripts/release/portable.sh "$arch")
fi
SOURCE_DATE_EPOCH=$(scripts/release/source_date.sh)
export HEARTH_BIN_DIR SOURCE_DATE_EPOCH
output=$(scripts/build/target_dir.sh)/$([ "$what" = wheel ] && echo wheels || echo dist)

wheel=$(scripts/release/wheel.sh "$python" "$output")
any_wheel=$(scripts/release/wheel.sh --no-programs "$python" "$output")
if [ "$what" = wheel ]; then
    "${try[@]}" "$wheel" "$any_wheel"
    exit
fi
"$python" -m hatchling build --target sdist --directory "$output" > /dev/null 2>&1
scripts/release/dist.sh "$output" "$arch"
version=$("$python" -m hatchling version)
[ "$arch" != windows ] || exec "${try[@]}" "$wheel" "$any_wheel" "$output/hearth-$version-x86_64-windows.zip"
[ "$arch" = aarch64 ] && debian_arch=arm64 || debian_arch=amd64
"${try[@]}" "$wheel" "$any_wheel" "$output/hearth-$version-$arch-linux.tar.gz" "$output/hearth_$version"-*"_$debian_arch.deb"
