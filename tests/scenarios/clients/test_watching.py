"""`wait`, `watch`, `history` and `--lookup-wait` with stock Pyro4 and Pyro5 proxies."""

import os
import pathlib
import re
import signal
import socket
import sys
import time
import urllib.request
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from threading import Thread
from unittest import mock

import Pyro4
import Pyro5.api
import Pyro5.errors
import pytest
from lab import processes
from lab.processes import PATIENCE, certify

URI = "PYRO:o@h:1"
NAMING = (Pyro4.errors.NamingError, Pyro5.errors.NamingError)
PYRO = (Pyro4.errors.PyroError, Pyro5.errors.PyroError)
FAMILIES = (Pyro4, Pyro5.api)


class Node(processes.Node):
    key = None

    def proxy(self, family=Pyro4, name="Hearth.Registry", serializer=None):
        proxy = family.Proxy(f"PYRO:{name}@127.0.0.1:{self.port}")
        proxy._pyroTimeout = PATIENCE
        proxy._pyroSerializer = serializer
        if family is Pyro4:
            proxy._pyroHmacKey = self.key
        return proxy

    def ns(self, family=Pyro4):
        return self.proxy(family, "Pyro.NameServer")

    def register(self, *names, uri=URI):
        batch = Pyro4.batch(self.ns())
        for name in names:
            batch.register(name, uri)
        list(batch())

    def gauge(self, name):
        text = urllib.request.urlopen(f"{self.url}/metrics").read().decode()
        return int(re.search(rf"^hearth_{name} (\d+)$", text, re.M)[1])

    def until(self, name, count):
        deadline = time.monotonic() + PATIENCE
        while (found := self.gauge(name)) != count:
            assert time.monotonic() < deadline, f"{found} {name}, not {count}"
            # Slower than the limit on calls that one case sets.
            time.sleep(0.08)

    def memory(self):
        return 1024 * int(re.search(r"RssAnon:\s+(\d+)", pathlib.Path(f"/proc/{self.pid}/status").read_text())[1])


@pytest.fixture
def nodes(nodes):
    return processes.Nodes(Node)


def begin(call, *args):
    future = Future()

    def run():
        try:
            future.set_result(call(*args))
        except Exception as error:
            # Shown if the test fails before it asks for the result.
            print(f"a call has ended: {error!r}", file=sys.stderr)
            future.set_exception(error)

    Thread(target=run, daemon=True).start()
    return future


@contextmanager
def raises(kind, start):
    try:
        yield
    except kind as error:
        assert str(error).startswith(start), repr(error)
    else:
        raise AssertionError(f"no error {start}")


def batch_of(family, proxy):
    return Pyro4.batch(proxy) if family is Pyro4 else family.BatchProxy(proxy)


def take(stream, count):
    return [next(stream) for _ in range(count)]


def names(items):
    return [item["name"] for item in items]


def check_changes(node, family, serializer):
    registry, ns = node.proxy(family, serializer=serializer), node.ns()
    prefix = f"{family.__name__}.{serializer}."
    start = registry.events()["revision"]
    stream = registry.watch(prefix)
    ns.register(prefix + "ä", URI, metadata={"t"})
    ns.register("other", URI)
    ns.set_metadata(prefix + "ä", {"u"})
    ns.register(prefix + "b", URI)
    ns.remove(prefix=prefix)
    events = [event for event in registry.events(start)["events"] if event["name"] != "other"]
    assert [event["event"] for event in events] == ["register", "metadata", "register", "remove", "remove"]
    assert take(stream, 5) == events
    # The two removals are one command, and a stream resumes between them.
    for seen in range(4):
        assert take(registry.watch(prefix, since=events[seen]["revision"]), 4 - seen) == events[seen + 1 :]
    history = [event for event in reversed(events) if event["name"] == prefix + "ä"]
    assert registry.history(prefix + "ä") == history and registry.history(prefix + "ä", count=2) == history[:2]
    assert registry.history("never") == []


def test_streams_and_histories_have_the_events_in_every_serializer_without_http(nodes):
    node = nodes.start(PYRO_SERIALIZERS_ACCEPTED="serpent,json,marshal,msgpack,pickle")
    for family in FAMILIES:
        for serializer in ["serpent", "json", "marshal", "msgpack"] + ["pickle"] * (family is Pyro4):
            check_changes(node, family, serializer)


def test_streams_are_signed_and_encrypted_like_other_calls(nodes):
    Pyro4.config.SSL_CACERTS, certificate, key = certify("server")
    node = nodes.start("-k", "secret", "--tls-cert", certificate, "--tls-key", key)
    Pyro4.config.SSL, node.key = True, "secret"
    check_changes(node, Pyro4, "serpent")


