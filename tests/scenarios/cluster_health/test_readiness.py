"""All places agree whether a node is ready, in each of its conditions."""

import os
import random
import shlex
from pathlib import Path
from unittest.mock import patch

import pytest
from lab.drawn_cluster import CLIENT, LOST, PEER_PORT, SPARE, Cluster, Setup
from lab.hidden_faults import KINDS, delayed_syncs, disk_full, disk_nearly_full, keepalived_killed, keepalived_stopped
from lab.lab import VOTERS
from lab.processes import PATIENCE, until
from lab.restored_copies import GAP, copy, copy_last_two, empty, register, restored
from readiness_views import answers_broadcast, compare, get, health, may_stop, metric, passes, recovers

pytestmark = pytest.mark.slow

#: A program that searches once, and tries nothing again.
PROGRAM = """
import Pyro5.api
ns = Pyro5.api.locate_ns()
ns.register("lab.fan", "PYRO:fan@pc:1")
print(ns.lookup("lab.lamp"))
"""

#: A program that writes up to 500 kB/s.
WRITER = """
import contextlib, os, time, Pyro5.api, Pyro5.errors
ns = Pyro5.api.Proxy("PYRO:Pyro.NameServer@alpha:9090")
while True:
    with contextlib.suppress(Pyro5.errors.PyroError):
        ns.register("lab.fan", "PYRO:fan@pc:1", metadata={os.urandom(50_000).hex()})
    time.sleep(0.2)
"""


def found(lab, **setup):
    return Cluster(lab, Setup(**setup), random.Random(1))


def settings(**values):
    """Gives further settings to the nodes that start within the block."""
    return patch.dict(os.environ, {f"HEARTH_{name.upper()}": str(value) for name, value in values.items()})


def elect(lab, cluster, host):
    transfer = f"cluster transfer-leader {cluster.voters.index(host) + 1}"
    until(f"{host} leads", lambda: lab.nsctl(transfer, None) and cluster.leader() == host)


def rule_out_timeouts(lab, cluster):
    """Restarts the voters with long timeouts, so that a slow machine causes no election and fails no call."""
    with settings(election_timeout="59000-60000", call_timeout=PATIENCE):
        for host in reversed(cluster.voters):
            lab.stop(lab.nodes, host)
            lab.start([host])


def await_finding(cluster, hosts, kind, node, words, quantifier=all):
    """Waits until the hosts have this error and no other. With the quantifier `any`, they may have others."""

    def has_found(host):
        errors = [it for it in health(cluster, host).get("findings", []) if it["severity"] == "error"]
        print(f"{host} finds {errors}")
        return errors and quantifier((it["kind"], it["node"]) == (kind, node) and words in it["text"] for it in errors)

    until(f"the finding {words!r}", lambda: all(map(has_found, hosts)))


def test_a_starting_node_is_not_ready(lab):
    cluster = found(lab)
    lab.stop(lab.nodes, "gamma")
    with KINDS["peer_port_closed_outwards"].inject(cluster, ["gamma"]):
        lab.nodes["gamma"] = lab.spawn("gamma", "node", "hearthd --config gamma/hearthd.toml")
        compare(cluster, "gamma", ready=False, has_started=False)
    recovers(cluster, "gamma")


def test_a_stopping_node_is_not_ready(lab):
    # The node waits that long for the address to leave.
    with settings(call_timeout=5 * PATIENCE):
        cluster = found(lab)
    holder = cluster.holder()
    with keepalived_killed(cluster, [holder]):
        lab.nodes[holder].terminate()
        compare(cluster, holder, ready=False)
    assert lab.nodes[holder].wait(PATIENCE) == 0
    lab.start([holder])
    recovers(cluster, holder)


def test_a_cut_off_node_is_not_ready(lab, reads="linearizable"):
    cluster = found(lab, reads=reads)
    # The other two may have acknowledged the name, and a node that is cut off has only its own copy.
    until("gamma has the name", lambda: "PYRO:lamp@" in lab.run(CLIENT, "nsctl -n gamma lookup lab.lamp", None))
    with lab.fault("gamma", "cut off, VRRP passes"):
        compare(cluster, "gamma", ready=False, draws_clients=reads != "linearizable")
    recovers(cluster, "gamma")


