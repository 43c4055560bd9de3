#!/usr/bin/env bash
# Installs, uses, upgrades, removes and purges the Debian package on a bare Debian 12 that debootstrap creates.
#
# usage: scripts/release/try_package.sh PACKAGE.deb
#
# No systemd runs there: the server is started with the command, the user and the directory of its unit. Needs root,
# debootstrap and iproute2. The machine has a network of its own, and is removed at the end.
set -euo pipefail

say() { printf '\n== try_package: %s\n' "$*"; }
fail() {
    echo "try_package: FAILED: $*" >&2
    exit 1
}

# Runs on the bare machine, as process 1 of its own PID namespace.
inside() { # the directory of the machine, which has the package as /hearth.deb
    mount -t proc proc "$1/proc"
    mount --rbind /dev "$1/dev"
    ip link set lo up
    exec env -i HOME=/root PATH=/usr/sbin:/usr/bin:/sbin:/bin LC_ALL=C DEBIAN_FRONTEND=noninteractive \
        chroot "$1" /bin/bash /try_package.sh on-the-machine
}

# The link that `systemctl enable` makes.
enabled=/etc/systemd/system/multi-user.target.wants/hearthd.service

has() { [ -e "$1" ] || fail "$1 is missing"; }
has_not() { if [ -e "$1" ] || [ -L "$1" ]; then fail "$1 is still there"; fi; }

# Starts the server as its unit does, and waits until it answers.
start() {
    local unit=/usr/lib/systemd/system/hearthd.service command
    command=$(sed -n 's/^ExecStart=//p' $unit)
    install -d -m 700 -o hearth -g hearth /var/lib/hearth
    # shellcheck disable=SC2086 # a command with its arguments
    setpriv --reuid hearth --regid hearth --clear-groups --no-new-privs --inh-caps=-all $command > /server.log 2>&1 &
    server=$!
    local attempt
    for attempt in $(seq 300); do
        ! nsctl -n localhost ping > /dev/null 2>&1 || return 0
        kill -0 $server 2> /dev/null || break
        sleep 0.1
    done
    cat /server.log >&2
    fail "the server does not answer after $attempt attempts"
}

stop() {
    kill -TERM $server
    wait $server || fail "the server ended with exit code $?"
}

on_the_machine() {
    say "install"
    dpkg --install /hearth.deb | tee /install.log
    grep -q 'systemctl enable .* hearthd$' /install.log || fail "it does not say how to start the server"
    getent passwd hearth > /dev/null || fail "there is no user hearth"
    has_not $enabled
    has_not /etc/systemd/system/multi-user.target.wants/hearthd-learner.service
    has /usr/share/man/man1/hearthd.1.gz
    has /usr/share/man/man1/nsctl.1.gz
    has /usr/share/bash-completion/completions/nsctl
    hearthd --config /etc/hearth/hearthd.toml --check-config

    say "use"
    mkdir -p "$(dirname $enabled)"
    ln -s /usr/lib/systemd/system/hearthd.service $enabled
    start
    nsctl -n localhost register a.name PYRO:object@localhost:4001
    pyro4-nsc lookup a.name | grep -F PYRO:object@localhost:4001 || fail "pyro4-nsc does not find the name"
    stop

    say "upgrade"
    echo '# changed by the administrator' >> /etc/hearth/hearthd.toml
    dpkg --install /hearth.deb
    has $enabled
    grep -q '^# changed' /etc/hearth/hearthd.toml || fail "the upgrade replaced the configuration"
    start
    nsctl -n localhost lookup a.name || fail "the name did not survive"
    stop

    say "remove"
    dpkg --remove hearth
    has_not /usr/bin/hearthd
    local name
    for name in pyro4-ns pyro5-ns pyro4-nsc pyro5-nsc; do
        has_not /usr/bin/$name
    done
    has /etc/hearth/hearthd.toml

    say "purge"
    dpkg --purge hearth | tee /purge.log
    has_not /etc/hearth
    has_not $enabled
    has /var/lib/hearth/names
    grep -q /var/lib/hearth /purge.log || fail "it does not say where the data is"
}

case ${1:-} in
    inside) inside "$2" ;;
    on-the-machine)
        on_the_machine
        exit
        ;;
    *.deb) ;;
    *)
        echo "usage: scripts/release/try_package.sh PACKAGE.deb" >&2
        exit 2
        ;;
esac
package=$1
[ "$(id -u)" = 0 ] || { echo "try_package: mounting needs root" >&2; exit 2; }
for program in debootstrap ip unshare; do
    command -v $program > /dev/null || { echo "try_package: there is no $program" >&2; exit 2; }
done

folder=$(mktemp -d -p "${TMPDIR:-/var/tmp}" hearth-package.XXXXXX)
# mktemp creates it accessible to root only.
chmod 755 "$folder"
trap 'rm -rf --one-file-system "$folder"' EXIT
trap 'exit 130' INT TERM HUP

say "debootstrap in $folder"
# The mirror that this machine uses, if it is a Debian.
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian' 'Label: Debian' 2> /dev/null | head -n 1) || true
debootstrap --variant=minbase --include=adduser,procps bookworm "$folder" ${mirror:+"$mirror"} > "$folder/debootstrap.out" 2>&1 ||
    { tail -n 20 "$folder/debootstrap.out" >&2; fail "debootstrap"; }
cp "$package" "$folder/hearth.deb"
cp "$0" "$folder/try_package.sh"
printf '127.0.0.1\tlocalhost\n::1\tlocalhost\n' > "$folder/etc/hosts"

unshare --mount --net --pid --fork --kill-child "$0" inside "$folder"
say "passed: $(basename "$package")"
