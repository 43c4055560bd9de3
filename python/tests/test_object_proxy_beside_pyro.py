"""The same programs with Pyro's proxy and with `hearth.Proxy`, while nothing fails."""

import copy
import importlib
import os
import pickle
import socket
import time
import uuid
from pathlib import Path

import pytest
from differences import compare
from faults import PATIENCE, Background, both_pyros, single_node
from processes import needs
from test_object_proxy import NAMED, tls  # noqa: F401
from test_start_ns import wait_until
from workers import POOL, kill, workers_fixture  # noqa: F401

import hearth

SERIALIZERS = {"Pyro5": ["serpent", "json", "marshal", "msgpack"]}
SERIALIZERS["Pyro4"] = [*SERIALIZERS["Pyro5"], "pickle"]


class Patient(hearth.Proxy):
    def __init__(self, uri):
        super().__init__(uri, timeout=PATIENCE)


def outcome(step):
    """Returns the result of a function, or the class of its error."""
    try:
        return step()
    except Exception as error:
        return type(error)


def compare_programs(workers, program, difference=None):
    """Calls a program with each class of proxy. Returns what it has seen with Hearth's."""
    seen = [program(kind) for kind in (workers.pyro.Proxy, Patient)]
    compare(*seen, difference)
    return seen[1]


def uses(workers, kind, uri, **settings):
    """Uses what Pyro's manual offers to a caller."""
    pyro, api = workers.pyro, importlib.import_module(workers.pyro.name.replace("5", "5.api"))
    proxy = kind(pyro.URI(uri))
    for name, value in settings.items():
        setattr(proxy, name, value)

    def batch():
        calls = api.BatchProxy(proxy) if pyro.name == "Pyro5" else api.batch(proxy)
        calls.count()
        calls.length("abc")
        return list(calls())

    def oneway():
        result = proxy.set_later(5)
        wait_until(lambda: proxy.level == 5)
        return result

    def context():
        pyro.context.annotations, pyro.context.correlation_id = {"THER": b"question"}, uuid.UUID(int=7)
        try:
            return tuple(proxy.context()), bytes(pyro.context.response_annotations["BACK"])
        finally:
            pyro.context.annotations, pyro.context.correlation_id = {}, None

    def dropped_stream():
        stream = proxy.stream()
        first = next(stream)
        proxy.count()
        stream.close()
        return first, proxy.count()

    def copied():
        with copy.copy(proxy) as other:
            return other == proxy, other._pyroSerializer, other._pyroConnection, other.count(), isinstance(other, kind)

    steps = [
        lambda: (proxy._pyroConnection, isinstance(proxy, pyro.Proxy), proxy == pyro.Proxy(uri)),
        lambda: [proxy.count(), proxy.count(), str(proxy._pyroUri), sorted(proxy._pyroMethods), proxy._pyroOneway],
        lambda: (setattr(proxy, "level", 3), proxy.level, "level" in dir(proxy)),
        lambda: proxy.absent,
        lambda: setattr(proxy, "absent", 1),
        lambda: proxy.fail(),
        lambda: proxy.length("x" * 1_000_000),
        lambda: list(proxy.stream()),
        *(batch, oneway, context, dropped_stream, copied),
        lambda: tuple(proxy.describe(proxy)),
        lambda: isinstance(pickle.loads(pickle.dumps(proxy)), kind),
        lambda: (proxy._pyroBind(), proxy._pyroReconnect(1), proxy.count(), proxy._pyroConnection.family()),
        lambda: (proxy._pyroRelease(), proxy._pyroBind(), str(proxy._pyroUri), proxy._pyroConnection.timeout),
        lambda: (setattr(proxy, "_pyroTimeout", 600), proxy._pyroConnection.timeout, proxy.count()),
    ]
    with proxy:
        seen = list(map(outcome, steps))
    assert seen[1][:2] == [1, 2] and seen[-1] == (None, 600, 1)
    return seen, proxy._pyroConnection


@both_pyros
@pytest.mark.parametrize("kind", ["thread", "multiplex"])
def test_calls_and_settings(hearth_ns, workers, pyro, kind):
    accepted = {"PYRO_SERIALIZERS_ACCEPTED": ",".join(SERIALIZERS[pyro])} if pyro == "Pyro4" else {}
    workers.start(environment={"PYRO_SERVERTYPE": kind, **accepted})
    for uri in NAMED, POOL, str(hearth.connect().lookup("worker")):
        seen, _ = compare_programs(workers, lambda kind, uri=uri: uses(workers, kind, uri))
        assert (True, uri) in seen
    for name in SERIALIZERS[pyro]:
        compare_programs(workers, lambda kind, name=name: uses(workers, kind, NAMED, _pyroSerializer=name))


