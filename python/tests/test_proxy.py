"""`hearth-ns proxy`, used by programs that know nothing of Hearth."""

from __future__ import annotations

import contextlib
import errno
import importlib
import socket
import sys
import threading
from pathlib import Path
from typing import Any, Callable

import pytest
from conftest import reserved_port, start_python
from faults import (
    COMMAND,
    PATIENCE,
    URI,
    Background,
    Tap,
    both_pyros,
    certificates,
    endpoints,
    errors,
    followers,
    hung,
    killed,
    patiently,
    proxy_for,
    single_node,
    stock_proxy,
)
from processes import needs, press_ctrl_c
from test_start_ns import wait_until

import hearth
from hearth.common.endpoints import Endpoint
from hearth.common.failover import Search
from hearth.common.pyro import Family
from hearth.forwarder import frames
from hearth.forwarder.listener import _listen
from hearth.forwarder.relay import Relay
from hearth.forwarder.session import Session
from hearth.forwarder.upstream import Upstream
from hearth.links import main

SERIALIZERS = ["serpent", "json", "marshal", "msgpack"]


def resolve(pyro: str, uri: str) -> str:
    return str(importlib.import_module("Pyro4" if pyro == "Pyro4" else "Pyro5.api").resolve(uri))


def test_programs_see_no_error_while_each_node_is_killed_in_turn(cluster: hearth.Cluster) -> None:
    hearth.connect(endpoints(*cluster.nodes), timeout=PATIENCE).register("proxied", URI)
    is_over, counts = threading.Event(), [0] * 4

    def loop(number: int, pyro: str, holds_a_proxy: bool) -> Background:
        def run() -> None:
            with stock_proxy(pyro, proxy.location) as ns:
                while not is_over.wait(0.002):
                    found = (
                        ns.lookup("proxied") if holds_a_proxy else resolve(pyro, f"PYRONAME:proxied@{proxy.location}")
                    )
                    assert str(found) == URI
                    counts[number] += 1

        return Background(run)

    def await_progress() -> None:
        before = list(counts)
        for number, program in enumerate(programs):
            wait_until(lambda: counts[number] > before[number] + 3 or not program.thread.is_alive())  # noqa: B023

    with proxy_for(endpoints(*cluster.nodes), "--timeout", str(PATIENCE)) as proxy:
        programs = [loop(0, "Pyro4", False), loop(1, "Pyro5", False), loop(2, "Pyro4", True), loop(3, "Pyro5", True)]
        try:
            await_progress()
            for node in cluster.nodes:
                with killed(node):
                    await_progress()
                    with stock_proxy("Pyro5", proxy.location) as ns:
                        ns.register(f"proxied.{node.port}", URI, safe=True)
        finally:
            is_over.set()
        for program in programs:
            program.result()
    assert all(f"{node.location} fails: " in proxy.log for node in cluster.nodes)


@pytest.mark.slow
def test_it_leaves_a_hung_node_also_during_a_wait_or_a_watch(cluster: hearth.Cluster) -> None:
    first, second = followers(cluster)
    with Tap(first) as tap, Tap(second) as spare, proxy_for(endpoints(tap, spare), "--timeout", str(PATIENCE)) as proxy:
        # The proxy must not leave a slow node before that node hangs.
        spare.swallow = [b"PYRO"]
        writer = stock_proxy("Pyro4", proxy.location)
        changes = hearth.connect(proxy.location, timeout=PATIENCE).watch("hung")
        writer.ping()
        waiter = Background(lambda: stock_proxy("Pyro5", proxy.location, "Hearth.Registry").wait("hung", PATIENCE))
        watcher = Background(lambda: next(changes))
        wait_until(lambda: tap.count(b"'wait'") > 0 and tap.count(b"get_next_stream_item") > 0)
        with hung(first), changes:
            spare.swallow = []
            writer.register("hung", URI, safe=True)
            assert waiter.result()["uri"] == watcher.result()["uri"] == URI


def test_it_leaves_a_node_without_a_quorum(cluster: hearth.Cluster, hearth_ns: hearth.Server) -> None:
    alone, *others = cluster.nodes
    hearth.connect(hearth_ns.location).register("elsewhere", URI)
    with proxy_for(endpoints(alone, hearth_ns)) as proxy, hung(*others):
        assert resolve("Pyro5", f"PYRONAME:elsewhere@{proxy.location}") == URI


