"""What the tests of clients share: nodes that fail, and a relay that loses responses."""

from __future__ import annotations

import contextlib
import functools
import importlib
import inspect
import os
import re
import socket
import subprocess
import sys
import threading
import time
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Callable, Iterator

import pytest
from conftest import SILENCE_LIMITS, reserved_port
from processes import ask_to_stop, pause, resume

import hearth
from hearth.common.channel import readable
from hearth.common.pyro import Family

PATIENCE = 120.0
URI = "PYRO:object@localhost:4001"
OTHER_URI = "PYRO:other@localhost:4002"
both_pyros = pytest.mark.parametrize("pyro", ["Pyro4", "Pyro5"])
#: Does for another program what the fixture `patient` does.
PATIENT = "".join(f"{name} = {PATIENCE}\n" for name in SILENCE_LIMITS)


def errors(pyro: str) -> Any:
    return importlib.import_module(f"{pyro}.errors")


def stock_proxy(pyro: str, location: str, target: str = "Pyro.NameServer") -> Any:
    return Family(pyro).Proxy(f"PYRO:{target}@{location}")


def endpoints(*nodes: Any) -> str:
    return ",".join(node.location for node in nodes)


def assert_same_record(earlier: Any, later: Any) -> None:
    """A node samples the times of changes once a second, and reports the present time until then."""
    assert earlier["changed_at"] <= later["changed_at"]
    assert {**earlier, "changed_at": later["changed_at"]} == later, (earlier, later)


def patiently(call: Callable[[], Any]) -> Any:
    """Repeats a call that has a short timeout, but only while a node that runs is too slow for it."""
    deadline = time.monotonic() + PATIENCE
    while True:
        try:
            return call()
        except Exception as error:
            is_silence = re.search("no response|: timeout|: timed out", str(error))
            if not is_silence or "outcome unknown" in str(error) or time.monotonic() > deadline:
                raise


def allows_for_stalls(test: Callable[..., None]) -> Callable[..., None]:
    """Marks a test whose lease must first last and then expire. A holder has a twentieth of that time to spare, so a
    test that fails after a longer stall of the machine runs once more, with four times its parameter `ttl`."""

    @functools.wraps(test)
    def run(**arguments: Any) -> None:
        first = inspect.signature(test).parameters["ttl"].default
        for ttl in (first, 4 * first):
            stalls = _Stalls()
            try:
                return test(**arguments, ttl=ttl)
            except (Exception, pytest.fail.Exception):
                if ttl > first or stalls.end() < ttl / 20:
                    raise
            finally:
                stalls.end()

    return run


class _Stalls:
    """Measures the longest time for which a thread of this process did not get to run."""

    def __init__(self) -> None:
        self._has_ended, self._times = threading.Event(), [time.monotonic()]
        self._ticker = Background(self._tick)

    def _tick(self) -> None:
        while not self._has_ended.wait(0.01):
            self._times.append(time.monotonic())
        self._times.append(time.monotonic())

    def end(self) -> float:
        self._has_ended.set()
        self._ticker.result()
        return max(later - earlier for earlier, later in zip(self._times, self._times[1:]))


@contextlib.contextmanager
def single_node(*options: str, **environment: str) -> Iterator[hearth.Server]:
    # The port stays free for a restart.
    arguments = ["-n", "127.0.0.1", "-p", str(reserved_port()), "-x", *options]
    server = hearth.Server(arguments, {"HEARTH_SOCK_REUSE": "true", **environment})
    server.start()
    try:
        yield server
    finally:
        server.kill()


def used_store(path: Path) -> str:
    """Returns the storage of a directory that was created long ago. Unlike a new one, it grants locks at once."""
    server = hearth.Server(["-n", "127.0.0.1", "-p", "0", "-x", "-s", f"rocksdb:{path}"])
    server.start()
    server.stop()
    os.utime(path / "FORMAT", (0, 0))
    return f"rocksdb:{path}"


@contextlib.contextmanager
def hung(*processes: Any) -> Iterator[None]:
    for process in processes:
        pause(process)
    try:
        yield
    finally:
        for process in processes:
            resume(process)


@contextlib.contextmanager
def killed(*nodes: hearth.Server) -> Iterator[None]:
    for node in nodes:
        node.kill()
    try:
        yield
    finally:
        for node in nodes:
            node.launch()
        for node in nodes:
            node.wait_until_ready(PATIENCE)


