"""`hearth.serve`."""

import socket

import Pyro5.api
import pytest
from conftest import reserved_port, start_python
from faults import PATIENCE, Background, Tap, allows_for_stalls, both_pyros, errors, hung, single_node
from processes import IS_WINDOWS, ask_to_stop, press_ctrl_c
from test_handles import GREEN
from test_start_ns import wait_until

import hearth
from hearth.common.pyro import Family

PROGRAM = """
import os, time, hearth, {module} as pyro

@pyro.expose
class Thing:
    def pid(self, seconds=0):
        print("called", flush=True)
        time.sleep(seconds)
        return os.getpid()

hearth.serve({{Thing: {name!r}}}, {options})
print("returned")
"""


@pytest.fixture
def start(hearth_ns, pyro):
    programs = []

    def start(options, name="thing"):
        programs.append(start_python(PROGRAM.format(module=pyro.replace("5", "5.api"), name=name, options=options)))
        return programs[-1]

    yield start
    for program in programs:
        program.kill()
        print(program.communicate(), program.returncode)


@both_pyros
def test_a_pool_has_a_name_for_each_worker_until_sigterm(start, pyro):
    workers, ns = [start("unique=True, metadata={'x'}, ttl=600") for _ in range(2)], hearth.connect()
    wait_until(lambda: len(ns.yplookup({"x"})) == 2)
    assert all("@localhost:" in uri for uri in ns.list("thing").values())
    calls = [Background(lambda uri=uri: Family(pyro).Proxy(uri).pid(1)) for uri in ns.list("thing").values()]
    for worker in workers:
        worker.stdout.readline()
        ask_to_stop(worker)
    assert {call.result() for call in calls} == {worker.pid for worker in workers}
    assert [(worker.stdout.read(), worker.wait()) for worker in workers] == [("returned\n", 0)] * 2
    assert ns.count() == 1


def test_it_says_that_it_serves_only_when_clients_find_its_names(hearth_ns):
    with Tap(hearth_ns) as tap:
        tap.hold = b"register"
        program = start_python(PROGRAM.format(module="Pyro5.api", name="thing", options=f"ns={tap.location!r}"))
        try:
            line = Background(program.stderr.readline)
            wait_until(lambda: tap.count(b"register"))
            line.thread.join(0.2)
            assert line.thread.is_alive()
            tap.released.set()
            assert line.result().startswith("serving thing at ")
            hearth.connect().lookup("thing")
        finally:
            program.kill()
            program.communicate()
    failing = start_python(PROGRAM.format(module="Pyro5.api", name="thing", options="ttl=1"))
    log = failing.communicate()[1]
    assert "invalid ttl 1" in log and "serving thing" not in log


@both_pyros
@pytest.mark.parametrize("kind", ["thread", "multiplex"])
@allows_for_stalls
def test_a_standby_that_was_paused_serves_no_old_connection_and_competes_again(start, pyro, kind, monkeypatch, ttl=5):
    monkeypatch.setenv("PYRO_SERVERTYPE", kind)
    name = f"thing.{ttl}"
    first, ns = start(f"standby=True, ttl={ttl}", name), hearth.connect()
    uri = ns.wait(name, PATIENCE)["uri"]
    proxy = Family(pyro).Proxy(uri)
    assert proxy.pid() == first.pid
    second = start("standby=True, ttl=600", name)
    with hung(first):
        wait_until(lambda: ns.wait(name, PATIENCE)["uri"] != uri)
        # This call waits in the socket when the process continues.
        proxy._pyroOneway.add("pid")
        proxy.pid()
        proxy._pyroOneway.clear()
    for _ in range(2):
        pytest.raises(errors(pyro).CommunicationError, proxy.pid)
    ask_to_stop(second)
    wait_until(lambda: ns.wait(name, PATIENCE)["uri"] == uri)
    assert proxy.pid() == first.pid
    ask_to_stop(first)
    assert first.stdout.read().split() == ["called", "called", "returned"]


@pytest.mark.parametrize("ns", ["hearth.connect('{}:{}', hmac_key='secret')", "pyro.locateNS({!r}, {}, 0, 'secret')"])
def test_only_clients_with_the_hmac_key_of_ns_are_served(ns):
    with single_node("-k", "secret") as node:
        ns = ns.format(node.host, node.port)
        program = start_python(PROGRAM.format(module="Pyro4", name="thing", options=f"ns={ns}"))
        try:
            stranger = Family("Pyro4").Proxy(hearth.connect(node, hmac_key="secret").wait("thing", PATIENCE)["uri"])
            pytest.raises(errors("Pyro4").CommunicationError, stranger._pyroBind)
            member = Family("Pyro4").Proxy(f"PYRONAME:thing@{node.location}")
            member._pyroHmacKey = "secret"
            assert member.pid() == program.pid
        finally:
            program.kill()


def test_an_idle_client_does_not_delay_a_stop_where_shutdown_wakes_no_thread(hearth_ns):
    """As on Windows."""
    text = PROGRAM.format(module="Pyro5.api", name="thing", options="standby=True, ttl=600")
    program = start_python(f"import socket; socket.socket.shutdown = lambda *_: None{text}")
    try:
        proxy = Family("Pyro5").Proxy(hearth.wait_for("thing", PATIENCE)["uri"])
        proxy.pid()
        ask_to_stop(program)
        assert program.wait(PATIENCE) == 0
    finally:
        program.kill()