def test_arguments_batches_and_oneway_calls_get_clear_answers(nodes):
    node = nodes.start("--http", 0)
    node.register("there")
    for family in FAMILIES:
        registry = node.proxy(family)
        for timeout in (0, None, 0.5, 1e300, 10**30):
            assert registry.wait("there", timeout)["uri"] == URI
        for timeout in (0, 0.01):
            with raises(NAMING, f"timed out: absent was not registered within {timeout} s"):
                registry.wait("absent", timeout=timeout)
        for timeout in (-1, -0.5, float("nan"), -(10**30)):
            with raises(ValueError, "invalid timeout "):
                registry.wait("there", timeout)
        assert registry.wait("Pyro.NameServer")["uri"] == str(node.ns().lookup("Pyro.NameServer"))
        for call, args in [("wait", [1]), ("wait", ["a", "1"]), ("watch", [1]), ("history", ["a", "1"])]:
            with raises(TypeError, f"{call}() argument "):
                getattr(registry, call)(*args)
        with raises(ValueError, "invalid revision"):
            registry.watch(since="yesterday")
        for count in (0, 1001):
            with raises(ValueError, f"invalid count {count}: expected 1 to 1000"):
                registry.history("there", count)
        batch = batch_of(family, registry)
        batch.watch()
        with raises(ValueError, "the result of watch() is a stream"):
            list(batch())
        # Neither of these has a result, so the next call does not wait for them.
        registry._pyroOneway |= {"wait", "watch"}
        assert registry.wait("absent", None) is None and registry.watch() is None
        assert names(registry.history("there")) == ["there"]
    assert node.gauge("watchers") == node.gauge("waits") == 0


def test_a_wait_gets_its_name_even_if_it_is_removed_at_once(nodes):
    node = nodes.start("--http", 0)
    timeouts = [(), (None,), (1e300,), (10**30,), (25.5,)]
    calls = [(family, timeout) for family in FAMILIES for timeout in timeouts]
    futures = [begin(lambda family, timeout: node.proxy(family).wait("late", *timeout), *call) for call in calls]
    node.until("waits", len(calls))
    node.register("lat", "later", "late")
    record = node.proxy().wait("late", 0)
    assert all(future.result()["revision"] == record["revision"] for future in futures)

    future = begin(lambda: node.proxy().wait("brief"))
    node.until("waits", 1)
    batch = Pyro4.batch(node.ns())
    batch.register("brief", URI, metadata={"t"})
    batch.remove("brief")
    list(batch())
    assert (future.result()["uri"], future.result()["metadata"]) == (URI, ["t"])

    large = "PYRO:" + "o" * 500_000 + "@h:1"
    futures = [begin(lambda: node.proxy(serializer="marshal").wait("large")["uri"] == large) for _ in range(3)]
    node.until("waits", 3)
    node.register("large", uri=large)
    assert all(future.result() for future in futures)


def test_lookups_wait_for_unknown_names(nodes):
    node = nodes.start("--http", 0, "--lookup-wait", 60)

    def in_batch(family, name, count):
        batch = batch_of(family, node.ns(family))
        batch.lookup(name + ".1")
        batch.register(name + ".between", URI)
        batch.lookup(name + ".2")
        for _ in range(count):
            batch.ping()
        return [str(result) for result in batch()]

    for family in FAMILIES:
        name = family.__name__
        future = begin(lambda family, name: node.ns(family).lookup(name, return_metadata=True), family, name)
        node.until("waits", 1)
        node.ns().register(name, URI, metadata={"t"})
        assert future.result() == node.ns(family).lookup(name, return_metadata=True)

        future = begin(in_batch, family, name, 1)
        node.until("waits", 1)
        node.register(name + ".1")
        node.proxy().wait(name + ".between")
        node.register(name + ".2")
        assert future.result() == [URI, "None", URI, "None"]
        with raises(NAMING, "unknown name: large.1"):
            in_batch(family, "large", 2000)


def test_lookups_that_wait_end_with_pyros_error(nodes):
    node = nodes.start("--http", 0, "--lookup-wait", 0.2)
    for family in FAMILIES:
        began = time.monotonic()
        with raises(NAMING, "unknown name: absent"):
            node.ns(family).lookup("absent")
        assert time.monotonic() - began >= 0.2


