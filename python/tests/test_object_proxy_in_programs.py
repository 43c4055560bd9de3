"""`hearth.Proxy` in programs with threads, children, notebooks and subclasses."""

import abc
import copy
import logging
import operator
import pickle
import signal
import socket
import sys
import threading
import time
from pathlib import Path

import pytest
from conftest import reserved_port, start_python
from faults import PATIENCE, Background, both_pyros, single_node
from processes import ask_to_stop, needs
from test_object_proxy import NAMED, unhurried, waits  # noqa: F401
from test_start_ns import wait_until
from workers import POOL, await_calls, kill, workers_fixture  # noqa: F401

import hearth
from hearth.common import channel
from hearth.objects.finder import Finder
from hearth.objects.transport import transport_for

pytestmark = both_pyros


@pytest.fixture
def searches(monkeypatch):
    """The start and the limits of each search."""
    noted, connect = [], Finder.connect
    monkeypatch.setattr(Finder, "connect", lambda self, *times: noted.append(times) or connect(self, *times))
    return noted


def run(workers, code):
    """Runs a program that has `proxy`, and returns the words that it prints."""
    start = f"import os, sys, threading, hearth, {workers.pyro.Proxy.__module__}\n"
    start += f"proxy = hearth.Proxy({NAMED!r}, timeout=None)\n"
    output, log = start_python(start + code, "-Wignore").communicate()
    assert not log
    return output.split()


def test_threads_reach_one_instance_and_get_their_own_answers(hearth_ns, workers):
    workers.start()
    proxy = workers.proxy(NAMED)

    def call(number):
        for _ in range(300):
            proxy.count()
            assert proxy.length("x" * number) == number

    for thread in [Background(lambda number=number: call(number)) for number in range(3)]:
        thread.result()
    assert proxy.count() == 901


def test_threads_take_turns_in_order_and_the_pool_is_named_once(hearth_ns, workers, caplog):
    workers.start()
    proxy, threads = workers.proxy(POOL), []
    first = Background(lambda: proxy.work("go"))
    await_calls("go")
    for _ in range(6):
        threads.append(Background(lambda: proxy.count()))
        wait_until(lambda: len(proxy._hearth.turns.line) == len(threads) + 1)
    assert not hasattr(proxy, "absent")
    Path("go").touch()
    assert first.result() and [thread.result() for thread in threads] == [1, 2, 3, 4, 5, 6]
    assert caplog.text.count("use hearth.Pool") == 1


def test_the_wait_for_a_turn_outlasts_the_timeout_and_is_logged_once(hearth_ns, workers, unhurried, caplog):  # noqa: F811
    worker, proxy = workers.start(), workers.proxy(NAMED, timeout=0.05)
    Background(lambda: proxy.work("go"))
    await_calls("go")
    waiting = Background(lambda: proxy.pid())
    wait_until(lambda: waits(caplog))
    Path("go").touch()
    assert waiting.result() == worker.pid and len(waits(caplog)) == 1


def test_the_searches_of_waiting_threads_do_not_add_up(hearth_ns, workers, searches):
    proxy, raised = workers.proxy(NAMED, timeout=0), workers.pyro.errors.NamingError

    def once_all_wait(*_):
        wait_until(lambda: searches[1:] or len(proxy._hearth.turns.line) == 5)
        return []

    proxy._hearth.resolver.matches = once_all_wait
    for thread in [Background(lambda: proxy.pid()) for _ in range(5)]:
        with pytest.raises(raised, match="^unknown name: worker"):
            thread.result()
    assert len(searches) == 1


def test_the_tries_of_max_retries_share_the_timeout(hearth_ns, workers, searches):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        proxy = hearth.Proxy(workers.pyro.URI(f"PYRO:a@127.0.0.1:{silent.getsockname()[1]}"))
        proxy._pyroMethods, proxy._pyroMaxRetries, proxy._pyroTimeout = {"pid"}, 5, 0.2
        pytest.raises(workers.pyro.errors.TimeoutError, proxy.pid)
    assert len(searches) == 1


@pytest.mark.parametrize(
    ("given", "own", "delay", "limits"),
    [
        ({}, None, 0, (10, 2)),
        ({}, 1, 0, (1, 1)),
        ({}, 60, 0, (10, 60)),
        ({}, None, 60, (60, 2)),
        ({"timeout": 10}, 1, 60, (10, 2)),
    ],
)
def test_pyros_settings_hold_unless_a_timeout_is_given(workers, monkeypatch, given, own, delay, limits):
    if delay and workers.pyro.name == "Pyro4":
        limits = (10, 2)
    elif delay:
        monkeypatch.setattr(workers.pyro.config, "NS_LOOKUP_DELAY", delay)
    proxy = hearth.Proxy(workers.pyro.URI(NAMED), **given)
    proxy._pyroTimeout = own
    for it in proxy, copy.copy(proxy), pickle.loads(pickle.dumps(proxy)):
        assert it._hearth.limits(it) == limits


