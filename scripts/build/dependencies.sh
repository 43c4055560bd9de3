#!/usr/bin/env bash
# Keeps the compiled dependencies in the user's cache for the next clean clone, or copies them into another build
# directory. Hearth's own crates are left out. The archive has no key, because cargo knows what is stale.
#
# usage: scripts/build/dependencies.sh save|restore|copy DIRECTORY
set -euo pipefail
cd "$(dirname "$0")/../.."
shopt -s nullglob

cache=${XDG_CACHE_HOME:-$HOME/.cache}/hearth/dependencies
archive=$cache/compiled.tar
build=$(scripts/build/target_dir.sh build)

pack() (
    cd "$build"
    tar --create --format=posix --exclude='*hearth[-_]*' CACHEDIR.* {release,loadgen/*}/build/*
)

case ${1:-} in
    restore)
        [[ ! -e $build && -f $archive ]] || exit 0
        # Cargo never removes stale files, so an archive that has grown beyond 6 GiB starts anew.
        [ "$(stat --format=%s "$archive")" -lt $((6 << 30)) ] || exit 0
        mkdir -p "$build"
        tar --extract --file "$archive" --directory "$build" || rm -rf "$build"
        ;;
    save)
        [ -d "$build/release/build" ] || exit 0
        mkdir -p "$cache"
        pack > "$cache/partial"
        rm -f "$cache"/*.tar
        mv "$cache/partial" "$archive"
        ;;
    copy) [ ! -d "$build/release/build" ] || pack | tar --extract --directory "${2:?a directory}" --exclude=loadgen ;;
    *)
        sed -n 's/^# usage/usage/p' scripts/build/dependencies.sh >&2
        exit 2
        ;;
esac