@both_pyros
def test_timeouts(hearth_ns, workers):
    workers.start()

    def program(kind):
        proxy, seen = kind(workers.pyro.URI(NAMED)), []
        for default, own in (None, None), (500, 0), (500, 600):
            socket.setdefaulttimeout(default)
            try:
                with proxy:
                    proxy._pyroTimeout = own
                    seen.append((proxy.count(), proxy._pyroConnection.timeout))
            finally:
                socket.setdefaulttimeout(None)
        proxy._pyroBind()
        proxy._pyroTimeout = 0.2
        return seen, outcome(lambda: proxy.work("never")), proxy._pyroConnection

    assert compare_programs(workers, program)[1:] == (workers.pyro.errors.TimeoutError, None)


@both_pyros
def test_an_empty_host(hearth_ns, workers):
    worker, ns = workers.start(host="127.0.0.1"), hearth.connect()
    uri = str(ns.lookup("worker")).replace("127.0.0.1", "")
    ns.register("worker", uri, metadata={"worker"})
    seen = compare_programs(workers, lambda kind: {kind(workers.pyro.URI(it)).pid() for it in (uri, NAMED, POOL)})
    assert seen == {worker.pid}


@both_pyros
@needs("Unix sockets")
def test_a_unix_socket(hearth_ns, workers):
    workers.start(unixsocket="socket", host=None)
    compare_programs(workers, lambda kind: uses(workers, kind, NAMED))


@pytest.mark.slow
@both_pyros
def test_tls(workers, tls):  # noqa: F811
    workers.start()
    compare_programs(workers, lambda kind: uses(workers, kind, f"{NAMED}@localhost:{tls.port}"))


@pytest.mark.parametrize("pyro", ["Pyro4"])
def test_hmac_keys(workers):
    with single_node("-k", "secret") as node:
        worker = workers.start(ns=node.location, key="secret")
        other = workers.start("other", ns=node.location, key="another", ns_key="secret")
        named = f"{NAMED}@{node.location}"
        compare_programs(workers, lambda kind: uses(workers, kind, named, _pyroHmacKey="secret"))

        def with_wrong_keys(kind):
            seen = []
            for uri, key in (named, None), (named, "wrong"), (f"PYRONAME:other@{node.location}", "secret"):
                proxy = kind(workers.pyro.URI(uri)) if kind is not Patient else workers.proxy(uri, timeout=None)
                proxy._pyroHmacKey = key
                seen.append(outcome(proxy._pyroBind))
            return seen

        raised = workers.pyro.errors
        assert compare_programs(workers, with_wrong_keys) == [raised.NamingError] * 2 + [raised.CommunicationError]
        ns = hearth.connect(node, hmac_key="secret")
        assert {hearth.Proxy(POOL, ns=ns, timeout=PATIENCE).pid() for _ in range(10)} == {worker.pid}
        proxy = hearth.Proxy(POOL, ns=ns, timeout=PATIENCE)
        proxy._pyroHmacKey = "another"
        assert proxy.pid() == other.pid


@pytest.mark.parametrize("pyro", ["Pyro4"])
@pytest.mark.filterwarnings("ignore:setDaemon:DeprecationWarning")
def test_what_only_pyro4_has(hearth_ns, workers, monkeypatch):
    worker = workers.start()

    def program(kind):
        proxy = kind(workers.pyro.URI(NAMED))
        proxy._pyroHandshake = "x" * 1000
        proxy._pyroAsync()
        later = proxy.pid().value
        proxy._pyroAsync(False)
        return later, proxy.count(), sorted(proxy._pyroAttrs)

    assert compare_programs(workers, program) == (worker.pid, 1, ["level"])
    monkeypatch.setattr(workers.pyro.config, "METADATA", False)
    monkeypatch.setattr(workers.pyro.config, "COMPRESSION", True)
    assert compare_programs(workers, program) == (worker.pid, 1, [])


