"""Settings of all tests. `prerequisites.py` finds the programs that they run."""

from __future__ import annotations

import gc
import socket
import subprocess
import sys
from typing import Iterator

import pytest

import hearth

pytest_plugins = ["pytester"]
collect_ignore = [] if sys.platform == "win32" else ["test_windows.py"]

#: The times after which a client takes a silent node for a failed one.
SILENCE_LIMITS = [
    "hearth.client.nodes.PATIENCE",
    "hearth.leases.claim.PATIENCE",
    "hearth.leases.claim._REVOKE_TIMEOUT",
    "hearth.client.changes._CHECK_INTERVAL",
]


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
