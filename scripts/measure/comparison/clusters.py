"""Measurements of three nodes: beside ZooKeeper and etcd, when the leader fails, and with learners."""

# nodes.py has no type annotations.
# mypy: allow-untyped-calls

from __future__ import annotations

import re
import signal
import sys
import time
from argparse import Namespace
from pathlib import Path
from typing import NamedTuple

import nodes

from . import initialised, tables
from .bench import Bench, System, memory_mb, progress, settle
from .tables import Figures
from .warming import WarmUp, until_steady

# Registrations per second while learners are measured: few enough that twenty of them fit on two cores.
LEARNER_RATE = 200


class Compared(NamedTuple):
    """The result of one load on all systems."""

    figures: dict[str, Figures]
    zookeeper_warm_up: WarmUp


def _target(system: System, clients: int) -> str:
    if clients > 1:
        return system.target()
    # A follower adds a round trip, so chance must not decide where the one client connects.
    return system.target([system.servers.endpoints[system.servers.leader().number - 1]])


def warm_up(bench: Bench, systems: dict[str, System], operation: str, clients: int) -> WarmUp:
    """Warms all systems with a load, and returns how that went for ZooKeeper, whose JVM compiles under load."""
    if bench.options.warm_up == 0:
        return WarmUp(seconds=0, is_steady=False)
    progress(f"warm-up: {operation}, clients: {clients}")
    zookeeper = systems["ZooKeeper"]
    rates = []

    def run(seconds: float) -> float:
        figures = bench.load(zookeeper, operation, clients, seconds, target=_target(zookeeper, clients), warm_up=0)
        zookeeper.servers.purge()
        rates.append(tables.number(figures["rate"]) + "/s")
        return figures["rate"]

    found = until_steady(run, bench.options.warm_up)
    progress(f"  ZooKeeper took {found}: {', '.join(rates)}")
    for system in systems.values():
        if system is not zookeeper:
            bench.warm_up(system, operation, clients, target=_target(system, clients))
    return found


def _compare_warm(bench: Bench, systems: dict[str, System], operation: str, clients: int) -> Compared:
    def run(system: System) -> Figures:
        return bench.load(system, operation, clients, bench.options.seconds, target=_target(system, clients))

    zookeeper_warm_up = warm_up(bench, systems, operation, clients)
    figures = bench.in_turns(f"{operation}, clients: {clients}", systems, run)
    if operation == "register":
        for name, system in systems.items():
            figures[name] = {**figures[name], **bench.count_flushes(system, clients, target=_target(system, clients))}
    return Compared(figures=figures, zookeeper_warm_up=zookeeper_warm_up)


def registrations(options: Namespace) -> dict[int, Compared]:
    """Returns the results for 64 clients and for one."""
    with Bench(options) as bench:
        systems = bench.start_clusters()
        return {clients: _compare_warm(bench, systems, "register", clients) for clients in (64, 1)}


def lookups(options: Namespace) -> dict[str, Compared]:
    """Returns the results for linearizable and for stale lookups."""
    with Bench(options) as bench:
        systems = bench.start_clusters()
        linearizable = _compare_warm(bench, systems, "lookup", 64)
        systems.pop(initialised.NAME).servers.stop()
        systems["Hearth"].servers.stop()
        systems["Hearth"] = bench.start("pyro4", nodes.Hearth(bench.folder(), arguments=["--reads", "stale"]))
        return {"linearizable": linearizable, "stale": _compare_warm(bench, systems, "stale-lookup", 64)}


def failover(options: Namespace, signal_name: str) -> dict[str, list[float]]:
    """Returns the pauses in milliseconds after the leader got the signal KILL or STOP."""
    with Bench(options) as bench:
        systems = bench.start_clusters()
        progress(f"failover after SIG{signal_name}")
        pauses: dict[str, list[float]] = {name: [] for name in systems}
        for name in tables.turns(list(systems), options.failovers):
            system, cluster = systems[name], systems[name].servers
            leader = cluster.leader()
            others = [endpoint for number, endpoint in enumerate(cluster.endpoints, 1) if number != leader.number]
            target, names = system.target(others), system.name_count
            figures = bench.loadgen("failover", target=target, names=names, pid=leader.pid, signal=signal_name)
            pauses[name].append(figures["pause_ms"])
            progress(f"  {name}: {figures['pause_ms']:,.0f} ms")
            if signal_name == "STOP":
                leader.signal(signal.SIGCONT)
            else:
                leader.kill()
                leader.start()
            cluster.wait_ready()
            settle(cluster.pids())
        return pauses


def learners(options: Namespace) -> dict[int, Figures]:
    """Returns the leader's costs for each number of learners."""
    with Bench(options) as bench:
        folder = bench.folder()
        cluster = nodes.Hearth(folder)
        system = bench.start("pyro4", cluster)
        leader = cluster.leader()
        target = system.target([cluster.endpoints[leader.number - 1]])
        joined: list[nodes.Node] = []
        found: dict[int, Figures] = {}
        for count in [0, *options.learners]:
            progress(f"{count} learners")
            while len(joined) < count:
                port, peer_port = nodes.free_ports(2)
                command = [nodes.HEARTHD, "-n", "127.0.0.1", "-p", str(port), "-x", "--learner"]
                command += ["--peer-addr", f"127.0.0.1:{peer_port}", "--join", ",".join(cluster.peers)]
                joined.append(bench.enter_context(nodes.Node(port, folder, command)))
            cluster.leader()
            settle([leader.pid])
            idle = _idle_share(leader.pid, options.seconds * 2)
            busy = bench.load(
                system, "register", 4, options.seconds * 2, target=target, pids=leader.pid, rate=LEARNER_RATE
            )
            if cluster.leader() is not leader or len(cluster.status()["members"]) != 3 + count:
                sys.exit(f"the leader or the members changed while {count} learners were measured")
            found[count] = {**busy, "idle_share": idle, "resident_mb": memory_mb(leader.pid, "VmRSS")}
        return found


def at_rest(options: Namespace) -> tuple[float, float]:
    """Returns the share of a core and the context switches per second of three idle nodes."""
    with Bench(options) as bench:
        pids = bench.start("pyro4", nodes.Hearth(bench.folder())).servers.pids()
        settle(pids)

        def switches() -> int:
            files = [file for pid in pids for file in Path(f"/proc/{pid}/task").glob("*/status")]
            return sum(int(count) for file in files for count in re.findall(r"switches:\s+(\d+)", file.read_text()))

        before, began = switches(), time.monotonic()
        share = sum(_idle_share(pid, options.seconds * 2) for pid in pids)
        return share, (switches() - before) / (time.monotonic() - began)


def _idle_share(pid: int, seconds: float) -> float:
    """Returns the share of a core that a process uses. /proc/PID/stat counts in steps of 10 ms, too coarse for this."""
    # The clock that clock_getcpuclockid(3) returns on Linux. Python has that function only for threads.
    clock = ~pid << 3 | 2
    before = time.clock_gettime(clock)
    time.sleep(seconds)
    return (time.clock_gettime(clock) - before) / seconds