def test_a_lookup_at_a_cut_off_node_leaves_no_alarm(lab):
    test_a_cut_off_node_is_not_ready(lab, "available")


def test_a_node_that_is_behind_is_not_ready(lab):
    cluster = found(lab)
    elect(lab, cluster, "alpha")
    # The peers send 50 kB/s to gamma. Packets below 1 KiB, such as heartbeats, and those of clients pass at once.
    for words in (
        "qdisc add dev gamma root handle 1: htb",
        "class add dev gamma parent 1: classid 1:1 htb rate 400kbit",
        "qdisc add dev gamma parent 1:1 pfifo limit 5",
        "filter add dev gamma parent 1: prio 1 protocol ip u32 match u16 0 0xfc00 at 2 flowid 1:0",
        f"filter add dev gamma parent 1: prio 2 protocol ip u32 match ip dport {PEER_PORT} 0xffff flowid 1:1",
    ):
        lab.run("", f"tc {words}")
    writer = lab.spawn(CLIENT, "writer", f"python -c {shlex.quote(WRITER)}")
    compare(cluster, "gamma", ready=False)
    await_finding(cluster, ["alpha"], "not_ready", 3, "not ready to serve", any)
    writer.kill()
    lab.run("", "tc qdisc delete dev gamma root")
    recovers(cluster, "gamma")


def test_an_idle_follower_whose_syncs_hang_is_not_ready(lab, reads="linearizable"):
    cluster = found(lab, reads=reads)
    elect(lab, cluster, "alpha")
    with delayed_syncs(cluster, ["gamma"]):
        compare(cluster, "gamma", ready=False, draws_clients=reads != "linearizable")
        await_finding(cluster, VOTERS, "disk", 3, "takes no writes")
    recovers(cluster, "gamma")


@pytest.mark.full
def test_stale_reads_ignore_a_hung_disk(lab):
    test_an_idle_follower_whose_syncs_hang_is_not_ready(lab, "stale")


def test_a_leader_whose_syncs_hang_keeps_leading_and_gives_up_its_clients(lab):
    cluster = found(lab)
    rule_out_timeouts(lab, cluster)
    holder = lab.settle()
    elect(lab, cluster, holder)
    sound = cluster.others(holder)[0]
    with delayed_syncs(cluster, [holder]):
        # Nobody asks for the verdict yet, so only the log's own sync shows the fault.
        register(cluster, "lab.fan", sound)
        until("the address leaves", lambda: holder not in lab.holders())
        lab.holder(cluster.others(holder))
        compare(cluster, holder, ready=False)
        assert "disk" in get(holder, "readyz")[1]
        assert metric(sound, "hearth_cluster_healthy") == 0
        for command in "cluster status", "cluster health", "doctor", "top --once":
            until(
                f"{command} names the disk",
                lambda it=command: f"({holder}) takes no writes" in lab.run(CLIENT, f"nsctl -n {sound} {it}", None),
            )
        assert cluster.leader() == holder
    recovers(cluster, holder)


def test_programs_that_search_are_served_beside_a_hung_leader(lab):
    cluster = found(lab, floating=False)
    rule_out_timeouts(lab, cluster)
    elect(lab, cluster, "gamma")
    with delayed_syncs(cluster, ["gamma"]):
        register(cluster, "lab.fan", "alpha")
        compare(cluster, "gamma", ready=False)
        assert lab.python(CLIENT, PROGRAM * 20).split() == ["PYRO:lamp@pc:4002"] * 20
        assert cluster.leader() == "gamma"


def test_the_leader_answers_broadcasts_while_all_disks_hang(lab, voters=3):
    cluster = found(lab, voters=voters, floating=False)
    rule_out_timeouts(lab, cluster)
    leader = cluster.leader()
    with delayed_syncs(cluster, cluster.voters):
        until("no voter is ready", lambda: health(cluster, leader).get("voters_ready") == 0)
        assert not any(passes(it, "readyz") for it in cluster.voters)
        until("only the leader answers", lambda: list(filter(answers_broadcast, cluster.voters)) == [leader])
        until("a search and a lookup", lambda: "PYRO:lamp@" in lab.run(CLIENT, "nsctl lookup lab.lamp", None))
    until("all are ready", lambda: all(passes(it, "readyz") for it in cluster.voters))


