#!/usr/bin/env python3
"""Measures what it costs clients that a node is looked after: its HTTP port, scrapes of its metrics, scheduled snapshots.

usage: scripts/measure/measure_operations.py [--rounds N] [--seconds N] [--names N] [--only PART,...]

The parts are http, cluster, scrape and snapshot. Loads with and without the thing that is measured take turns, and each
ratio is the median of those of neighbours, so that noise of the machine affects both. The exit code is 1 if a bound is
exceeded.

Needs the optimised binaries (`make build`; CARGO_TARGET_DIR is honoured).
"""

import argparse
import http.client
import os
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import nodes
import pairs

SCRAPE_MS_MAX = 50
# Least rate with the thing that is measured, relative to the rate without it.
HTTP_RATIO_MIN = 0.98
SCRAPE_RATIO_MIN = 0.98
SNAPSHOT_RATIO_MIN = 0.8
# With port 0 the system chooses one for each node.
HTTP = ["--http", "127.0.0.1:0"]
# Registrations run this many times as long as other loads, so that the history of changes fills up and is cut.
HISTORY_FACTOR = 4
# A million names take most of a minute, and then there is time for loads without a snapshot.
SNAPSHOT_EVERY = "75s"


def fill(server, count):
    """Registers so many names. Returns the arguments with which `nsctl bench` looks them up and leaves them there."""
    names = ["--names", str(count), "--keep"]
    bench([server], "lookup", 1, *names)
    return names + ["--reuse"]


def bench(servers, operation, seconds, *arguments, connections=16):
    """Returns the number of operations a second."""
    endpoints = ",".join(endpoint for server in servers for endpoint in server.endpoints)
    report = nodes.nsctl("--endpoints", endpoints, "bench", operation, "--connections", str(connections),
                         "--seconds", str(seconds), *arguments, timeout=600)
    if report is None:
        sys.exit("nsctl bench %s failed" % operation)
    return report["operations_per_second"]


def neighbours(rounds, without, with_it):
    """Returns pairs of rates of neighbouring loads: without and with the thing that is measured."""
    # The first of two loads may always be the slower one.
    return [(without(), with_it()) if number % 2 else (with_it(), without())[::-1] for number in range(rounds)]


def http_port(options, _):
    starts = [nodes.Single, lambda folder: nodes.Single(folder, *HTTP)]
    found = pairs.measure(starts, options.rounds, options.seconds, "lookup", 16)
    return pairs.report("lookups on one node, --http", found, HTTP_RATIO_MIN)


def http_port_of_a_cluster(options, _):
    starts = [nodes.Hearth, lambda folder: nodes.Hearth(folder, arguments=HTTP)]
    found = pairs.measure(starts, options.rounds, options.seconds * HISTORY_FACTOR, "register", 64)
    return pairs.report("registrations on three nodes, --http", found, HTTP_RATIO_MIN)


