"""Health checks on two machines: 10.9.0.1 is this one, and 10.9.0.2 the other."""

import time

import pytest
from checked import CHECKS, Cluster, Worker, start
from lab.processes import until

pytestmark = [pytest.mark.slow, pytest.mark.hosts("beta")]


def test_a_daemon_that_only_a_follower_reaches_is_not_hidden(lab):
    # Only the other machine has a way to this address. Here it is "network unreachable", as behind a lost route.
    lab.run("beta", "ip address add 10.77.0.1/32 dev lo")
    lab.run("", "ip route add throw 10.77.0.1")
    hidden, near = Worker(5, network=lab.hosts["beta"], host="10.77.0.1"), Worker(5, host="10.9.0.1")
    cluster = Cluster(CHECKS, (None, None, lab.hosts["beta"]), "10.9.0.1")
    leader = cluster.lead_by(1)
    leader.register("near", near.uri(), "pool")
    leader.register("far", hidden.uri(), "pool")
    leader.register("loopback", "PYRO:o@localhost:1")
    leader.register("unix", "PYRO:o@./u:/no/such/socket")
    until("the third node reaches it", lambda: leader.state("far") == "healthy")
    cluster.nodes[2].let_check(5, "unreachable")
    assert leader.metrics()['hearth_health_transitions_total{state="unhealthy"}'] == 0
    assert leader.state("loopback") == leader.state("unix") == "unknown"

    lab.run("beta", "ip address del 10.77.0.1/32 dev lo")
    cluster.all_show("pool", ["near"])
    lab.run("beta", "ip address add 10.77.0.1/32 dev lo")
    cluster.all_show("pool", ["far", "near"])


def test_a_cut_off_daemon_is_hidden_but_a_cut_off_node_hides_nothing(lab):
    hosts = [f"10.9.0.{number}" for number in (11, 12, 13)]
    for host in hosts:
        lab.run("beta", f"ip address add {host}/32 dev eth0")
    workers = {host: Worker(4, network=lab.hosts["beta"], host=host) for host in hosts} | {"near": Worker(5)}
    node = start(*CHECKS)
    for name, worker in workers.items():
        node.register(name, worker.uri(), "pool")
    until("all are checked", lambda: all(node.state(name) == "healthy" for name in workers))

    # The cable is pulled at the other end: nothing answers. One check has connected by then, and awaits its response.
    workers[hosts[0]].pause()
    time.sleep(0.5)
    lab.run("beta", "ip link set eth0 down")
    workers[hosts[0]].resume()
    until("the guard tells of it", lambda: "reach none of the 3 daemons on other machines" in node.alarms())
    lab.run("beta", "ip link set eth0 up")
    until("the alarm ends", lambda: node.alarms() == "")
    assert node.metrics()['hearth_health_transitions_total{state="unhealthy"}'] == 0

    for host in hosts[1:]:
        lab.run("beta", f"ip address del {host}/32 dev eth0")
    until("those that are cut off are hidden", lambda: node.tagged("pool") == [hosts[0], "near"])


def test_a_missing_object_stays_hidden_while_a_follower_gets_no_answer_about_it(lab):
    lab.run("beta", "ip address add 10.77.0.1/32 dev lo")
    lab.run("", "ip route add 10.77.0.1 via 10.9.0.2")
    worker = Worker(5, network=lab.hosts["beta"], host="10.77.0.1")
    cluster = Cluster(CHECKS, (None, None, lab.hosts["beta"]), "10.9.0.1")
    leader = cluster.lead_by(1)
    leader.register("gone", worker.uri(7))
    until("the object is missed", lambda: leader.state("gone") == "unhealthy")
    since = leader.record("gone")["health_since"]
    # Only the third node reaches the daemon now, and gets no answer about its objects.
    lab.run("", "ip route replace throw 10.77.0.1")
    cluster.nodes[3].let_check(3)
    worker.ask("hesitate")
    cluster.nodes[3].let_check(3)
    assert (leader.state("gone"), leader.record("gone")["health_since"]) == ("unhealthy", since)


def test_a_check_that_fails_on_the_node_brings_no_dead_daemon_back(lab):
    node = start(*CHECKS)
    node.register("dead", "PYRO:o@10.9.0.2:1")
    until("it is hidden", lambda: node.state("dead") == "unhealthy")
    lab.run("", "ip route add prohibit 10.9.0.2")
    node.let_check(6, "unclear")
    assert node.state("dead") == "unhealthy"
