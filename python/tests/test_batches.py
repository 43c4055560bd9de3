"""The reads of a Pyro batch share one confirmation by the majority, and lose no guarantee by that."""

import contextlib
import re
import urllib.request
from concurrent.futures import ThreadPoolExecutor

from conftest import reserved_port
from faults import OTHER_URI, PATIENCE, URI, single_node, stock_proxy
from Pyro5.api import BatchProxy
from test_start_ns import wait_until


@contextlib.contextmanager
def voter_and_learner(folder, *options):
    """Yields both nodes, and a function that reads a metric of the learner."""
    peer, own, web = (f"127.0.0.1:{reserved_port()}" for _ in range(3))

    def metric(name):
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://{web}/metrics") as response:
            return int(re.search(rf"^{re.escape(name)} (\d+)", response.read().decode(), re.MULTILINE)[1])

    founding = single_node("-s", f"rocksdb:{folder}/data", "--initial-cluster", f"1={peer}")
    joining = single_node("--learner", "--join", peer, "--peer-addr", own, "--http", web, *options)
    with founding as voter, joining as learner:
        yield voter, learner, metric


def run(proxy, *calls):
    batch = BatchProxy(proxy)
    for method, *arguments in calls:
        getattr(batch, method)(*arguments)
    return list(batch())


CONFIRMED = 'hearth_read_confirmations_total{result="confirmed"}'


def test_a_batch_is_confirmed_once_and_sees_its_own_writes(tmp_path):
    with voter_and_learner(tmp_path) as (voter, learner, metric):
        ns, before = stock_proxy("Pyro5", learner.location), metric(CONFIRMED)
        stock_proxy("Pyro5", voter.location).register("a", URI)
        found = run(ns, *[("lookup", "a")] * 100, ("register", "a", OTHER_URI), ("list", "a"), ("count",))
        assert [str(uri) for uri in found[:100]] == [URI] * 100
        assert found[100:] == [None, {"a": OTHER_URI}, 2]
        assert metric(CONFIRMED) == before + 1
        ns.lookup("a")
        run(ns, ("lookup", "a"))
        assert metric(CONFIRMED) == before + 3


def test_a_batch_is_confirmed_again_after_a_wait(tmp_path):
    with voter_and_learner(tmp_path) as (voter, learner, metric), ThreadPoolExecutor() as pool:
        calls = [("wait", "late", PATIENCE), *[("get", "late")] * 50]
        waiting = pool.submit(lambda: run(stock_proxy("Pyro5", learner.location, "Hearth.Registry"), *calls))
        wait_until(lambda: metric("hearth_waits") == 1)
        before = metric(CONFIRMED)
        stock_proxy("Pyro5", voter.location).register("late", URI)
        assert [record["uri"] for record in waiting.result()] == [URI] * 51
        # The node itself checks the majority now and then while a client waits.
        assert before < metric(CONFIRMED) < before + 50


def test_each_unconfirmed_read_of_a_batch_is_counted(tmp_path):
    with voter_and_learner(tmp_path, "--reads", "available") as (voter, learner, metric):
        voter.kill()
        before = metric("hearth_unconfirmed_reads_total")
        assert run(stock_proxy("Pyro5", learner.location), *[("count",)] * 20) == [1] * 20
        assert metric("hearth_unconfirmed_reads_total") == before + 20
