#!/usr/bin/env bash
# Lints and links hearthd and nsctl for macOS on arm64, on Linux and without Apple's SDK. Nothing here can run them.
# Needs `scripts/setup.sh platforms`.
#
# RocksDB is compiled by its crate, as on a Mac, but without optimisation. zig knows the symbols of Apple's C and C++
# libraries. Of the frameworks, the linker gets only the names that their Rust bindings declare, so that any other
# undefined symbol fails the link. rustc's warning that it finds no `xcrun` is expected.
#
# usage: scripts/platforms/macos.sh
set -euo pipefail
cd "$(dirname "$0")/../.."

target=aarch64-apple-darwin
cache=${XDG_CACHE_HOME:-$HOME/.cache}/hearth
PATH=${HEARTH_VENV:-$cache/venv}/bin:$PATH
PATH=$(python -c 'import pathlib, ziglang; print(pathlib.Path(ziglang.__file__).parent)'):$PATH
folder=$(scripts/build/target_dir.sh)/macos

metadata=$(cargo metadata --locked --format-version 1 --filter-platform $target)
framework() { # its name, the crate with its bindings
    local sources symbols
    sources=$(grep -oE "\"[^\"]*/$2-[0-9][^/\"]*/src/lib.rs\"" <<< "$metadata" | tr -d '"')
    symbols=$(sed -nE 's/^ +pub (fn|static) (k?(CF|Sec|SSL|CMS|Authorization)\w+).*/_\2/p' "${sources%/*}"/*.rs | sort -u | paste -sd ,)
    mkdir -p "$folder/frameworks/$1.framework"
    cat > "$folder/frameworks/$1.framework/$1.tbd" << END
--- !tapi-tbd
tbd-version: 4
targets: [ arm64-macos ]
install-name: '/System/Library/Frameworks/$1.framework/Versions/A/$1'
exports:
  - targets: [ arm64-macos ]
    symbols: [ ${symbols//,/, } ]
...
END
}
framework CoreFoundation core-foundation-sys
framework Security security-framework-sys

export CARGO_ENCODED_RUSTFLAGS=-Lframework=$folder/frameworks
export AWS_LC_SYS_CFLAGS="-g0 -include $PWD/scripts/platforms/no_unwind.h"
# Not the library for Linux that .cargo names.
export ROCKSDB_COMPILE=1
# The whole workspace, as plain `cargo build` takes it.
options=(--locked --target "$target" --target-dir "$folder"
    --config profile.dev.package.librocksdb-sys.opt-level=0 --config profile.dev.incremental=false)
cargo-zigbuild clippy "${options[@]}" -- -D warnings
cargo-zigbuild zigbuild "${options[@]}"

for program in hearthd nsctl; do
    file=$folder/$target/debug/$program
    # The magic number of Mach-O, and the number of arm64.
    if [ "$(od -A n -N 8 -t x1 "$file" | tr -d ' ')" != cffaedfe0c000001 ]; then
        echo "macos: $file is no program for macOS on arm64" >&2
        exit 1
    fi
    echo "$file links, and needs:"
    tr '\0' '\n' < <(head -c 8192 "$file") | grep -aoE '/(usr/lib|System)/[[:graph:]]+' | sed 's/^/  /'
done
