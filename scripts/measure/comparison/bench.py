"""Starts servers for the time of one measurement, and runs the load generator against them in turns."""

# nodes.py has no type annotations.
# mypy: allow-untyped-calls

from __future__ import annotations

import argparse
import contextlib
import json
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, ClassVar

import devices
import nodes
from disks import Disks, size_for

from . import initialised, peers, tables
from .tables import Figures

NAME_COUNT = 10_000
# Before each run, for the new connections, and for the background work of the server before.
LEAD_IN_SECONDS = 0.3
RUN_SECONDS_MAX = 3600
SETTLE_SECONDS_MAX = 60
# The share of --warm-up for the servers that have no JVM.
WARM_UP_SHARE = 0.1
# The room on the disk for each name of a large registry, with its log entry and the copies of a compaction.
BYTES_PER_NAME = 300


def progress(text: str) -> None:
    print(f"{time.strftime('%X')} {text}", file=sys.stderr, flush=True)


def run_json(command: list[str]) -> Any:
    """Returns the JSON document that a command prints. Exits if the command fails."""
    try:
        done = subprocess.run(command, capture_output=True, text=True, env=nodes.environment(), timeout=RUN_SECONDS_MAX)
    except subprocess.TimeoutExpired as error:
        sys.exit(str(error))
    if done.returncode != 0:
        sys.exit(f"{' '.join(command)}\nfailed with exit code {done.returncode}: {done.stderr or done.stdout}".strip())
    return json.loads(done.stdout)


def settle(pids: list[int]) -> None:
    """Waits until the processes use less than a fifth of a core, as when replication and compactions have ended."""
    deadline = time.monotonic() + SETTLE_SECONDS_MAX
    while time.monotonic() < deadline:
        before = nodes.cpu_seconds(pids)
        time.sleep(0.25)
        if nodes.cpu_seconds(pids) - before < 0.05:
            return
    progress(f"warning: the servers are still busy after {SETTLE_SECONDS_MAX} s without load")


def memory_mb(pid: int, field: str) -> float:
    """Returns the resident memory of a process in millions of bytes: VmRSS for now, VmHWM for its peak."""
    with open(f"/proc/{pid}/status") as status:
        return next(int(line.split()[1]) for line in status if line.startswith(field + ":")) * 1024 / 1e6


def disk_size(options: argparse.Namespace) -> int:
    """Returns the bytes of a node's file system: enough for a warm-up, the rounds, and the count of flushes."""
    run_seconds = LEAD_IN_SECONDS + options.seconds
    return size_for(options.warm_up * WARM_UP_SHARE + (options.rounds + 1) * run_seconds)


@dataclass
class System:
    """A running server or cluster."""

    protocol: str
    servers: Any
    name_count: int = NAME_COUNT

    def target(self, endpoints: list[str] | None = None) -> str:
        return f"{self.protocol}://{','.join(endpoints or self.servers.endpoints)}"


class Bench(contextlib.ExitStack):
    """Owns the servers and directories of one measurement. Leaving the `with` block removes them."""

    # The program sets this once, so that all its measurements use the same images.
    disks: ClassVar[Disks]

    def __init__(self, options: argparse.Namespace) -> None:
        super().__init__()
        self.options = options

    def folder(self) -> str:
        return self.enter_context(tempfile.TemporaryDirectory(prefix="hearth-compare-", dir=self.options.dir))

    def launch(self, servers: Any, name_count: int = 0) -> Any:
        """Starts the servers, each on its own disk. The disks have extra room for so many names."""
        size = disk_size(self.options) + name_count * BYTES_PER_NAME
        self.enter_context(self.disks.under(servers.homes, size))
        return self.enter_context(servers)

    def start(self, protocol: str, servers: Any, name_count: int = NAME_COUNT) -> System:
        """Starts the servers, and registers the names."""
        system = System(protocol, self.launch(servers), name_count)
        self.fill(system)
        return system

    def start_clusters(self) -> dict[str, System]:
        progress("starting three nodes of each system")
        return {
            "Hearth": self.start("pyro4", nodes.Hearth(self.folder())),
            initialised.NAME: self.start("pyro4", initialised.Initialised(self.folder())),
            "ZooKeeper": self.start("zookeeper", peers.ZooKeeper(self.folder(), self.options.zookeeper)),
            "etcd": self.start("etcd", peers.Etcd(self.folder(), self.options.etcd)),
        }

    def loadgen(self, command: str, **options: object) -> Figures:
        words = [word for name, value in options.items() for word in ("--" + name.replace("_", "-"), str(value))]
        figures: Figures = run_json([self.options.loadgen, command, *words])
        return figures

    def fill(self, system: System) -> float:
        """Registers the system's names, and returns the seconds that this took."""
        # A Pyro client sends batches.
        clients = 4 if system.protocol.startswith("pyro") else 64
        figures = self.loadgen("fill", target=system.target(), names=system.name_count, clients=clients)
        settle(system.servers.pids())
        return figures["seconds"]

    def load(self, system: System, operation: str, clients: int, seconds: float, **options: object) -> Figures:
        defaults = {"target": system.target(), "pids": ",".join(map(str, system.servers.pids()))}
        options = {**defaults, "names": system.name_count, "warm_up": LEAD_IN_SECONDS, **options}
        return self.loadgen("load", operation=operation, clients=clients, seconds=seconds, **options)

    def count_flushes(self, system: System, clients: int, **options: object) -> Figures:
        """Returns the flushes for each registration and node, or no figure if the disks do not count them."""
        try:
            counter = devices.FlushCounter(system.servers.homes)
        except devices.Uncounted:
            return {}
        # The load generator does not count the calls of a lead-in.
        figures = self.load(system, "register", clients, self.options.seconds, warm_up=0, **options)
        return {"flushes": counter.per_write(figures["rate"] * self.options.seconds)}

    def in_turns(
        self, what: str, systems: Mapping[str, System], run: Callable[[System], Figures]
    ) -> dict[str, Figures]:
        """Returns the medians of each system."""
        progress(what)
        rounds: dict[str, list[Figures]] = {name: [] for name in systems}
        for name in tables.turns(list(systems), self.options.rounds):
            rounds[name].append(run(systems[name]))
        for name, found in rounds.items():
            progress(f"  {name}: {', '.join(tables.number(figures['rate']) + '/s' for figures in found)}")
        return {name: tables.medians(found) for name, found in rounds.items()}

    def compare(self, systems: Mapping[str, System], operation: str, clients: int) -> dict[str, Figures]:
        what = f"{operation}, clients: {clients}"
        return self.in_turns(what, systems, lambda system: self.load(system, operation, clients, self.options.seconds))

    def warm_up(self, system: System, operation: str, clients: int, **options: object) -> None:
        """Runs a load for a share of --warm-up, and discards the result."""
        if self.options.warm_up > 0:
            self.load(system, operation, clients, self.options.warm_up * WARM_UP_SHARE, **options)