@pytest.mark.full
def test_a_single_node_answers_broadcasts_while_its_disk_hangs(lab):
    test_the_leader_answers_broadcasts_while_all_disks_hang(lab, voters=1)


def test_a_stopping_leader_chooses_a_sound_successor(lab):
    cluster = found(lab, voters=5, floating=False)
    with settings(log="info"):
        rule_out_timeouts(lab, cluster)
    elect(lab, cluster, "gamma")
    until("no voter lags", lambda: [it["lag"] for it in cluster.members()] == [0] * 5)
    with delayed_syncs(cluster, ["alpha"]):
        until("the disk is named", lambda: "(alpha) takes no writes" in health(cluster, "gamma")["reason"])
        lab.stop(lab.nodes, "gamma")
        assert cluster.leader() != "alpha"
        assert "node 1 was" not in lab.log("gamma"), "a hand-over to alpha has failed first"


def test_a_node_whose_writes_block_names_only_its_disk(lab):
    cluster = found(lab)
    elect(lab, cluster, "alpha")
    with delayed_syncs(cluster, ["gamma"]):
        Path("homes/gamma/write-delay").symlink_to("sync-delay")
        register(cluster, "lab.fan", "alpha")
        compare(cluster, "gamma", ready=False)
        await_finding(cluster, ["gamma"], "disk", 3, "takes no writes")
        assert "majority" not in get("gamma", "readyz")[1]
        assert "another machine" not in lab.log("gamma")
    recovers(cluster, "gamma")


def test_a_node_with_a_nearly_full_disk_is_ready_but_no_other_may_stop(lab):
    cluster = found(lab, small_disks=True)
    with disk_nearly_full(cluster, ["alpha"]):
        compare(cluster, "alpha", ready=True)
        await_finding(cluster, VOTERS, "alarm", 1, "is nearly full")
    recovers(cluster, "alpha")


def test_the_address_leaves_a_cut_off_node_also_if_all_disks_are_nearly_full(lab):
    cluster = found(lab, small_disks=True)
    with disk_nearly_full(cluster, VOTERS):
        until("each disk is named", lambda: all("nearly full" in str(get(it, "readyz")) for it in VOTERS))
        holder = cluster.holder()
        with lab.fault(holder, "cut off, VRRP passes"):
            lab.holder(cluster.others(holder))


def test_a_node_with_a_full_disk_is_ready_until_it_misses_a_write(lab):
    cluster = found(lab, small_disks=True)
    # An election would write an entry.
    rule_out_timeouts(lab, cluster)
    elect(lab, cluster, "alpha")
    register(cluster, "lab.fan", "gamma")
    with disk_full(cluster, ["gamma"]):
        await_finding(cluster, VOTERS, "alarm", 3, "is full")
        compare(cluster, "gamma", ready=True)
        lab.run("", "seq -f 'lab.missed%g --> PYRO:a@pc:1' 300 | nsctl -n alpha --timeout 0 import -")
        compare(cluster, "gamma", ready=False)
        await_finding(cluster, VOTERS, "alarm", 3, "is full")
        assert "catching up" not in lab.nsctl("cluster status")
    recovers(cluster, "gamma")


def test_only_standbys_may_stop_while_the_address_cannot_move(lab):
    cluster = found(lab)
    holder = cluster.holder()
    with keepalived_stopped(cluster, cluster.others(holder)) as standbys:
        until("none may fail", lambda: all(metric(it, "hearth_cluster_may_fail") == 0 for it in VOTERS))
        ids = sorted(VOTERS.index(it) + 1 for it in standbys)
        expected = {"healthy": True, "voters_ready": 3, "may_fail": 0, "may_stop": ids}
        until("the standbys may stop", lambda: expected.items() <= health(cluster, holder).items())
        assert may_stop(cluster, standbys[0])
        assert not may_stop(cluster, holder, seconds=1)
    recovers(cluster, holder)


