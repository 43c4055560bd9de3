"""`hearth.publish` and `hearth.elect`."""

from __future__ import annotations

import contextlib
import functools
import itertools
import shutil
import signal
import subprocess
import sys
import threading
import time
from pathlib import Path
from typing import Any

import pytest
from conftest import start_python
from faults import (
    OTHER_URI,
    PATIENCE,
    PATIENT,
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
    single_node,
    stock_proxy,
    used_store,
)
from processes import needs, press_ctrl_c
from test_start_ns import wait_until

import hearth
from hearth.common.pyro import Family

#: Longer than any test, where nothing may expire.
LONG = 600


def lease_of(ns: hearth.Client, name: str) -> Any:
    return next((record["lease"] for record in ns.find({"prefix": name})["names"] if record["name"] == name), None)


@both_pyros
@pytest.mark.usefixtures("patient")
def test_a_name_is_there_while_the_block_runs(hearth_ns: hearth.Server, pyro: str) -> None:
    ns = hearth.connect(hearth_ns.location)
    ns.register("a", OTHER_URI)
    for way in (None, hearth_ns.location, hearth.connect(pyro=pyro), stock_proxy(pyro, hearth_ns.location)):
        with pytest.raises(ZeroDivisionError), hearth.publish("a", Family(pyro).URI(URI), {"x"}, LONG, way):
            assert (ns.get("a")["uri"], ns.get("a")["metadata"]) == (URI, ["x"])
            raise ZeroDivisionError
        assert ns.list("a") == {}
    wait_until(lambda: not any(thread.name == "hearth-a" for thread in threading.enumerate()))
    with pytest.raises(errors(pyro).PyroError, match="invalid uri"):
        hearth.publish("a", "nonsense", ns=hearth.connect(pyro=pyro)).__enter__()


