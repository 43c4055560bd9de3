"""What a cluster does with the results of its probes. `test_oracle.py` tests the verdict itself."""

import os
import random
import re
import shlex
import time
from pathlib import Path

import pytest
from lab.drawn_cluster import Cluster, Setup
from lab.hidden_faults import KINDS, delayed_syncs
from lab.lab import FLOATING, VOTERS
from lab.processes import until


def metric(lab, host, name):
    lines = lab.run("bench", f"curl -s {host}:9093/metrics").splitlines()
    return [float(line.split()[-1]) for line in lines if re.match(rf"{name}\b", line)]


def probe(lab, host, route):
    return lab.run("bench", f"curl -s -w '%{{http_code}}' '{host}:9093/{route}'")


@pytest.mark.slow
def test_trials_are_no_clients_and_an_idle_node_does_not_sync(lab):
    lab.init()
    lab.run("alpha", f"ip address add {FLOATING}/32 dev eth0")
    lab.start()

    def is_tried():
        verdict = lab.run("bench", "curl -s alpha:9093/api/v1/cluster").replace(" ", "")
        return '"healthy":true' in verdict and '"not_known":[]' in verdict

    def is_quiet():
        """While a node is slow to tell that it holds the address, the others try it unannounced."""
        before = [metric(lab, host, "hearth_connections_accepted_total") for host in VOTERS]
        time.sleep(6)
        return is_tried() and [metric(lab, host, "hearth_connections_accepted_total") for host in VOTERS] == before

    until("trials pass, and count as no clients", is_quiet)
    assert metric(lab, "alpha", "hearth_connections_accepted_total")
    # A trial of the disk has a thread, which a sync that hangs would keep.
    lab.stop(lab.nodes, *VOTERS)
    lab.preload_slow_syncs()
    lab.start()

    def is_trying_its_disk():
        return "disk-trial" in lab.run("", f"cat /proc/{lab.nodes['beta'].pid}/task/*/comm", None)

    with delayed_syncs(None, ["beta"]):
        for _ in range(16):
            probe(lab, "beta", f"readyz?floating={FLOATING}")
            time.sleep(1)
        assert not is_trying_its_disk()
        until(
            "a question starts the trial",
            lambda: metric(lab, "beta", "hearth_cluster_healthy") and is_trying_its_disk(),
        )


@pytest.mark.slow
def test_a_container_on_the_holder_is_no_other_machine(lab):
    cluster = Cluster(lab, Setup(), random.Random(1))
    holder, inner = cluster.holder(), lab.hosts["desk"].pid
    lab.run(holder, f"ip link add docker0 up type veth peer eth1 netns {inner}")
    lab.run(holder, "ip address add 172.17.0.1/16 dev docker0")
    lab.run("desk", "ip link delete eth0 && ip link set eth1 up && ip address add 172.17.0.2/16 dev eth1")
    lab.run("desk", "ip route add default via 172.17.0.1")
    with KINDS["address_dropped_at_all"].inject(cluster, VOTERS):

        def is_reported():
            lab.run("desk", f"nsctl -n {FLOATING} ping", None)
            return "other machines cannot connect to the floating" in lab.nsctl("cluster health", None)

        until("the address is reported", is_reported)


@pytest.mark.slow
def test_other_hosts_cannot_crowd_out_the_checks_of_keepalived(lab):
    lab.init()
    lab.start()
    sources = [f"10.9.0.{it}" for it in range(50, 55)]
    lab.run("pc", "; ".join(f"ip address add {it}/24 dev eth0" for it in sources))
    crowd = f"""
import contextlib, socket, time
held = []
while True:
    for source in {sources} * 64:
        with contextlib.suppress(OSError):
            held = [*held[-639:], socket.create_connection(("alpha", 9093), None, (source, 0))]
    time.sleep(1)
"""
    lab.spawn("pc", "crowd", f"python -c {shlex.quote(crowd)}")

    def is_crowded():
        return "503" in lab.run("bench", "curl -s -w '%{http_code}' alpha:9093/livez", None)

    for _ in range(5):
        until("another host is turned away", is_crowded)
        assert lab.run("alpha", "curl -s -w '%{http_code}' 10.9.0.2:9093/livez", None).endswith("200")


