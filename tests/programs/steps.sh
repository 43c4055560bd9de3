# shellcheck shell=bash disable=SC2029 # the commands for ssh are meant to expand here
# Follows the steps that `nsctl` prints, on the hosts of `hosts.py`. No systemd runs there, so `sudo` and `systemctl` are
# stand-ins, and /etc/hearth is ~/etc. `make test-deploy` has the real ones.

# run-node stop | run-node [--no-block] COMMAND...: replaces this host's node, and waits until it serves.
cat > programs/run-node << 'END'
#!/bin/bash
if [ -f node.pid ] && kill "$(< node.pid)" 2> /dev/null; then
    while grep -qs '^State:.[^Z]' "/proc/$(< node.pid)/status"; do sleep 0.05; done
fi
[ "$1" != stop ] || exit 0
[ "$1" != --no-block ] || { waits=false; shift; }
: > node.log
# Only a process group: the kernel shares the processors among sessions, so nodes in their own would starve other tests.
set -m
"$@" < /dev/null >> node.log 2>&1 &
set +m
echo $! > node.pid
while ${waits:-true} && ! grep -q '^URI = ' node.log; do
    kill -0 $! 2> /dev/null || ! cat node.log || exit
    sleep 0.05
done
END
cat > programs/sudo << 'END'
#!/bin/bash
mkdir -p ~/etc
command=${*/#\/etc\/hearth/$HOME/etc}
exec ${command/-o hearth /}
END
cat > programs/systemctl << 'END'
#!/bin/bash
case $* in
    'enable hearthd') ;;
    'restart hearthd' | 'restart --no-block hearthd') cd && exec run-node "${@:2:$#-2}" hearthd --config etc/hearthd.toml ;;
    *) echo "systemctl $* is not imitated" && exit 1 ;;
esac
END
chmod +x programs/{run-node,sudo,systemctl}

# Keeps what the last command with steps has printed. A node has more than the usual minute to return.
nsctl() {
    [[ $* != cluster\ wait\ * ]] || set -- --timeout 300 "$@"
    [[ $* =~ cluster\ (init|update|rotate-key|verify) ]] || { command nsctl "$@"; return; }
    command nsctl "$@" | tee printed
    return "${PIPESTATUS[0]}"
}

# Leaves the shell, which fails the page.
must() { "$@" > must.txt 2>&1 || { echo "failed: $*" && cat must.txt && exit 1; }; }

# Prints the commands of the steps, but not the last one, which checks them.
commands() { sed -n '/^1\. /,$ s/^     //p' printed | grep -Ev '^nsctl cluster (verify|rotate-key) '; }

# Runs the printed commands, except those that match KIND and are for a host that matches HOSTS.
run_steps() { # [KIND HOSTS]
    local kind=${1:-^$} hosts=${2:-} line steps
    mapfile -t steps <<< "$(commands)"
    # shellcheck disable=SC2317 # The printed commands call it.
    ssh() { [[ $1 == -t && $2 =~ ^($hosts)$ && $* =~ $kind ]] || command ssh "$@"; }
    for line in "${steps[@]}"; do
        if [[ $line != for\ * && $line =~ $kind && $line =~ \ ($hosts)([ :]|$) ]]; then
            continue
        elif [[ $line =~ ^(hearthd .*)\ \ #\ on\ (.*)$ ]]; then
            ssh "${BASH_REMATCH[2]}" run-node "${BASH_REMATCH[1]}"
        else
            eval "${line/cluster remove/--yes cluster remove}"
        fi || [ -n "$hosts" ] || { echo "failed: $line" && exit 1; }
    done
    unset -f ssh
}

verified() { until nsctl cluster verify lab > /dev/null; do sleep 0.2; done; }

# Waits until `verify` fails, and names exactly these hosts. It must not succeed meanwhile.
unverified() { # HOST...
    local named
    until [ "$named" = "$(printf '%s\n' "$@" | sort)" ]; do
        must test "$(nsctl cluster verify lab > /dev/null; echo $?)" -ge 4
        named=$(sed '/^$/,$d' printed | grep -Ev '^warning: |: up to date$' | cut -d: -f1 | sort)
    done
}
