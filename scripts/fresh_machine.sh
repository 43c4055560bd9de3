#!/usr/bin/env bash
# Runs the README's two commands on a fresh machine: a minimal Debian that has only what the README asks for, a
# Rust toolchain and make.
#
# usage: [TIMES=1] scripts/fresh_machine.sh [--first] [--prebuilt] [--user] [bookworm|trixie] [PACKAGE...]
#
# debootstrap creates the Debian in a directory (below TMPDIR, or /var/tmp), apt-get adds the PACKAGEs, and a clean
# clone of HEAD is copied in. All caches are empty. The server of `make run` has to answer a Pyro5 program,
# and is stopped. Unless --first ends the run there, `make test` has to pass TIMES times (default 1), and then
# `pip install git+…` has to install working programs; it reuses the compiled dependencies. The Rust toolchain is
# this machine's, mounted read-only. The settings that reach package sources (proxies, certificates, those of pip, cargo
# and apt) are this machine's too. With --prebuilt it also gets this machine's micromamba, and must use conda-forge's RocksDB.
# With --user, an ordinary user with sudo runs the commands, and the tests that need root skip themselves.
#
# Needs root, debootstrap, git and pip. At the end, also after a failure, everything is unmounted and removed. The exit
# code is 0 if all commands did what the README says; the last line reports the result and the times.
set -euo pipefail

# Runs on the fresh machine, as process 1 of its own PID namespace, and first mounts what the machine needs.
inside() { # the directory, this machine's toolchain, yes for the first command only, the packages
    local folder=$1 toolchain=$2 only_first=$3
    shift 3
    mount --bind "$folder" "$folder"
    mount -t proc proc "$folder/proc"
    mount --rbind /sys "$folder/sys"
    mount --rbind /dev "$folder/dev"
    mount -t tmpfs tmpfs "$folder/run"
    mkdir -p "$folder/opt/rust" "$folder/old"
    mount --bind "$toolchain" "$folder/opt/rust"
    mount -o remount,bind,ro "$folder/opt/rust"
    cd "$folder"
    # Not chroot: a process in a chroot may not create user namespaces.
    pivot_root . old
    umount -l /old
    cd "$HOME/hearth"

    say "apt-get install make $*"
    export DEBIAN_FRONTEND=noninteractive
    apt-get update -qq
    apt-get install -y -qq --no-install-recommends make "$@" > /dev/null
    as_user=()
    if [ "$HOME" != /root ]; then
        apt-get install -y -qq --no-install-recommends sudo > /dev/null
        useradd --home-dir "$HOME" --shell /bin/bash user
        chown -R user: "$HOME"
        echo 'user ALL=NOPASSWD: ALL' > /etc/sudoers.d/user
        as_user=(setpriv --reuid user --regid user --init-groups env -u CI USER=user PATH=/opt/rust/bin:/usr/local/bin:/usr/bin:/bin)
    fi

    say "make run"
    SECONDS=0
    : > /root/run.log
    setsid "${as_user[@]}" make run > >(tee /root/run.log) 2>&1 &
    local run=$!
    until grep -q '^URI = ' /root/run.log; do
        kill -0 $run 2> /dev/null || fail "make run ended"
        sleep 1
    done
    # The processor time of make and of the steps that it has waited for, in hundredths of a second.
    local ticks
    ticks=$(awk '{ print $14 + $15 + $16 + $17 }' /proc/$run/stat)
    result="make run answered after $SECONDS s and $((ticks / 100)) s of processor time"
    [ ! -e /usr/local/bin/micromamba ] || grep -q "^RocksDB: using conda-forge" /root/run.log || fail "$result; it compiled RocksDB"
    # The program runs outside, so that `make test` still finds a machine without Python.
    touch /serving
    until [ -e /asked ]; do sleep 0.2; done
    grep -qx PYRO:object@localhost:4001 /asked || fail "$result; a Pyro5 program does not find the name: $(cat /asked)"
    kill -TERM -- -$run
    wait $run || true

    if [ "$only_first" = no ]; then
        for _ in $(seq "$TIMES"); do
            timed "make test" "${as_user[@]}" make test
        done
        timed "pip install" pip_install
    fi
    echo "$result" > /result
}

timed() { # the name of a step, its command
    say "$1"
    SECONDS=0
    "${@:2}" || fail "$result; $1 failed after $SECONDS s"
    result+="; $1 passed after $SECONDS s"
}

pip_install() {
    apt-get install -y -qq --no-install-recommends git python3-venv > /dev/null &&
        "${as_user[@]}" python3 -m venv "$HOME/venv" &&
        CARGO_TARGET_DIR=$PWD/target "${as_user[@]}" "$HOME/venv/bin/pip" install "git+file://$PWD" &&
        "${as_user[@]}" "$HOME/venv/bin/python" -I -c 'import hearth, subprocess
server = hearth.Server(["-p", "0"])
server.start()
subprocess.run([hearth.program("nsctl"), "--endpoints", server.location, "list"], check=True)'
}

say() { printf '\n== fresh machine: %s\n' "$*"; }

fail() {
    echo "$*" > /result
    exit 1
}

if [ "${1:-}" = inside ]; then
    shift
    inside "$@"
    exit
fi

usage="usage: [TIMES=1] scripts/fresh_machine.sh [--first] [--prebuilt] [--user] [bookworm|trixie] [PACKAGE...]"
only_first=no
conda=
home=/root
while :; do
    case ${1:-} in
        --first) only_first=yes ;;
        --prebuilt) conda=micromamba ;;
        --user) home=/home/user ;;
        *) break ;;
    esac
    shift
