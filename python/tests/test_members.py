"""One host name is enough, and a living node is neither a living connection nor a majority."""

import socket
import subprocess

import pytest
from conftest import reserved_port
from faults import (
    PATIENCE,
    URI,
    Background,
    Tap,
    allows_for_stalls,
    both_pyros,
    endpoints,
    errors,
    followers,
    hung,
    killed,
    proxy_for,
    single_node,
    stock_proxy,
)
from test_start_ns import wait_until

import hearth
from hearth.common.pyro import Family
from hearth.pytest_plugin import _found_by_pyro


def learned(ns):
    ns.ping()
    wait_until(lambda: ns._nodes.rotation._complete)
    return ns


def test_the_client_the_proxy_and_nsctl_learn_the_members(cluster):
    first = followers(cluster)[0]
    with Tap(first) as tap, proxy_for(tap.location) as proxy:
        ns = learned(hearth.connect(tap.location, timeout=PATIENCE))
        alone = hearth.connect(first.location, timeout=1, learn=False, pyro="Pyro5")
        alone.wait("Pyro.NameServer")
        command = [hearth.program("nsctl"), "--endpoints", tap.location, "wait", "learn.a", "--timeout", "60"]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as waiting:
            wait_until(lambda: tap.count(b"'addresses'") == 3 and tap.count(b"'wait'") >= 2)
            with killed(first):
                ns.register("learn.a", URI)
                assert str(stock_proxy("Pyro4", proxy.location).lookup("learn.a")) == URI
                assert waiting.communicate()[0].strip() == URI
                pytest.raises(errors("Pyro5").CommunicationError, alone.ping)


def test_a_learned_address_of_another_cluster_is_not_used(hearth_cluster):
    ns = learned(hearth.connect(hearth_cluster.nodes[0], pyro="Pyro5", timeout=3))
    for node in hearth_cluster.nodes:
        node.kill()
    with single_node("-p", str(node.port)) as other:
        with pytest.raises(errors("Pyro5").CommunicationError, match="another cluster"):
            ns.register("a", URI)
        assert hearth.connect(other).count() == 1


@both_pyros
def test_each_address_of_a_name_and_each_item_of_ns_host_is_a_node(pyro, monkeypatch):
    def resolve(host, *rest, real=socket.getaddrinfo, **keywords):
        hosts = ["127.0.0.2", "127.0.0.1"] if host == "ns" else [host]
        return [found for one in hosts for found in real(one, *rest, **keywords)]

    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    # The first address takes connections, and never responds.
    with single_node() as node, socket.create_server(("127.0.0.2", node.port)) as silent, _found_by_pyro(node):
        assert hearth.connect("ns", pyro=pyro, learn=False).count() == 1
        silent.close()
        with monkeypatch.context() as patch:
            patch.setattr(Family(pyro).config, "NS_HOST", "127.0.0.2, 127.0.0.1")
            patch.setenv("PYRO_NS_HOST", "127.0.0.2, 127.0.0.1")
            assert hearth.connect(pyro=pyro).count() == 1
            assert subprocess.check_output([hearth.program("nsctl"), "count"]) == b"1\n"


@pytest.mark.slow
@allows_for_stalls
def test_an_unanswered_renewal_is_repeated_on_a_new_connection(hearth_ns, ttl=15):
    name = f"a.{ttl}"
    with Tap(hearth_ns) as tap, hearth.publish(name, URI, ttl=ttl, ns=tap.location):
        tap.swallow = [b"renew_lease"]
        wait_until(lambda: tap.count(b"renew_lease") >= 3)
        tap.swallow = []
        assert len(hearth.connect().history(name)) == 1


@pytest.mark.slow
@pytest.mark.parametrize("reads", ["available", "stale"])
def test_what_needs_a_majority_leaves_a_node_without_one(hearth_ns, reads):
    """The single node stands for the majority."""
    with hearth.Cluster(2, {"HEARTH_READS": reads, "HEARTH_CALL_TIMEOUT": "600"}) as pair:
        nodes = endpoints(pair.nodes[0], hearth_ns)
        changes = hearth.watch(ns=nodes)
        with proxy_for(nodes) as proxy, hung(pair.nodes[1]):
            waits = [Background(lambda: hearth.wait_for("a", ns=nodes)), Background(lambda: next(changes))]
            nsctl = subprocess.Popen([hearth.program("nsctl"), "--endpoints", nodes, "wait", "a"])
            lease = Background(lambda: hearth.connect(nodes).grant_lease(600)).result()
            assert Background(lambda: hearth.connect(nodes).renew_lease(lease)).result() == 600
            Background(lambda: stock_proxy("Pyro5", proxy.location).register("a", URI)).result()
            assert (waits[0].result()["uri"], waits[1].result()["event"], nsctl.wait()) == (URI, "reset", 0)
            assert hearth.connect(nodes).list("a") == {}


def test_a_quiet_watch_advances_and_can_time_out(hearth_ns):
    ns = hearth.connect(pyro="Pyro5")
    with ns.watch("lab.", timeout=0.2) as changes:
        with pytest.raises(errors("Pyro5").NamingError, match="^timed out: "):
            next(changes)
        changes.timeout = None
        waiting = Background(lambda: next(changes))
        ns.register("other", URI)
        wait_until(lambda: changes.revision == ns.events()["revision"])
        ns.register("lab.a", URI)
        assert waiting.result()["name"] == "lab.a"


def test_the_proxy_warns_of_an_endpoint_that_it_cannot_reach():
    nowhere = f"127.0.0.1:{reserved_port()}"
    with proxy_for(nowhere) as proxy:
        assert f"{nowhere} fails" in Background(proxy.process.stderr.readline).result()
