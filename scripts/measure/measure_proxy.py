#!/usr/bin/env python3
"""Compares the time of calls through `hearth.Proxy` and `hearth.Pool` with that through Pyro's proxy.

usage: measure_proxy.py [--pairs 200]

One node and one worker run on loopback. A pair is a short turn of each proxy, and the order changes from pair to pair.
Pyro finds the node at NS_HOST without a broadcast. Needs Pyro4, Pyro5, and the optimised `hearthd` (`make build`) in
HEARTH_BIN_DIR or on the PATH.
"""

import argparse
import contextlib
import importlib
import os
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

PACKAGE = str(Path(__file__).resolve().parents[2] / "python")
sys.path.insert(0, PACKAGE)
import hearth  # noqa: E402

MODULES = {"Pyro5": "Pyro5.api", "Pyro4": "Pyro4"}
TURN_SECONDS = 0.02
WORKER = """
import hearth, {module} as pyro

@pyro.expose
class Echo:
    def echo(self, value):
        return value

hearth.serve({{Echo: {name!r}}}, metadata={{{name!r}}}, host="127.0.0.1", ns={location!r})
"""
#: One process has all workers of a large pool, each under its own object id.
CROWD = """
import hearth, {module} as pyro
pyro.config.THREADPOOL_SIZE = 1000
Echo = pyro.expose(type("Echo", (), {{"echo": lambda self, value: value}}))
daemon, ns = pyro.Daemon("127.0.0.1"), hearth.connect({location!r})
for number in range(1000):
    tags = ["{name}.1000", *["{name}.8"] * (number < 8)]
    ns.register(f"{name}.{{number}}", daemon.register(Echo()), metadata=tags)
daemon.requestLoop()
"""

Step = Callable[[], object]


def kept(kind: Any, uri: Any) -> Step:
    proxy = kind(uri)
    return lambda: proxy.echo(3)


def kept_with_a_megabyte(kind: Any, uri: Any) -> Step:
    proxy, value = kind(uri), bytes(1 << 20)
    proxy._pyroSerializer = "marshal"
    return lambda: proxy.echo(value)


def new(kind: Any, uri: Any) -> Step:
    def step() -> None:
        with kind(uri) as proxy:
            proxy.echo(3)

    return step


#: The title of each load, its step, and its URI.
LOADS = [
    ("a call on a kept proxy", kept, "PYRONAME:{name}"),
    ("the same with 1 MiB each way, by marshal", kept_with_a_megabyte, "PYRONAME:{name}"),
    ("a new `PYRONAME` proxy with one call", new, "PYRONAME:{name}"),
    ("the same with the name server in the URI", new, "PYRONAME:{name}@{location}"),
    ("a call through a pool with one worker", kept, "PYROMETA:{name}"),
]


def large_pool(pyro: Any, name: str, location: str, pair_count: int) -> str:
    """Returns the cells for a pool of 8 workers, and one of 1,000."""
    with running(CROWD.format(module=MODULES[name], name=name, location=location)):
        hearth.wait_for(f"{name}.999", timeout=60, ns=location)
        steps = [kept(hearth.Pool, pyro.URI(f"PYROMETA:{name}.{count}")) for count in (8, 1000)]
        # The first call at each worker opens a connection.
        for step in steps * 200:
            step()
        return compare(steps, pair_count)


@contextlib.contextmanager
def running(code: str) -> Iterator[None]:
    environment = {**os.environ, "PYTHONPATH": PACKAGE}
    with subprocess.Popen([sys.executable, "-c", code], env=environment, stderr=subprocess.DEVNULL) as worker:
        try:
            yield
        finally:
            worker.kill()


def turn(step: Step) -> float:
    """Returns the mean time of a step in microseconds."""
    began, count = time.perf_counter(), 0
    while (spent := time.perf_counter() - began) < TURN_SECONDS:
        step()
        count += 1
    return 1e6 * spent / count


def compare(steps: list[Step], pair_count: int) -> str:
    """Returns the cells with the median time of each step, and the median and the quartiles of their ratios."""
    for step in steps:
        turn(step)
    pairs = []
    for number in range(pair_count):
        order = -1 if number % 2 else 1
        pairs.append([turn(step) for step in steps[::order]][::order])
    pyros, hearths = map(statistics.median, zip(*pairs, strict=True))
    low, ratio, high = statistics.quantiles(second / first for first, second in pairs)
    return f"{pyros:,.0f} | {hearths:,.0f} | {ratio:.2f} ({low:.2f} to {high:.2f})"


def measure(name: str, server: hearth.Server, pair_count: int) -> None:
    pyro, location = importlib.import_module(MODULES[name]), server.location
    pyro.config.NS_HOST, pyro.config.NS_PORT = server.host, server.port
    with running(WORKER.format(module=MODULES[name], name=name, location=location)):
        hearth.wait_for(name, timeout=60, ns=location)
        for title, load, text in LOADS:
            uri = pyro.URI(text.format(name=name, location=location))
            kind = hearth.Pool if uri.protocol == "PYROMETA" else hearth.Proxy
            cells = compare([load(pyro.Proxy, uri), load(kind, uri)], pair_count)
            print(f"| {title} | {name} | {cells} |", flush=True)
    print(f"| a pool of 1,000 workers, against one of 8 | {name} | {large_pool(pyro, name, location, pair_count)} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--pairs", type=int, default=200)
    pair_count = parser.parse_args().pairs
    if pair_count < 2:
        parser.error(f"invalid --pairs {pair_count}: expected 2 or more")
    server = hearth.Server(["-n", "127.0.0.1", "-p", "0", "-x", "-s", "memory"])
    server.start()
    try:
        print("| | Pyro | its proxy, µs | Hearth, µs | ratio (quartiles) |\n|---|---|---:|---:|---:|")
        for name in MODULES:
            measure(name, server, pair_count)
    finally:
        server.stop()


if __name__ == "__main__":
    main()