def test_a_reconnect_waits_as_the_program_has_told_pyro(hearth_ns, workers, unhurried, searches):  # noqa: F811
    with pytest.raises(workers.pyro.errors.ConnectionClosedError, match="failed to reconnect"):
        workers.proxy(NAMED, timeout=None)._pyroReconnect(1)
    proxy = workers.proxy(NAMED, timeout=0)
    reconnect = Background(proxy._pyroReconnect)
    wait_until(lambda: len(searches) > 2 or not reconnect.thread.is_alive())
    worker = workers.start()
    reconnect.result()
    assert proxy.pid() == worker.pid


def test_a_probe_does_not_wait_and_a_call_does(hearth_ns, workers, unhurried, caplog):  # noqa: F811
    caplog.set_level(logging.INFO, "hearth")
    hearth.connect().register("worker", f"PYRO:gone@127.0.0.1:{reserved_port()}")
    proxy, raised = workers.proxy(NAMED, timeout=None), workers.pyro.errors.CommunicationError
    # The first two are a notebook's.
    for name in "_repr_html_", "_ipython_canary_method_should_not_exist_":
        assert not Background(lambda name=name: hasattr(proxy, name)).result()
    for probe in (
        lambda: hasattr(proxy, "shape"),
        lambda: getattr(proxy, "shape", None),
        lambda: operator.attrgetter("__array_interface__")(proxy),
    ):
        pytest.raises(raised, Background(probe).result)
    assert not waits(caplog)
    name, others = "pid", [workers.proxy(NAMED) for _ in range(2)]
    calls = [lambda: proxy.pid(), lambda: getattr(others[0], name)(), lambda: others[1].level]
    calls = list(map(Background, calls))
    wait_until(lambda: len(waits(caplog)) == 3)
    worker = workers.start()
    assert [call.result() for call in calls] == [worker.pid, worker.pid, 1]
    kill(worker)
    assert not Background(lambda: hasattr(proxy, "shape")).result()


def test_a_kept_proxy_learns_the_methods_of_an_upgraded_worker(hearth_ns, workers):
    old, proxy = workers.start(), workers.proxy(NAMED)
    pytest.raises(AttributeError, lambda: proxy.added)
    ask_to_stop(old)
    old.wait()
    assert workers.start(upgraded=True).pid == proxy.added()


@needs("fork")
def test_a_child_leaves_its_parents_connections_and_streams_alone(hearth_ns, workers):
    workers.start()
    code = """
import copy, queue
stream, local, asked, told = proxy.stream(), threading.local(), queue.Queue(), queue.Queue()

# Python drops the local values of other threads in a child, before any hook runs.
def keep():
    local.proxy = copy.copy(proxy)
    while True:
        told.put(local.proxy.count())
        asked.get()

threading.Thread(target=keep, daemon=True).start()
print(proxy.count(), next(stream), told.get(), flush=True)
for uses_it in False, True:
    if not os.fork():
        if uses_it:
            print(proxy.count())
            try:
                next(stream)
            except Exception as error:
                print(type(error).__name__)
        del stream, proxy
        sys.exit()
    os.wait()
asked.put(None)
print(proxy.count(), *stream, told.get())
"""
    assert run(workers, code) == ["1", "0", "1", "1", "ConnectionClosedError", "2", "1", "2", "2"]


@needs("fork")
def test_children_that_are_forked_during_a_call_get_their_own_answers(hearth_ns, workers):
    workers.start()
    code = """
import time
call = threading.Thread(target=proxy.work, args=["go"])
call.start()
while not os.path.exists("go.begun"):
    time.sleep(0.01)
for number in range(4):
    if not os.fork():
        os._exit(any(proxy.length("x" * number) != number for _ in range(200)))
print(*(os.wait()[1] for _ in range(4)))
open("go", "w").close()
"""
    assert run(workers, code) == ["0"] * 4


class Named(abc.ABC):
    def __init__(self):
        raise AssertionError("Pyro's proxy calls no further constructor")

    @abc.abstractmethod
    def label(self): ...


class Stage(hearth.Proxy, Named):
    def label(self):
        return "stage"

    def _pyroValidateHandshake(self, response):
        hearth.Proxy._pyroValidateHandshake(self, response)

    def __setattr__(self, name, value):
        hearth.Proxy.__setattr__(self, name, value)


