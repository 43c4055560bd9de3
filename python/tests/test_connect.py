"""`hearth.connect`."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from conftest import reserved_port, start_python
from faults import (
    OTHER_URI,
    PATIENCE,
    PATIENT,
    URI,
    Background,
    Tap,
    assert_same_record,
    both_pyros,
    certificates,
    endpoints,
    errors,
    followers,
    hung,
    killed,
    patiently,
    single_node,
    stock_proxy,
)
from processes import needs

import hearth
from hearth.common.endpoints import parse_endpoints
from hearth.common.pyro import Family

NOWHERE = f"127.0.0.1:{reserved_port()}"


def test_endpoints_have_many_forms() -> None:
    given = ["alpha, beta:1,", "[::1]:2", "fe80::3", ("::1", 4), "PYRO:Pyro.NameServer@c:5", "./u:/run/ns", "alpha:9"]
    expected = ["alpha:9", "beta:1", "[::1]:2", "[fe80::3]:9", "[::1]:4", "c:5", "./u:/run/ns"]
    assert [str(endpoint) for endpoint in parse_endpoints(given, 9)] == expected


@pytest.mark.parametrize("wrong", ["", " ,", "alpha:", "alpha:x", "alpha:0", "alpha:65536", "a b", "[::1", "9090"])
def test_an_invalid_endpoint_is_named(wrong: str) -> None:
    with pytest.raises(ValueError, match="expected") as raised:
        hearth.connect(wrong)
    assert wrong.strip(" ,") in str(raised.value)


@both_pyros
@pytest.mark.parametrize("serializer", ["serpent", "json", "marshal"])
def test_it_has_the_methods_of_both_objects(
    hearth_ns: hearth.Server, pyro: str, serializer: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Family(pyro).config, "SERIALIZER", serializer)
    other = Family("Pyro4" if pyro == "Pyro5" else "Pyro5")
    with hearth.connect(hearth_ns.location, pyro=pyro) as ns:
        ns.ping()
        start = ns.events()["revision"]
        assert ns.register("a", other.URI(URI), metadata=frozenset({"x"})) is None
        assert ns.lookup("a") == Family(pyro).URI(URI)
        assert ns.list(prefix="a") == ns.yplookup({"x"}, return_metadata=False) == {"a": URI}
        with pytest.raises(errors(pyro).NamingError, match="^name already registered: a"):
            ns.register("a", URI, True)
        ns.set_metadata("a", {"y"})
        record = ns.get("a")
        assert record["metadata"] == ["y"] and ns.find()["names"][0]["name"] == "a"
        assert_same_record(record, ns.wait("a"))
        assert [change["event"] for change in ns.history("a")] == ["metadata", "register"]
        assert next(ns.watch("a", start))["event"] == "register"
        with pytest.raises(errors(pyro).NamingError, match="^conflict: "):
            ns.remove("a", if_revision=record["created"])
        lease = ns.grant_lease(60)
        assert_same_record(ns.register("a", OTHER_URI, lease=lease, if_revision=record["revision"]), ns.get("a"))
        assert ns.register_unique("u.", URI, lease=lease)["lease"] == lease
        assert ns.renew_lease(lease) > 30 and ns.count() == 3
        assert ns.revoke_lease(lease) == 2 and ns.remove(prefix="a") == 0


def test_it_moves_on_from_dead_and_hung_nodes(cluster: hearth.Cluster) -> None:
    first = followers(cluster)[0]
    for pyro, fault in (("Pyro4", killed), ("Pyro5", hung)):
        reader, writer = (hearth.connect(endpoints(first, *cluster.nodes), pyro=pyro, timeout=60) for _ in range(2))
        writer.register(f"moves.{pyro}", URI)
        reader.ping()
        with fault(first):
            write = Background(lambda: writer.remove(f"moves.{pyro}"))  # noqa: B023
            assert reader.count() > 0
            assert write.result() == 1


def test_it_moves_on_from_a_node_without_a_quorum(cluster: hearth.Cluster, hearth_ns: hearth.Server) -> None:
    alone, *others = cluster.nodes
    ns = hearth.connect(endpoints(alone, hearth_ns), timeout=60)
    ns.ping()
    with hung(*others):
        writer, reader = (hearth.connect(alone.location, timeout=0, pyro="Pyro4") for _ in range(2))
        calls = [
            Background(lambda: patiently(lambda: writer.register("quorum", URI))),
            Background(lambda: patiently(reader.list)),
        ]
        ns.register("quorum", URI)
        for call in calls:
            with pytest.raises(errors("Pyro4").NamingError, match=r"^no quorum: .*connect\(timeout="):
                call.result()
    assert "quorum" in hearth.connect(hearth_ns.location).list()
    assert "quorum" not in hearth.connect(alone.location, timeout=60).list()


@both_pyros
@pytest.mark.usefixtures("patient")
def test_a_read_is_repeated_and_a_write_is_not(
    hearth_ns: hearth.Server, pyro: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Family(pyro).config, "MAX_RETRIES", 3)
    with Tap(hearth_ns) as tap:
        ns = hearth.connect(tap.location, pyro=pyro)
        tap.lose_response = b"'register'"
        with pytest.raises(errors(pyro).NamingError, match=f"^outcome unknown: {tap.location} failed during register"):
            ns.register("a", URI)
        tap.lose_response = b"'lookup'"
        assert str(ns.lookup("a")) == URI
        assert (tap.count(b"'register'"), tap.count(b"'lookup'")) == (1, 2)


@both_pyros
def test_a_stale_connection_does_not_fail_a_write(pyro: str) -> None:
    with single_node() as node, Tap(node) as tap:
        ns = hearth.connect(tap.location, pyro=pyro)
        ns.ping()
        with killed(node):
            pass
        ns.register("a", URI)
        # This connection looks open until it is used.
        tap.lose_request = b"PYRO"
        assert ns.remove("a") == 1


def test_a_slow_call_stays_at_its_node(monkeypatch: pytest.MonkeyPatch) -> None:
    # The checks begin after the usual silence, but may take as long as a busy machine needs.
    check = hearth.client.nodes.Nodes.check
    monkeypatch.setattr(hearth.client.nodes.Nodes, "check", lambda nodes, endpoint, _: check(nodes, endpoint, PATIENCE))
    with single_node("--lookup-wait", "2.5") as node, Tap(node) as tap:
        ns = hearth.connect(tap.location, timeout=1, pyro="Pyro5")
        patiently(ns.ping)
        with pytest.raises(errors("Pyro5").NamingError, match="^unknown name: "):
            ns.lookup("absent")
        assert tap.count(b"'lookup'") == 1


@both_pyros
def test_threads_share_a_client(hearth_ns: hearth.Server, pyro: str) -> None:
    ns = hearth.connect(pyro=pyro)
    ns.ping()

    def work(number: int) -> Background:
        name, uri = f"thread.{number}", f"PYRO:object@localhost:{number}"
        return Background(lambda: all(ns.register(name, uri) or str(ns.lookup(name)) == uri for _ in range(10)))

    assert all(thread.result() for thread in [work(number) for number in range(1, 13)])


@needs("fork")
def test_a_forked_child_leaves_the_connections_of_its_parent_alone(hearth_ns: hearth.Server) -> None:
    with Tap(hearth_ns) as tap:
        program = start_python(
            f"import os, hearth\n{PATIENT}ns = hearth.connect({tap.location!r})\nns.ping()\n"
            "if os.fork():\n    os.wait()\n    print(ns.count())"
        )
        assert program.communicate() == ("1\n", "")
        assert tap.count(b"'handshake'") == 1


@pytest.mark.slow
@pytest.mark.parametrize("work", ["hearth.connect().ping()", f"hearth.publish('a', {URI!r}).start().close()"])
@needs("fork")
def test_a_fork_waits_for_the_destructors_of_finished_threads(hearth_ns, work):
    # greenlet's destructor holds a lock that a child needs. This one sleeps, and so cannot be missed.
    program = start_python(
        f"""import ctypes, os, sys, threading, hearth
{PATIENT}
hearth.common.threads._EXIT_TIMEOUT = {PATIENCE}
libc, key, started = ctypes.CDLL(None), ctypes.c_uint(), []
libc.pthread_key_create(ctypes.byref(key), libc.sleep)
def at_start(*_):
    sys.setprofile(None)
    started.append(libc.pthread_setspecific(key, ctypes.c_void_p(2)))
