"""Runs each large job beside another client, which looks a name up and renews a lease of 2 s."""

# nodes.py has no type annotations.
# mypy: allow-untyped-calls

from __future__ import annotations

import functools
import math
import multiprocessing
import os
import time
from collections.abc import Callable, Iterator
from multiprocessing.connection import Connection
from typing import NamedTuple

import nodes
from comparison.bench import settle

from . import names
from .interfaces import SPARE, WANTED, expect, run_command
from .servers import Server

#: The most names that a removal may take to be undone, and the leases that expire together.
UNDONE_COUNT, LEASE_COUNT = 10_000, 10_000
#: Seconds for which the other client goes on after a job, while the server cleans up.
AFTERMATH = 3.0


class Waits(NamedTuple):
    """What the other client has seen."""

    lookup_seconds: float
    failure_count: int


class Large(NamedTuple):
    job: str
    seconds: float
    waits: Waits
    #: The slower of a list and a tag query without a result, straight after a removal.
    empty_query_seconds: float


def _other_client(endpoint: str, pipe: Connection) -> None:
    """Sends its waits whenever it is asked."""
    ns, registry = (names.stock_proxy("Pyro5", endpoint, target=it) for it in ("Pyro.NameServer", "Hearth.Registry"))
    lease, renewed_at = registry.grant_lease(2), time.monotonic()
    longest, failure_count = 0.0, 0
    while True:
        if pipe.poll(0.002):
            pipe.recv()
            pipe.send(Waits(longest, failure_count))
            longest, failure_count = 0.0, 0
        began = time.monotonic()
        try:
            ns.lookup(WANTED)
            longest = max(longest, time.monotonic() - began)
            if began > renewed_at + 0.5:
                renewed_at = began
                registry.renew_lease(lease)
        except Exception:
            lease, failure_count = registry.grant_lease(2), failure_count + 1


def measure(server: Server, count: int, folder: str, is_wanted: Callable[[str], object]) -> Iterator[Large]:
    """The server has `count` names before and after."""
    endpoint = server.endpoint
    ns, registry = (
        names.stock_proxy("Pyro5", endpoint, "msgpack", it) for it in ("Pyro.NameServer", "Hearth.Registry")
    )
    pipe, other_end = multiprocessing.Pipe()
    other = multiprocessing.get_context("spawn").Process(target=_other_client, args=(endpoint, other_end), daemon=True)
    other.start()

    def waits() -> Waits:
        pipe.send(None)
        found: Waits = pipe.recv()
        return found

    def timed(job: str, run: Callable[[], object], *empty_queries: Callable[[], object]) -> Large:
        settle(server.pids)
        waits()
        seconds = _seconds_of(run)
        slowest = max(map(_seconds_of, empty_queries), default=math.nan)
        time.sleep(AFTERMATH)
        return Large(job, seconds, waits(), slowest)

    def nsctl(*words: str) -> Callable[[], None]:
        return lambda: run_command([nodes.NSCTL, "--yes"], endpoint, *words)

    def remove(arguments: dict[str, str], expected: int) -> None:
        expect(ns.remove(**arguments), expected)

    def expire() -> None:
        while ns.count() > count + 1:
            time.sleep(0.05)

    saved = os.path.join(folder, f"{server.label}-{count}")
    empty_queries = (lambda: expect(ns.list(prefix="east."), {}), lambda: expect(ns.yplookup(meta_all=["east"]), {}))
    # These are not neighbours, and the other client's name is not among them.
    digits = "02468ace" if WANTED[-2] in "13579bdf" else "13579bdf"
    removals = {
        "remove half by prefix": ({"prefix": "east."}, empty_queries),
        "remove half by pattern, in a row": ({"regex": r"e\w+\.hall\d+\.probe-\w+$"}, empty_queries),
        "remove half by pattern, scattered": ({"regex": f".*-.*[{digits}].$"}, ()),
    }
    try:
        if is_wanted("list all"):
            yield timed("list all", ns.list)
        if is_wanted("snapshot"):
            yield timed("snapshot", nsctl("snapshot", "save", saved))
        for job, (arguments, queries) in removals.items():
            if is_wanted(job):
                gone = set(ns.list(**arguments))
                yield timed(job, functools.partial(remove, arguments, len(gone)), *queries)
                names.register("Pyro5", endpoint, (it for it in range(count) if names.name(it) in gone))
        if is_wanted("import half"):
            nsctl("export", saved + ".json")()
            ns.remove(prefix="east.")
            yield timed("import half", nsctl("import", "--prefix", "east.", saved + ".json"))
        if is_wanted("undo"):
            names.register("Pyro5", endpoint, range(min(count, UNDONE_COUNT)), SPARE)
            ns.remove(prefix=SPARE)
            revision = registry.events()["revision"]
            yield timed("undo", lambda: registry.undo(revision))
            ns.remove(prefix=SPARE)
        if is_wanted("leases expire"):
            seconds = min(count, LEASE_COUNT) / 1000 + 3
            leases = names.run_batch(registry, [("grant_lease", (seconds,), {})] * min(count, LEASE_COUNT - 10))
            calls: list[names.Call] = [("register", (SPARE + it, names.uri(0), None, it), {}) for it in leases]
            names.run_batch(registry, calls)
            yield timed("leases expire", expire)._replace(seconds=math.nan)
    finally:
        other.kill()
        other.join()


def _seconds_of(run: Callable[[], object]) -> float:
    began = time.monotonic()
    run()
    return time.monotonic() - began