def test_it_repeats_reads_and_no_write_in_any_serializer(monkeypatch: pytest.MonkeyPatch) -> None:
    accepted = [*SERIALIZERS, "pickle"]
    with contextlib.ExitStack() as stack:
        tap = stack.enter_context(Tap(stack.enter_context(single_node(PYRO_SERIALIZERS_ACCEPTED=",".join(accepted)))))
        proxy = stack.enter_context(proxy_for(tap.location))
        for pyro, serializer in [("Pyro4", name) for name in accepted] + [("Pyro5", name) for name in SERIALIZERS]:
            with stock_proxy(pyro, proxy.location) as ns:
                ns._pyroSerializer = serializer
                # The name of a read, in the arguments of a write.
                name = f"Pyro.NameServer','lookup' {pyro} {serializer}"
                tap.requests.clear()
                tap.lose_response = b"register"
                kind = errors(pyro).NamingError if serializer == "serpent" else errors(pyro).ConnectionClosedError
                with pytest.raises(kind, match="^outcome unknown: " if serializer == "serpent" else None):
                    ns.register(name, URI)
                assert tap.count(b"register") == 1
                tap.lose_response = b"lookup"
                assert str(ns.lookup(name)) == URI, (pyro, serializer)
                assert tap.lose_response is None
        with stock_proxy("Pyro5", proxy.location) as ns:
            monkeypatch.setattr(Family("Pyro5").config, "COMPRESSION", True)
            ns.ping()
            tap.lose_response = b"PYRO"
            assert ns.list(prefix="x" * 1000) == {}


def test_signed_messages_move_to_another_node() -> None:
    with contextlib.ExitStack() as stack:
        first, second = (stack.enter_context(single_node(PYRO_HMAC_KEY="secret")) for _ in range(2))
        proxy = stack.enter_context(proxy_for(endpoints(first, second)))
        ns = stock_proxy("Pyro4", proxy.location)
        ns._pyroHmacKey = "secret"
        with hung(second):
            ns.register("first", URI)
        with hung(first):
            ns.register("second", URI)
            assert set(ns.list()) == {"Pyro.NameServer", "second"}
        with pytest.raises(errors("Pyro5").CommunicationError, match="which Pyro5 cannot do"):
            stock_proxy("Pyro5", proxy.location).ping()


def test_tls_passes_through_to_a_node_that_responds(tmp_path: Path) -> None:
    with single_node(*certificates(tmp_path)) as node:
        nodes = f"127.0.0.1:{reserved_port()},{node.location}"
        with proxy_for(nodes, "--timeout", str(PATIENCE)) as proxy:
            program = start_python(
                f"import Pyro5.api as P\nP.config.SSL, P.config.SSL_CACERTS = True, {str(tmp_path / 'ca.pem')!r}\n"
                f"print(P.locate_ns('localhost', {proxy.port}).count())"
            )
            assert program.communicate() == ("1\n", "")
        # A client without TLS gets its error only after the timeout.
        refused = pytest.raises(errors("Pyro5").CommunicationError, match="requires TLS")
        with proxy_for(nodes, "--timeout", "0") as proxy, refused:
            patiently(lambda: stock_proxy("Pyro5", proxy.location).ping())


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has TCP_QUICKACK")
def test_the_end_of_a_tls_handshake_is_acknowledged_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("hearth.forwarder.relay.Search", lambda *given: Search(*given, patience=PATIENCE))
    record = b"\x16\x03\x03\x00\x05hello"
    with socket.create_server(("127.0.0.1", 0)) as listener, socket.create_connection(listener.getsockname()) as client:
        accepted = listener.accept()[0]
        upstream = Upstream([Endpoint(*listener.getsockname())], PATIENCE, learn=False, own=set())
        threading.Thread(target=Relay(Session(accepted), upstream, 0).run, args=[lambda: False], daemon=True).start()
        client.sendall(record)
        with listener.accept()[0] as node:
            assert node.recv(len(record), socket.MSG_WAITALL) == record
            # Linux delays its ACKs once responses have followed requests.
            for sender, receiver in [(node, client), (client, node)] * 5:
                sender.sendall(b".")
                assert receiver.recv(1) == b"."
            assert accepted.getsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK)


@both_pyros
def test_the_name_server_is_at_the_proxy_and_batches_pass(hearth_ns: hearth.Server, pyro: str) -> None:
    with proxy_for(hearth_ns.location) as proxy, stock_proxy(pyro, proxy.location) as ns:
        own = f"PYRO:Pyro.NameServer@{proxy.location}"
        assert resolve(pyro, f"PYRONAME:Pyro.NameServer@{proxy.location}") == own
        ns._pyroSerializer = "json"
        assert str(ns.lookup("Pyro.NameServer")) == own
        another = "PYRO:Pyro.NameServer@elsewhere:1"
        ns._pyroInvokeBatch([("register", ("another", another), {})], oneway=True)
        assert ns._pyroInvokeBatch([("count", (), {})]) == [2]
        assert str(ns.lookup("another")) == another