def test_the_class_stands_in_for_pyros(hearth_ns, workers):
    worker, own, stage = workers.start(), workers.pyro.Proxy(NAMED), workers.proxy(NAMED, Stage)
    assert isinstance(own, hearth.Proxy) and issubclass(workers.pyro.Proxy, hearth.Proxy)
    assert not isinstance(own, Stage) and not isinstance(own._pyroUri, hearth.Proxy)
    for proxy in own, stage:
        assert hearth.Proxy._pyroBind(proxy) and hearth.Proxy.__eq__(proxy, proxy)
        assert hearth.Proxy._pyroInvoke(proxy, "pid", (), {}) == worker.pid
        hearth.Proxy.__setattr__(proxy, "level", 4)
        assert hearth.Proxy.__getattr__(proxy, "level") == 4
        hearth.Proxy.__exit__(proxy, None, None, None)
        assert proxy._pyroConnection is None
    assert hasattr(stage, "_pyroAsync") == (workers.pyro.name == "Pyro4")


def test_a_proxy_that_travels_keeps_its_registry(hearth_ns, workers, monkeypatch):
    accepted = {"PYRO_SERIALIZERS_ACCEPTED": "serpent,pickle"} if workers.pyro.name == "Pyro4" else {}
    workers.start(environment=accepted)
    with single_node() as rig:
        wanted = workers.start(ns=rig.location).pid
        client = hearth.connect(rig, pyro=workers.pyro.name)
        for ns in rig.location, f"127.0.0.1:{reserved_port()},{rig.location}", client:
            stage = workers.proxy(NAMED, Stage, ns=ns)
            stage._pyroMaxRetries, stage._pyroTimeout = 2, 500
            for it in stage, copy.copy(stage), copy.deepcopy(stage), pickle.loads(pickle.dumps(stage)):
                assert (it.pid(), it.label(), it._pyroMaxRetries, it._pyroTimeout) == (wanted, "stage", 2, 500)
                assert it == stage and it._hearth.given_limits.timeout == PATIENCE
            for serializer in accepted.get("PYRO_SERIALIZERS_ACCEPTED", "serpent").split(","):
                receiver = workers.proxy(NAMED)
                receiver._pyroSerializer = serializer
                assert receiver.describe(stage)[0] and receiver.pid_of(stage) == wanted

        # A new process has the variables, and not what the program has set.
        monkeypatch.setattr(workers.pyro.config, "NS_PORT", rig.port)
        pickled = pickle.dumps(workers.proxy(NAMED))
        assert run(workers, f"import pickle; print(pickle.loads({pickled!r}).pid())") == [str(wanted)]


def test_a_sent_proxy_does_not_point_another_machine_at_its_own_localhost(workers):
    uris = [workers.proxy(NAMED, ns=ns).__getstate__()[0] for ns in ("localhost:9090", "alpha:9090")]
    assert list(map(str, uris)) == [NAMED, f"{NAMED}@alpha:9090"]


@needs("SIGALRM")
@pytest.mark.parametrize("step", ["sendall", "recv"])
def test_the_error_of_a_signal_handler_is_not_taken_for_the_sockets(workers, step):
    def ring(number, frame):
        raise TimeoutError("the alarm")

    class Interrupted(socket.socket):
        pass

    setattr(Interrupted, step, lambda *_: signal.pthread_kill(threading.get_ident(), signal.SIGALRM) or time.sleep(60))
    near, far = socket.socketpair()
    before = signal.signal(signal.SIGALRM, ring)
    try:
        transport = transport_for(workers.pyro, Interrupted(fileno=near.detach()))
        with far, pytest.raises(TimeoutError, match="the alarm"):
            transport.send(b"call") if step == "sendall" else transport.recv(6)
    finally:
        signal.signal(signal.SIGALRM, before)


def test_a_call_that_a_daemon_never_takes_whole_is_sent_twice_at_most(hearth_ns, workers):
    workers.start(environment={"PYRO_MAX_MESSAGE_SIZE": "10000"})
    proxy = workers.proxy(NAMED)
    proxy._pyroSerializer = "marshal"
    pytest.raises(workers.pyro.errors.ConnectionClosedError, proxy.length, "x" * 30_000_000)
    assert len(proxy.handshakes()) <= 3


def test_a_mac_gets_its_idle_time_with_any_python(pyro, monkeypatch):
    monkeypatch.setattr(sys, "platform", "darwin")
    monkeypatch.delattr(socket, "TCP_KEEPALIVE", raising=False)
    assert (0x10, 12) in channel._keepalive_options.__wrapped__(12, 5)