def scrape(port):
    """Returns how many milliseconds a scrape takes, and its length."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=10)
    began = time.monotonic()
    connection.request("GET", "/metrics")
    text = connection.getresponse().read()
    return (time.monotonic() - began) * 1000, len(text)


def scrapes(options, folder):
    with nodes.Single(folder, has_http=True) as server:
        names, times = fill(server, options.names), []

        def under_scrapes():
            stopped = threading.Event()

            def run():
                while not stopped.wait(1):
                    times.append(scrape(server.http)[0])

            thread = threading.Thread(target=run)
            thread.start()
            rate = bench([server], "lookup", options.seconds, *names)
            stopped.set()
            thread.join()
            return rate

        idle = [scrape(server.http) for _ in range(50)]
        print("a scrape with %d names: %.1f ms (median), %.1f ms (longest of %d), %d bytes" % (
            options.names, statistics.median(took for took, _ in idle), max(idle)[0], len(idle), idle[0][1]), flush=True)
        found = neighbours(options.rounds, lambda: bench([server], "lookup", options.seconds, *names), under_scrapes)
        print("a scrape under load: %.1f ms (median), %.1f ms (longest of %d)" % (
            statistics.median(times), max(times), len(times)))
        is_fast = statistics.median(took for took, _ in idle) <= SCRAPE_MS_MAX
        return pairs.report("lookups, one scrape a second", found, SCRAPE_RATIO_MIN) and is_fast


def snapshots(options, folder):
    """Lookups beside registrations, while snapshots are written and in between. Restores the last snapshot."""
    saved = os.path.join(folder, "snapshots")
    arguments = ["--snapshot-dir", saved, "--snapshot-every", SNAPSHOT_EVERY, "--snapshot-keep", "2"]
    with nodes.Single(folder, *arguments) as server:
        names = fill(server, options.names)

        def is_writing():
            return os.path.isdir(saved) and any(
                name.startswith(".") and name.endswith(".snapshot") for name in os.listdir(saved))

        def load():
            """Returns the rates of lookups over 16 connections, and of registrations over one beside them."""
            with ThreadPoolExecutor() as pool:
                # Without --keep and --reuse, it would remove the names of the lookups.
                registrations = pool.submit(bench, [server], "register", 1, "--warm-up", "0.2", "--keep", "--reuse", connections=1)
                return bench([server], "lookup", 1, "--warm-up", "0.2", *names), registrations.result()

        during, between = [], []
        began_writing = None
        while min(len(during), len(between)) < options.rounds:
            before = is_writing()
            if before and began_writing is None:
                began_writing = time.monotonic()
            rates = load()
            after = is_writing()
            if before and after:
                during.append(rates)
            elif not before and not after:
                between.append(rates)
                if began_writing is not None:
                    print("a snapshot of %d names took %.0f s under load" % (
                        options.names, time.monotonic() - began_writing), flush=True)
                    began_writing = None
        while is_writing():
            time.sleep(0.1)
        newest = os.path.join(saved, max(name for name in os.listdir(saved) if not name.startswith(".")))
        print("%s: %.0f MB" % (os.path.basename(newest), os.path.getsize(newest) / 1e6))
    ratios = []
    for what, quiet, busy in zip(("lookups", "registrations of one client"), zip(*between), zip(*during)):
        ratios.append(statistics.median(busy) / statistics.median(quiet))
        print("%s: %d/s (median of %d loads), while a snapshot is written %d/s (of %d): ratio %.2f" % (
            what, statistics.median(quiet), len(quiet), statistics.median(busy), len(busy), ratios[-1]))
    told = subprocess.run([nodes.NSCTL, "snapshot", "status", newest], capture_output=True, text=True, check=True)
    began = time.monotonic()
    restored = subprocess.run([nodes.HEARTHD, "restore", newest, "-s", "rocksdb:" + os.path.join(folder, "restored")],
                              capture_output=True, text=True, check=True, env=nodes.environment())
    print("%s\nrestored in %.1f s:\n%s" % (told.stdout.strip(), time.monotonic() - began, restored.stdout.strip()))
    return ratios[0] >= SNAPSHOT_RATIO_MIN


PARTS = {"http": http_port, "cluster": http_port_of_a_cluster, "scrape": scrapes, "snapshot": snapshots}


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--rounds", type=int, default=20)
    parser.add_argument("--seconds", type=int, default=4)
    parser.add_argument("--names", type=int, default=1_000_000)
    parser.add_argument("--only", default=",".join(PARTS))
    options = parser.parse_args()
    parts = options.only.split(",")
    if not set(parts) <= set(PARTS):
        sys.exit("unknown part in --only: expected %s" % ", ".join(PARTS))
    nodes.want(nodes.HEARTHD, nodes.NSCTL)
    nodes.end_cleanly()
    print(nodes.machine(), flush=True)
    is_good = True
    for part in parts:
        with tempfile.TemporaryDirectory(prefix="hearth-operations-") as folder:
            is_good &= PARTS[part](options, folder)
    sys.exit(0 if is_good else 1)


if __name__ == "__main__":
    main()
