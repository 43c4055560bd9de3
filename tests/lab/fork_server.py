"""A plugin of pytest that calls functions in a process without threads, where they may fork.

A fork of a process with several threads may hang on a lock that another thread held. Each worker of xdist has a second
thread, and tests leave threads behind. So such a process starts a second pytest, the fork server, which collects the
same tests and then only makes the calls that it is sent.
"""

import os
import subprocess
import sys
import threading
from multiprocessing.connection import Connection, Pipe

import pytest

_session = None
#: The variables of this process, before a test has changed them.
_environment = None
#: The connection to the fork server, and its process.
_server = None
_lock = threading.Lock()


def has_threads():
    """Counts the threads of the system, because `threading` does not know that of xdist."""
    return len(os.listdir("/proc/self/task")) > 1


def call(function, *arguments):
    """Returns `function(*arguments)` from the fork server. Function, arguments and result must be picklable."""
    global _server
    with _lock:
        _server = _server or _start()
        connection, _ = _server
        try:
            connection.send((function, arguments))
            result, error = connection.recv()
        except (EOFError, OSError):
            _stop()
            raise ChildProcessError("the fork server has exited") from None
    if error:
        raise error
    return result


def run_test(nodeid):
    """Runs a test through all plugins, and returns the result of `pytest_runtest_protocol`. It is meant for `call`."""
    (item,) = (it for it in _session.items if it.nodeid == nodeid)
    return item.ihook.pytest_runtest_protocol(item=item, nextitem=None)


def _start():
    config = _session.config
    ours, theirs = Pipe()
    directory = config._tmp_path_factory.mktemp("fork")
    # The last of two options counts.
    options = ["--numprocesses=0", "--verbosity=-2", f"--basetemp={directory}", f"--fork-server={theirs.fileno()}"]
    words = [sys.executable, "-B", "-m", "pytest", *config.invocation_params.args, *options]
    with theirs:
        process = subprocess.Popen(
            ["setpriv", "--pdeathsig=KILL", *words],
            cwd=config.invocation_params.dir,
            env=_environment,
            stdin=subprocess.DEVNULL,
            pass_fds=[theirs.fileno()],
        )
    return ours, process


def _stop():
    global _server
    if _server:
        connection, process = _server
        _server = None
        connection.close()
        process.kill()
        process.wait()


def _serve(connection):
    while True:
        function, arguments = connection.recv()
        try:
            answer = function(*arguments), None
        except Exception as error:
            answer = None, error
        connection.send(answer)


def pytest_addoption(parser):
    parser.addoption("--fork-server", type=int, metavar="FD", help="internal to tests/lab/fork_server.py")


@pytest.hookimpl(tryfirst=True)
def pytest_runtestloop(session):
    global _session, _environment
    _session, _environment = session, dict(os.environ)
    if descriptor := session.config.option.fork_server:
        os.set_inheritable(descriptor, False)
        try:
            _serve(Connection(descriptor))
        finally:
            # At its usual end, pytest would write its reports over those of the process that has started it.
            os._exit(0)


def pytest_unconfigure():
    _stop()