def test_a_client_that_hangs_up_frees_its_wait_and_its_streams(nodes):
    node = nodes.start("--http", 0)
    for family in FAMILIES:
        # The second client has sent more, which the node does not read while it waits.
        for more in (b"", b"PYRO"):
            registry = node.proxy(family)
            registry._pyroBind()
            stream = registry.watch()
            connection = registry._pyroConnection
            with mock.patch.object(connection, "recv", side_effect=EOFError), raises(EOFError, ""):
                registry.wait("absent", None)
            node.until("waits", 1)
            connection.send(more)
            assert node.gauge("watchers") == 1
            registry._pyroRelease()
            node.until("waits", 0)
            node.until("watchers", 0)
            del stream


def test_a_stream_belongs_to_its_client_and_loses_no_item_in_silence(nodes):
    node = nodes.start("--http", 0)
    connect = socket.socket.connect
    for family in FAMILIES:
        registry, daemon = node.proxy(family), node.proxy(family, "Pyro.Daemon")
        stream = registry.watch("s.")
        registry._pyroTimeout = 0.05
        with raises(PYRO, "receiving: timeout"):
            next(stream)
        registry._pyroTimeout = PATIENCE
        node.register("s.1")
        node.until("watchers", 0)
        registry._pyroReconnect()
        with raises(PYRO, "item stream terminated"):
            next(stream)

        # After another call, Pyro closes a stream on a connection of its own.
        for has_called in (False, True):
            stream = registry.watch()
            node.until("watchers", 1)
            if has_called:
                registry.events()
            stream.close()
            node.until("watchers", 0)

        # Any connection may read a stream, but a second one would not know what the first one has lost.
        stream = registry.watch("s.")
        node.register("s.2", "s.3")
        assert daemon.get_next_stream_item(stream.streamId)["name"] == "s.2"
        with raises(PYRO, "item stream terminated"):
            next(stream)

        stream = registry.watch("s.")
        node.register("s.4")
        with mock.patch("socket.socket.connect", lambda it, to: (it.bind(("127.0.0.2", 0)), connect(it, to))):
            other = family.Proxy(f"PYRO:Pyro.Daemon@127.0.0.1:{node.port}")
            with raises(PYRO, "item stream terminated"):
                other.get_next_stream_item(stream.streamId)
            other.close_stream(stream.streamId)
        assert next(stream)["name"] == "s.4"
        registry._pyroRelease()


@pytest.mark.slow
def test_thousands_of_streams_are_small_and_have_limits(nodes):
    node = nodes.start("--http", 0, PYRO_SERIALIZERS_ACCEPTED="serpent,marshal")
    registries = [node.proxy(serializer="marshal") for _ in range(20)]
    before = node.memory()
    opened = [registry.watch(f"m.{at}.{number}.") for at, registry in enumerate(registries) for number in range(256)]
    assert node.gauge("watchers") == 5120
    assert node.memory() - before < 5120 * 5000, node.memory() - before
    with raises(NAMING, "too many watches on one connection (max=256)"):
        registries[0].watch()
    node.register("m.19.255.x", "m.0.1.x")
    assert names([next(opened[1]), next(opened[-1])]) == ["m.0.1.x", "m.19.255.x"]
    # Long prefixes have a limit of their own, and leave room for short ones.
    registries.append(node.proxy(serializer="marshal"))
    with raises(NAMING, "too many watches and waits (max=20000"):
        opened.extend(registries[-1].watch("p" * 4_000_000) for _ in range(4))
    for power in reversed(range(10, 22)):
        with suppress(NAMING):
            opened.extend(registries[-1].watch("p" * 2**power) for _ in range(3))
    opened.extend(registries[-1].watch("short") for _ in range(9))
    for registry in registries:
        registry._pyroRelease()
    node.until("watchers", 0)


@pytest.mark.slow
def test_a_slow_watcher_loses_nothing_and_gets_a_reset_for_what_is_gone(nodes):
    node = nodes.start("--http", 0)
    registry = node.proxy(serializer="marshal")
    everything = [f"r.{number}" for number in range(1500)]
    slow = registry.watch("r.")
    node.register(*everything)
    assert names(take(slow, 1500)) == everything

    future = begin(lambda: node.proxy().wait("r.new"))
    node.until("waits", 1)
    batch = Pyro4.batch(node.ns())
    batch.remove(prefix="r.")
    batch.register("r.new", URI)
    batch.remove("r.new")
    list(batch())
    assert future.result()["name"] == "r.new"
    reset = next(slow)
    assert reset == {"event": "reset", "revision": reset["revision"], "name": "", "uri": "", "metadata": []}
    resumed = registry.watch("r.", reset["revision"])
    for stream in (slow, resumed):
        assert [item["event"] for item in take(stream, 2)] == ["register", "remove"]
    foreign = registry.watch("r.", "7.1")
    assert next(foreign)["event"] == "reset"
    node.register("r.last")
    assert names([next(slow), next(resumed), next(foreign)]) == ["r.last"] * 3


