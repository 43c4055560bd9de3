#!/usr/bin/env bash
# Installs the Debian package on a bare Debian 12 that debootstrap creates. Grows its server into a cluster, backs it up,
# restores it, upgrades the package, forms a cluster with `nsctl cluster init`, and removes and purges the package.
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
    for number in 1 2 3; do ip address add "10.9.0.$number/32" dev lo; done
    exec env -i HOME=/root PATH=/usr/sbin:/usr/bin:/sbin:/bin LC_ALL=C DEBIAN_FRONTEND=noninteractive \
        chroot "$1" /bin/bash /try_package.sh on-the-machine
}

# The link that `systemctl enable` makes.
enabled=/etc/systemd/system/multi-user.target.wants/hearthd.service

has() { [ -e "$1" ] || fail "$1 is missing"; }
has_not() { if [ -e "$1" ] || [ -L "$1" ]; then fail "$1 is still there"; fi; }

# Runs a command until it succeeds, for at most a minute.
eventually() {
    for _ in $(seq 600); do
        ! "$@" > /last.log 2>&1 || return 0
        sleep 0.1
    done
    cat /last.log /server-*.log >&2
    fail "it never succeeded: $*"
}

servers=()

# Starts a server as its unit does.
launch() { # its host, and the file of its settings if it is not the unit's
    local unit=/usr/lib/systemd/system/hearthd.service command
    command=$(sed -n 's/^ExecStart=//p' $unit)
    [ -z "${2:-}" ] || command=${command/\/etc\/hearth\/hearthd.toml/$2}
    install -d -m 700 -o hearth -g hearth /var/lib/hearth
    # shellcheck disable=SC2086 # a command with its arguments
    setpriv --reuid hearth --regid hearth --clear-groups --no-new-privs --inh-caps=-all $command > "/server-$1.log" 2>&1 &
    servers+=($!)
}

start() {
    launch "$@"
    eventually nsctl -n "$1" --timeout 5 ping
}

stop() {
    local server
    kill -TERM "${servers[@]}"
    for server in "${servers[@]}"; do
        wait "$server" || fail "a server exited with code $?"
    done
    servers=()
}

has_three_voters() { nsctl -n alpha cluster health | grep -F 'voters ready: 3 of 3'; }

# Starts the package's server as alpha, and lets two more with empty directories join it.
start_cluster() {
    local host
    start alpha
    for host in beta gamma; do
        rm -rf "/var/lib/hearth/$host"
        sed "s/^host = .*/host = \"$host\"/; s/^#join/join/; /^peer-addr/s/alpha/$host/; /^snapshot-dir/d; s|hearth/names|hearth/$host|" \
            /etc/hearth/hearthd.toml > "/$host.toml"
        start "$host" "/$host.toml"
    done
    eventually has_three_voters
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
    [ -z "$(dpkg-query --show --showformat '${Conffiles}' hearth)" ] || fail "an upgrade would offer to replace the settings"

    say "use"
    mkdir -p "$(dirname $enabled)"
    ln -s /usr/lib/systemd/system/hearthd.service $enabled
    start localhost
    nsctl -n localhost register a.name PYRO:object@localhost:4001
    pyro4-nsc lookup a.name | grep -F PYRO:object@localhost:4001 || fail "pyro4-nsc does not find the name"
    stop

    say "form a cluster"
    od -An -tx1 -N32 /dev/urandom | tr -d ' \n' | install -m 600 -o hearth /dev/stdin /etc/hearth/cluster.key
    sed -i 's/^host = .*/host = "alpha"/; s/^#\(cluster-key-file\|peer-addr\)/\1/' /etc/hearth/hearthd.toml
    start_cluster
    nsctl -n gamma lookup a.name || fail "the cluster lacks the name of its first node"

    say "back up and restore"
    nsctl -n beta --cluster-key-file /etc/hearth/cluster.key snapshot save /names.snap
    nsctl -n beta remove a.name
    stop
    mv /var/lib/hearth/names /var/lib/hearth/names.old
    (umask 077 && hearthd restore /names.snap -s rocksdb:/var/lib/hearth/names)
    start_cluster
    nsctl -n gamma lookup a.name || fail "the name was not restored"
    stop

    say "upgrade"
    echo '# changed by the administrator' >> /etc/hearth/hearthd.toml
    dpkg --install /hearth.deb
    has $enabled
    grep -q '^# changed' /etc/hearth/hearthd.toml || fail "the upgrade replaced the configuration"
    # No node answers before a majority runs.
    launch alpha
    launch beta /beta.toml
    start gamma /gamma.toml
    eventually has_three_voters
    nsctl -n gamma lookup a.name || fail "the name did not survive"
    stop

    say "form a cluster with nsctl cluster init"
    mv /var/lib/hearth /var/lib/hearth.grown
    nsctl cluster init alpha beta gamma --out /lab --data-dir /var/lib/hearth | tee /init.log
    # alpha follows the printed step. The other two share its machine, so they need other directories.
    local step
    step=$(sed -n "s|^ *ssh -t alpha '\(cd alpha && \)sudo \(install .*\)'$|\1\2|p" /init.log)
    (cd /lab && eval "${step:?it prints no step that installs the files}")
    launch alpha
    local host
    for host in beta gamma; do
        sed -i "s|hearth/names|hearth/$host|" /lab/$host/hearthd.toml
        install -D -m 600 -o hearth -t /$host /lab/$host/*
        launch $host /$host/hearthd.toml
    done
    eventually has_three_voters
    nsctl --config /lab/admin/nsctl.toml snapshot save /init.snap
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
    rm /etc/hearth/{cluster.key,access.toml,*.pem}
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
# shellcheck disable=SC2016 # a field of apt-get
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian' 'Label: Debian' 2> /dev/null | head -n 1) || true
debootstrap --variant=minbase --include=adduser,procps bookworm "$folder" ${mirror:+"$mirror"} > "$folder/debootstrap.out" 2>&1 ||
    { tail -n 20 "$folder/debootstrap.out" >&2; fail "debootstrap"; }
cp "$package" "$folder/hearth.deb"
cp "$0" "$folder/try_package.sh"
printf '127.0.0.1\tlocalhost\n::1\tlocalhost\n10.9.0.1\talpha\n10.9.0.2\tbeta\n10.9.0.3\tgamma\n' > "$folder/etc/hosts"

unshare --mount --net --pid --fork --kill-child "$0" inside "$folder"
say "passed: $(basename "$package")"
