#!/usr/bin/env python3
"""Times each job through each interface, beside the name servers of Pyro, and prints the worst ratios first.

`make breadth ARGS="..."` builds and installs what this needs, and runs it. The tables go to standard output, and the
progress to standard error.
"""

# nodes.py has no type annotations.
# mypy: allow-untyped-calls

from __future__ import annotations

import argparse
import contextlib
import math
import os
import re
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator
from typing import NamedTuple

import nodes

sys.path.insert(0, os.path.join(nodes.ROOT, "python"))

from comparison.bench import memory_mb, progress, run_json, settle
from comparison.tables import number, table, turns
from jobs import beside, interfaces, names, servers
from jobs.interfaces import Job
from jobs.servers import Server

#: The least seconds of a turn, unless its job has run this often.
TURN_SECONDS, RUN_COUNT_MAX = 0.02, 50
#: The seconds of a job's turns after which no further round begins.
JOB_SECONDS_MAX = 3.0
CONNECTION_COUNT = 16
CROWD_JOB = f"lookup among {CONNECTION_COUNT} connections"


class Cost(NamedTuple):
    seconds: float
    #: That of all the server's processes, and of the failover proxy if the job uses it.
    cpu_seconds: float


class Row(NamedTuple):
    job: str
    interface: str
    setup: str
    name_count: int
    own: Cost
    #: The least time and the least CPU time of any peer.
    peer: Cost | None

    def ratios(self) -> list[float]:
        """Returns Hearth's time and CPU time as multiples of the peer's."""
        return [own / peer for own, peer in zip(self.own, self.peer, strict=True)] if self.peer else []

    def cells(self) -> list[str]:
        costs = [number(1000 * it) for it in (*self.own, *(self.peer or ()))] + [f"{it:.2f}" for it in self.ratios()]
        return [self.job, self.interface, self.setup, f"{self.name_count:,}", *costs, *[""] * (6 - len(costs))]


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--names", metavar="N", nargs="+", type=int, default=[100, 100_000, 1_000_000], help="multiples of 100")
    add("--setups", nargs="+", choices=servers.SETUPS, default=servers.SETUPS, help="a cluster has three nodes")
    add("--interfaces", nargs="*", choices=interfaces.ALL, default=interfaces.ALL, help="none leaves the large jobs")
    add("--jobs", metavar="REGEX", type=re.compile, default="", help="only the jobs in whose names it is found")
    add("--no-large", action="store_true", help="leave out the large jobs beside another client")
    add("--rounds", metavar="N", type=int, default=5, help="turns of each server at each job (default: 5)")
    add("--dir", default="/var/tmp", help="where the servers keep their data (default: /var/tmp)")
    add("--programs", metavar="DIR", default=nodes.TARGET, help="the directory of hearthd and nsctl")
    options = parser.parse_args()
    if any(count < 100 or count % 100 for count in options.names) or options.rounds < 1:
        parser.error("--names takes multiples of 100, and --rounds at least 1")
    return options


def one_turn(job: Job, pids: list[int]) -> Cost:
    """Returns the mean cost of some runs."""
    seconds, cpu_seconds, count = 0.0, 0.0, 0
    while seconds < TURN_SECONDS and count < RUN_COUNT_MAX:
        job.prepare()
        cpu_before, began = servers.cpu_seconds(pids), time.perf_counter()
        job.run()
        seconds += time.perf_counter() - began
        # The system adds a thread's time to its process when the thread stops to wait.
        time.sleep(0.0002)
        cpu_seconds += servers.cpu_seconds(pids) - cpu_before
        count += 1
    return Cost(seconds / count, cpu_seconds / count)


def in_turns(sides: dict[str, tuple[Job, list[int]]], round_count: int) -> dict[str, Cost]:
    """Returns the medians of each server's turns at one job."""
    found: dict[str, list[Cost]] = {label: [] for label in sides}
    end = time.monotonic() + JOB_SECONDS_MAX
    for at, label in enumerate(turns(list(sides), round_count)):
        if at % len(sides) == 0 and time.monotonic() > end:
            break
        found[label].append(one_turn(*sides[label]))
    return {label: Cost(*map(statistics.median, zip(*costs, strict=True))) for label, costs in found.items()}


