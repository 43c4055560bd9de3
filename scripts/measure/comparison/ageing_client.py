"""The client of ageing.py: a program of its own, because only --python has Pyro5. Takes and prints JSON."""

from __future__ import annotations

import json
import statistics
import sys
import time
from argparse import Namespace
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import Pyro5.api

from . import tables
from .bench import settle
from .tables import Figures

URI = "PYRO:object@127.0.0.1:4000"
PREFIX, TAG = "worker.", "worker"
# The workers that stay, and so the length of each answer.
WORKER_COUNT = 10
LEASE_SECONDS = 86_400
BATCH_LEN = 500
# Hearth syncs a batch of calls on leases one by one, but connections share their syncs.
CONNECTION_COUNT = 16
# Shares of --warm-up and of --seconds.
WARM_UP_SHARE, RUN_SHARE = 0.05, 0.1
CHURN_PER_SECOND = 200
CHURN_PER_QUERY = 10


class Server:
    def __init__(self, endpoint: str, pid: int) -> None:
        self.endpoint, self.pid = endpoint, pid
        self.names = Pyro5.api.Proxy(f"PYRO:Pyro.NameServer@{endpoint}")
        self.registry = Pyro5.api.Proxy(f"PYRO:Hearth.Registry@{endpoint}")

    def cpu_us(self) -> float:
        """Returns the CPU time of all threads, including those that have ended. /proc counts it only in ticks."""
        # The clock that clock_getcpuclockid(3) returns on Linux. Python lacks that function.
        return time.clock_gettime_ns(~self.pid << 3 | 2) / 1000


QUERIES: dict[str, Callable[[Server], Any]] = {
    "tag query": lambda server: server.names.yplookup(meta_all=[TAG]),
    "prefix list": lambda server: server.names.list(prefix=PREFIX),
    "list of leases": lambda server: server.registry.leases()["leases"],
}


def ask(server: Server, query: str) -> None:
    count = len(QUERIES[query](server))
    if count != WORKER_COUNT:
        sys.exit(f"the {query} on {server.endpoint} returned {count} entries instead of {WORKER_COUNT}")


def unique(prefix: str, numbers: Iterable[int]) -> list[str]:
    """Returns names that are scattered like those of `register_unique`, but are the same in each run."""
    return [f"{prefix}{number * 0x9E3779B97F4A7C15 % 2**64:016x}" for number in numbers]


def batch(proxy: Any, method: str, calls: Iterable[tuple[object, ...]]) -> list[Any]:
    pending = Pyro5.api.BatchProxy(proxy)
    for arguments in calls:
        getattr(pending, method)(*arguments)
    return list(pending())


def register(server: Server, names: list[str], tag: str = "other") -> None:
    batch(server.names, "register", ((name, URI, False, [tag]) for name in names))


def register_leased(server: Server, names: list[str]) -> list[str]:
    leases = batch(server.registry, "grant_lease", [(LEASE_SECONDS,)] * len(names))
    batch(server.registry, "register", ((name, URI, [TAG], leases[at]) for at, name in enumerate(names)))
    return leases


def come_and_go(server: Server, names: list[str]) -> None:
    register(server, names, TAG)
    batch(server.names, "remove", ((name,) for name in names))


def come_and_go_leased(server: Server, names: list[str]) -> None:
    batch(server.registry, "revoke_lease", ((lease,) for lease in register_leased(server, names)))


def retag(server: Server, names: list[str]) -> None:
    register(server, names, TAG)
    register(server, names)


def in_bulk(server: Server, change: Callable[[Server, list[str]], None], prefix: str, count: int) -> None:
    def run(start: int) -> None:
        # A proxy belongs to one thread.
        own = Server(server.endpoint, server.pid)
        with own.names, own.registry:
            change(own, unique(prefix, range(start, min(start + BATCH_LEN, count))))

    with ThreadPoolExecutor(CONNECTION_COUNT) as pool:
        list(pool.map(run, range(0, count, BATCH_LEN)))


def prepare(plan: Namespace, servers: Mapping[str, Server]) -> None:
    """Gives all servers the same names. The history is the last that the aged server writes."""
    workers = unique(PREFIX, range(-WORKER_COUNT, 0))
    for name, server in servers.items():
        in_bulk(server, register, "service.", plan.staying)
        if plan.history == "leased" and name != "pyro5":
            register_leased(server, workers)
        else:
            register(server, workers, TAG)
        if plan.history == "retagged":
            in_bulk(server, retag if name == "aged" else register, "job.", plan.removals)
        elif name == "aged":
            in_bulk(server, come_and_go_leased if plan.history == "leased" else come_and_go, PREFIX, plan.removals)
    counts = {name: server.names.count() for name, server in servers.items()}
    if len(set(counts.values())) != 1:
        sys.exit(f"the servers hold different numbers of names: {counts}")


def query_costs(plan: Namespace, servers: Mapping[str, Server], query: str) -> Figures:
    """Returns the median CPU time of a call on each server, after a warm-up and the background work that it starts."""
    deadline = time.monotonic() + plan.warm_up * WARM_UP_SHARE
    while time.monotonic() < deadline:
        for server in servers.values():
            ask(server, query)
        time.sleep(0.01)
    settle([server.pid for server in servers.values()])
    rounds: dict[str, list[float]] = {name: [] for name in servers}
    for name in tables.turns(list(servers), plan.rounds):
        server, count = servers[name], 0
        before, deadline = server.cpu_us(), time.monotonic() + plan.seconds * RUN_SHARE
        while count == 0 or time.monotonic() < deadline:
            ask(server, query)
            count += 1
        rounds[name].append((server.cpu_us() - before) / count)
    return {name: statistics.median(found) for name, found in rounds.items()}


def churn_costs(plan: Namespace, servers: Mapping[str, Server]) -> Figures:
    """Returns the CPU time for each worker that comes and goes. It is a mean: a median would hide the compactions."""
    before, began = {name: server.cpu_us() for name, server in servers.items()}, time.monotonic()
    for at, worker in enumerate(unique(PREFIX, range(plan.removals, plan.removals + plan.churn))):
        time.sleep(max(0, began + at / CHURN_PER_SECOND - time.monotonic()))
        for server in list(servers.values())[:: -1 if at % 2 else 1]:
            lease = server.registry.grant_lease(LEASE_SECONDS)
            server.registry.register(worker, URI, [TAG], lease)
            server.registry.revoke_lease(lease)
            if at % CHURN_PER_QUERY == 0:
                for query in QUERIES:
                    ask(server, query)
    settle([server.pid for server in servers.values()])
    return {name: (server.cpu_us() - before[name]) / plan.churn for name, server in servers.items()}


def main() -> None:
    plan = Namespace(**json.loads(sys.argv[1]))
    servers = {name: Server(*address) for name, address in plan.servers.items()}
    prepare(plan, servers)
    found = {query: query_costs(plan, servers, query) for query in ("tag query", "prefix list")}
    if plan.history == "leased":
        del servers["pyro5"]
        found["list of leases"] = query_costs(plan, servers, "list of leases")
        found["steady churn with queries, per worker"] = churn_costs(plan, servers)
    print(json.dumps(found))


if __name__ == "__main__":
    main()
