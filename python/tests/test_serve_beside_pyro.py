"""The same program, `served.py`, under Pyro's `serve` and under `hearth.serve`."""

import importlib
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest
from differences import compare
from faults import PATIENCE, Background, allows_for_stalls, errors
from processes import IS_WINDOWS, ask_to_stop, needs, press_ctrl_c
from test_start_ns import wait_until

import hearth

pytestmark = [
    pytest.mark.slow,
    pytest.mark.parametrize("pyro", ["Pyro4", "Pyro5"]),
    pytest.mark.parametrize("kind", ["thread", "multiplex"]),
]
RETURNED = "returned True -1 False\n"


class Program:
    def __init__(self, pyro, tool, daemon, options, folder):
        self.tool, self.folder, self.ns = tool, folder, hearth.connect(pyro=pyro)
        self.api = importlib.import_module(pyro.replace("5", "5.api"))
        self.ns.remove(regex="[a-z]")
        command = [sys.executable, Path(__file__).with_name("served.py"), pyro, tool, daemon, repr(options)]
        self.process = subprocess.Popen(command, cwd=folder, stdout=subprocess.PIPE, text=True)
        self.ns.wait("thing" if options.get("standby") else "created", PATIENCE)
        self.thing = self.proxy("thing")
        self.thing._pyroBind()

    def proxy(self, name):
        return self.api.Proxy(str(self.ns.lookup(name)))

    def batch(self):
        return (getattr(self.api, "batch", None) or self.api.BatchProxy)(self.thing)

    def in_background(self, method, *args):
        uri = self.thing._pyroUri
        call = Background(lambda: outcome(lambda: getattr(self.api.Proxy(uri), method)(*args)))
        assert self.process.stdout.readline() == "called\n"
        return call

    def send(self, number):
        press_ctrl_c(self.process) if number == signal.SIGINT else self.process.send_signal(number)

    def end(self, number=None):
        """Returns the rest of the output and the exit code. Pyro's multiplex loops can swallow a signal's exception."""
        output = Background(self.process.stdout.read)
        for count in range(int(PATIENCE / 5)):
            if number and (count == 0 or self.tool == "pyro"):
                self.send(number)
            output.thread.join(5)
            if not output.thread.is_alive():
                break
        return output.result(), self.process.wait()


def outcome(call):
    try:
        return call()
    except Exception as error:
        return type(error).__name__


@pytest.fixture
def start(hearth_ns, pyro, kind, tmp_path, monkeypatch):
    monkeypatch.setenv("PYRO_SERVERTYPE", kind)
    monkeypatch.setenv("PYRO_POLLTIMEOUT", "0.2")
    programs = []

    def start(tool, daemon="own", **options):
        folder = tmp_path / str(len(programs))
        folder.mkdir()
        programs.append(Program(pyro, tool, daemon, options, folder))
        return programs[-1]

    yield start
    for program in programs:
        program.process.kill()
        program.process.communicate()


def both(start, scene, daemon="own", **options):
    return [scene(start("pyro", daemon)), scene(start("hearth", daemon, **options))]


def everything(program):
    thing, context, seen = program.thing, program.api.current_context, {}
    seen["names"] = sorted(program.ns.list())
    seen["objects"] = len(program.api.Proxy(f"PYRO:Pyro.Daemon@{thing._pyroUri.location}").registered())
    seen["host"] = thing._pyroUri.host
    for name in ("single", "session", "percall", "created"):
        seen[name] = [[proxy.next(), proxy.next()] for proxy in (program.proxy(name), program.proxy(name))]
    thing.level += 1
    seen["property"], seen["stream"] = thing.level, list(thing.stream())
    for method in ("fail", "absent", "thread", "query", "set_handler"):
        seen[method] = outcome(lambda method=method: getattr(thing, method)())
    batch = program.batch()
    batch.thread(), batch.events(), batch.fail(), batch.thread()
    results = batch()
    seen["batch"] = [next(results), len([next(results)]), outcome(lambda: next(results))]
    child = thing.child()
    seen["child"] = child.next(), child._pyroUri.host, thing.drop_child(), outcome(child.next)
    seen["callback"] = thing.call_back(str(program.ns.lookup("Pyro.NameServer")))
    if not IS_WINDOWS:
        seen["fork"] = thing.fork()
    with program.proxy("thing") as other:
        context.annotations = {"THER": b"question"}
        seen["context"] = other.context(), sorted(context.response_annotations)
        context.annotations = {}
    wait_until(lambda: "resource closed" in thing.events())
    return seen