@pytest.mark.parametrize("is_batch", [False, True])
def test_no_call_overtakes_a_slow_oneway_batch(hearth_ns: hearth.Server, is_batch: bool) -> None:
    with Tap(hearth_ns) as tap, proxy_for(tap.location) as proxy:

        def count_behind_a_write() -> object:
            with stock_proxy("Pyro4", proxy.location) as ns:
                ns._pyroInvokeBatch([("register", ("slow.write", URI), {})], oneway=True)
                return ns._pyroInvokeBatch([("count", (), {})])[0] if is_batch else ns.count()

        tap.hold = b"slow.write"
        caller = Background(count_behind_a_write)
        wait_until(lambda: tap.count(b"slow.write") > 0)
        # Only a further connection gets through: the proxy has noticed the silence, and has asked the node twice.
        before = len(tap.requests)
        wait_until(lambda: len(tap.requests) >= before + 3)
        tap.released.set()
        assert caller.result() == 2


@both_pyros
def test_a_oneway_write_outlives_the_connection_of_its_client(hearth_ns: hearth.Server, pyro: str) -> None:
    with proxy_for(hearth_ns.location) as proxy, hearth.connect(hearth_ns.location) as direct:
        for number in range(10):
            with stock_proxy(pyro, proxy.location) as ns:
                ns._pyroInvokeBatch([("register", (f"name{number}", "PYRO:o@127.0.0.1:1"), {})], oneway=True)
            assert direct.wait(f"name{number}", 20)["uri"] == "PYRO:o@127.0.0.1:1"


@pytest.mark.parametrize(
    "text, expected",
    [
        ("no quorum: x", "no quorum: "),
        ("nothing was changed: x", "nothing was changed: "),
        ("outcome unknown: no quorum: x", None),
        ("name already registered: cannot answer: ", None),
    ],
)
def test_only_the_first_prefix_of_an_error_lets_a_write_move_on(text: str, expected: str | None) -> None:
    for serializer in importlib.import_module("Pyro5.serializers").serializers.values():
        payload = serializer.dumps(errors("Pyro5").NamingError(text))
        header = frames.Header(b"PYRO\x01\xf6", frames.RESULT, 1, 0, serializer.serializer_id, 0, len(payload))
        assert frames.Frame(header, header.encode() + payload).declining() == expected


def test_a_client_learns_that_no_node_serves() -> None:
    with single_node() as node, proxy_for(node.location, "--timeout", "0.2") as proxy:
        ns = stock_proxy("Pyro4", proxy.location)
        patiently(ns.ping)
        with killed(node):
            with pytest.raises(errors("Pyro4").NamingError, match=f"^cannot answer: .*{node.location}: .*refused"):
                ns.count()
            with pytest.raises(errors("Pyro5").CommunicationError, match="no node that serves"):
                stock_proxy("Pyro5", proxy.location).ping()
        assert patiently(ns.count) == 1


def is_closed_after(port: int, data: bytes) -> bool:
    with socket.create_connection(("127.0.0.1", port), PATIENCE) as client, contextlib.suppress(ConnectionError):
        client.sendall(data)
        return client.recv(1) == b""
    return True


def succeeds(call: Callable[[], Any]) -> bool:
    with contextlib.suppress(errors("Pyro5").CommunicationError):
        call()
        return True
    return False


@needs("ulimit")
def test_clients_have_a_limit(hearth_ns: hearth.Server) -> None:
    few_files = ["sh", "-c", 'ulimit -n 22 && exec "$@"', "sh", *COMMAND]
    with proxy_for(hearth_ns.location, command=few_files) as proxy:
        held = [stock_proxy("Pyro5", proxy.location, "Hearth.Registry") for _ in range(2)]
        for registry in held:
            registry._pyroBind()
        assert is_closed_after(proxy.port, b"")
        # A client that hangs up during a wait frees its place.
        held[0]._pyroTimeout = 0.1
        assert not succeeds(lambda: held[0].wait("absent", 600))
        held[0]._pyroTimeout = PATIENCE
        wait_until(lambda: succeeds(held[0]._pyroBind))
    assert "2 are connected, which is the limit" in proxy.log