done
suite=${1:-bookworm}
shift || true
case $suite in
    bookworm | trixie) ;;
    *)
        echo "$usage" >&2
        exit 2
        ;;
esac
[[ ${TIMES:=1} =~ ^[1-9][0-9]*$ ]] || { echo "fresh_machine: invalid TIMES '$TIMES': expected 1 or more" >&2; exit 2; }
[ "$(id -u)" = 0 ] || { echo "fresh_machine: mounting needs root" >&2; exit 2; }
for program in debootstrap git pivot_root python3 rustc unshare $conda; do
    command -v $program > /dev/null || { echo "fresh_machine: there is no $program" >&2; exit 2; }
done

self=$(cd "$(dirname "$0")" && pwd)/fresh_machine.sh
folder=$(mktemp -d -p "${TMPDIR:-/var/tmp}" hearth-fresh.XXXXXX)
# mktemp creates it accessible to root only.
chmod 755 "$folder"
machine=
end() {
    # Its processes and mounts end with it. unshare waits for its first process and reacts to no signal but SIGKILL.
    [ -z "$machine" ] || { kill -KILL "$machine" && wait "$machine"; } 2> /dev/null || true
    local attempt
    for attempt in 1 2 3 4 5; do
        rm -rf --one-file-system "$folder" && break
        sleep "$attempt"
    done
}
trap end EXIT
trap 'exit 130' INT TERM HUP

say "debootstrap $suite in $folder"
began=$SECONDS
# The mirror that this machine uses, if it is a Debian.
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian' 'Label: Debian' 2> /dev/null | head -n 1) || true
debootstrap --variant=minbase "$suite" "$folder" ${mirror:+"$mirror"} > "$folder.log" 2>&1 || {
    tail -n 20 "$folder.log" >&2
    rm -f "$folder.log"
    exit 1
}
rm -f "$folder.log"
python3 -m pip install --quiet --target "$folder/opt/pyro" Pyro5 2> /dev/null || { echo "fresh_machine: pip cannot fetch Pyro5" >&2; exit 1; }
git clone --quiet --no-hardlinks "$(dirname "$self")/.." "$folder$home/hearth"
[ -z "$conda" ] || cp -L "$(command -v $conda)" "$folder/usr/local/bin"

# /etc/hosts as the Debian installer writes it.
printf '127.0.0.1\tlocalhost\n127.0.1.1\tfresh\n::1\tlocalhost ip6-localhost ip6-loopback\n' > "$folder/etc/hosts"
echo fresh > "$folder/etc/hostname"

# The settings with which this machine reaches package sources.
certificates=${SSL_CERT_FILE:-/etc/ssl/certs/ca-certificates.crt}
settings=()
if [ -r "$certificates" ]; then
    cp -L "$certificates" "$folder/opt/certificates.pem"
    for name in SSL_CERT_FILE CURL_CA_BUNDLE REQUESTS_CA_BUNDLE PIP_CERT GIT_SSL_CAINFO CARGO_HTTP_CAINFO MAMBA_SSL_VERIFY; do
        settings+=("$name=/opt/certificates.pem")
    done
    echo 'Acquire::https::CaInfo "/opt/certificates.pem";' > "$folder/etc/apt/apt.conf.d/80machine"
fi
apt-config dump 2> /dev/null | grep -E '^Acquire::(https?::.*Proxy|Check-|Retries)' >> "$folder/etc/apt/apt.conf.d/80machine" || true
for file in /etc/pip.conf "$HOME/.config/pip/pip.conf" "${CARGO_HOME:-$HOME/.cargo}/config.toml"; do
    [ -r "$file" ] || continue
    case $file in
        */config.toml) target=$home/.cargo/config.toml ;;
        /etc/*) target=$file ;;
        *) target=$home/.config/pip/pip.conf ;;
    esac
    mkdir -p "$folder$(dirname "$target")"
    cp -L "$file" "$folder$target"
done
while IFS= read -r -d '' item; do
    settings+=("$item")
done < <(env -0 | grep -z -iE '^((https?|no|all)_proxy|PIP_(INDEX|EXTRA_INDEX|TRUSTED|DEFAULT)[A-Z_]*|CARGO_(NET|REGISTRY|REGISTRIES|SOURCE)_[A-Z_]*|CARGO_HTTP_(PROXY|MULTIPLEXING))=')

env -i HOME=$home PATH=/opt/rust/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin LANG=C.UTF-8 \
    TIMES="$TIMES" ${CI:+CI="$CI"} "${settings[@]}" \
    "$(command -v unshare)" --mount --pid --fork --kill-child \
    "$self" inside "$folder" "$(rustc --print sysroot)" "$only_first" "$@" &
machine=$!
while [ ! -e "$folder/serving" ] && kill -0 $machine 2> /dev/null; do sleep 1; done
if [ -e "$folder/serving" ]; then
    PYTHONPATH=$folder/opt/pyro python3 -c 'import Pyro5.api
name_server = Pyro5.api.locate_ns("localhost")
name_server.register("fresh.machine", "PYRO:object@localhost:4001")
print(name_server.lookup("fresh.machine"))' \
        > "$folder/asking" 2>&1 || true
    mv "$folder/asking" "$folder/asked"
fi
status=0
wait $machine || status=$?
machine=
result=$(cat "$folder/result" 2> /dev/null || echo "it ended early")
[ $status = 0 ] && verdict=passed || verdict=FAILED
say "$suite${*:+ with $*}: $verdict: $result; $((SECONDS - began)) s in all"
exit $status
