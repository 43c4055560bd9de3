#!/usr/bin/env python3
"""Times a compute farm through `hearth.Pool` and through proxies, and the start and stop of `hearth.serve`.

usage: measure_pool.py [--only farm|serve] [--jobs 2000] [--pairs 15] [--pyro Pyro5] [--seed 1]

The farm has eight workers, each of which does one job at a time. Four are 1.5 to 3 times slower. A job sleeps for 20 to
200 ms. The best possible time is the sum of the jobs over the sum of the speeds of the workers that run. Needs Pyro,
and the optimised `hearthd` (`make build`) in HEARTH_BIN_DIR or on the PATH.
"""

import argparse
import asyncio
import contextlib
import os
import random
import statistics
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

PACKAGE = str(Path(__file__).resolve().parents[2] / "python")
sys.path.insert(0, PACKAGE)
import hearth  # noqa: E402

MODULES = {"Pyro5": "Pyro5.api", "Pyro4": "Pyro4"}
SLOWNESS = [1, 1.5, 1, 2, 1, 2.5, 1, 3]
#: The late workers start after this share of the time that all eight would need.
LATE_SHARE = 0.25
NAME_COUNT = 200
FARM = "PYROMETA:farm"

WORKER = """
import sys, threading, time, hearth, {module} as pyro

@pyro.expose
class Worker:
    lock = threading.Lock()

    def job(self, seconds):
        with self.lock:
            time.sleep(seconds * {slowness})

print(flush=True)
input()
hearth.serve({{Worker(): "farm."}}, unique=True, metadata={{"farm"}}, host="127.0.0.1", ns={ns!r})
"""
#: Each prints the seconds from before its daemon is made until that is closed. It stops as soon as it serves.
NAMES = """
import signal, time, hearth, {module} as pyro
Thing = pyro.expose(type("Thing", (), {{"ping": lambda self: None}}))
things, began_at = {{Thing(): f"thing.{{number}}" for number in range({count})}}, time.perf_counter()
if {is_hearth}:
    pyro.Daemon.requestLoop = lambda *_: signal.raise_signal(signal.SIGTERM)
    hearth.serve(things, host="127.0.0.1", ns={ns!r})
else:
    with pyro.Daemon("127.0.0.1") as daemon, pyro.Proxy("PYRO:Pyro.NameServer@" + {ns!r}) as ns:
        for thing, name in things.items():
            ns.register(name, daemon.register(thing))
print(time.perf_counter() - began_at)
"""

Call = Callable[[float], object]


def start(code: str) -> subprocess.Popen[str]:
    pipe, environment = subprocess.PIPE, {**os.environ, "PYTHONPATH": PACKAGE}
    command = [sys.executable, "-c", code]
    return subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, text=True, env=environment)


def pool(uri: Any, ns: str) -> Call:
    call: Call = hearth.Pool(uri, ns=ns).job
    return call


def proxy_for_each_thread(uri: Any, ns: str) -> Call:
    own = threading.local()

    def call(seconds: float) -> object:
        own.proxy = getattr(own, "proxy", None) or hearth.Proxy(uri, ns=ns)
        return own.proxy.job(seconds)

    return call


def proxy_for_each_call(uri: Any, ns: str) -> Call:
    return lambda seconds: hearth.Proxy(uri, ns=ns).job(seconds)


def threads(call: Call, jobs: list[float], count: int) -> None:
    with ThreadPoolExecutor(count) as executor:
        list(executor.map(call, jobs))


def tasks(call: Call, jobs: list[float], count: int) -> None:
    async def gather() -> None:
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(count))
        await asyncio.gather(*(asyncio.to_thread(call, job) for job in jobs))

    asyncio.run(gather())


def thread_for_each_request(call: Call, jobs: list[float], count: int) -> None:
    places, done = threading.Semaphore(count), []

    def request(job: float) -> None:
        try:
            done.append(call(job))
        finally:
            places.release()

    for job in jobs:
        places.acquire()
        threading.Thread(target=request, args=[job]).start()
    for _ in range(count):
        places.acquire()
    assert len(done) == len(jobs)


