"""The servers that Hearth is compared with: finds their programs, checks their versions, and starts them."""

# nodes.py has no type annotations.
# mypy: allow-untyped-calls

from __future__ import annotations

import json
import os
import re
import shutil
import socket
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import nodes

CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "hearth")
LOOPBACK = ("127.0.0.1",) * 3
SERVER_TYPES = ("thread", "multiplex")
SERIALIZERS = "serpent,json,marshal,msgpack,pickle"
ETCD_VERSION_MIN = (3, 5)
ZOOKEEPER_VERSION_MIN = (3, 8)
# ZooKeeper begins a log with each snapshot. Its own purge keeps three snapshots and the log before them.
ZOOKEEPER_FILES_KEPT = {"snapshot": 3, "log": 4}

# The timeouts are those of ZooKeeper's sample configuration: it has no defaults for a cluster.
ZOOKEEPER_SETTINGS = """\
tickTime=2000
initLimit=10
syncLimit=5
maxClientCnxns=0
admin.enableServer=false
"""


def default_etcd() -> str:
    """Returns the etcd that `scripts/setup.sh compare` has unpacked, or else the one on the path."""
    return shutil.which("etcd", path=CACHE / "etcd") or "etcd"


def default_python() -> str:
    venv = os.environ.get("HEARTH_VENV") or CACHE / "venv"
    return os.environ.get("HEARTH_TEST_PYTHON") or f"{venv}/bin/python"


def etcd_version(program: str) -> str:
    advice = (
        "Debian 13's package etcd-server has 3.5: `dpkg-deb --extract` unpacks it without starting a service, also on "
        "Debian 12. etcd's own releases work too. Name the program with --etcd PATH"
    )
    return _version("etcd", [program, "--version"], ETCD_VERSION_MIN, advice)


def zookeeper_version(class_path: str) -> str:
    command = ["java", "-cp", class_path, "org.apache.zookeeper.version.VersionInfoMain"]
    advice = "Run `scripts/setup.sh compare`, or install Java and name ZooKeeper's jars with --zookeeper CLASSPATH"
    version = _version("ZooKeeper", command, ZOOKEEPER_VERSION_MIN, advice)
    return f"{version} on Java {_version('Java', ['java', '--version'], (), advice)}"


def pyro4_version(python: str) -> str:
    return _pyro_version("Pyro4", python)


def pyro5_version(python: str) -> str:
    return _pyro_version("Pyro5", python)


def _pyro_version(package: str, python: str) -> str:
    advice = f"Run `scripts/setup.sh compare`, or name a Python that has {package} with --python PATH"
    version = _version(package, [python, "-c", f"import {package}; print({package}.__version__)"], (), advice)
    return f"{version} on Python {_version('Python', [python, '--version'], (), advice)}"


def _version(name: str, command: list[str], minimum: tuple[int, ...], advice: str) -> str:
    """Returns the first version that a command prints. Exits if there is none, or if it is below the minimum."""
    try:
        done = subprocess.run(command, capture_output=True, text=True, timeout=60, env=nodes.environment())
    except (OSError, subprocess.TimeoutExpired) as error:
        sys.exit(f"cannot run {name}: {error}. {advice}.")
    found = re.search(r"\d+(\.\d+)+", done.stdout)
    if done.returncode != 0 or not found:
        reason = (done.stderr.strip() or "it prints no version").splitlines()[-1]
        sys.exit(f"cannot run {name} with {command[0]}: {reason}. {advice}.")
    if tuple(map(int, found[0].split("."))) < minimum:
        sys.exit(f"{name} is version {found[0]}, but {'.'.join(map(str, minimum))} or newer is needed. {advice}.")
    return found[0]


def _ask(endpoint: str, request: bytes) -> bytes:
    """Returns all that a server sends before it closes the connection, or nothing if it does not answer."""
    host, port = endpoint.split(":")
    try:
        with socket.create_connection((host, int(port)), timeout=2) as connection:
            connection.sendall(request)
            return b"".join(iter(lambda: connection.recv(4096), b""))
    except OSError:
        return b""


class Pyro(nodes.Node):
    """The name server of `Pyro4` or `Pyro5`."""

    def __init__(
        self, folder: str, python: str, pyro: str, server_type: str = "thread", is_durable: bool = False
    ) -> None:
        self.homes: list[str] = []
        storage = "memory"
        if is_durable:
            self.homes = [tempfile.mkdtemp(prefix="data", dir=folder)]
            storage = f"sql:{self.homes[0]}/names.sqlite"
        self.label = f"`{pyro.lower()}-ns{' -s sql:' * is_durable}`, {server_type}"
        (port,) = nodes.free_ports(1)
        self.endpoints = [f"127.0.0.1:{port}"]
        # Each connection needs a thread, and the default of Pyro4 is fewer than the clients.
        command = ["env", "PYRO_THREADPOOL_SIZE=200", f"PYRO_SERVERTYPE={server_type}"]
        if pyro == "Pyro4":
            command += [f"PYRO_SERIALIZERS_ACCEPTED={SERIALIZERS}", python, "-u", "-m", "Pyro4.naming"]
        else:
            command += [python, "-u", "-m", "Pyro5.nameserver"]
        super().__init__(port, folder, [*command, "-n", "127.0.0.1", "-p", str(port), "-x", "-s", storage])


