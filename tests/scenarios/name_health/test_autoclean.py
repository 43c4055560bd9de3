"""Autoclean of programs on another machine than the leader."""

import time

import Pyro5.api
import pytest
from lab.processes import until

pytestmark = [pytest.mark.slow, pytest.mark.hosts("beta")]

AUTOCLEAN = {"HEARTH_AUTOCLEAN": "3", "PYRO_COMMTIMEOUT": "2"}
# A program, of which only the socket matters.
LISTEN = """
import socket, sys
with socket.create_server(("0.0.0.0", int(sys.argv[1]))) as listener:
    print("ready")
    while True:
        listener.accept()[0].close()
"""


def call(node, thing, method, *arguments, **keywords):
    """Calls a node over a new connection: an idle one is closed after COMMTIMEOUT."""
    with Pyro5.api.Proxy(f"PYRO:{thing}@{node.location}") as proxy:
        return getattr(proxy, method)(*arguments, **keywords)


def names(node):
    return sorted(call(node, "Pyro.NameServer", "list", prefix="program."))


def health(node):
    return call(node, "Hearth.Cluster", "health")


def test_nothing_goes_while_the_network_of_the_leader_is_cut(lab, nodes):
    ports = range(5000, 5005)
    programs = [lab.spawn("beta", port, f"python -c '{LISTEN}' {port}").wait_for("ready") for port in ports]
    # All nodes are on this machine, so that the leader keeps its majority.
    node = nodes.found([("--election-timeout", "1000-2000")] * 3, **AUTOCLEAN)[0]
    for port in ports:
        call(node, "Pyro.NameServer", "register", f"program.{port}", f"PYRO:o@10.9.0.2:{port}")
    everything = names(node)
    assert len(everything) == len(ports) and health(node)["healthy"], health(node)

    # The cable is pulled at the other end: nothing answers.
    lab.run("beta", "ip link set eth0 down")
    until("the guard tells of all", lambda: "5 of 5 addresses" in (health(node)["reason"] or ""))
    reason = health(node)["reason"]
    assert "autoclean removes nothing" in reason and "5 of 5 addresses" in reason and "--autoclean-guard off" in reason
    alarms = [alarm for member in call(node, "Hearth.Cluster", "status")["members"] for alarm in member["alarms"]]
    assert len(alarms) == 1 and alarms[0] in reason, alarms
    # Autoclean would have removed them after 20 seconds, and some rounds.
    time.sleep(32)
    assert names(node) == everything
    lab.run("beta", "ip link set eth0 up")
    until("the guard sees that all is well again", lambda: health(node)["healthy"])
    time.sleep(7)
    assert names(node) == everything

    programs[0].stop()
    until("the dead one goes", lambda: names(node) == everything[1:])


def test_a_localhost_of_another_machine_is_not_checked_here(lab, nodes):
    nodes.peers = ["10.9.0.1:9092"]
    leader = nodes.founder(1, "-n", "10.9.0.1", "--insecure-peers", **AUTOCLEAN).ready()
    lab.spawn("beta", "node", "hearthd -n 10.9.0.2 --join 10.9.0.1 --learner --peer-addr 10.9.0.2 --insecure-peers")
    until("the other machine has a member", lambda: len(call(leader, "Hearth.Cluster", "members")) == 2)
    call(leader, "Pyro.NameServer", "register", "program.local", "PYRO:o@localhost:5000")
    call(leader, "Pyro.NameServer", "register", "program.gone", "PYRO:o@10.9.0.2:5000")
    # Nothing listens at either address as seen from here, but only the second one proves something.
    until("the name of the other machine goes", lambda: "program.gone" not in names(leader))
    assert names(leader) == ["program.local"]
