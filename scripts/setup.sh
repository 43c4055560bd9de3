#!/usr/bin/env bash
# Installs what one target of the Makefile needs on Debian or Ubuntu, unless it is already installed.
# Expects only a Rust toolchain (rustup). On macOS it only checks for `build`, with bash 3.2 and BSD's tools.
#
# Where it cannot install the system's packages, one line names them and it goes on, because the machine may have the
# programs from elsewhere. If something else is missing, one line names the way to install it, and the exit code is 1.
#
# usage: scripts/setup.sh build|test|repeat|ci|full|lint|docs|wheel|dist|compare|deploy|platforms [x86_64|aarch64|windows] [--no-sudo]
#
# `repeat` is for `make test-repeat` and `test-search`, and likewise `ci`, `full`, `deploy` and `platforms`. The processor, or
# `windows`, is what `wheel` and `dist` build for.
set -euo pipefail
cd "$(dirname "$0")/.."

what=build
arch=$(uname -m)
may_sudo=yes
for word in "$@"; do
    case $word in
        build | test | repeat | ci | full | lint | docs | wheel | dist | compare | deploy | platforms) what=$word ;;
        x86_64 | aarch64 | windows | "$(uname -m)") arch=$word ;;
        --no-sudo) may_sudo=no ;;
        *)
            echo "setup: '$word' is unknown; $(sed -n 's/^# usage/usage/p' scripts/setup.sh)" >&2
            exit 2
            ;;
    esac
done
# Succeeds if the set-up is for one of these targets.
is_for() { [[ " $* " = *" $what "* ]]; }
is_root() { [ "$(id -u)" = 0 ]; }
has_apt() { command -v apt-get > /dev/null; }

system=$(uname)
case $system:$what in
    Linux:* | Darwin:build | *:docs) ;;
    Darwin:*)
        echo "setup: this target needs Linux; on macOS, make has run, cluster, build, install and docs" >&2
        exit 1
        ;;
    *)
        echo "setup: this needs Linux or macOS, and this is $system; on Windows, install the wheel or use WSL 2 (docs/reference/platforms.md)" >&2
        exit 1
        ;;
esac
if is_for deploy && [ "$(id -u) $(uname -m)" != "0 x86_64" ]; then
    echo "setup: make test-deploy needs root on x86-64, to make a Debian's disk and network namespaces" >&2
    exit 1
fi
! is_for platforms || arch=windows
if [ "$arch" = windows ] && [ "$(uname -m)" != x86_64 ]; then
    echo "setup: make test-platforms and ARCH=windows need x86-64, to run programs for Windows" >&2
    exit 1
fi
cache=${XDG_CACHE_HOME:-$HOME/.cache}/hearth
venv=${HEARTH_VENV:-$cache/venv}
# Debian has nft and mkfs here, which is not in the PATH of ordinary users.
PATH=$cache/tools/bin:$PATH:/usr/sbin:/sbin
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

# The system's packages, by their names in Debian.
packages=()
is_for build || packages+=(python3 python3-venv)
is_for docs || packages+=(g++ make libclang-dev)
! is_for compare lint full || packages+=(protobuf-compiler libprotobuf-dev)
! is_for lint ci full deploy || packages+=(git)
! is_for lint ci full || packages+=(shellcheck)
# Without python3-gdbm, `pyro4-ns -s dbm:FILE` writes ndbm files on Debian, which only Python reads.
! is_for test repeat ci full || packages+=(python3-gdbm iproute2 nftables curl openssl)
# util-linux-extra has pivot_root after Debian 13.
! is_for ci full || packages+=(procps patch ansible-core openssh-client sudo systemd dbus util-linux-extra)
# ZooKeeper's jars alone, without a service.
! is_for compare || packages+=(default-jre-headless libzookeeper-java iproute2 strace)
! is_for deploy || packages+=(mmdebstrap debian-archive-keyring xz-utils e2fsprogs iproute2 openssl)
# The tests that use these two skip themselves without root. keepalived's service does not start without a configuration file.
if is_for test repeat ci full compare && is_root; then
    packages+=(e2fsprogs)
    is_for compare || packages+=(keepalived)
fi
if [ "$arch" = windows ]; then
    packages+=(wine wine64 binutils-mingw-w64-x86-64)