WAYS = [pool, proxy_for_each_thread, proxy_for_each_call]
#: The title of each load, its dispatcher, its calls at a time, its late workers, and the ways that are timed.
LOADS = [
    ("16 threads", threads, 16, 0, WAYS),
    ("8 threads", threads, 8, 0, WAYS),
    ("16 threads; four workers start late", threads, 16, 4, WAYS),
    ("`asyncio.to_thread`, 16 at a time", tasks, 16, 0, [pool]),
    ("a thread for each request, 16 at a time", thread_for_each_request, 16, 0, [pool]),
]


@contextlib.contextmanager
def single_node() -> Iterator[str]:
    server = hearth.Server(["-n", "127.0.0.1", "-p", "0", "-x", "-s", "memory"])
    server.start()
    try:
        yield server.location
    finally:
        server.stop()


@contextlib.contextmanager
def farm(module: str, ns: str, late_count: int, delay: float) -> Iterator[None]:
    def begin(some: list[subprocess.Popen[str]]) -> None:
        for worker in some:
            print(file=worker.stdin, flush=True)
        for worker in some:
            assert worker.stderr is not None and worker.stderr.readline().startswith("serving ")

    with contextlib.ExitStack() as stack:
        workers = [stack.enter_context(start(WORKER.format(module=module, slowness=it, ns=ns))) for it in SLOWNESS]
        for worker in workers:
            stack.callback(worker.kill)
        for worker in workers:
            assert worker.stdout is not None and worker.stdout.readline()
        begin(workers[late_count:])
        threading.Timer(delay if late_count else 0, begin, [workers[:late_count]]).start()
        yield


def measure_farm(module: str, job_count: int, seed: int) -> None:
    chance, uri = random.Random(seed), __import__(module, fromlist=["URI"]).URI(FARM)
    jobs, speeds = [chance.uniform(0.02, 0.2) for _ in range(job_count)], [1 / it for it in SLOWNESS]
    delay = LATE_SHARE * sum(jobs) / sum(speeds)
    print("| load | best possible, s | one pool | a proxy for each thread | a proxy for each call |")
    print("|---|---:|---:|---:|---:|")
    for title, dispatch, count, late_count, ways in LOADS:
        best, cells = (sum(jobs) + delay * sum(speeds[:late_count])) / sum(speeds), []
        for way in ways:
            with single_node() as ns, farm(module, ns, late_count, delay):
                began_at = time.perf_counter()
                dispatch(way(uri, ns), jobs, count)
                cells.append(f"{(time.perf_counter() - began_at) / best:.2f}")
        print(f"| {title} | {best:.1f} | {' | '.join([*cells, '', ''][:3])} |", flush=True)


def measure_serve(module: str, pair_count: int) -> None:
    def seconds(ns: str, is_hearth: bool) -> float:
        output, log = start(NAMES.format(module=module, count=NAME_COUNT, ns=ns, is_hearth=is_hearth)).communicate()
        hearth.connect(ns).remove(prefix="thing.")
        return float(output or sys.exit(log))

    print("| name server | Pyro's `register`, ms | `hearth.serve`, ms | ratio (quartiles) |\n|---|---:|---:|---:|")
    with single_node() as single, hearth.Cluster() as cluster:
        for title, ns in ("one node in memory", single), ("three nodes", cluster.nodes[0].location):
            orders = [-1 if number % 2 else 1 for number in range(pair_count)]
            pairs = [[seconds(ns, it) for it in (False, True)[::order]][::order] for order in orders]
            pyros, hearths = (1000 * statistics.median(times) for times in zip(*pairs, strict=True))
            low, ratio, high = statistics.quantiles(second / first for first, second in pairs)
            print(f"| {title} | {pyros:.0f} | {hearths:.0f} | {ratio:.2f} ({low:.2f} to {high:.2f}) |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", choices=["farm", "serve"])
    parser.add_argument("--jobs", type=int, default=2000)
    parser.add_argument("--pairs", type=int, default=15)
    parser.add_argument("--pyro", choices=list(MODULES), default="Pyro5")
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    if options.jobs < 1 or options.pairs < 2:
        parser.error("expected 1 job or more, and 2 pairs or more")
    if options.only != "serve":
        measure_farm(MODULES[options.pyro], options.jobs, options.seed)
    if options.only != "farm":
        measure_serve(MODULES[options.pyro], options.pairs)


if __name__ == "__main__":
    main()
