"""Health checks on two machines: 10.66.0.1 is this one, and 10.66.0.2 the other.

usage: network.py HEARTHD opinion|guard|hesitation|hindrance
"""

import time

from lab import ARGUMENTS, CHECKS, Cluster, Node, Worker, until
from machines import inside, run

# The id of the other machine's shell as /proc has it, which belongs to the outer namespace of process ids.
THERE = inside("read id rest < /proc/self/stat; echo $id")


def opinion():
    # Only the other machine has a way to this address. Here it is "network unreachable", as behind a lost route.
    inside("ip address add 10.77.0.1/32 dev lo")
    run("ip", "route", "add", "throw", "10.77.0.1")
    hidden, near = Worker(5, network=THERE, host="10.77.0.1"), Worker(5, host="10.66.0.1")
    cluster = Cluster(("10.66.0.1:9201", "10.66.0.1:9202", "10.66.0.2:9203"), CHECKS, (None, None, THERE))
    leader = cluster.lead_by(1)
    leader.register("near", near.uri(), "pool")
    leader.register("far", hidden.uri(), "pool")
    leader.register("loopback", "PYRO:o@localhost:1")
    leader.register("unix", "PYRO:o@./u:/no/such/socket")
    until("the third node reaches it", lambda: leader.state("far") == "healthy")
    cluster.nodes[2].let_check(5, "unreachable")
    assert leader.metrics()['hearth_health_transitions_total{state="unhealthy"}'] == 0
    assert leader.state("loopback") == leader.state("unix") == "unknown"

    inside("ip address del 10.77.0.1/32 dev lo")
    cluster.all_show("pool", ["near"])
    inside("ip address add 10.77.0.1/32 dev lo")
    cluster.all_show("pool", ["far", "near"])


def guard():
    hosts = [f"10.66.0.{number}" for number in (11, 12, 13)]
    for host in hosts:
        inside(f"ip address add {host}/32 dev there")
    workers = {host: Worker(4, network=THERE, host=host) for host in hosts} | {"near": Worker(5)}
    node = Node(*CHECKS).ready()
    for name, worker in workers.items():
        node.register(name, worker.uri(), "pool")
    until("all are checked", lambda: all(node.state(name) == "healthy" for name in workers))

    # The cable is pulled at the other end: nothing answers. One check has connected by then, and awaits its response.
    workers[hosts[0]].pause()
    time.sleep(0.5)
    inside("ip link set there down")
    workers[hosts[0]].resume()
    until("the guard tells of it", lambda: "reach none of the 3 daemons on other machines" in node.alarms())
    inside("ip link set there up")
    until("the alarm ends", lambda: node.alarms() == "")
    assert node.metrics()['hearth_health_transitions_total{state="unhealthy"}'] == 0

    for host in hosts[1:]:
        inside(f"ip address del {host}/32 dev there")
    until("those that are cut off are hidden", lambda: node.tagged("pool") == [hosts[0], "near"])


def hesitation():
    inside("ip address add 10.77.0.1/32 dev lo")
    run("ip", "route", "add", "10.77.0.1", "via", "10.66.0.2")
    worker = Worker(5, network=THERE, host="10.77.0.1")
    cluster = Cluster(("10.66.0.1:9201", "10.66.0.1:9202", "10.66.0.2:9203"), CHECKS, (None, None, THERE))
    leader = cluster.lead_by(1)
    leader.register("gone", worker.uri(7))
    until("the object is missed", lambda: leader.state("gone") == "unhealthy")
    since = leader.record("gone")["health_since"]
    # Only the third node reaches the daemon now, and gets no answer about its objects.
    run("ip", "route", "replace", "throw", "10.77.0.1")
    cluster.nodes[3].let_check(3)
    worker.ask("hesitate")
    cluster.nodes[3].let_check(3)
    assert (leader.state("gone"), leader.record("gone")["health_since"]) == ("unhealthy", since)


def hindrance():
    node = Node(*CHECKS).ready()
    node.register("dead", "PYRO:o@10.66.0.2:1")
    until("it is hidden", lambda: node.state("dead") == "unhealthy")
    run("ip", "route", "add", "prohibit", "10.66.0.2")
    node.let_check(6, "unclear")
    assert node.state("dead") == "unhealthy"


globals()[ARGUMENTS[0]](*ARGUMENTS[1:])
print("all is well")
