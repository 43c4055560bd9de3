"""The programs of one build, and servers that run them."""

from __future__ import annotations

import contextlib
import json
import os
import socket
import subprocess
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import IO, Any

import Pyro5.api

ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith(("PYRO_", "HEARTH_", "NSCTL_"))}
ENVIRONMENT["NSCTL_CONFIG"] = ""
#: The longest time in seconds that a step may take on a busy machine.
PATIENCE = 120
#: A data directory keeps the addresses of the members, so those of the stored clusters are fixed.
PEERS = {node: f"127.0.0.1:{29090 + node}" for node in (1, 2, 3)}


def free_port() -> int:
    """Returns a port that Linux assigns to no other socket until this process ends; see tests/support."""
    holder = socket.socket()
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    holder.bind(("127.0.0.1", 0))
    port = int(holder.getsockname()[1])
    holder.detach()
    return port


class Server:
    """A running `hearthd`."""

    def __init__(self, process: subprocess.Popen[str], port: int, http_port: int) -> None:
        self.process = process
        self.port = port
        self.http_port = http_port

    def wait(self) -> Server:
        """Waits until it answers."""
        deadline = time.monotonic() + PATIENCE
        while self.process.poll() is None and time.monotonic() < deadline:
            with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", self.port)):
                return self
            time.sleep(0.02)
        raise RuntimeError(f"{self.process.args!r} does not answer; its exit code is {self.process.poll()}")

    def proxy(self, name: str = "Pyro.NameServer") -> Any:
        proxy = Pyro5.api.Proxy(f"PYRO:{name}@127.0.0.1:{self.port}")
        proxy._pyroTimeout = PATIENCE
        return proxy

    def names(self) -> list[list[Any]]:
        """Returns name, URI and tags of each registration, in the order of the list."""
        with self.proxy() as name_server:
            found = name_server.list(return_metadata=True)
        return [[name, uri, sorted(tags or ())] for name, (uri, tags) in found.items() if name != "Pyro.NameServer"]

    def http(self, path: str, method: str = "GET", body: Any = None) -> IO[bytes]:
        data = None if body is None else json.dumps(body).encode()
        url = f"http://127.0.0.1:{self.http_port}{path}"
        request = urllib.request.Request(url, data, {"Content-Type": "application/json"}, method=method)
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        answer: IO[bytes] = opener.open(request, timeout=PATIENCE)
        return answer


class Installation:
    """A directory with `hearthd` and `nsctl`."""

    def __init__(self, programs: Path) -> None:
        self.programs = programs
        self.has_http = "--http" in self.run("hearthd", "--help").stdout

    def run(self, program: str, *words: str, check: bool = False, **variables: str) -> subprocess.CompletedProcess[str]:
        command = [str(self.programs / program), *words]
        environment = {**ENVIRONMENT, **variables}
        done = subprocess.run(
            command, capture_output=True, text=True, env=environment, stdin=subprocess.DEVNULL, timeout=PATIENCE
        )
        if check and done.returncode:
            raise RuntimeError(f"{command} exited with code {done.returncode}: {done.stderr}")
        return done

    def nsctl(self, server: Server, *words: str) -> subprocess.CompletedProcess[str]:
        return self.run("nsctl", "-n", "127.0.0.1", "-p", str(server.port), *words, check=True)

    @contextlib.contextmanager
    def spawn(self, *options: str) -> Iterator[Server]:
        port, http_port = free_port(), free_port()
        http = ["--http", str(http_port)] if self.has_http else []
        command = [str(self.programs / "hearthd"), "-n", "127.0.0.1", "-p", str(port), "-x", *http, *options]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL, text=True, env=ENVIRONMENT) as process:
            try:
                yield Server(process, port, http_port)
            finally:
                process.kill()

    @contextlib.contextmanager
    def server(self, *options: str) -> Iterator[Server]:
        with self.spawn(*options) as server:
            yield server.wait()

    @contextlib.contextmanager
    def cluster(self, folder: Path) -> Iterator[list[Server]]:
        """Runs three nodes on the directories `1` to `3` of a folder."""
        founders = ",".join(f"{node}={address}" for node, address in PEERS.items())
        with contextlib.ExitStack() as stack:
            # One such cluster at a time on this machine.
            turn = stack.enter_context(socket.socket(socket.AF_UNIX))
            deadline = time.monotonic() + 5 * PATIENCE
            while True:
                try:
                    turn.bind("\0hearth-stored-cluster")
                    break
                except OSError:
                    if time.monotonic() > deadline:
                        raise
                    time.sleep(0.1)
            # The leader stays on a busy machine, too.
            options = ("--initial-cluster", founders, "--election-timeout", "1000-2000")
            servers = [
                stack.enter_context(self.spawn("-s", f"rocksdb:{folder}/{node}", "--node-id", str(node), *options))
                for node in PEERS
            ]
            yield [server.wait() for server in servers]