def test_messages_have_limits(hearth_ns: hearth.Server) -> None:
    with proxy_for(hearth_ns.location) as proxy:
        assert is_closed_after(proxy.port, b"GET / HTTP/1.0\r\n\r\n")
        huge = frames.Header(b"PYRO\x01\xf6", frames.CONNECT, 0, 0, 1, 0, 1 << 31)
        assert is_closed_after(proxy.port, huge.encode())
        press_ctrl_c(proxy.process)
        proxy.process.wait(PATIENCE)
    assert "neither Pyro4 nor Pyro5" in proxy.log and "message too large (2147483648, max=65536)" in proxy.log


def test_mistakes_end_it_with_a_reason(hearth_ns: hearth.Server, capsys: pytest.CaptureFixture[str]) -> None:
    port, free = str(hearth_ns.port), str(reserved_port())
    for arguments, code, text in [
        ([f"127.0.0.1:{free}", "--port", port], 1, f"cannot listen on 127.0.0.1:{port}: the port is in use"),
        ([f"localhost:{free}", "--port", free], 2, "is the proxy's own address"),
        (["127.0.0.1:x", "--port", free], 2, "invalid endpoint '127.0.0.1:x'"),
        ([hearth_ns.location, "--port", "70000"], 2, "invalid port 70000"),
    ]:
        with pytest.raises(SystemExit, match=f"^{code}$"):
            sys.exit(main(["proxy", *arguments]))
        assert text in capsys.readouterr().err


def test_port_0_finds_a_port_that_is_free_at_all_addresses(monkeypatch):
    opened, conflicts = [], [OSError(errno.EADDRINUSE, "in use")] * 3

    def create_server(address, real=socket.create_server, **options):
        if address[0] == "127.0.0.2" and conflicts:
            raise conflicts.pop()
        opened.append(real(address, **options))
        return opened[-1]

    monkeypatch.setattr("hearth.forwarder.listener._own_addresses", lambda: {"127.0.0.1", "127.0.0.2"})
    monkeypatch.setattr(socket, "create_server", create_server)
    with contextlib.ExitStack() as stack:
        first, second = _listen(0, stack)
        assert second.getsockname() == ("127.0.0.2", first.getsockname()[1])
        assert [listener for listener in opened if listener.fileno() >= 0] == [first, second]
        conflicts += [OSError(errno.EADDRINUSE, "in use")] * 100
        with pytest.raises(OSError, match="the port is in use"):
            _listen(0, stack)


def test_usual_calls_need_no_thread(hearth_ns: hearth.Server) -> None:
    script = "import hearth.links, hearth.forwarder.loop as it, logging\nlend = it.Loop._lend_thread\n"
    script += "it.Loop._lend_thread = lambda *given: (logging.warning('a thread'), lend(*given))\n"
    script += "it._WAIT_MAX = 1000\nhearth.links.main()"
    with proxy_for(hearth_ns.location, command=[sys.executable, "-c", script]) as proxy:
        for number in range(5):
            with stock_proxy("Pyro5", proxy.location) as ns:
                ns.register(f"name{number}", URI)
                assert str(ns.lookup(f"name{number}")) == URI
                with pytest.raises(errors("Pyro5").NamingError, match="unknown name"):
                    ns.lookup("absent")
    # The first handshake has to find a node, and the first call goes there.
    assert proxy.log.count("a thread") == 1


@pytest.mark.parametrize("held", [b"'ping'", b"'register'"])
def test_a_thread_takes_a_slow_write_over_without_sending_it_again(hearth_ns: hearth.Server, held: bytes) -> None:
    with Tap(hearth_ns) as tap, proxy_for(tap.location) as proxy:

        def write() -> object:
            with stock_proxy("Pyro4", proxy.location) as ns:
                ns.count()
                tap.hold = held
                ns.register("slow", URI, safe=True)
                return ns.count()

        caller = Background(write)
        # The thread checks the silent node on a further connection, or tries it anew.
        wait_until(lambda: tap.count(b"'ping'") > 1)
        tap.released.set()
        assert (caller.result(), tap.count(b"'register'")) == (2, 1)


def test_messages_of_any_length_pass_in_turn(hearth_ns: hearth.Server) -> None:
    with proxy_for(hearth_ns.location) as proxy, stock_proxy("Pyro5", proxy.location) as ns:
        for length in [10, 65_000, 65_400, 66_000, 10, 900_000, 10]:
            uri = f"PYRO:{'o' * length}@h:1"
            ns.register("long", uri)
            assert str(ns.lookup("long")) == uri
