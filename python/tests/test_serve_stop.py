"""`hearth.serve` stops in order, and keeps all its names under one lease."""

import os
import socket
from pathlib import Path

import pytest
from conftest import start_python
from faults import PATIENCE, PATIENT, URI, Background, Tap, both_pyros, hung, single_node
from processes import ask_to_stop, needs
from test_handles import GREEN
from test_object_proxy import NAMED, tls  # noqa: F401
from test_serve import is_refused
from test_start_ns import wait_until
from workers import await_calls, both_servers, jobs, workers_fixture  # noqa: F401

import hearth
from hearth.common.channel import GOODBYE, is_readable


@pytest.fixture(params=["plain", pytest.param("TLS", marks=pytest.mark.slow)])
def start(request, workers, kind, monkeypatch):
    """Starts a worker of each server type, with and without TLS."""
    request.getfixturevalue("tls" if request.param == "TLS" else "hearth_ns")
    monkeypatch.setenv("PYRO_SERVERTYPE", kind)
    return workers.start


def stop(worker, idle):
    """Returns once the worker has told an idle client, and so begins no further call."""
    ask_to_stop(worker)
    assert is_readable(idle._pyroConnection.sock, PATIENCE)


def connected(workers):
    proxy = workers.proxy(NAMED)
    proxy.pid()
    return proxy


def send_blindly(proxy):
    """Lets the next call cross the goodbye."""
    proxy._pyroConnection.has_ended = lambda: False


@both_pyros
@both_servers
def test_a_call_that_crosses_the_goodbye_goes_elsewhere_or_raises_pyros_error(workers, start):
    stopping = start()
    small, large, oneway, idle = (connected(workers) for _ in range(4))
    stock = workers.pyro.Proxy(idle._hearth.target)
    stock.pid()
    long = Background(lambda: workers.proxy(NAMED).work("go"))
    await_calls("go")
    other = start()
    stop(stopping, idle)
    for proxy in small, large, oneway:
        assert is_readable(proxy._pyroConnection.sock, PATIENCE)
        send_blindly(proxy)
    oneway.note("crossed")
    workers.pyro.context.annotations = {"THER": b"kept"}
    assert small.context()[0] == "kept"
    workers.pyro.context.annotations = {}
    pytest.raises(workers.pyro.errors.ConnectionClosedError, stock.job, "stock")
    large._pyroSerializer = "marshal"
    sending = Background(lambda: large.job("large", 0, "x" * 20_000_000))
    Path("go").touch()
    assert (long.result(), sending.result(), stopping.wait(PATIENCE)) == (stopping.pid, "large", 0)
    assert jobs() == [("large", other.pid)] and Path("notes").read_text() == "crossed\n"


@both_pyros
@both_servers
def test_a_call_without_a_reply_gets_no_goodbye(workers, start):
    stopping, idle = start(), connected(workers)
    call = Background(lambda: workers.proxy(NAMED).fail_without_reply("go"))
    await_calls("go")
    start()
    stop(stopping, idle)
    Path("go").touch()
    pytest.raises(workers.pyro.errors.ConnectionClosedError, call.result)
    assert Path("go.begun").read_text() == f"{stopping.pid}\n"


@both_pyros
@both_servers
@needs("SIGTERM")
def test_oneway_calls_that_were_sent_still_run(workers, start):
    worker, proxy = start(), connected(workers)
    # More than the worker's buffer takes, from a client that has closed its end.
    with hung(worker), proxy:
        for number in range(2000):
            proxy.note(number)
        worker.terminate()
    assert worker.wait(PATIENCE) == 0 and "cuts off" not in worker.stderr.read()
    assert sorted(map(int, Path("notes").read_text().split())) == list(range(2000))


@both_pyros
@both_servers
def test_an_open_stream_may_finish(workers, start):
    worker, idle, reader = start(), connected(workers), connected(workers)
    stream = reader.stream()
    assert next(stream) == 0
    stop(worker, idle)
    wait_until(lambda: is_refused(workers.pyro.URI(idle._hearth.target)))
    assert (next(stream), reader.pid(), list(stream), worker.wait(PATIENCE)) == (1, worker.pid, [2], 0)


@both_pyros
@both_servers
@pytest.mark.parametrize("end", ["grace", "second signal"])
def test_work_that_is_cut_off_is_logged(hearth_ns, workers, kind, end):
    worker = workers.start(environment={"PYRO_SERVERTYPE": kind}, grace=0.2 if end == "grace" else 600)
    idle, stream = connected(workers), connected(workers).stream()
    connected(workers).work_later("oneway")
    call = Background(lambda: workers.proxy(NAMED).work("never"))
    await_calls("oneway", "never")
    stop(worker, idle)
    if end != "grace":
        wait_until(lambda: not hearth.connect().list("worker"))
        ask_to_stop(worker)
    assert worker.wait(PATIENCE) == 0 and "cuts off 2 running calls, 1 open stream;" in worker.stderr.read()
    for cut_off in call.result, lambda: next(stream):
        pytest.raises(workers.pyro.errors.ConnectionClosedError, cut_off)


