#!/usr/bin/env bash
# Unpacks Debian's Rust compiler with the standard library of another processor, for machines on which `rustup target
# add` does not work. Installs nothing, and needs no root. The compiler is DIRECTORY/usr/bin/rustc.
#
# usage: scripts/release/debian_rust.sh amd64|arm64 DIRECTORY
set -euo pipefail

foreign=$1
directory=$2
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
cd "$scratch"
mkdir -p lists/partial
apt=(-o "Dir::State::Lists=$scratch/lists" -o "Dir::Cache=$scratch" -o APT::Sandbox::User=root
    -o "APT::Architectures::=$(dpkg --print-architecture)" -o "APT::Architectures::=$foreign")
apt-get "${apt[@]}" -qq update

# rustc-web is the recent compiler of a stable Debian. Its libraries have versions in their names.
libraries() { apt-cache "${apt[@]}" depends "$1" | grep -oE 'Depends: lib(std-rust-web-[0-9]|llvm|LLVM)[^ ]*' | cut -d ' ' -f 2; }
standard=$(libraries libstd-rust-web-dev)
mapfile -t llvm < <(libraries "$standard")
apt-get "${apt[@]}" -qq download rustc-web libstd-rust-web-dev "libstd-rust-web-dev:$foreign" "$standard" "${llvm[@]}"
for package in *.deb; do
    dpkg-deb --extract "$package" root
done

# The compiler finds its libraries through this wrapper.
mv root/usr/bin/rustc root/usr/bin/rustc.real
cat > root/usr/bin/rustc << 'END'
#!/bin/sh
usr=$(dirname "$0")/..
LD_LIBRARY_PATH=$usr/lib/$(uname -m)-linux-gnu:$usr/lib exec "$usr/bin/rustc.real" --sysroot "$usr" "$@"
END
chmod +x root/usr/bin/rustc
root/usr/bin/rustc --version
rm -rf "$directory"
mkdir -p "$(dirname "$directory")"
mv root "$directory"
