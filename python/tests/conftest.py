"""Settings of all tests. `prerequisites.py` finds the programs that they run."""

from __future__ import annotations

import ctypes
import gc
import os
import signal
import socket
import subprocess
import sys
from pathlib import Path
from typing import Iterator

import pytest

import hearth

#: The folder of the package's sources.
PACKAGE = Path(__file__).resolve().parent.parent
#: The folder of the package under test, for the programs that the tests start. On Windows, that is the installed one.
TESTED = Path(hearth.__file__).resolve().parent.parent
#: pytest finds the plugin of an installed package by itself.
PLUGINS = ["hearth.pytest_plugin"] if TESTED == PACKAGE else []

pytest_plugins = ["pytester", *PLUGINS]
collect_ignore = [] if sys.platform == "win32" else ["test_windows.py"]

#: The times after which a client takes a silent node for a failed one.
SILENCE_LIMITS = [
    "hearth.nodes.PATIENCE",
    "hearth.leases.PATIENCE",
    "hearth.leases._REVOKE_TIMEOUT",
    "hearth.changes._CHECK_INTERVAL",
]


def pytest_configure() -> None:
    """Lets the programs of the tests get Ctrl-C. In the background of a script, they would inherit that it is ignored."""
    if signal.getsignal(signal.SIGINT) == signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    if sys.platform == "win32":
        ctypes.windll.kernel32.SetConsoleCtrlHandler(None, False)


@pytest.fixture(autouse=True)
def _environment(monkeypatch: pytest.MonkeyPatch) -> None:
    """Removes the settings of this machine, and lets other processes import the package."""
    for name in os.environ:
        if name.startswith(("PYRO_", "HEARTH_")) and name != "HEARTH_BIN_DIR":
            monkeypatch.delenv(name)
    monkeypatch.setenv("NSCTL_CONFIG", "")
    monkeypatch.setenv("PYTHONPATH", str(TESTED))


@pytest.fixture(autouse=True)
def _no_collection() -> Iterator[None]:
    """Python 3.11 can raise `SystemError` if the garbage collector runs while two threads parse, as serpent does."""
    gc.disable()
    yield
    gc.enable()


@pytest.fixture
def patient(monkeypatch: pytest.MonkeyPatch) -> None:
    """For tests in which no node hangs: a node on a busy machine does not count as failed."""
    for name in SILENCE_LIMITS:
        monkeypatch.setattr(name, 60.0)


def reserved_port() -> int:
    """Returns a port that is free at every address, and that Linux assigns to no other socket until this process ends."""
    with socket.socket(socket.AF_INET6 if socket.has_dualstack_ipv6() else socket.AF_INET) as holder:
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if holder.family == socket.AF_INET6:
            holder.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        holder.bind(("", 0))
        port = int(holder.getsockname()[1])
        if sys.platform == "linux":
            holder.detach()
        return port


def start_python(code: str, *options: str) -> subprocess.Popen[str]:
    """Starts another program, which imports the package."""
    command = [sys.executable, *options, "-c", code]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


@pytest.fixture(scope="session")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[hearth.Cluster]:
    """Three nodes for all tests, each of which uses names of its own and leaves the nodes running."""
    with hearth.Cluster(environment={}, directory=str(tmp_path_factory.getbasetemp())) as nodes:
        yield nodes