@both_pyros
@both_servers
def test_a_standby_that_has_lost_its_term_begins_nothing_and_says_so(workers, start):
    holder = start(standby=True)
    oneway, caller, ns = connected(workers), connected(workers), hearth.connect(pyro=workers.pyro.name)
    other = start()
    assert any("lost worker" in line for line in holder.stderr) and ns.list("worker")
    send_blindly(caller)
    assert caller.job("moved") and jobs() == [("moved", other.pid)]
    send_blindly(oneway)
    oneway.note("late")
    ask_to_stop(holder)
    assert holder.wait(PATIENCE) == 0 and not os.path.exists("notes")


@both_pyros
def test_a_oneway_call_that_is_slow_to_serialize_goes_elsewhere(hearth_ns, workers):
    stopping, proxy = workers.start(), connected(workers)
    workers.start()

    class Slow(list):
        def __iter__(self):
            if stopping.poll() is None:
                ask_to_stop(stopping)
                stopping.wait(PATIENCE)
            return iter(["slow"])

    proxy.note(Slow(["slow"]))
    wait_until(lambda: os.path.exists("notes"))


@both_pyros
def test_a_large_oneway_call_that_crosses_the_goodbye_outlives_its_proxy(hearth_ns, workers):
    stopping, proxy = workers.start(environment={"PYRO_SERVERTYPE": "multiplex"}), connected(workers)
    Background(lambda: workers.proxy(NAMED).work("go"))
    await_calls("go")
    stop(stopping, proxy)
    send_blindly(proxy)
    with proxy:
        proxy.note("x" * 1_000_000)
    Path("go").touch()
    assert stopping.wait(PATIENCE) == 0 and len(Path("notes").read_text()) == 1_000_001


STANDBY = """
import os, time, Pyro5.api, hearth

@Pyro5.api.expose
class Thing:
    def work(self):
        print(flush=True)
        while not os.path.exists("go"):
            time.sleep(0.01)

hearth.serve({Thing: "thing"}, standby=True, ttl=600, grace=0.1)
print("returned", flush=True)
time.sleep(600)
"""


@pytest.mark.parametrize("pyro", ["Pyro5"])
@pytest.mark.parametrize("is_removed", [False, True])
def test_a_standby_keeps_its_lock_while_a_call_that_was_cut_off_runs(hearth_ns, workers, is_removed):
    workers.started.append(program := start_python(STANDBY))
    Background(lambda: workers.proxy("PYRONAME:thing").work())
    program.stdout.readline()
    if is_removed:
        hearth.connect().remove("thing")
    ask_to_stop(program)
    assert program.stdout.readline() == "returned\n"
    with pytest.raises(workers.pyro.errors.NamingError, match="^timed out: "):
        hearth.elect("thing", URI, timeout=1).start()
    Path("go").touch()
    hearth.elect("thing", URI, timeout=PATIENCE).start().close()


SIGNALLING = """
import os, signal, sys, time
{patch}
import Pyro5.api, hearth
Pyro5.config.SERVERTYPE = {kind!r}

@Pyro5.api.expose
class Thing:
    def ping(self):
        os.kill(os.getpid(), signal.SIGTERM)
        return "answered"

class Daemon(Pyro5.api.Daemon):
    def validateHandshake(self, connection, data):
        if data == "signal":
            os.kill(os.getpid(), signal.SIGTERM)

hearth.serve({{Thing: "thing"}}, daemon=Daemon(), ttl=600)
"""


@needs("SIGTERM")
@both_servers
@pytest.mark.parametrize("pyro", ["Pyro5"])
@pytest.mark.parametrize("patch", ["", *GREEN])
@pytest.mark.parametrize("moment", ["call", "handshake"])
def test_the_signal_interrupts_neither_a_call_nor_a_handshake(hearth_ns, workers, kind, patch, moment):
    workers.started.append(program := start_python(SIGNALLING.format(patch=patch, kind=kind)))
    proxy = workers.pyro.Proxy(hearth.wait_for("thing", PATIENCE)["uri"])
    if moment == "call":
        assert proxy.ping() == "answered"
    else:
        proxy._pyroHandshake = "signal"
        proxy._pyroBind()
        assert proxy._pyroConnection.recv(1) == GOODBYE
    assert program.wait(PATIENCE) == 0


@both_pyros
@both_servers
def test_a_client_that_connects_and_says_nothing_does_not_hold_up_the_stop(workers, start):
    worker, idle = start(), connected(workers)
    uri = workers.pyro.URI(idle._hearth.target)
    with socket.create_connection((uri.host, uri.port)):
        ask_to_stop(worker)
        assert worker.wait(PATIENCE) == 0


