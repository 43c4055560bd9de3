"""`hearth.watch` and `hearth.wait_for`."""

from __future__ import annotations

import pytest
from faults import (
    PATIENCE,
    URI,
    Background,
    Tap,
    assert_same_record,
    both_pyros,
    endpoints,
    errors,
    followers,
    hung,
    killed,
    single_node,
    stock_proxy,
)
from test_start_ns import wait_until

import hearth


def test_a_watch_and_a_wait_continue_at_other_nodes(cluster: hearth.Cluster) -> None:
    first, second = followers(cluster)
    (leader,) = (node for node in cluster.nodes if node not in (first, second))
    writer = hearth.connect(leader.location, timeout=PATIENCE)
    writer.register("seen.earlier", URI)
    with Tap(second) as tap, Tap(leader) as spare:
        nodes = endpoints(first, tap, leader)
        watches = [hearth.connect(nodes, pyro=pyro, timeout=PATIENCE).watch("seen.") for pyro in ("Pyro4", "Pyro5")]
        names = [f"seen.{number}" for number in range(4)]
        for name in ["other", *names]:
            writer.register(name, URI)
        assert [next(watch)["name"] for watch in watches] == ["seen.0"] * 2
        # The names of one removal are changes of their own, and the node fails between them.
        writer.remove(regex=r"seen\.\d")
        assert [[next(watch)["name"] for _ in range(4)][:3] for watch in watches] == [names[1:]] * 2
        with killed(first):
            rests = [[next(watch) for _ in range(3)] for watch in watches]
        assert rests[0] == rests[1] and len({change["name"] for change in rests[0]}) == 3
        assert {change["event"] for change in rests[0]} == {"remove"}

        readers = [Background(watch.__next__) for watch in watches]
        # The wait must not leave a slow node before that node hangs.
        spare.swallow = [b"PYRO"]
        readers.append(Background(lambda: hearth.wait_for("seen.last", ns=[tap.location, spare.location])))
        wait_until(lambda: tap.count(b"'wait'") > 0)
        with hung(second):
            spare.swallow = []
            writer.register("seen.last", URI)
            assert [reader.result()["name"] for reader in readers] == ["seen.last"] * 3


@both_pyros
def test_a_lost_item_comes_again_and_a_new_registry_is_a_reset(pyro: str) -> None:
    with single_node() as node, Tap(node) as tap:
        ns = hearth.connect(node.location)
        changes = hearth.watch(ns=stock_proxy(pyro, tap.location))
        ns.register("a", URI)
        tap.lose_response = b"get_next_stream_item"
        assert next(changes)["name"] == "a"
        with killed(node):
            reader = Background(changes.__next__)
        assert reader.result()["event"] == "reset"
        ns.register("b", URI)
        assert next(changes)["name"] == "b" and changes.revision == ns.get("b")["revision"]

        tap.requests.clear()
        reader = Background(lambda: list(changes))
        wait_until(lambda: tap.count(b"get_next_stream_item") > 0)
        changes.close()
        assert reader.result() == []
        with pytest.raises(ValueError, match="invalid revision"):
            next(hearth.watch(since="yesterday", ns=ns))


@both_pyros
@pytest.mark.usefixtures("patient")
def test_a_wait_includes_the_name_server(pyro: str) -> None:
    with single_node() as node:
        ns = hearth.connect(node.location, timeout=0, pyro=pyro)
        with pytest.raises(errors(pyro).NamingError, match="^timed out: waited 0.1 s for a: it is not registered"):
            hearth.wait_for("a", 0.1, ns)
        with killed(node):
            waiter = Background(lambda: hearth.wait_for("a", ns=ns))
            with pytest.raises(errors(pyro).NamingError, match="^timed out: waited 0.2 s for a: cannot reach"):
                hearth.wait_for("a", 0.2, ns)
        ns.register("a", URI)
        assert_same_record(waiter.result(), ns.get("a"))
