# shellcheck shell=bash disable=SC2029 # the commands for ssh are meant to expand here
# Follows the steps that `nsctl` prints, on the hosts of the lab.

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