@pytest.mark.parametrize("pyro", ["Pyro5"])
def test_ctrl_c_interrupts_a_call_of_the_multiplex_server_after_the_ttl(start, monkeypatch):
    monkeypatch.setenv("PYRO_SERVERTYPE", "multiplex")
    program = start("ttl=2")
    uri = hearth.wait_for("thing", PATIENCE)["uri"]
    Background(lambda: Pyro5.api.Proxy(uri).pid(600))
    assert program.stdout.readline() == "called\n"
    press_ctrl_c(program)
    assert (program.wait(PATIENCE), program.stdout.read()) == (0, "returned\n")


def is_refused(uri):
    try:
        socket.create_connection(("127.0.0.1", uri.port), PATIENCE).close()
    except ConnectionError:
        return True
    return False


@both_pyros
def test_new_clients_are_refused_during_the_last_calls_where_shutdown_leaves_a_listener_open(hearth_ns, pyro):
    """As on macOS and Windows."""
    text = PROGRAM.format(module=pyro.replace("5", "5.api"), name="thing", options="ttl=600")
    program = start_python(f"import socket; socket.socket.shutdown = lambda *_: None{text}")
    try:
        uri = Family(pyro).URI(hearth.wait_for("thing", PATIENCE)["uri"])
        call = Background(lambda: Family(pyro).Proxy(uri).pid(600))
        assert program.stdout.readline() == "called\n"
        ask_to_stop(program)
        wait_until(lambda: is_refused(uri))
        assert call.thread.is_alive()
    finally:
        program.kill()


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["thread", "multiplex"])
@pytest.mark.parametrize("patch", GREEN)
def test_it_serves_and_stops_among_green_threads(hearth_ns, patch, kind, monkeypatch):
    monkeypatch.setenv("PYRO_SERVERTYPE", kind)
    program = start_python(patch + PROGRAM.format(module="Pyro5.api", name="thing", options="standby=True, ttl=600"))
    try:
        assert Family("Pyro5").Proxy(hearth.wait_for("thing", PATIENCE)["uri"]).pid() == program.pid
        if IS_WINDOWS:
            pytest.skip("it serves; green threads sometimes lose a Ctrl-C right after a call, also with Pyro alone")
        ask_to_stop(program)
        output, log = program.communicate(timeout=PATIENCE)
        assert (output, program.returncode, hearth.connect().count()) == ("called\nreturned\n", 0, 1), log
    finally:
        program.kill()


SIGNAL_IN_SELECT = """
import eventlet; eventlet.monkey_patch()
import os, signal
hub, main = eventlet.hubs.get_hub(), eventlet.getcurrent()

def add(*arguments, add=hub.add):
    listener = add(*arguments)
    if eventlet.getcurrent() is main and os.path.exists({now!r}):
        del hub.add
        os.kill(os.getpid(), signal.SIGTERM)
    return listener

hub.add = add
"""


@pytest.mark.slow
@pytest.mark.skipif(IS_WINDOWS, reason="needs SIGTERM")
def test_it_stops_if_the_signal_arrives_while_eventlet_begins_a_wait(hearth_ns, monkeypatch, tmp_path):
    monkeypatch.setenv("PYRO_SERVERTYPE", "multiplex")
    patch = SIGNAL_IN_SELECT.format(now=str(tmp_path / "now"))
    program = start_python(patch + PROGRAM.format(module="Pyro5.api", name="thing", options="standby=True, ttl=600"))
    try:
        hearth.wait_for("thing", PATIENCE)
        (tmp_path / "now").touch()
        output, log = program.communicate(timeout=PATIENCE)
        assert (output, program.returncode, hearth.connect().count()) == ("returned\n", 0, 1), log
    finally:
        program.kill()


@pytest.mark.parametrize(
    "objects, options",
    [
        ({}, {}),
        ({"a": int}, {}),
        ({int: "a", str: "a"}, {}),
        ({int: "a", str: "b"}, {"standby": True}),
        ({int: "a"}, {"daemon": True}),
    ],
)
def test_a_mistake_is_named(hearth_ns, objects, options):
    with pytest.raises((ValueError, TypeError), match="invalid objects|one name|invalid daemon"):
        hearth.serve(objects, **options)


def test_a_port_beside_a_daemon_is_not_ignored(hearth_ns):
    with Pyro5.api.Daemon() as daemon, pytest.raises(ValueError, match="its constructor"):
        hearth.serve({int: "a"}, port=4000, daemon=daemon)


def test_a_start_without_a_name_server_names_the_way_to_wait():
    ns = hearth.connect(f"127.0.0.1:{reserved_port()}", timeout=0.2, pyro="Pyro5")
    for begin in lambda: hearth.serve({int: "a"}, ns=ns), hearth.publish("a", "PYRO:a@b:1", ns=ns).start, ns.ping:
        with pytest.raises(errors("Pyro5").CommunicationError, match=r"^cannot reach .* 0.2 s; .*connect\(timeout="):
            begin()
    # A wait has a timeout of its own.
    with pytest.raises(errors("Pyro5").NamingError, match="^timed out: (?!.*timeout=)"):
        ns.wait("a", 0.3)


@pytest.mark.slow
@pytest.mark.skipif(IS_WINDOWS, reason="needs SIGTERM")
def test_a_signal_ends_the_wait_for_the_name_server():
    options = f"ns=hearth.connect('127.0.0.1:{reserved_port()}', timeout=float('inf'))"
    programs = [start_python(PROGRAM.format(module="Pyro5.api", name="thing", options=options)) for _ in range(2)]
    try:
        for program, stop in (programs[0], ask_to_stop), (programs[1], press_ctrl_c):
            assert program.stderr.readline().startswith("waiting for the name server: ")
            stop(program)
            assert (program.communicate(timeout=PATIENCE)[0], program.returncode) == ("returned\n", 0)
    finally:
        for program in programs:
            program.kill()
