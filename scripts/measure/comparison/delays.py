"""The time of a call when the links between the nodes, or their syncs, are slow."""

# nodes.py has no type annotations.
# mypy: allow-untyped-calls

from __future__ import annotations

import itertools
import json
import shutil
import subprocess
import sys
from argparse import Namespace
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import nodes
from disks import Disks

from . import clusters, network, peers
from .bench import Bench, System, progress
from .initialised import Initialised
from .tables import Figures

# The delays, the load, and each system's mean time of a call in milliseconds.
Row = tuple[str, str, dict[str, float]]

# The one slow disk takes this multiple of --sync, and meets this many registrations a second.
SLOW_DISK_FACTOR = 4
SLOW_DISK_RATE = 10
# Lookups a second there. They meet the registrations at varying moments.
LOOKUP_RATE = 23


def measure(options: Namespace) -> list[Row]:
    """Runs this module as a program in its own namespaces."""
    if missing := [name for name in ("cc", "ip", "nsenter", "strace", "unshare") if not shutil.which(name)]:
        sys.exit(f"missing: {', '.join(missing)}; run `scripts/setup.sh compare`")
    # The program makes images of its own.
    Bench.disks.close()
    with Bench(options) as bench:
        folder = str(Path(bench.folder()).resolve())
        settings = json.dumps({**vars(options), "dir": folder, "file_system": Bench.disks.file_system})
        command = ["env", f"PYTHONPATH={Path(__file__).parents[1]}", sys.executable, "-B", "-m", __name__, settings]
        done = subprocess.run([*nodes.ENDS_WITH_PARENT, *network.isolated(*command)], stdout=subprocess.PIPE)
    if done.returncode != 0:
        sys.exit("see the error above; this section needs root, or user namespaces")
    rows: list[Row] = json.loads(done.stdout)
    return rows


def _start(bench: Bench) -> dict[str, System]:
    library, hosts = f"{bench.folder()}/slow_syncs.so", list(network.ADDRESSES.values())
    subprocess.run(
        ["cc", "-shared", "-fPIC", "-o", library, f"{nodes.ROOT}/tests/lab/programs/slow_syncs.c"], check=True
    )

    def start(protocol: str, cluster: Any) -> System:
        for node, home in zip(cluster.nodes, cluster.homes, strict=True):
            node.command = network.on_host(node.number, "env", f"LD_PRELOAD={library}", f"HOME={home}", *node.command)
        return bench.start(protocol, cluster)

    return {
        "Hearth": start("pyro4", Initialised(bench.folder(), hosts)),
        "ZooKeeper": start("zookeeper", peers.ZooKeeper(bench.folder(), bench.options.zookeeper, hosts)),
        "etcd": start("etcd", peers.Etcd(bench.folder(), bench.options.etcd, hosts)),
    }


def _delay_syncs(cluster: Any, node: Any, delay_ms: int) -> None:
    if not isinstance(cluster, peers.Etcd):
        Path(cluster.homes[node.number - 1], "sync-delay").write_text(str(delay_ms))
        return
    # Go does not sync through the C library. strace delays its system calls instead, and stops at no other.
    strace = ["strace", "-Dfqq", "--seccomp-bpf", "--output=/dev/null", "--trace=fsync,fdatasync"]
    plain = node.command
    node.command = [*strace, f"--inject=fsync,fdatasync:delay_enter={delay_ms}ms", *plain] if delay_ms else plain
    node.stop()
    node.start()
    node.command = plain
    cluster.wait_ready()


def _delay_all_syncs(systems: dict[str, System], delay_ms: int) -> None:
    for system in systems.values():
        for node in system.servers.nodes:
            _delay_syncs(system.servers, node, delay_ms)


def _follower(cluster: Any) -> Any:
    return cluster.nodes[cluster.leader().number % len(cluster.nodes)]


def _load(bench: Bench, system: System, node: Any, operation: str, clients: int, **more: object) -> Figures:
    options, target = bench.options, system.target([system.servers.endpoints[node.number - 1]])
    # Long enough for several calls in a row, whatever the delays are.
    lead_in = 5 * (options.round_trip + options.sync) / 1000
    seconds = max(options.seconds, 3 * lead_in)
    return bench.load(system, operation, clients, seconds, target=target, warm_up=lead_in, **more)


def _means(found: dict[str, Figures]) -> dict[str, float]:
    return {name: figures["mean_ms"] for name, figures in found.items()}


def _writes(bench: Bench, systems: dict[str, System], delays: str) -> Iterator[Row]:
    for place, clients in itertools.product(("the leader", "a follower"), (1, 4, 64)):

        def run(system: System, place: str = place, clients: int = clients) -> Figures:
            node = system.servers.leader() if place == "the leader" else _follower(system.servers)
            return _load(bench, system, node, "register", clients)

        load = f"{clients} writing at {place}"
        yield delays, load, _means(bench.in_turns(f"{delays}: {load}", systems, run))


def _one_slow_disk(bench: Bench, systems: dict[str, System]) -> Iterator[Row]:
    delay_ms = bench.options.sync * SLOW_DISK_FACTOR
    slow = {system.protocol: _follower(system.servers) for system in systems.values()}
    for system in systems.values():
        _delay_syncs(system.servers, slow[system.protocol], delay_ms)

    def writes(system: System) -> Figures:
        return _load(bench, system, slow[system.protocol], "register", 16, rate=SLOW_DISK_RATE)

    def lookups(system: System) -> Figures:
        with ThreadPoolExecutor() as pool:
            beside = pool.submit(_load, bench, system, system.servers.leader(), "register", 1, rate=SLOW_DISK_RATE)
            figures = _load(bench, system, slow[system.protocol], "lookup", 32, rate=LOOKUP_RATE)
            beside.result()
        return figures

    rate = f"{SLOW_DISK_RATE} writes a second"
    for load, run in [(f"{rate} there", writes), (f"lookups there, beside {rate}", lookups)]:
        yield f"one follower's syncs {delay_ms} ms", load, _means(bench.in_turns(load, systems, run))
    for name, system in systems.items():
        if system.servers.leader() is slow[system.protocol]:
            sys.exit(f"the node of {name} with the slow disk has become the leader")


def _measure_isolated(options: Namespace) -> list[Row]:
    nodes.use_programs(options.programs)
    Bench.disks = Disks(options.dir, options.file_system)
    network.create_hosts()
    links, syncs = f"round trip {options.round_trip} ms", f"syncs {options.sync} ms"
    with Bench(options) as bench:
        progress("starting three hosts")
        systems = _start(bench)
        clusters.warm_up(bench, systems, "register", 64)
        with network.delayed(itertools.permutations(network.ADDRESSES, 2), options.round_trip):
            rows = list(_writes(bench, systems, links))
            _delay_all_syncs(systems, options.sync)
            both = list(_writes(bench, systems, "both"))
        rows += [*_writes(bench, systems, syncs), *both]
        _delay_all_syncs(systems, 0)
        return [*rows, *_one_slow_disk(bench, systems)]


if __name__ == "__main__":
    print(json.dumps(_measure_isolated(Namespace(**json.loads(sys.argv[1])))))