def followers(cluster: hearth.Cluster) -> list[hearth.Server]:
    leader = cluster.leader(PATIENCE)
    return [node for node in cluster.nodes if node is not leader]


class Background:
    """Runs a function in a thread."""

    def __init__(self, function: Callable[[], Any]) -> None:
        self._outcome: list[Any] = []

        def run() -> None:
            try:
                self._outcome.append(function())
            except BaseException as error:
                self._outcome.append(error)

        self.thread = threading.Thread(target=run, daemon=True)
        self.thread.start()

    def result(self) -> Any:
        self.thread.join(PATIENCE)
        assert self._outcome, "it did not end in time"
        if isinstance(self._outcome[0], BaseException):
            raise self._outcome[0]
        return self._outcome[0]


class Tap:
    """Forwards connections to a node, records the requests, and can lose one of them or its response."""

    def __init__(self, node: hearth.Server) -> None:
        self.requests: list[bytes] = []
        #: The next request with these bytes ends its connection: before the node gets it, or after it responds.
        self.lose_request: bytes | None = None
        self.lose_response: bytes | None = None
        #: Requests with any of these vanish, and their connections stay open.
        self.swallow: list[bytes] = []
        #: Requests with these bytes wait for `released`, and so does all that follows on their connections.
        self.hold: bytes | None = None
        self.released = threading.Event()
        self._node = (node.host, node.port)
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.location = f"127.0.0.1:{self._listener.getsockname()[1]}"
        Background(self._accept)

    def count(self, part: bytes) -> int:
        return sum(part in request for request in self.requests)

    def _accept(self) -> None:
        while True:
            threading.Thread(target=self._copy, args=[self._listener.accept()[0]], daemon=True).start()

    def _copy(self, client: socket.socket) -> None:
        with contextlib.suppress(OSError), client, socket.create_connection(self._node) as node:
            while True:
                for source in readable([client, node], PATIENCE):
                    data = source.recv(1 << 16)
                    if not data:
                        return
                    if source is node:
                        client.sendall(data)
                    elif not self._forward(data, node):
                        return

    def _forward(self, request: bytes, node: socket.socket) -> bool:
        self.requests.append(request)
        if self.lose_request and self.lose_request in request:
            self.lose_request = None
            return False
        if self.hold and self.hold in request:
            self.released.wait(PATIENCE)
        if not any(part in request for part in self.swallow):
            node.sendall(request)
        if self.lose_response and self.lose_response in request:
            self.lose_response = None
            node.recv(1)
            return False
        return True

    def __enter__(self) -> Tap:
        return self

    def __exit__(self, *_: object) -> None:
        # Only Linux needs this to end the wait in `accept`, and other systems refuse it.
        with contextlib.suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()


#: Runs `hearth-ns` as it is without Pyro.
COMMAND = [
    sys.executable,
    "-c",
    "import sys; sys.modules.update(Pyro4=None, Pyro5=None, serpent=None)\n"
    "import hearth.links; sys.exit(hearth.links.main())",
]


@contextlib.contextmanager
def proxy_for(nodes: str, *options: str, command: list[str] = COMMAND) -> Iterator[SimpleNamespace]:
    """Yields `location`, `port` and `process` of a proxy. Afterwards, `log` has its standard error."""
    arguments = [*command, "proxy", nodes, "--port", "0", *options]
    with subprocess.Popen(arguments, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            port = int(next(line for line in process.stdout if line.startswith("URI = ")).rpartition(":")[2])
            proxy = SimpleNamespace(location=f"localhost:{port}", port=port, process=process)
            yield proxy
        finally:
            ask_to_stop(process)
            log = process.communicate()[1]
            print(log)
    proxy.log = log
    assert process.returncode == 0 and "Traceback" not in log


def certificates(directory: Any) -> list[str]:
    """Creates a CA and a certificate for localhost, and returns the options of a node that requires TLS."""
    for arguments in (["init"], ["node", "neptune"]):
        subprocess.run([hearth.program("nsctl"), "certs", *arguments], cwd=directory, check=True, capture_output=True)
    return ["--tls-cert", f"{directory}/neptune.pem", "--tls-key", f"{directory}/neptune-key.pem"]