@pytest.mark.parametrize("daemon", ["own", "custom", pytest.param("unix", marks=needs("Unix sockets")), "nat"])
def test_all_that_an_object_can_do(start, daemon):
    def scene(program):
        seen = everything(program)
        return seen, program.end(signal.SIGINT)

    oracle, wrapper = both(start, scene, daemon)
    compare(oracle, wrapper)
    assert IS_WINDOWS or wrapper[0]["fork"] == [-15]
    assert wrapper[1] == (RETURNED, 0)


@pytest.mark.parametrize("standby", [False, True])
def test_the_hooks_of_a_daemon(start, standby):
    def scene(program):
        intruder, guest = program.proxy("thing"), program.proxy("thing")
        intruder._pyroHandshake, greetings = "intruder", []
        object.__setattr__(guest, "_pyroValidateHandshake", greetings.append)
        with guest:
            guest._pyroBind()
        with pytest.raises(Exception, match="go away"):
            intruder._pyroBind()
        wait_until(lambda: program.thing.events() == ["disconnected", "housekeeping"])
        program.thing.shut_down()
        return greetings, program.end()

    assert both(start, scene, "custom", standby=standby) == [(["welcome"], (RETURNED, 0))] * 2


@needs("SIGTERM")
def test_a_method_or_a_handler_ends_the_program(start, pyro, kind):
    can_exit = (pyro, kind) == ("Pyro5", "multiplex")

    def scene(program):
        if can_exit:
            # A child that exits in this way leaves its parent serving.
            outcome(program.thing.fork_and_exit)
            assert program.proxy("thing").level == 1
            outcome(program.proxy("thing").exit)
        else:
            time.sleep(0.5)
        return program.end(None if can_exit else signal.SIGTERM), len(program.ns.list("thing"))

    ending = ("", 9 if can_exit else 7)
    compare(*both(start, scene, "handler"), ("the names after the end", (ending, 1), (ending, 0)))


@needs("SIGTERM")
def test_sigterm(start):
    def scene(program):
        return program.end(signal.SIGTERM)

    compare(*both(start, scene), ("SIGTERM", ("", -15), (RETURNED, 0)))


@pytest.mark.parametrize("number", [signal.SIGINT, pytest.param(signal.SIGTERM, marks=needs("SIGTERM"))])
@pytest.mark.parametrize("method", ["work", "work_oneway"])
def test_a_running_call_may_finish(start, method, number):
    def scene(program):
        call = program.in_background(method, "go")
        if program.tool == "hearth":
            program.send(number)
            wait_until(lambda: program.ns.count() == 1)
            time.sleep(0.5)
            (program.folder / "go").touch()
        return "finished" in program.end(program.tool == "pyro" and number)[0], call.result() == "go"

    compare(*both(start, scene), ("calls that are running at the end", (False, False), (True, method == "work")))


@needs("SIGTERM")
@pytest.mark.parametrize("method, arguments", [("work", ["never"]), ("hang_in_c", [])])
@allows_for_stalls
def test_sigterm_ends_a_program_whose_call_never_returns(start, kind, method, arguments, ttl=2):
    program = start("hearth", ttl=ttl)
    if (program.api.__name__, kind) == ("Pyro5.api", "multiplex"):
        # The child must not end the thread that watches for signals.
        outcome(program.thing.fork_and_exit)
    program.in_background(method, *arguments)
    time.sleep(0.2)
    program.process.terminate()
    assert program.end() == (("", 143) if (kind, method) == ("multiplex", "hang_in_c") else (RETURNED, 0))


def test_a_standby_begins_no_call_of_a_batch_after_its_loss(start, pyro):
    program = start("hearth", standby=True)
    uri = program.thing._pyroUri

    def call():
        program.thing = program.api.Proxy(uri)
        batch = program.batch()
        batch.work("go"), batch.work("go")
        return batch()

    batch = Background(call)
    assert program.process.stdout.readline() == "called\n"
    program.ns.register("thing", "PYRO:other@localhost:1")
    pytest.raises(errors(pyro).CommunicationError, batch.result)
    (program.folder / "go").touch()
    assert program.process.stdout.readline() == "finished\n"
    program.ns.remove("thing")
    program.ns.wait("thing", PATIENCE)
    assert program.proxy("thing").level == 1
    ask_to_stop(program.process)
    assert program.end() == (RETURNED, 0)
