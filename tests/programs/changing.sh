# shellcheck shell=bash disable=SC2154 # the page sets $hosts
# The cluster and the checks behind docs/changing.md. INIT is the nsctl that sets it up. With FORGET, each change first
# misses one host.

"$INIT" cluster init alpha beta gamma --out lab
"$INIT" cluster init --add bench --learner --out lab
cp lab/admin/access.toml first-rules.toml
# shellcheck disable=SC2218 # The manual defines it first.
copy

choose() { sed -i "s/^$1 = .*/$1 = \"$2\"/" lab/admin/cluster.toml; }

healthy() { until nsctl cluster health > health.txt && ! grep alarm health.txt; do sleep 0.2; done; }

# Waits until the cluster is not healthy because of this host alone.
names() { # HOST TEXT
    [ -n "$FORGET" ] || return 0
    until ! nsctl cluster health > health.txt && grep "$2" health.txt | grep -Eq "^[^(]*\($1\)( does not|.* the other)"; do sleep 0.2; done
}

# Leaves the shell, which fails the page.
must() { "$@" > /dev/null || { echo "failed: $*" && exit 1; }; }

copy() {
    local late='' text host
    if [ -n "$FORGET" ] && ! cmp -s {lab,homes/beta}/beta/access.toml; then
        late=beta text='access rules differ'
    elif [ -n "$FORGET" ] && ! cmp -s {lab,homes/bench}/bench/cluster.key; then
        late=bench text='cluster keys differ'
    fi
    for host in $hosts; do [ "$host" = "$late" ] || scp -rp "lab/$host" "$host:"; done
    [ -n "$late" ] || return 0
    names "$late" "$text"
    if [ "$late" = bench ]; then
        must grep 'waiting for node 4 (bench), [^;]*$' <<< "$(nsctl cluster rotate-key lab 2>&1)"
        must cmp lab/admin/cluster.key homes/alpha/alpha/cluster.key
    else
        must grep -F '(beta)' <<< "$(nsctl doctor)"
        until curl -s http://alpha:9093/metrics | grep -qx 'hearth_member_differs{host="beta",setting="access"} 1'; do sleep 0.5; done
    fi
    scp -rp "lab/$late" "$late:"
}

# Gives a new host the rules from before the change, for a moment.
outdate() {
    [ -z "$FORGET" ] || cp first-rules.toml "homes/$1/$1/access.toml"
    names "$1" 'access rules differ'
    copy
}

is_denied_everywhere() { # OPTION...
    local host tls=()
    ! grep -q tls-ca lab/admin/nsctl.toml || tls=(--tls-ca lab/admin/ca.pem)
    for host in $hosts; do
        until nsctl --config '' -n "$host" "${tls[@]}" "$@" remove telescope.none; [ $? = 6 ]; do sleep 0.2; done
    done
    healthy
}

begin_calls() {
    rm -f enough
    python - > calls.log 2>&1 << 'END' &
import os, time, hearth
ns, count = hearth.connect("alpha"), 0
with hearth.elect("lab.master", "PYRO:master@neptune:1", ns="alpha") as term:
    while not os.path.exists("enough"):
        count += 1
        with hearth.publish(f"lab.{count}", f"PYRO:lamp@neptune:{count}", ns="alpha"):
            assert ns.lookup(f"lab.{count}").port == count
        time.sleep(0.1)
    assert count > 5 and not term.lost.is_set()
END
    caller=$!
}

end_calls() {
    touch enough
    wait "$caller" || ! cat calls.log
}