def test_an_emptied_founder_draws_no_clients_beside_its_cluster(lab):
    cluster = found(lab, reads="available")
    lab.stop(lab.nodes, "alpha")
    empty(cluster, "alpha")
    with settings(initial_cluster="alpha"):
        lab.start(["alpha"])
    compare(cluster, "alpha", ready=False)
    await_finding(cluster, ["alpha"], "alarm", 1, "another registry", any)
    cluster.kill(["beta", "gamma"])
    until("alpha is ready on its own", lambda: passes("alpha", "readyz") and answers_broadcast("alpha"))


def check_diverged(lab, cluster, host, node):
    """The node serves nobody, and still has the name that the cluster has lost."""
    compare(cluster, host, ready=False)
    await_finding(cluster, ["alpha", host], "alarm", node, "diverged", any)
    for call in "lookup lab.lamp", "register lab.refused PYRO:a@pc:1":
        assert "diverged" in lab.run(CLIENT, f"! nsctl -n {host} {call}")
    for name in LOST, "lab.refused":
        until(f"the cluster lacks {name}", lambda it=name: "unknown name" in lab.nsctl(f"-n alpha lookup {it}", None))
    lab.nsctl(f"-n {host} snapshot save --stale {host}.snap")
    lab.run("", f"hearthd restore {host}.snap -s rocksdb:{host}.saved")
    assert LOST in lab.run("", f"hearthd dump -s rocksdb:{host}.saved")
    lab.stop(lab.nodes, host)


def test_a_diverged_voter_serves_nobody_and_keeps_its_names(lab, reads="linearizable", is_outgrown=False):
    cluster = found(lab, reads=reads)
    with restored(cluster, ["gamma"], is_outgrown):
        check_diverged(lab, cluster, "gamma", 3)
        assert LOST in lab.run("gamma", "hearthd dump --config gamma/hearthd.toml")
        lab.start(["gamma"])
        compare(cluster, "gamma", ready=False)


@pytest.mark.full
def test_a_voter_diverges_from_a_log_that_has_outgrown_its_own(lab):
    test_a_diverged_voter_serves_nobody_and_keeps_its_names(lab, "available", is_outgrown=True)


def test_diverged_learners_serve_nobody_and_keep_their_names(lab, reads="linearizable", new_entries=1):
    """The learner in memory runs throughout. The one with a disk starts after the `new_entries`."""
    cluster = found(lab, reads=reads, floating=False)
    lab.add_learner("bench")
    with settings(storage="memory"):
        lab.add_learner(SPARE)
    for host in "alpha", "beta":
        copy(cluster, host, "lab.fan")
    copy_last_two(cluster, "gamma", "bench")
    until(f"{SPARE} has {LOST}", lambda: "PYRO:" in lab.nsctl(f"-n {SPARE} lookup {LOST}", None))
    cluster.kill([*VOTERS, "bench"])
    for host in VOTERS:
        empty(cluster, host)
        lab.run(host, f"cp -a copy/. {host}/names/")
    # Of these two only gamma can be elected, and it has the newest copy. So no voter diverges.
    cluster.revive(["beta", "gamma"])
    register(cluster, "lab.restored", "gamma", new_entries)
    cluster.revive(["alpha"])
    check_diverged(lab, cluster, SPARE, 5)
    cluster.revive(["bench"])
    check_diverged(lab, cluster, "bench", 4)
    assert LOST in lab.run("bench", "hearthd dump --config bench/hearthd.toml")


@pytest.mark.full
def test_learners_with_stale_reads_diverge_from_a_log_that_has_outgrown_theirs(lab):
    test_diverged_learners_serve_nobody_and_keep_their_names(lab, "stale", 3 * GAP)


def test_a_learner_diverges_although_both_histories_have_the_same_log_ids(lab):
    """A sole voter leads in the next term after each start."""

    def restart(change):
        cluster.kill(["alpha"])
        lab.run("alpha", change)
        cluster.revive(["alpha"])

    cluster = found(lab, voters=1, floating=False)
    lab.add_learner("bench")
    restart("cp -a alpha/names copy")
    register(cluster, LOST, "bench", GAP)
    cluster.kill(["bench"])
    restart("rm -r alpha/names && mv copy alpha/names")
    register(cluster, "lab.restored", "alpha", 3 * GAP)
    cluster.revive(["bench"])
    until("the learner refuses", lambda: "diverged" in lab.nsctl(f"-n bench lookup {LOST}", None))