elif is_for wheel dist && [ "$arch" != "$(uname -m)" ]; then
    [ "$arch" = aarch64 ] && debian_arch=arm64 || debian_arch=amd64
    packages+=(qemu-user "libc6-$debian_arch-cross" "binutils-${arch/_/-}-linux-gnu")
fi

# The Python packages of each step, and a file that says which of them are installed.
case $what in
    repeat) requirements=scripts/requirements/test.txt ;;
    ci) requirements=scripts/requirements/full.txt ;;
    wheel | deploy) requirements=scripts/requirements/dist.txt ;;
    *) requirements=scripts/requirements/$what.txt ;;
esac
stamp=$venv/installed-$(basename "$requirements" .txt)-$(cat scripts/requirements/*.txt | cksum | cut -d ' ' -f 1)
has_packages() { [ -e "$stamp" ] && "$venv/bin/python" -c 'import pip'; }

# A browser for the tests of the web page, from PATH or as CHROMIUM names it.
has_browser() { "$venv/bin/python" -B tests/scenarios/page/browser.py; }

is_recent_etcd() { "$1" --version | grep -E '^etcd Version: (3\.([5-9]|[1-9][0-9])|[4-9])\.'; }

can_be_root() {
    is_root || { [ $may_sudo = yes ] && command -v sudo > /dev/null && { sudo -n true 2> /dev/null || [ -t 0 ]; }; }
}

as_root() {
    if is_root; then "$@"; else sudo "$@"; fi
}

apt_install() {
    echo "setup: installing $*"
    # A source that cannot be reached does not matter if the others have all packages.
    as_root env DEBIAN_FRONTEND=noninteractive apt-get update -qq > "$scratch/apt.log" 2>&1 || true
    as_root env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "$@" \
        > /dev/null 2>> "$scratch/apt.log"
}

# Prints the command with which an operator installs packages.
apt_command() {
    local command="apt-get update && apt-get install -y $*"
    if is_root; then
        echo "$command"
    elif command -v sudo > /dev/null; then
        echo "${command//apt-get/sudo apt-get}"
    else
        echo "su -c '$command'"
    fi
}

rust_version=$(sed -n 's/^rust-version = "\(.*\)"$/\1/p' Cargo.toml)
has_rust() {
    local found
    found=$(cargo --version | cut -d' ' -f2) && rustc --version &&
        [ "$(printf '%s\n' "$rust_version" "$found" | sort -t . -k 1,1n -k 2,2n -k 3,3n | head -n 1)" = "$rust_version" ]
}

if ! is_for docs && ! has_rust > /dev/null 2>&1; then
    if command -v rustup > /dev/null; then
        cure="rustup default stable && rustup update stable"
    elif [ -x "${CARGO_HOME:-$HOME/.cargo}/bin/cargo" ]; then
        cure=". '${CARGO_HOME:-$HOME/.cargo}/env'"
    else
        cure="curl --proto '=https' --tlsv1.2 -sSf https://sh.rustup.rs | sh"
    fi
    echo "setup: missing: a Rust toolchain, $rust_version or newer; run: $cure" >&2
    exit 1
fi

if [ "$system" = Darwin ]; then
    # They contain libclang and make. Without them, `c++` is a program that opens a window.
    if ! is_for docs && ! xcode-select --print-path > /dev/null 2>&1; then
        echo "setup: missing: Xcode's command line tools; run: xcode-select --install" >&2
        exit 1
    fi
elif ! has_apt; then
    [ -d target ] || echo "setup: this needs what Debian calls ${packages[*]}; docs/install.md names other distributions' packages for the build" >&2
else
    missing=()
    for package in "${packages[@]}"; do
        [[ $(dpkg-query --show --showformat '${db:Status-Abbrev}' "$package" 2> /dev/null) = *[ih]i* ]] || missing+=("$package")
    done
    if [ ${#missing[@]} -gt 0 ] && ! { can_be_root && apt_install "${missing[@]}"; }; then
        why_not=$(grep -s -m 1 '^E:' "$scratch/apt.log") || why_not="no root and no sudo"
        echo "setup: going on without ${missing[*]} ($why_not); if the next step fails, run: $(apt_command "${missing[@]}")" >&2
    fi
fi

cannot() { # what cannot be installed, its log, the command to run
    echo "setup: cannot install $1 ($(grep -v '^$' "$2" | tail -n 1)); run: $3" >&2
    exit 1
}

# Adds Rust's standard library for another system. No other source than rustup has one for a recent compiler.
rust_target() { # its name in Rust
    [ ! -d "$(rustc --print target-libdir --target "$1")" ] || return 0
    echo "setup: fetching Rust's standard library for $1"
    rustup target add "$1" > "$scratch/rust.log" 2>&1 || cannot "Rust for $1" "$scratch/rust.log" "rustup target add $1"
}

if [ "$arch" = windows ]; then
    rust_target x86_64-pc-windows-gnu
elif is_for wheel dist; then
    rust_target "$arch-unknown-linux-gnu"
fi
! is_for platforms || rust_target aarch64-apple-darwin

has_version() { "$1" --version 2> /dev/null | grep -wE "v?$2" > /dev/null; } # a program, its version

from_conda() { # a program, its version
    scripts/build/conda.sh "$cache/tools/$1-$2" "$1=$2" > /dev/null 2>&1 && mkdir -p "$cache/tools/bin" &&
        ln -sf "../$1-$2/bin/$1" "$cache/tools/bin/"
}

node_version=$(sed -n 's/.*"node": ">=\([0-9]*\)".*/\1/p' scripts/test/package.json)
has_node() { [ "$(node --print 'parseInt(process.versions.node)')" -ge "$node_version" ] && npm --version; } > /dev/null 2>&1

fetch_node() {
    echo "setup: fetching Node.js $node_version"
    scripts/build/conda.sh "$cache/tools/nodejs-$node_version" "nodejs=$node_version" > /dev/null 2>&1 &&
        mkdir -p "$cache/tools/bin" && ln -sf "../nodejs-$node_version/bin/"{node,npm} "$cache/tools/bin/" && hash -r && has_node
}

# Fetches a subcommand of cargo, or else builds it. These settings halve the compile time, and hardly slow the program.
cargo_tool() { # a program, its version
    ! has_version "$1" "$2" || return 0
    echo "setup: installing $1 $2 into $cache/tools"
    from_conda "$1" "$2" || CARGO_PROFILE_RELEASE_LTO=off CARGO_PROFILE_RELEASE_CODEGEN_UNITS=16 CARGO_PROFILE_RELEASE_OPT_LEVEL=1 \
        cargo install --quiet --locked --force --root "$cache/tools" "$1@$2" > "$scratch/cargo.log" 2>&1 ||
        cannot "$1" "$scratch/cargo.log" "cargo install --locked $1@$2"
}

# Unpacks a package into $scratch/PACKAGE. Installing it would start a service.
unpack() (
    cd "$scratch"
    apt-get download -qq "$1" ||
        { can_be_root && as_root apt-get update -qq && apt-get download -qq "$1"; } || exit
    dpkg-deb --extract "$1"_*.deb "$1"
)

# Since Debian 13 it has a package of its own.
fetch_promtool() {
    local package
    for package in promtool prometheus; do
        unpack $package && install -D "$scratch/$package/usr/bin/promtool" "$cache/tools/bin/promtool" && return
    done
}

# The tests' hosts lay this tree over their /usr.
fetch_sshd() {
    local libraries
    unpack openssh-server || return
    mapfile -t libraries < <(dpkg-deb --field "$scratch"/openssh-server_*.deb Depends | grep -oP '(^|, )\Klib[^ ,]+')
    apt_install "${libraries[@]}" && rm -rf "$cache/tools/sshd" && mkdir -p "$cache/tools/sshd" &&
        cp -a "$scratch/openssh-server/usr" "$cache/tools/sshd/"
}

has_sshd() { [ -x "$cache/tools/sshd/usr/sbin/sshd" ] && ! ldd "$cache/tools/sshd/usr/sbin/sshd" | grep -q 'not found'; }

fetch_etcd() {
    unpack etcd-server && is_recent_etcd "$scratch/etcd-server/usr/bin/etcd" &&
        install -D "$scratch/etcd-server/usr/bin/etcd" "$cache/etcd/etcd"
}

if [ "$what" != build ] && ! has_packages > /dev/null 2>&1; then
    echo "setup: installing $requirements into $venv"
    mkdir -p "$(dirname "$venv")"
    "$venv/bin/python" -m pip --version > /dev/null 2>&1 || python3 -m venv --clear "$venv"
    "$venv/bin/python" -m pip install --quiet -r "$requirements" > "$scratch/pip.log" 2>&1 ||
        cannot "Python packages" "$scratch/pip.log" "'$venv/bin/python' -m pip install -r $requirements"
    touch "$stamp"
fi
oldest=scripts/requirements/oldest-pyro.txt
if is_for ci full && ! cmp -s $oldest "$cache/oldest-pyro/installed.txt"; then
    echo "setup: installing $oldest into $cache/oldest-pyro"
    rm -rf "$cache/oldest-pyro"
    "$venv/bin/python" -m pip install --quiet --no-deps --target "$cache/oldest-pyro" -r $oldest > "$scratch/pip.log" 2>&1 ||
        cannot "the oldest Pyro4 and Pyro5" "$scratch/pip.log" "scripts/setup.sh full"
    cp $oldest "$cache/oldest-pyro/installed.txt"
fi
if [ "$what" = compare ] && ! { is_recent_etcd "$cache/etcd/etcd" || is_recent_etcd etcd || fetch_etcd; } > /dev/null 2>&1; then
    echo "setup: cannot get etcd 3.5 or newer from this system's packages; name one with ARGS=\"--etcd PATH\""
fi
if is_for test repeat ci full && ! cargo nextest show-config version > /dev/null 2>&1; then
    # 0.9.155 cannot be installed: it needs nextest-runner 0.132.0, which the registry lacks.
    cargo_tool cargo-nextest 0.9.154
fi
if is_for dist full deploy && [ "$arch" != windows ]; then
    cargo_tool cargo-deb 3.8.0
fi
if is_for lint ci full; then
    # Debian's Node.js is too old.
    if ! has_node && ! fetch_node; then
        echo "setup: missing: Node.js $node_version or newer with npm, for ESLint; install it from https://nodejs.org" >&2
        exit 1
    fi
    if ! cmp -s scripts/test/package.json "$cache/eslint/installed.json"; then
        echo "setup: installing ESLint into $cache/eslint"
        install -D -m 644 scripts/test/package.json "$cache/eslint/package.json"
        npm install --prefix "$cache/eslint" --no-audit --no-fund > "$scratch/npm.log" 2>&1 ||
            cannot ESLint "$scratch/npm.log" "npm install --prefix '$cache/eslint'"
        cp scripts/test/package.json "$cache/eslint/installed.json"
    fi
fi
# Debian has no actionlint, which checks the workflows.
if is_for lint && ! has_version actionlint 1.7.12; then
    echo "setup: fetching actionlint"
    from_conda actionlint 1.7.12 || GOBIN=$cache/tools/bin go install github.com/rhysd/actionlint/cmd/actionlint@v1.7.12 > /dev/null 2>&1 ||
        echo "setup: cannot fetch actionlint with conda or go, so the check of the workflows is skipped"
fi
! is_for full || cargo_tool cargo-deny 0.22.3
if is_for ci full; then
    # promtool checks the alerts. It is taken out of Debian's package, because installing that starts a Prometheus at port
    # 9090, which is Pyro's.
    if ! promtool --version > /dev/null 2>&1; then
        echo "setup: fetching promtool"
        if ! fetch_promtool > "$scratch/prometheus.log" 2>&1; then
            echo "setup: cannot fetch promtool ($(tail -n 1 "$scratch/prometheus.log")), which the test of the alerts needs on the PATH"
        fi
    fi
    # Installing sshd would open this machine to logins.
    if ! has_sshd && ! fetch_sshd > "$scratch/sshd.log" 2>&1; then
        echo "setup: cannot fetch sshd ($(tail -n 1 "$scratch/sshd.log")), which the tests with systemd need"
    fi
    # Ubuntu has Chromium in another form than packages. Without a browser, only the test of the web page fails.
    if ! has_browser > "$scratch/browser.log" 2>&1; then
        way_out="install Chromium, or name it in CHROMIUM"
        if has_apt; then
            way_out="run: $(apt_command chromium)"
            ! can_be_root || apt_install chromium || true
        fi
        has_browser > "$scratch/browser.log" 2>&1 ||
            echo "setup: no browser for the tests of the web page ($(tail -n 1 "$scratch/browser.log")); $way_out"
    fi
fi
if is_for test repeat ci full; then
    # Prepares RocksDB, and leads plain cargo to it.
    scripts/cargo.sh --version > /dev/null
fi
