#!/usr/bin/env bash
# Runs a command of Linux in whose environment `wine` is a Windows 10. The processes of that Windows end with the command.
#
# usage: scripts/platforms/in_wine.sh COMMAND...
set -euo pipefail

# Debian's Wine cannot start a process whose randomly placed heap covers an address that Windows needs. A container may
# forbid turning that randomness off.
if [ "$(cat /proc/self/personality)" = 00000000 ] && setarch --addr-no-randomize true 2> /dev/null; then
    exec setarch --addr-no-randomize "$0" "$@"
fi

cache=${XDG_CACHE_HOME:-$HOME/.cache}/hearth/wine
mkdir -p "$cache"
# The end of a run ends all processes of the prefix, so runs take turns.
exec 9> "$cache/lock"
flock 9

# Without these two libraries, Wine does not offer to download Mono and Gecko. The third would add to the user's menus.
export WINEPREFIX=$cache/prefix WINEDEBUG=-all WINEDLLOVERRIDES="mscoree,mshtml,winemenubuilder.exe="
# Wine takes the encoding of file names from the locale.
export LC_ALL=C.UTF-8
unset DISPLAY WAYLAND_DISPLAY
scratch=$(mktemp -d)
trap 'wineserver --kill || true; wineserver --wait; rm -rf "$scratch"' EXIT
mkdir -p "$WINEPREFIX"
# Wine's services start here and stay, so that they hold no pipe of the command. Python supports nothing older than Windows 10.
{ wineserver --persistent && timeout --foreground 600 wine winecfg -v win10; } < /dev/null > "$scratch/log" 2>&1 9>&- || {
    echo "Wine does not start: $(cat "$scratch/log")" >&2
    exit 1
}

# Rust takes random numbers from this library of Windows 10, which Wine 8 lacks.
library=$WINEPREFIX/drive_c/windows/system32/bcryptprimitives.dll
if [ ! -e "$library" ]; then
    printf 'EXPORTS\nProcessPrng = advapi32.SystemFunction036\n' > "$scratch/exports.def"
    x86_64-w64-mingw32-as -o "$scratch/empty.o" < /dev/null
    x86_64-w64-mingw32-ld -shared -e 0 "$scratch/empty.o" "$scratch/exports.def" -o "$library"
fi
"$@" 9>&-