@pytest.mark.slow
def test_timeouts_and_the_limit_on_calls_do_not_cut_waits_and_streams(nodes):
    """The node closes idle connections after 5 s, gives calls 5 s, and allows 20 calls a second."""
    node = nodes.start("--http", 0, "--call-timeout", 5, "--limit-calls", 20, PYRO_COMMTIMEOUT="5")
    future = begin(lambda: node.proxy().wait("t.0"))
    waiting = begin(lambda: next(node.proxy().watch("t.")))
    stream = node.proxy().watch("t.")
    node.until("waits", 1)
    node.until("watchers", 2)
    time.sleep(6.2)
    everything = [f"t.{number}" for number in range(200)]
    node.register(*everything)
    assert names(take(stream, 200)) == everything
    assert future.result()["name"] == waiting.result()["name"] == "t.0"


def begin_all(node):
    """Begins a wait, a lookup and a watch of each family."""
    calls = [
        lambda family: node.proxy(family).wait("absent", None),
        lambda family: node.ns(family).lookup("absent"),
        lambda family: next(node.proxy(family).watch("absent")),
    ]
    futures = [begin(call, family) for call in calls for family in FAMILIES]
    node.until("waits", 4)
    node.until("watchers", 2)
    return futures


def check_ended(futures, start):
    for future in futures:
        with raises(NAMING, start):
            future.result()


def test_waits_and_streams_end_when_the_right_to_read_is_withdrawn(nodes):
    file = pathlib.Path("rules")
    file.write_text("[[rule]]\nwho = 'anyone'\nmay = 'read'\n")
    node = nodes.start("--http", 0, "--lookup-wait", 60, "--access", file)
    futures = begin_all(node)
    file.write_text("[[rule]]\nwho = 'unix'\nmay = 'read'\n")
    os.kill(node.pid, signal.SIGHUP)
    check_ended(futures, "denied: ")


def test_waits_and_streams_do_not_delay_a_shutdown(nodes):
    node = nodes.start("--http", 0, "--lookup-wait", 60)
    futures = begin_all(node)
    os.kill(node.pid, signal.SIGTERM)
    check_ended(futures[:4], "cannot answer: this node is stopping")
    # A watcher that has not asked for its item yet finds the connection closed.
    for future in futures[4:]:
        assert isinstance(future.exception(), PYRO)
    assert node.wait(PATIENCE) == 0 and "did not finish" not in node.log()


def test_a_watch_resumes_on_any_node_and_ends_without_a_majority(nodes):
    options = ("--http", 0, "--lookup-wait", 60)
    first, second, stale = nodes.found([options, options, (*options, "--reads", "stale")])
    everything = [f"c.{number}" for number in range(40)]
    future = begin(lambda: second.proxy(Pyro5.api).wait("c.0"))
    second.until("waits", 1)
    lagging = stale.proxy()
    lagging._pyroBind()
    # Behind a change that is in flight, the paused node gets a large removal and a brief registration in one message.
    first.register("large.1", "large.2", uri="PYRO:" + "o" * 70_000 + "@h:1")
    lagging.wait("large.2")
    brief = begin(lambda: stale.proxy().wait("brief"))
    stale.until("waits", 1)
    os.kill(stale.pid, signal.SIGSTOP)
    first.register("in flight")
    time.sleep(0.3)
    first.ns().remove(prefix="large.")
    first.register("brief")
    first.ns().remove("brief")
    start = first.proxy().events()["revision"]
    first.register(*everything[:20])
    assert future.result()["name"] == "c.0"
    items = take(first.proxy().watch("c.", start), 10)
    items += take(second.proxy(Pyro5.api).watch("c.", items[-1]["revision"]), 5)
    future = begin(lambda: take(lagging.watch("c.", items[-1]["revision"]), 25))
    os.kill(stale.pid, signal.SIGCONT)
    second.register(*everything[20:])
    assert names(items + future.result()) == everything
    assert brief.result()["name"] == "brief"
    assert second.proxy().history("c.39") == future.result()[-1:]
    assert next(second.proxy().watch(since="7.1"))["event"] == "reset"

    first.until("watchers", 0)
    futures = begin_all(first)
    for node in (second, stale):
        os.kill(node.pid, signal.SIGKILL)
    check_ended(futures, "no quorum: ")