class Echo(nodes.Node):
    def __init__(self, folder: str, loadgen: str) -> None:
        (port,) = nodes.free_ports(1)
        self.endpoints = [f"127.0.0.1:{port}"]
        super().__init__(port, folder, [loadgen, "echo", "--listen", self.endpoints[0]])


class _Peers(nodes.Cluster):
    """Three nodes, each with its data in one of `homes`."""

    nodes: Any
    endpoints: list[str]
    homes: list[str]

    def is_leader(self, endpoint: str) -> bool | None:
        """Returns None if the node neither leads nor follows a leader."""
        raise NotImplementedError

    def leader(self) -> Any:
        """Waits until all other nodes follow one leader, and returns it."""

        def find() -> Any:
            roles = [self.is_leader(endpoint) for endpoint in self.endpoints]
            return None not in roles and roles.count(True) == 1 and self.nodes[roles.index(True)]

        return self.wait(f"a leader of {type(self).__name__}", find)

    def wait_ready(self) -> None:
        self.leader()


class Etcd(_Peers):
    def __init__(self, folder: str, program: str, hosts: Sequence[str] = LOOPBACK) -> None:
        ports = nodes.free_ports(6)
        self.endpoints = [f"{host}:{port}" for host, port in zip(hosts, ports[:3], strict=True)]
        self.homes = [f"{folder}/data{number}" for number in (1, 2, 3)]
        peers = [f"http://{host}:{port}" for host, port in zip(hosts, ports[3:], strict=True)]
        founders = ",".join(f"n{number}={peer}" for number, peer in enumerate(peers, 1))
        self.nodes = []
        for number, peer in enumerate(peers, 1):
            own = f"http://{self.endpoints[number - 1]}"
            command = [program, "--name", f"n{number}", "--data-dir", self.homes[number - 1], "--log-level", "error"]
            command += ["--listen-client-urls", own, "--advertise-client-urls", own, "--initial-cluster", founders]
            command += ["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer]
            self.nodes.append(nodes.Node(number, folder, command))

    def is_leader(self, endpoint: str) -> bool | None:
        if b'"health":"true"' not in _ask(endpoint, b"GET /health HTTP/1.0\r\n\r\n"):
            return None
        response = _ask(endpoint, b"POST /v3/maintenance/status HTTP/1.0\r\nContent-Length: 2\r\n\r\n{}")
        try:
            status = json.loads(response.partition(b"\r\n\r\n")[2])
            return bool(status["leader"] == status["header"]["member_id"])
        except (ValueError, KeyError):
            return None


class ZooKeeper(_Peers):
    def __init__(self, folder: str, class_path: str, hosts: Sequence[str] = LOOPBACK) -> None:
        ports = nodes.free_ports(9)
        self.endpoints = [f"{host}:{port}" for host, port in zip(hosts, ports[:3], strict=True)]
        self.homes = [f"{folder}/data{number}" for number in (1, 2, 3)]
        members = "".join(f"server.{n}={hosts[n - 1]}:{ports[2 + n]}:{ports[5 + n]}\n" for n in (1, 2, 3))
        self.nodes = []
        for number, port in enumerate(ports[:3], 1):
            data = Path(self.homes[number - 1])
            data.mkdir()
            (data / "myid").write_text(f"{number}\n")
            own = f"dataDir={data}\nclientPortAddress={hosts[number - 1]}\nclientPort={port}\n"
            (data / "zoo.cfg").write_text(ZOOKEEPER_SETTINGS + own + members)
            # The heap is that of ZooKeeper's start script. A killed JVM would leave its performance data in /tmp.
            command = ["java", "-Xmx1000m", "-XX:-UsePerfData", "-cp", class_path]
            command += ["org.apache.zookeeper.server.quorum.QuorumPeerMain", str(data / "zoo.cfg")]
            self.nodes.append(nodes.Node(number, folder, command))

    def purge(self) -> None:
        """Removes old logs and snapshots, which would fill the disk. ZooKeeper does that at most once an hour."""
        for home in self.homes:
            for kind, kept in ZOOKEEPER_FILES_KEPT.items():
                files = Path(home, "version-2").glob(f"{kind}.*")
                # The suffix is the number of a transaction.
                for file in sorted(files, key=lambda file: int(file.suffix[1:], 16))[:-kept]:
                    file.unlink()

    def is_leader(self, endpoint: str) -> bool | None:
        response = _ask(endpoint, b"srvr")
        return True if b"Mode: leader" in response else False if b"Mode: follower" in response else None