def test_the_address_avoids_a_restored_node_that_refuses_writes(lab):
    lab.found()
    lab.nsctl("snapshot save homes/alpha/saved")
    lab.stop(lab.nodes, "alpha")
    lab.run("alpha", "mv alpha/names old && hearthd restore saved --config alpha/hearthd.toml")
    lab.start(["alpha"])
    until("alpha refuses writes", lambda: "second registry" in probe(lab, "alpha", "readyz"))
    assert probe(lab, "alpha", f"readyz?floating={FLOATING}").endswith("cannot write\n503")
    until("another node has the address", lambda: lab.holders() in (["beta"], ["gamma"]))


@pytest.mark.slow
def test_a_machine_that_has_the_address_gets_no_rights_and_no_rival(lab):
    lab.init()
    rules = '[[rule]]\nwho = "10.9.0.2"\nmay = ["read", "write", "admin"]\n'
    Path("lab/admin/access.toml").write_text(
        f'{rules}{rules.replace("10.9.0.2", "cluster-key")}[[rule]]\nwho = "anyone"\nmay = "read"\n'
    )
    lab.update()
    lab.run("desk", f"ip address flush dev eth0 && ip address add {FLOATING}/24 dev eth0")
    lab.spawn("desk", "ns", f"python -m Pyro5.nameserver -x -n {FLOATING}")
    lab.wait_for("desk", "ns", "URI = ")
    lab.start()
    assert "denied" in lab.run("desk", "nsctl -n alpha --timeout 100 register lab.lamp PYRO:lamp@desk:1", 6)
    # Neither the first answer nor any later one may pass, or tell the operator to take the address.
    for command in "cluster verify lab", "cluster health":

        def names_the_machine(command=command):
            printed = lab.nsctl(f"{command}; echo exit code $?")
            assert "exit code 0" not in printed or "not known yet" in printed, printed
            return f"another machine answers at the floating address {FLOATING}" in printed and printed

        assert "keepalived" not in until(f"{command} names the other machine", names_the_machine)


@pytest.mark.slow
def test_verify_fails_until_keepalived_runs_the_directorys_file(lab):
    lab.init()
    lab.start()
    printed = lab.nsctl("cluster verify lab", 4)
    assert "keepalived does not check it" in printed, printed
    lab.start_keepalived()
    until("verify passes", lambda: "exit code 0" in lab.nsctl("cluster verify lab; echo exit code $?"))
    lab.run("", "sed -i '1i vrrp-id = 7' lab/admin/cluster.toml")
    lab.update()
    other_file = "beta: keepalived does not run the keepalived.conf of its directory"
    until("verify names the file", lambda: other_file in lab.nsctl("cluster verify lab", 4))
    lab.stop(lab.keepers, *VOTERS)
    lab.start_keepalived()
    until("verify passes", lambda: "exit code 0" in lab.nsctl("cluster verify lab; echo exit code $?"))


@pytest.mark.full
def test_the_last_release_upgrades_behind_a_firewall_with_health_as_its_gate(lab, earlier):
    new_path = os.environ["PATH"]
    os.environ["PATH"] = f"{earlier}:{new_path}"
    cluster = Cluster(lab, Setup(), random.Random(1))
    os.environ["PATH"] = new_path
    with KINDS["only_clients_at_client_port"].inject(cluster, VOTERS):
        for host in VOTERS:
            lab.stop(lab.nodes, host)
            lab.start([host])
            # On a voter, nsctl cannot outweigh the trials either.
            lab.run(host, "until nsctl cluster health; do sleep 1; done")
            register = f"nsctl -n {FLOATING} register {host} PYRO:a@pc:1; nsctl -n {FLOATING} lookup {host}"
            until("a registration", lambda it=register: lab.run("pc", it, None).endswith("PYRO:a@pc:1\n"))
        until("the verdict is clean", lambda: lab.nsctl("cluster health", None).endswith("3 of 3; 1 may fail\n"))
        until("verify passes", lambda: "exit code 0" in lab.nsctl("cluster verify lab; echo exit code $?"))
    assert not any("cannot connect to the floating" in lab.log(host) for host in VOTERS)
