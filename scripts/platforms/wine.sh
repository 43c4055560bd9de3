#!/usr/bin/env bash
# Runs the tests of the Python client and the proxy with Python for Windows under Wine, against Linux's hearthd.
# It needs `scripts/setup.sh platforms`, and installs that Python and its packages into the cache on its first run.
#
# usage: scripts/platforms/wine.sh [ARGUMENT...]    arguments of pytest, in place of the usual files
set -euo pipefail
cd "$(dirname "$0")/../.."

# From 3.12 on, the module `platform` calls a function that Wine 8 lacks.
python_version=3.11
# pip chooses dependencies for the system on which it runs, and so misses those that only Windows needs.
windows_only=(cffi==2.1.1 colorama==0.4.6)
tests=(python/tests/test_{changes,connect,handles,leases,members,proxy,registries,serve,serve_beside_pyro,without_programs}.py)
seconds_max=3600

fail() {
    echo "$*" >&2
    exit 1
}

# Makes the path absolute, as Wine sees it.
for_wine() {
    local path
    path=$(realpath -s "$1")
    echo "Z:${path//\//\\}"
}

[ "$(uname -sm)" = "Linux x86_64" ] || fail "the tests under Wine need Linux on x86_64"
scripts/test/find.sh tool platforms wine wineserver > /dev/null
linux_python=$(scripts/test/find.sh python)
programs=$(scripts/test/find.sh programs test)

cache=${XDG_CACHE_HOME:-$HOME/.cache}/hearth/wine
mkdir -p "$cache"
# The end of a run ends all processes of the prefix, so runs take turns.
exec 9> "$cache/lock"
flock 9

wanted="$python_version ${windows_only[*]} $(cat scripts/requirements/{test,compare}.txt | sha256sum)"
if [ "$(cat "$cache/python/installed" 2> /dev/null)" != "$wanted" ]; then
    echo "installing Python $python_version for Windows into $cache"
    rm -rf "$cache/python"
    scripts/build/conda.sh "$cache/python" --quiet --platform win-64 "python=$python_version" ||
        fail "cannot install Python for Windows from conda-forge"
    timeout --foreground 600 "$linux_python" -m pip install --quiet --disable-pip-version-check --no-compile \
        --platform win_amd64 --python-version "$python_version" --only-binary :all: \
        --target "$cache/python/Lib/site-packages" -r scripts/requirements/test.txt "${windows_only[@]}"
    echo "$wanted" > "$cache/python/installed"
fi

# Without these two libraries, Wine does not offer to download Mono and Gecko. The third would add to the user's menus.
export WINEPREFIX=$cache/prefix WINEDEBUG=-all WINEDLLOVERRIDES="mscoree,mshtml,winemenubuilder.exe="
# eventlet's own resolver reads keys that Wine's registry lacks.
export EVENTLET_NO_GREENDNS=yes
unset DISPLAY WAYLAND_DISPLAY
scratch=$(mktemp -d)
trap 'wineserver --kill || true; wineserver --wait; rm -rf "$scratch"' EXIT
# Python supports nothing older than Windows 10. The first command also makes the prefix.
timeout --foreground 600 wine winecfg -v win10 > "$scratch/log" 2>&1 9>&- || fail "Wine does not start: $(cat "$scratch/log")"

HEARTH_BIN_DIR=$(for_wine "$programs")
TEST_LINUX_PYTHON=$(for_wine "$linux_python")
TEST_TMPDIR=$(for_wine "$scratch")
PYTHONPYCACHEPREFIX=$(for_wine "$cache/bytecode")
export HEARTH_BIN_DIR TEST_LINUX_PYTHON TEST_TMPDIR PYTHONPYCACHEPREFIX
unset PYTHONDONTWRITEBYTECODE
[ $# = 0 ] || tests=("$@")
wine --version
# Python under Wine refuses some files as its standard streams, but no pipe.
: | timeout --foreground "$seconds_max" wine "$cache/python/python.exe" \
    -m pytest -p wine -p no:cacheprovider -m "" --numprocesses 2 "${tests[@]}" 2>&1 9>&- | cat
