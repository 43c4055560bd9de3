"""`hearth.serve`."""

import pytest
from conftest import start_python
from faults import PATIENCE, Background, allows_for_stalls, both_pyros, errors, hung
from test_start_ns import wait_until

import hearth
from hearth.pyro import Family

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
        print(program.communicate())


@both_pyros
def test_a_pool_has_a_name_for_each_worker_until_sigterm(start, pyro):
    workers, ns = [start("unique=True, metadata={'x'}, ttl=600") for _ in range(2)], hearth.connect()
    wait_until(lambda: len(ns.yplookup({"x"})) == 2)
    assert all("@localhost:" in uri for uri in ns.list("thing").values())
    calls = [Background(lambda uri=uri: Family(pyro).Proxy(uri).pid(1)) for uri in ns.list("thing").values()]
    for worker in workers:
        worker.stdout.readline()
        worker.terminate()
    assert {call.result() for call in calls} == {worker.pid for worker in workers}
    assert [(worker.stdout.read(), worker.wait()) for worker in workers] == [("returned\n", 0)] * 2
    assert ns.count() == 1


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
    second.terminate()
    wait_until(lambda: ns.wait(name, PATIENCE)["uri"] == uri)
    assert proxy.pid() == first.pid
    first.terminate()
    assert first.stdout.read().split() == ["called", "called", "returned"]


@pytest.mark.parametrize(
    "objects, options",
    [({}, {}), ({"a": int}, {}), ({int: "a", str: "a"}, {}), ({int: "a", str: "b"}, {"standby": True})],
)
def test_a_mistake_is_named(hearth_ns, objects, options):
    with pytest.raises((ValueError, TypeError), match="invalid objects|one name"):
        hearth.serve(objects, **options)
