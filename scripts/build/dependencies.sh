#!/usr/bin/env bash
# Keeps the compiled dependencies in the user's cache for the next clean clone. Hearth's own crates are not kept.
#
# usage: scripts/build/dependencies.sh save|restore
set -euo pipefail
cd "$(dirname "$0")/../.."

cache=${XDG_CACHE_HOME:-$HOME/.cache}/hearth/dependencies
archive=$cache/$(cat Cargo.lock Cargo.toml .cargo/tests.toml | cksum | cut -d ' ' -f 1).tar
case ${1:-} in
    restore) [ -e target ] || [ ! -f "$archive" ] || tar --extract --file "$archive" ;;
    save)
        if [ -d target/release/deps ]; then
            shopt -s nullglob
            rm -rf "$cache"
            mkdir -p "$cache"
            tar --create --format=posix --file "$cache/partial" --exclude='*hearth[-_]*' \
                target/CACHEDIR.* target/{release,*-linux-gnu/release,loadgen/*}/{.fingerprint,build,deps/lib*,deps/*.d}
            mv "$cache/partial" "$archive"
        fi
        ;;
    *)
        echo "usage: scripts/build/dependencies.sh save|restore" >&2
        exit 2
        ;;
esac