@pytest.mark.usefixtures("patient")
def test_a_published_name_returns_but_yields_to_a_successor(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("hearth.leases.claim._RENEWAL_INTERVAL_MAX", 0.2)
    with single_node() as node, Tap(node) as tap:
        ns = hearth.connect(node.location)
        with hearth.publish("a", URI, {"x"}, ttl=LONG, ns=tap.location):
            ns.remove("a")
            assert ns.wait("a")["metadata"] == ["x"]
            # To the program, this is an expiry.
            ns.revoke_lease(lease_of(ns, "a"))
            ns.wait("a")
            with killed(node):
                pass
            ns.wait("a")
            ns.register("a", OTHER_URI)
            tap.requests.clear()
            wait_until(lambda: tap.count(b"renew_lease") >= 2)
        assert str(ns.lookup("a")) == OTHER_URI


@pytest.mark.slow
@allows_for_stalls
def test_names_outlive_their_ttl_while_a_node_hangs(cluster: hearth.Cluster, ttl: float = 15) -> None:
    first, second = followers(cluster)
    ns = hearth.connect(second.location, timeout=PATIENCE)
    with Tap(second) as tap:
        nodes = endpoints(first, tap)
        with hearth.publish("kept.a", URI, ttl=ttl, ns=nodes), hearth.elect("kept.b", URI, ttl=ttl, ns=nodes) as term:
            before = ns.history("kept.a"), ns.history("kept.b")
            with hung(first):
                assert not term.lost.wait(ttl + 0.5)
                assert (ns.history("kept.a"), ns.history("kept.b")) == before and tap.count(b"renew_lease") > 0


@needs("fork")
def test_ctrl_c_revokes_and_a_forked_child_does_not(hearth_ns: hearth.Server) -> None:
    program = start_python(
        f"import os, signal, sys, time, hearth\nsignal.signal(signal.SIGINT, signal.default_int_handler)\n{PATIENT}"
        f"with hearth.publish('a', {URI!r}, ttl={LONG}), hearth.elect('b', {URI!r}, ttl={LONG}) as term:\n"
        "    if not os.fork():\n        sys.exit(not term.lost.is_set())\n"
        "    print(os.wait()[1], term.lost.is_set(), flush=True)\n    while True:\n        time.sleep(0.05)"
    )
    try:
        assert program.stdout is not None and program.stdout.readline() == "0 False\n"
        ns = hearth.connect()
        assert ns.count() == 3
    finally:
        program.send_signal(signal.SIGINT)
    assert "KeyboardInterrupt" in program.communicate()[1]
    assert ns.count() == 1


WAITS = {
    "wait_for": "say(); hearth.wait_for('absent')",
    "watch": "say(); next(hearth.watch('absent'))",
    "standby": f"say(); hearth.elect('a', {URI!r}).start()",
    "term": f"term = hearth.elect('b', {URI!r}, {LONG}).start(); say(); term.lost.wait()",
    "last holder": (
        f"hearth.leases.last_holder.LastHolder.follow = lambda *_: say() or {LONG}; hearth.elect('b', {URI!r}).start()"
    ),
}


@pytest.mark.parametrize("wait", WAITS)
def test_ctrl_c_ends_each_wait(hearth_ns: hearth.Server, wait: str) -> None:
    """On Windows, Ctrl-C interrupts neither a lock nor a socket."""
    program = start_python(
        f"import hearth\nhearth.leases.claim._REVOKE_TIMEOUT = {PATIENCE}\nsay = lambda: print(flush=True)\n"
        f"with hearth.publish('a', {URI!r}, ttl={LONG}):\n    {WAITS[wait]}"
    )
    try:
        assert program.stdout is not None and program.stdout.readline() == "\n"
        time.sleep(1)
        press_ctrl_c(program)
        assert "KeyboardInterrupt" in program.communicate(timeout=PATIENCE)[1]
        assert hearth.connect().count() == 1
    finally:
        program.kill()


@pytest.mark.usefixtures("patient")
def test_holders_take_turns_with_growing_tokens(cluster: hearth.Cluster) -> None:
    terms: list[hearth.Term] = []

    def compete(pyro: str, node: hearth.Server) -> Background:
        def run() -> None:
            ns = hearth.connect(node.location, pyro=pyro, timeout=PATIENCE)
            for _ in range(3):
                with hearth.elect("turns", URI, LONG, ns) as term:
                    assert all(earlier.lost.is_set() for earlier in terms)
                    terms.append(term)
                    assert not term.lost.wait(0.02)

        return Background(run)

    for thread in [compete(pyro, node) for pyro, node in zip(["Pyro4", "Pyro5", "Pyro5"], cluster.nodes)]:
        thread.result()
    tokens = [term.token for term in terms]
    assert tokens == sorted(set(tokens)) and len(tokens) == 9 and tokens[-1] < 1 << 63


@pytest.mark.usefixtures("patient")
def test_a_standby_waits_by_watching(hearth_ns: hearth.Server) -> None:
    ns = hearth.connect()
    ns.register("a", OTHER_URI)

    def stand_by() -> Any:
        with hearth.elect("a", URI, LONG, tap.location):
            return ns.get("a")["uri"]

    with Tap(hearth_ns) as tap:
        standby = Background(stand_by)
        wait_until(lambda: tap.count(b"get_next_stream_item") == 1)
        ns.register("a.longer", URI)
        ns.remove("a.longer")
        wait_until(lambda: tap.count(b"get_next_stream_item") == 3)
        assert tap.count(b"'register'") == 0
        ns.remove("a")
        assert standby.result() == URI and tap.count(b"'register'") == 1


@pytest.mark.parametrize("fault, count", [("response", 1), ("request", 2)])
@pytest.mark.usefixtures("patient")
def test_an_unknown_outcome_is_resolved(hearth_ns: hearth.Server, fault: str, count: int) -> None:
    ns = hearth.connect()
    with Tap(hearth_ns) as tap:
        for block in (hearth.elect("a", URI, LONG, tap.location), hearth.publish("a", URI, None, LONG, tap.location)):
            tap.requests.clear()
            setattr(tap, f"lose_{fault}", b"'register'")
            with block:
                assert lease_of(ns, "a") and tap.count(b"'register'") == count
                setattr(tap, f"lose_{fault}", b"revoke_lease")
            assert ns.list("a") == {}


@pytest.mark.parametrize("change", ["remove", "register"])
def test_a_term_is_lost_with_its_name(hearth_ns: hearth.Server, change: str, monkeypatch: pytest.MonkeyPatch) -> None:
    # No renewal notices it.
    monkeypatch.setattr("hearth.leases.claim._RENEWAL_INTERVAL_MAX", LONG)
    ns = hearth.connect()
    with hearth.elect("a", URI, LONG) as term:
        ns.register("a.longer", URI)
        ns.set_metadata("a", ["x"])
        assert not term.lost.wait(0.1)
        ns.remove("a") if change == "remove" else ns.register("a", OTHER_URI)
        assert term.lost.wait(PATIENCE)
    assert ns.list(regex="a$") == ({} if change == "remove" else {"a": OTHER_URI})


def test_a_term_is_lost_before_the_next_begins_although_its_renewal_hangs(hearth_ns: hearth.Server) -> None:
    with Tap(hearth_ns) as tap:
        tap.swallow = [b"get_next_stream_item"]
        with hearth.elect("a", URI, 2, tap.location) as first:
            tap.swallow.append(b"renew_lease")
            with hearth.elect("a", OTHER_URI, LONG) as second:
                assert first.lost.is_set() and second.token > first.token


@pytest.mark.usefixtures("patient")
def test_a_term_counts_from_the_sending_of_a_renewal(hearth_ns: hearth.Server, monkeypatch: pytest.MonkeyPatch) -> None:
    """A clock that jumps stands for a response that takes long."""
    real, ahead = hearth.common.platform.now, [0.0]
    monkeypatch.setattr("hearth.common.platform.now", lambda: real() + ahead[0])
    call = hearth.client.nodes.Connection.call

    def slow_call(connection: Any, target: str, method: str, *rest: Any) -> Any:
        ahead[0] += LONG / 4 if method == "renew_lease" else 0
        return call(connection, target, method, *rest)

    monkeypatch.setattr(hearth.client.nodes.Connection, "call", slow_call)
    monkeypatch.setattr("hearth.leases.claim._RENEWAL_INTERVAL_MAX", LONG)
    with hearth.elect("a", URI, LONG) as term:
        assert not term.lost.is_set()
        ahead[0] = LONG
        assert term.lost.is_set()


def test_a_new_registry_ends_the_term_and_has_greater_tokens(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr("hearth.leases.claim._RENEWAL_INTERVAL_MAX", LONG)
    with single_node("-s", used_store(tmp_path / "data")) as node, contextlib.ExitStack() as stack:
        terms = [stack.enter_context(hearth.elect("0", URI, LONG, node.location))]
        for _ in range(3):
            with killed(node):
                shutil.rmtree(tmp_path / "data")
                used_store(tmp_path / "data")
                block = hearth.elect(str(len(terms)), URI, LONG, node.location)
                standby = Background(functools.partial(stack.enter_context, block))
            terms.append(standby.result())
            assert terms[-2].lost.wait(PATIENCE) and terms[-1].token > terms[-2].token


def test_a_restore_ends_the_term_and_has_greater_tokens(tmp_path: Path) -> None:
    snapshot, data = str(tmp_path / "names.snap"), tmp_path / "data"
    with single_node("-s", used_store(data)) as node, hearth.elect("a", URI, 2, node.location) as first:
        save = [hearth.program("nsctl"), "-n", node.host, "-p", str(node.port), "snapshot", "save", snapshot]
        subprocess.run(save, check=True)
        with hearth.elect("b", URI, LONG, node.location) as later:
            pass
        with killed(node):
            shutil.rmtree(data)
            subprocess.run([hearth.program("hearthd"), "restore", snapshot, "-s", f"rocksdb:{data}"], check=True)
        with hearth.elect("a", OTHER_URI, 2, node.location) as second:
            assert first.lost.is_set() and second.token > later.token


def test_ctrl_c_at_any_moment_of_a_wait_leaves_the_event_usable(hearth_ns):
    """Python raises `KeyboardInterrupt` as a function begins, also one that would release a lock."""

    def interrupt(_frame, event, _argument):
        if event == "call" and next(calls) == moment:
            raise KeyboardInterrupt

    with hearth.elect("a", URI, LONG) as term:
        for moment in range(30):
            for event in (type(term.lost)(hearth.common.platform.now() + LONG), type(term._is_closed)()):
                calls = itertools.count()
                with contextlib.suppress(KeyboardInterrupt):
                    sys.setprofile(interrupt)
                    event.wait(0.01)
                    sys.setprofile(None)
                setter = threading.Thread(target=event.set, daemon=True)
                setter.start()
                setter.join(PATIENCE)
                assert not setter.is_alive() and event.wait(0), moment