@both_pyros
def test_pyros_timeout_for_an_idle_client_still_holds(hearth_ns, workers):
    workers.start(environment={"PYRO_COMMTIMEOUT": "1"})
    proxy = workers.proxy(NAMED)
    proxy._pyroGetMetadata()
    assert is_readable(proxy._pyroConnection.sock, PATIENCE)
    send_blindly(proxy)
    assert proxy.count() == 1


MANY = """
import hearth, {module} as pyro
hearth.leases.claim._RENEWAL_INTERVAL_MAX = 0.2
Thing = pyro.expose(type("Thing", (), {{"ping": lambda self: 1}}))
hearth.serve({{Thing(): f"thing.{{number}}" for number in range(200)}}, ttl=600, ns={ns!r}, metadata={{"x"}})
"""


@pytest.fixture
def many(hearth_ns, pyro):
    """A program with 200 names, and the tap through which it calls."""
    with Tap(hearth_ns) as tap:
        code = MANY.format(module=pyro.replace("5", "5.api"), ns=tap.location)
        program = start_python(f"import hearth\n{PATIENT}{code}")
        try:
            assert program.stderr.readline().startswith("serving thing.0, thing.1, thing.2 and 197 more at ")
            yield program, tap
        finally:
            program.kill()
            print(program.communicate())


@both_pyros
def test_many_names_share_a_lease_and_cost_two_calls_for_a_renewal(many):
    (program, tap), ns = many, hearth.connect()
    records = ns.find({"metadata_all": ["x"]}, limit=1000)["names"]
    assert len(records) == 200 and len({record["lease"] for record in records}) == 1
    wait_until(lambda: tap.count(b"renew_lease"))
    tap.requests.clear()
    wait_until(lambda: tap.count(b"renew_lease") >= 5)
    assert not tap.count(b"'get'") and not tap.count(b"'ping'")

    def is_cheap():
        return tap.count(b"'get'") <= tap.count(b"renew_lease") + 1

    ns.register("thing.5", URI)
    ns.remove(regex=r"thing\.1.$")
    wait_until(lambda: ns.count() == 201)
    wait_until(lambda: tap.requests.clear() or wait_until(lambda: tap.count(b"renew_lease") >= 3) or is_cheap())
    ns.revoke_lease(records[0]["lease"])
    wait_until(lambda: ns.count() == 201)
    ask_to_stop(program)
    assert program.wait(PATIENCE) == 0 and ns.list("thing") == {"thing.5": URI} and tap.count(b"revoke_lease") == 1


@pytest.mark.parametrize("pyro", ["Pyro5"])
def test_no_call_begins_while_it_waits_for_the_name_server(many, workers):
    program, tap = many
    idle = workers.proxy("PYRONAME:thing.7")
    idle.ping()
    tap.hold = b"revoke_lease"
    stop(program, idle)
    wait_until(lambda: tap.count(b"revoke_lease") and is_refused(workers.pyro.URI(idle._hearth.target)))
    assert program.poll() is None
    tap.released.set()
    assert program.wait(PATIENCE) == 0 and hearth.connect().count() == 1


@both_pyros
@pytest.mark.parametrize("lost", ["lose_request", "lose_response"])
def test_all_names_are_registered_although_a_batch_is_lost(hearth_ns, pyro, lost):
    with Tap(hearth_ns) as tap:
        setattr(tap, lost, b"thing.21'")
        program = start_python(MANY.format(module=pyro.replace("5", "5.api"), ns=tap.location))
        try:
            assert program.stderr.readline().startswith("serving ")
            assert getattr(tap, lost) is None and hearth.connect().count() == 201
        finally:
            program.kill()
            program.communicate()


@pytest.mark.parametrize("limit", [{"HEARTH_LIMIT_CALLS": "40"}, {"HEARTH_MAX_MESSAGE_SIZE": "2000"}])
def test_many_names_are_registered_within_the_limits_of_a_node(limit):
    with single_node(**limit) as node:
        code = MANY.format(module="Pyro5.api", ns=node.location).replace("range(200)", "range(60)")
        program = start_python(f"import hearth\n{PATIENT}{code}")
        try:
            assert program.stderr.readline().startswith("serving ")
            assert hearth.connect(node, timeout=PATIENCE).count() == 61
        finally:
            program.kill()
            program.communicate()


def test_publications_share_their_connections(hearth_ns, patient):
    with Tap(hearth_ns) as tap:
        handles = [hearth.publish(f"name.{it}", "PYRO:a@192.0.2.1:1", ttl=600, ns=tap.location) for it in range(30)]
        for handle in handles:
            handle.start()
        # Another is for learning the members.
        assert tap.count(b"handshake") <= 2
        for handle in handles:
            handle.close()


@pytest.mark.parametrize("grace", [-1, "5"])
def test_an_invalid_grace_is_named(grace):
    with pytest.raises((TypeError, ValueError), match="^invalid grace "):
        hearth.serve({int: "a"}, grace=grace)
