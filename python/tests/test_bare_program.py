"""The same programs without Hearth, and inside `publish` and `elect`."""

import os
import signal
import socket
import time

import pytest
from conftest import start_python
from differences import compare
from faults import PATIENCE, PATIENT, URI, both_pyros, hung

import hearth

WRAPPERS = {"publish": f"hearth.publish('a', {URI!r}, ttl=600)", "elect": f"hearth.elect('b', {URI!r}, ttl=600)"}
#: What a program does before the block and inside it. Once it has printed a line, it gets the signal.
PROGRAMS = {
    "sleeps": ("", "say(); time.sleep(300)", signal.SIGTERM),
    "hang-up": ("signal.signal(signal.SIGHUP, signal.SIG_DFL)", "say(); time.sleep(300)", signal.SIGHUP),
    "Ctrl-C": ("", "say(); time.sleep(300)", signal.SIGINT),
    "os.system": ("", "os.system('echo; exec >&- 2>&-; while kill -0 $PPID; do sleep 0.1; done')", signal.SIGTERM),
    "sqlite": (
        "import sqlite3; one, two = (sqlite3.connect('db', timeout=300) for _ in '12'); one.execute('begin exclusive')",
        "two.set_trace_callback(lambda _: say()); two.execute('begin exclusive')",
        signal.SIGTERM,
    ),
    "holds the GIL": ("import re", "say(); re.match('(a*)*b', 'a' * 60)", signal.SIGTERM),
    "own handler": ("signal.signal(signal.SIGTERM, lambda *_: sys.exit(7))", "say(); time.sleep(300)", signal.SIGTERM),
    "handler calls its predecessor": (
        "def stop(*args): before(*args) if callable(before) else sys.exit(8)",
        "before = signal.signal(signal.SIGTERM, stop); say(); time.sleep(300)",
        signal.SIGTERM,
    ),
    "handler from C": (
        "import faulthandler; faulthandler.register(signal.SIGTERM, sys.stdout)",
        "say(); os.read(os.open('go', os.O_RDONLY), 1)",
        signal.SIGTERM,
    ),
    "sigwait": (
        "",
        "signal.pthread_sigmask(signal.SIG_BLOCK, [15]); say(); time.sleep(1); sys.exit(int(signal.sigwait([15])))",
        signal.SIGTERM,
    ),
    "asyncio": (
        "import asyncio; loop = asyncio.new_event_loop()",
        "loop.add_signal_handler(15, loop.stop); say(); loop.run_forever()",
        signal.SIGTERM,
    ),
    "exception": ("", "say(); raise TimeoutError", None),
    "settings": (
        "import logging, random, socket; random.seed(1)",
        "say(); print(list(map(signal.getsignal, range(1, 32))), signal.set_wakeup_fd(-1), random.random(), "
        "signal.pthread_sigmask(0, []), socket.getdefaulttimeout(), logging.root.handlers, sys.excepthook)",
        None,
    ),
    "children": ("", "say(); os.fork() or sys.exit(3); print(os.wait()[1]); os.wait()", None),
}


def run(wrapper, before, inside, number=None):
    program = start_python(
        f"import contextlib, os, signal, sys, threading, time, hearth\n{PATIENT}{before}\n"
        f"say = lambda: print(flush=True)\nwith {wrapper}:\n    {inside}",
        "-W",
        "ignore",
    )
    try:
        program.stdout.readline()
        if number:
            time.sleep(0.2)
            program.send_signal(number)
        if "faulthandler" in before:
            assert "most recent call first" in program.stdout.readline()
            os.close(os.open("go", os.O_WRONLY))
            return program.wait(PATIENCE)
        return program.wait(PATIENCE), program.stdout.read(), program.stderr.read().splitlines()[-1:]
    finally:
        program.kill()


@pytest.mark.slow
@pytest.mark.parametrize("name", PROGRAMS)
def test_a_program_ends_as_it_does_without_a_name(hearth_ns, name, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    os.mkfifo("go")
    bare = run("contextlib.nullcontext()", *PROGRAMS[name])
    for wrapper in WRAPPERS.values():
        compare(bare, run(wrapper, *PROGRAMS[name]))


def test_the_threads_are_known_by_their_names(hearth_ns):
    inside = "say(); print(sorted({(it.name[:7], it.daemon) for it in threading.enumerate()[1:]}))"
    bare, published = (run(wrapper, "", inside)[1] for wrapper in ("contextlib.nullcontext()", WRAPPERS["publish"]))
    compare(bare, published, ("threads", "[]\n", "[('hearth-', True)]\n"))


WAITS = {
    "wait_for": lambda ns: hearth.wait_for("absent", PATIENCE, ns),
    "watch": lambda ns: next(hearth.watch("absent", None, ns, PATIENCE)),
    "elect": lambda ns: hearth.elect("held", URI, ns=ns, timeout=PATIENCE).start(),
}


@both_pyros
@pytest.mark.parametrize("wait", WAITS)
@pytest.mark.parametrize("state", ["serves", "hangs"])
def test_the_exception_of_a_handler_ends_a_wait(hearth_ns, pyro, wait, state):
    ns = hearth.connect(pyro=pyro, timeout=PATIENCE)
    ns.register("held", URI)
    with hung(*[hearth_ns][: state == "hangs"]):
        for error in (TimeoutError(), socket.timeout("timed out"), ConnectionError(), ValueError()):

            def handler(*_, error=error):
                raise error

            before = signal.signal(signal.SIGALRM, handler)
            try:
                with pytest.raises(type(error)) as raised:
                    # Python itself drops an exception in a destructor, so it is repeated.
                    signal.setitimer(signal.ITIMER_REAL, 0.3, 10)
                    WAITS[wait](ns)
                assert raised.value is error
            finally:
                signal.setitimer(signal.ITIMER_REAL, 0)
                signal.signal(signal.SIGALRM, before)
