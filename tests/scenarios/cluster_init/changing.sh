# shellcheck shell=bash disable=SC2029 # the commands for ssh are meant to expand here
# The cluster and the checks behind by_hand.md. It starts from `lab`, whose data directory is DATA_DIR if that is set. Each
# change first misses a step.

# shellcheck source=tests/scenarios/cluster_init/steps.sh
. "${PAGE%/*}/steps.sh"

hosts="alpha beta gamma bench"
cp lab/admin/access.toml first-rules.toml
for host in $hosts; do
    scp -rp "lab/$host" "$host:"
    if [ -n "$DATA_DIR" ]; then
        ssh "$host" "sudo install -m 600 -o hearth $host/* /etc/hearth/ && sudo systemctl restart --no-block hearthd"
    else
        ssh "$host" run-node --no-block hearthd --config "$host/hearthd.toml"
    fi
done

choose() { sed -i "s/^$1 = .*/$1 = \"$2\"/" lab/admin/cluster.toml; }

healthy() { until nsctl cluster health > health.txt && ! grep alarm health.txt; do sleep 0.2; done; }

# Waits until the cluster is not healthy because of this host alone.
names() { # HOST TEXT
    until ! nsctl cluster health > health.txt && grep "$2" health.txt | grep -Eq "^[^(]*\($1\)( does not|.* the other)"; do sleep 0.2; done
}

# What each kind of printed command matches.
# shellcheck disable=SC2034 # The page uses them.
copy=' scp ' install=' install ' start='systemctl restart|^hearthd ' remove=' cluster remove '

# Follows the printed steps. It leaves out one kind of command for some hosts, runs CHECK, and then follows the
# steps that `verify` prints.
follow() { # KIND 'HOST...' [CHECK...]
    if commands | grep -Eq -- "$1"; then
        run_steps "$1" "${2// /|}"
        # shellcheck disable=SC2086 # several hosts
        unverified $2
        cp printed remaining
        "${@:3}"
        cp remaining printed
    fi
    run_steps
    verified
    [ ! -e registered ] || for host in $hosts; do must nsctl -n "$host" lookup telescope.dome; done
}

# Changes a setting twice, and leaves out one kind of command: on one host, and on all.
forget_each_step() {
    local late
    for late in beta "$hosts"; do
        sed -i "s/^autoclean = .*/autoclean = $((3600 + ++change_count))/" lab/admin/cluster.toml
        must nsctl cluster update lab
        follow "$1" "$late"
    done
}

everything_names_beta() {
    names beta 'access rules differ'
    must grep -F '(beta)' <<< "$(nsctl doctor)"
    until curl -s http://alpha:9093/metrics | grep -qx 'hearth_member_differs{host="beta",setting="access"} 1'; do sleep 0.5; done
}

rotation_waits_for_bench() {
    names bench 'cluster keys differ'
    must grep 'waiting for node 4 (bench), [^;]*$' <<< "$(nsctl cluster rotate-key lab 2>&1)"
    must cmp lab/admin/cluster.key homes/alpha/alpha/cluster.key
}

kill_node() {
    if [ -n "$DATA_DIR" ]; then
        ssh "$1" 'sudo systemctl kill -s KILL hearthd && sudo systemctl stop hearthd'
    else
        kill -9 "$(< "homes/$1/node.pid")"
    fi
}

# Gives a new host the rules from before the change, for a moment.
outdate() {
    ssh "$1" "$([ -n "$DATA_DIR" ] && echo sudo tee /etc/hearth || echo tee "$1")/access.toml" < first-rules.toml
    names "$1" 'access rules differ'
    unverified "$1"
    run_steps
    verified
}

is_denied_everywhere() { # OPTION...
    local host tls=()
    ! grep -q tls-ca lab/admin/nsctl.toml || tls=(--tls-ca lab/admin/ca.pem)
    for host in $hosts; do
        until nsctl --config '' -n "$host" "${tls[@]}" "$@" remove telescope.none; [ $? = 6 ]; do sleep 0.2; done
    done
    healthy
}

# A new client knows only alpha, so it has to wait for as long as a restart of alpha takes. The lease outlasts a stall of the
# machine, and each round shows that it can be renewed.
begin_calls() {
    rm -f enough
    python - > calls.log 2>&1 << 'END' &
import os, time, hearth
connect = lambda: hearth.connect("alpha", timeout=120)
ns, count = connect(), 0
with hearth.elect("lab.master", "PYRO:master@neptune:1", ttl=120, ns=connect()) as term:
    lease = ns.get("lab.master")["lease"]
    while count <= 5 or not os.path.exists("enough"):
        count += 1
        with hearth.publish(f"lab.{count}", f"PYRO:lamp@neptune:{count}", ttl=120, ns=connect()):
            assert ns.lookup(f"lab.{count}").port == count
        ns.renew_lease(lease)
        time.sleep(0.1)
    assert not term.lost.is_set()
END
    caller=$!
}

end_calls() {
    touch enough
    wait "$caller" || ! cat calls.log
}

begin_certified_calls() {
    PYRO_SSL=1 PYRO_SSL_CACERTS=lab/admin/ca.pem PYRO_SSL_CLIENTCERT=telescope.pem PYRO_SSL_CLIENTKEY=telescope-key.pem begin_calls
}

# Starts the calls anew, with the present CAs and the present certificate of the client.
restart_calls() { end_calls && begin_certified_calls; }

# Applies a change of tls-client-ca. The calls pause, because a client with a certificate is another owner of leases than one without.
update_between_calls() { end_calls && must nsctl cluster update lab && run_steps && verified && begin_certified_calls; }

demand_certificates() {
    local name
    for name in admin telescope thief; do must nsctl certs client "$name" --dir lab/admin; done
    mv lab/admin/{telescope,thief}*.pem .
    printf 'tls-cert = "admin.pem"\ntls-key = "admin-key.pem"\n' >> lab/admin/nsctl.toml
    echo 'tls-client-ca = "ca.pem"' >> lab/admin/cluster.toml
    update_between_calls
}

demand_no_certificates() {
    sed -i /^tls-client-ca/d lab/admin/cluster.toml
    update_between_calls
}

# Restarts each node in turn, so that every connection between them is new.
reconnect() {
    local host
    for host in $hosts; do
        if [ -n "$DATA_DIR" ]; then
            must ssh "$host" sudo systemctl restart hearthd
        else
            must ssh "$host" run-node hearthd --config "$host/hearthd.toml"
        fi
        verified
    done
}

ping_as() { nsctl --config '' -n "$2" --tls-ca lab/admin/ca.pem --tls-cert "$1.pem" --tls-key "$1-key.pem" ping; } # CLIENT HOST

admits() { # CLIENT
    local host
    for host in $hosts; do until ping_as "$1" "$host"; do sleep 0.2; done; done
}

refuses() { # CLIENT
    local host
    for host in $hosts; do until ping_as "$1" "$host" 2>&1 | grep "refuses the client's certificate"; do sleep 0.2; done; done
}