@both_pyros
def test_a_subclass_with_its_own_handshake(hearth_ns, workers):
    worker = workers.start()

    def program(kind):
        class Checking(kind):
            def _pyroValidateHandshake(self, response):
                seen.append((response, self._pyroConnection.getpeercert()))
                if self._pyroHandshake == "wary":
                    raise KeyError(response)

        seen = []
        for handshake in {"user": "me"}, "wary", "intruder":
            proxy = Checking(workers.pyro.URI(NAMED))
            proxy._pyroHandshake = handshake
            seen.append(outcome(lambda proxy=proxy: proxy.handshakes()[-1]))
        return seen

    checked = (worker.pid, None)
    refused = workers.pyro.errors.CommunicationError
    assert compare_programs(workers, program) == [checked, {"user": "me"}, checked, KeyError, refused]


@both_pyros
def test_threads(hearth_ns, workers, pyro):
    workers.start()

    def program(kind):
        shared = kind(workers.pyro.URI(NAMED))
        threads = [Background(lambda: [outcome(lambda: shared.count()) for _ in range(50)]) for _ in range(4)]
        seen = {result for thread in threads for result in thread.result()}
        own = [Background(lambda: kind(workers.pyro.URI(POOL)).count()) for _ in range(8)]
        return seen, [thread.result() for thread in own]

    shared, refused = (set(range(1, 201)), [1] * 8), ({workers.pyro.errors.PyroError}, [1] * 8)
    assert compare_programs(workers, program, ("threads", refused, shared) if pyro == "Pyro5" else None) == shared


@both_pyros
@needs("fork")
@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_a_fork(hearth_ns, workers):
    workers.start()

    def program(kind):
        kept = kind(workers.pyro.URI(NAMED))
        kept.count()
        if not (child := os.fork()):
            try:
                os._exit(10 * kept.count() + sum(kind(workers.pyro.URI(POOL)).count() for _ in range(5)))
            finally:
                os._exit(1)
        meanwhile = [kind(workers.pyro.URI(NAMED)).count() for _ in range(5)]
        return meanwhile, os.WEXITSTATUS(os.waitpid(child, 0)[1]), kept.count()

    compare_programs(workers, program, ("a forked child", ([1] * 5, 25, 3), ([1] * 5, 15, 2)))


@pytest.mark.slow
@both_pyros
def test_a_multiplex_daemon_in_a_long_call(hearth_ns, workers):
    worker = workers.start(environment={"PYRO_SERVERTYPE": "multiplex"})

    def program(kind):
        done, uri = uuid.uuid4().hex, workers.pyro.URI(NAMED)
        impatient = kind(uri)
        earlier = len(impatient.handshakes())
        impatient._pyroTimeout = 0.5
        first = Background(lambda: kind(uri).work(done))
        wait_until(lambda: os.path.exists(f"{done}.begun"))
        second = Background(lambda: kind(uri).pid())
        timed_out = outcome(impatient.pid)
        time.sleep(3)
        Path(done).touch()
        return first.result(), second.result(), timed_out, len(kind(uri).handshakes()) - earlier

    assert compare_programs(workers, program) == (worker.pid, worker.pid, workers.pyro.errors.TimeoutError, 3)


@pytest.mark.slow
@both_pyros
def test_a_stream_stays_with_its_daemon_and_only_max_retries_repeats_a_call(hearth_ns, workers):
    def program(kind):
        hearth.connect().remove(prefix="worker")
        first, proxy = workers.start(), kind(workers.pyro.URI(NAMED))
        stream = proxy.stream()
        seen = [next(stream)]
        second = workers.start()
        kill(first)
        seen.append(outcome(lambda: next(stream)))
        stream.close()
        assert proxy.pid() == second.pid
        workers.start()
        proxy._pyroMaxRetries, call = 1, uuid.uuid4().hex
        proxy.record(call, dies=True)
        return seen, Path("calls").read_text().count(call)

    assert compare_programs(workers, program) == ([0, workers.pyro.errors.ConnectionClosedError], 2)


@both_pyros
def test_a_bound_proxy(hearth_ns, workers):
    workers.pool(2)

    def program(kind):
        proxy = kind(workers.pyro.URI(POOL))
        proxy._pyroBind()
        pids = {copy.copy(proxy).pid() for _ in range(20)} | {proxy.pid()}
        return len(pids), proxy.describe(proxy)[1].partition(":")[0]

    assert compare_programs(workers, program) == (1, "PYRO")