def measure_interface(
    options: argparse.Namespace, interface: str, everyone: list[Server], count: int, folder: str
) -> Iterator[Row]:
    with contextlib.ExitStack() as stack:
        offers = {}
        for server in (it for it in everyone if it.pyro in (None, interfaces.pyro_of(interface))):
            used = interfaces.peer_of(interface) if server.pyro else interface
            pids = server.pids + [server.proxy_pid] * (used == "proxy")
            offers[server.label] = stack.enter_context(interfaces.jobs_of(used, server, count, folder)), pids
        for job in filter(options.jobs.search, offers[options.setups[0]][0]):
            sides = {label: (jobs[job], pids) for label, (jobs, pids) in offers.items() if job in jobs}
            costs = in_turns(sides, options.rounds)
            peers = [cost for label, cost in costs.items() if label not in options.setups]
            best = Cost(*map(min, zip(*peers, strict=True))) if peers else None
            yield from (Row(job, interface, setup, count, costs[setup], best) for setup in options.setups)
    for server in everyone:
        with names.stock_proxy(server.pyro or "Pyro5", server.endpoint) as proxy:
            proxy.remove(prefix=interfaces.SPARE)
    settle([pid for server in everyone for pid in server.pids])


def measure_crowd(options: argparse.Namespace, everyone: list[Server], count: int) -> Iterator[Row]:
    """Yields the cost of a lookup through the failover proxy while many connections make them."""

    def cost(server: Server) -> Cost:
        pids = server.pids + [server.proxy_pid] * (not server.pyro)
        load = ["bench", "lookup", "--connections", str(CONNECTION_COUNT), "--seconds", "1", "--warm-up", "0"]
        before = servers.cpu_seconds(pids)
        report = run_json([nodes.NSCTL, "-o", "json", "--endpoints", server.proxy or server.endpoint, *load])
        return Cost(1 / report["operations_per_second"], (servers.cpu_seconds(pids) - before) / report["operations"])

    by_label = {it.label: it for it in everyone if it.pyro != "Pyro4"}
    found: dict[str, list[Cost]] = {label: [] for label in by_label}
    for label in turns(list(by_label), options.rounds):
        found[label].append(cost(by_label[label]))
    costs = {label: Cost(*map(statistics.median, zip(*it, strict=True))) for label, it in found.items()}
    best = Cost(*map(min, zip(*(costs[it] for it in costs if it not in options.setups), strict=True)))
    yield from (Row(CROWD_JOB, "proxy", setup, count, costs[setup], best) for setup in options.setups)


def measure(options: argparse.Namespace, count: int, rows: list[Row], large_rows: list[list[str]]) -> None:
    with contextlib.ExitStack() as stack:

        def folder() -> str:
            return stack.enter_context(tempfile.TemporaryDirectory(prefix="hearth-breadth-", dir=options.dir))

        own = [servers.start_hearth(stack, folder(), setup) for setup in options.setups]
        pyros = sorted({interfaces.pyro_of(interface) for interface in options.interfaces})
        everyone = own + [peer for pyro in pyros for peer in servers.start_peers(stack, folder(), pyro)]
        for server in everyone:
            progress(f"{count:,} names: filling {server.label}")
            names.register(server.pyro or "Pyro5", server.endpoint, range(count))
            settle(server.pids)
        for interface in options.interfaces:
            progress(f"{count:,} names: {interface}")
            rows += measure_interface(options, interface, everyone, count, folder())
        if "proxy" in options.interfaces and options.jobs.search(CROWD_JOB):
            rows += measure_crowd(options, everyone, count)
        for server in [] if options.no_large else own:
            for job, seconds, waits, empty in beside.measure(server, count, folder(), options.jobs.search):
                progress(f"{count:,} names: {job} on {server.label}")
                times = ["" if math.isnan(it) else number(1000 * it) for it in (seconds, waits.lookup_seconds, empty)]
                peak = max(memory_mb(pid, "VmHWM") for pid in server.pids)
                large_rows.append([job, server.label, f"{count:,}", *times, str(waits.failure_count), number(peak)])


def main() -> None:
    options = parse_options()
    nodes.use_programs(options.programs)
    nodes.want(nodes.HEARTHD, nodes.NSCTL)
    nodes.end_cleanly()
    rows: list[Row] = []
    large_rows: list[list[str]] = []
    try:
        for count in options.names:
            measure(options, count, rows, large_rows)
    finally:
        rows.sort(key=lambda row: row.ratios() or [0], reverse=True)
        costs = ["ms", "CPU ms", "best peer: ms", "CPU ms", "time / peer's", "CPU / peer's"]
        print(f"Machine: {nodes.machine()}.\n\n## Jobs\n")
        print(table(["job", "interface", "set-up", "names", *costs], map(Row.cells, rows), text_columns=3))
        waits = ["ms", "longest lookup, ms", "empty query, ms", "failed calls", "peak MB so far"]
        print("\n## Large jobs beside another client\n")
        print(table(["job", "set-up", "names", *waits], large_rows, text_columns=2))


if __name__ == "__main__":
    main()