threading.setprofile(at_start)
{work}
while threading.active_count() > 1:
    libc.usleep(1000)
if os.fork():
    print(set(started), len(os.listdir("/proc/self/task")), os.wait()[1])
else:
    {work}
"""
    )
    assert program.communicate(timeout=4 * PATIENCE) == ("{0} 1 0\n", "")


@both_pyros
def test_the_error_names_each_node_and_the_log_stays_quiet(pyro: str, caplog: pytest.LogCaptureFixture) -> None:
    Family(pyro)
    caplog.set_level("ERROR", pyro)
    nodes = [f"127.0.0.1:{reserved_port()}" for _ in range(2)]
    with pytest.raises(errors(pyro).CommunicationError, match=f"{nodes[0]}: .*refused; {nodes[1]}: .*refused"):
        hearth.connect(nodes, timeout=0.1, pyro=pyro).ping()
    # Only the program's own proxies are logged.
    with pytest.raises(errors(pyro).CommunicationError):
        stock_proxy(pyro, nodes[0])._pyroBind()
    assert caplog.text.count("cannot connect") == 1


def test_an_hmac_key_comes_from_an_argument_or_a_proxy() -> None:
    with single_node(PYRO_HMAC_KEY="secret") as node:
        hearth.connect(node.location, hmac_key="secret").register("a", URI)
        proxy = stock_proxy("Pyro4", node.location)
        proxy._pyroHmacKey = "secret"
        assert hearth.wait_for("a", ns=proxy)["uri"] == URI
        # Waiting does not help with these.
        with pytest.raises(errors("Pyro4").CommunicationError, match="hmac mismatch"):
            hearth.wait_for("a", ns=hearth.connect(node.location, hmac_key="wrong"))
        with pytest.raises(errors("Pyro5").CommunicationError, match="which Pyro5 cannot do"):
            hearth.wait_for("a", ns=hearth.connect(node.location, pyro="Pyro5"))


def test_either_pyro_alone_suffices_also_with_tls(tmp_path: Path) -> None:
    with single_node(*certificates(tmp_path)) as node:
        for pyro, absent in (("Pyro4", "Pyro5"), ("Pyro5", "Pyro4")):
            program = start_python(
                f"import sys; sys.modules[{absent!r}] = None\nimport hearth, {pyro}\n{PATIENT}"
                f"{pyro}.config.SSL, {pyro}.config.SSL_CACERTS = True, {str(tmp_path / 'ca.pem')!r}\n"
                f"ns = hearth.connect({node.location!r})\nchanges = ns.watch()\n"
                f"with hearth.publish('a', {URI!r}, ttl=600, ns=ns):\n"
                "    print(type(ns.lookup('a')).__module__, next(changes)['event'])"
            )
            assert program.communicate() == (f"{pyro}.core register\n", "")


@needs("Unix sockets")
def test_unix_sockets_work(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    _, daemon, _ = hearth.start_ns(unixsocket="ns.sock")
    with daemon:
        assert hearth.connect("./u:ns.sock").count() == 1


@pytest.mark.parametrize(
    "mistake, text",
    [
        (lambda: hearth.connect(NOWHERE, timeout=-1), "invalid timeout -1"),
        (lambda: hearth.connect(NOWHERE, pyro="pyro"), "invalid pyro 'pyro'"),
        (lambda: hearth.connect(NOWHERE, pyro="Pyro5", hmac_key="k"), "Pyro5 cannot sign"),
        (lambda: hearth.connect(NOWHERE).register("a", URI, metadata="tag"), "invalid metadata 'tag'"),
        (lambda: hearth.connect(NOWHERE).remove(prefix="a", if_revision="1.0"), "one name"),
        (lambda: hearth.wait_for("a", ns=5), "invalid ns 5"),
        (lambda: hearth.wait_for("a", float("nan"), NOWHERE), "invalid timeout nan"),
        (lambda: hearth.publish("a", URI, ttl=1, ns=NOWHERE).__enter__(), "invalid ttl 1: expected 2 seconds or more"),
    ],
)
def test_a_mistake_is_named_before_any_connection(mistake: Any, text: str) -> None:
    with pytest.raises((ValueError, TypeError), match=text):
        mistake()
