#!/usr/bin/env bash
# Installs the wheel for Windows under Wine, and runs the tests of python/tests/windows.txt against it.
# It needs `scripts/setup.sh platforms`, and installs a Python for Windows into the cache on its first run.
#
# usage: scripts/platforms/wine.sh WHEEL [ARGUMENT...]    further arguments of pytest, such as -k links
set -euo pipefail
[ -f "${1:-}" ] || { sed -n 's/^# usage/usage/p' "$0" >&2; exit 2; }
wheel=$(realpath "$1")
shift
cd "$(dirname "$0")/../.."
cache=${XDG_CACHE_HOME:-$HOME/.cache}/hearth/wine
[ "${WINEPREFIX:-}" = "$cache/prefix" ] || exec scripts/platforms/in_wine.sh scripts/platforms/wine.sh "$wheel" "$@"

# From 3.12 on, the module `platform` calls a function that Wine 8 lacks.
python_version=3.11
# pip chooses dependencies for the system on which it runs, and so misses those that only Windows needs.
windows_only=(cffi==2.1.1 colorama==0.4.6 pip==26.3.1)
seconds_max=3600

# Wine's drive Z is the root directory.
for_wine() { echo "Z:${1//\//\\}"; }

wanted="$python_version ${windows_only[*]} $(cat scripts/requirements/{test,compare}.txt | sha256sum)"
if [ "$(cat "$cache/python/installed" 2> /dev/null)" != "$wanted" ]; then
    echo "installing Python $python_version for Windows into $cache"
    rm -rf "$cache/python"
    scripts/build/conda.sh "$cache/python" --quiet --platform win-64 "python=$python_version"
    timeout --foreground 600 "$(scripts/test/find.sh python)" -m pip install --quiet --disable-pip-version-check --no-compile \
        --platform win_amd64 --python-version "$python_version" --only-binary :all: --upgrade \
        --target "$cache/python/Lib/site-packages" -r scripts/requirements/test.txt "${windows_only[@]}"
    echo "$wanted" > "$cache/python/installed"
fi

# eventlet's own resolver reads keys that Wine's registry lacks.
export EVENTLET_NO_GREENDNS=yes
WINEPATH="$(for_wine "$cache/python");$(for_wine "$cache/python/Scripts")"
PYTHONPYCACHEPREFIX=$(for_wine "$cache/bytecode")
export WINEPATH PYTHONPYCACHEPREFIX
unset PYTHONDONTWRITEBYTECODE PYTHONPATH HEARTH_BIN_DIR

# Python under Wine refuses some files as its standard streams, but no pipe.
python() { : | timeout --foreground "$seconds_max" wine "$cache/python/python.exe" "$@" 2>&1 | cat; }

wine --version
python -m pip install --quiet --no-index --force-reinstall "$(for_wine "$wheel")"
python -m pytest @python/tests/windows.txt "$@"
