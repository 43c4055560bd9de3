#!/usr/bin/env python3
"""Measures Hearth beside ZooKeeper, etcd, Pyro and a TCP echo server, for the tables of docs/internals/performance.md.

`make compare ARGS="..."` builds and installs what this needs, and runs it. The tables go to standard output, and the
progress to standard error. A section in which a call fails has no table. The exit code is then 1; a missed target does
not change it.
"""

# nodes.py has no type annotations.
# mypy: allow-untyped-calls

from __future__ import annotations

import argparse
import math
import os
import resource
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from typing import Any

import disks
import nodes
from comparison import ageing, peers
from comparison.bench import Bench, disk_size, progress
from comparison.report import SECTIONS, Report

STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def at_least(kind: Callable[[str], float], minimum: float) -> Callable[[str], float]:
    def number(text: str) -> float:
        if not minimum <= kind(text) < math.inf:
            raise argparse.ArgumentTypeError(f"{text} is out of range: expected at least {minimum}")
        return kind(text)

    return number


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    count = at_least(int, 1)

    def add(name: str, metavar: str, default: object, text: str, **more: Any) -> None:
        shown = " ".join(map(str, default)) if isinstance(default, list) else default
        parser.add_argument(name, metavar=metavar, default=default, help=f"{text} (default: {shown})", **more)

    add("--only", "SECTION", list(SECTIONS), "the sections to measure", nargs="+", choices=SECTIONS)
    add("--rounds", "N", 5, "runs of each load on each server", type=count)
    add("--seconds", "S", 1.5, "duration of a run", type=at_least(float, 0.5))
    warm_up = (
        "least duration of ZooKeeper's warm-up for each load, which goes on until its rate has stopped rising; "
        "the others get a tenth of S, and 0 skips all warm-ups"
    )
    add("--warm-up", "S", 60, warm_up, type=at_least(float, 0))
    add("--failovers", "N", 3, "failures of each kind for each system", type=count)
    add("--round-trip", "MS", 50, "round trip between the nodes in the section delays", type=count)
    add("--sync", "MS", 50, "time that is added to each sync in the section delays", type=count)
    add("--names", "N", [100_000, 1_000_000, 10_000_000], "sizes of the large registries", nargs="+", type=count)
    add("--connections", "N", 10_000, "number of idle connections", type=count)
    add("--learners", "N", [5, 20], "numbers of learners", nargs="+", type=count)
    histories = list(ageing.HISTORIES)
    add("--histories", "KIND", histories, "what the aged servers have been through", nargs="+", choices=histories)
    add("--removals", "N", 9000, "departed workers or changed tags of an aged server", type=at_least(int, 0))
    add("--staying", "N", 90, "names that stay on an aged server, beside ten workers", type=at_least(int, 0))
    add("--churn", "N", 2000, "workers of the steady churn, which follows the history `leased`", type=count)
    add("--dir", "DIR", "/var/tmp", "where the servers keep their data, or their images; must be on a disk")
    file_system = (
        "ext4 or xfs: each node has its own, on a loop device; as-is: all nodes share --dir; "
        "auto: as-is if --dir is on ext4 with a journal or if no loop device can be made, else ext4"
    )
    add("--file-system", "KIND", disks.AUTO, file_system, choices=[disks.AUTO, *disks.FORMATS, disks.AS_IS])
    add("--programs", "DIR", nodes.TARGET, "the directory of hearthd and nsctl")
    add("--etcd", "PATH", peers.default_etcd(), "etcd, 3.5 or newer")
    add("--zookeeper", "CLASSPATH", "/usr/share/java/zookeeper.jar", "ZooKeeper's jars, 3.8 or newer")
    add("--python", "PATH", peers.default_python(), "a Python with Pyro4 and Pyro5")
    parser.add_argument("--loadgen", metavar="PATH", help="a build of scripts/measure/loadgen (default: build it)")
    options = parser.parse_args()
    options.names, options.learners = sorted(set(options.names)), sorted(set(options.learners))
    if "targets" in options.only and len(options.names) < 2:
        parser.error("the section targets needs at least two sizes in --names")
    if not (os.path.isdir(options.dir) and os.access(options.dir, os.W_OK)):
        parser.error(f"--dir {options.dir} is not a directory that can be written to")
    if nodes.file_system(options.dir) in ("tmpfs", "ramfs"):
        parser.error(f"--dir {options.dir} is in memory, where a sync costs nothing; name a directory on a disk")
    return options


def allow_open_files(options: argparse.Namespace) -> None:
    _, limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    # hearthd keeps a part of its open files for the store and for other nodes.
    needed = options.connections + 4500
    if "idle" in options.only and limit < needed:
        sys.exit(
            f"the section idle needs {needed} open files, but `ulimit -Hn` is {limit}; raise it, or lower --connections"
        )


def build_loadgen() -> str:
    target = os.path.join(nodes.TARGET_ROOT, "loadgen")
    manifest = os.path.join(nodes.ROOT, "scripts", "measure", "loadgen", "Cargo.toml")
    command = ["cargo", "build", "--release", "--locked", "--manifest-path", manifest, "--target-dir", target]
    if not shutil.which("cargo") or subprocess.run(command).returncode != 0:
        sys.exit("cannot build the load generator, which needs cargo and protoc; run `scripts/setup.sh compare`")
    return os.path.join(target, "release", "hearth-loadgen")


def output_of(*command: str) -> str:
    return subprocess.run(command, capture_output=True, text=True).stdout.strip() if shutil.which(command[0]) else ""


def find_versions(options: argparse.Namespace) -> list[str]:
    """Returns the versions of the programs that the sections need. Exits if a program is missing or too old."""
    nodes.want(nodes.HEARTHD, nodes.NSCTL)
    commit = output_of("git", "-C", nodes.ROOT, "describe", "--always", "--dirty", "--exclude=*") or "unknown"
    versions = [f"{output_of(nodes.HEARTHD, '--version')}, commit `{commit}`"]
    for name, version, program in [
        ("ZooKeeper", peers.zookeeper_version, options.zookeeper),
        ("etcd", peers.etcd_version, options.etcd),
        ("Pyro4", peers.pyro4_version, options.python),
        ("Pyro5", peers.pyro5_version, options.python),
    ]:
        if any(name in SECTIONS[section].peers for section in options.only):
            versions.append(f"{name} {version(program)}")
    return versions


def describe(options: argparse.Namespace, versions: list[str], disks_text: str) -> str:
    """Returns the lines about the machine, the nodes' disks and the versions."""
    with Bench.disks.sample(disk_size(options)) as folder:
        sync_ms = nodes.sync_time(folder)
    memory_gb = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 1e9
    return (
        f"- Machine: {nodes.machine()}, {memory_gb:.0f} GB.\n"
        f"- Data: {disks_text} A synced write of 4 kB takes {sync_ms:.2f} ms.\n"
        f"- Versions: {'; '.join(versions)}.\n"
        f"- Medians of {options.rounds} rounds of {options.seconds:g} s, and of {options.failovers} failovers."
    )


def interrupt(*_: object) -> None:
    # A second signal must not interrupt the cleanup.
    for number in STOP_SIGNALS:
        signal.signal(number, signal.SIG_IGN)
    raise KeyboardInterrupt


def main() -> None:
    options = parse_options()
    nodes.use_programs(options.programs)
    allow_open_files(options)
    versions = find_versions(options)
    if any(SECTIONS[section].needs_loadgen for section in options.only):
        options.loadgen = options.loadgen or build_loadgen()
    if options.loadgen and not shutil.which(options.loadgen):
        sys.exit(f"--loadgen {options.loadgen} is not a program; without the option, the load generator is built")
    Bench.disks, disks_text = disks.prepare(options.dir, options.file_system, disk_size(options))
    print(describe(options, versions, disks_text), flush=True)
    report, failed = Report(options), []
    for name, section in SECTIONS.items():
        if name not in options.only:
            continue
        began = time.monotonic()
        try:
            print(f"\n## {section.heading}\n\n{section.measure(report)}", flush=True)
            progress(f"the section {name} took {time.monotonic() - began:.0f} s")
        except (SystemExit, OSError, subprocess.SubprocessError) as error:
            progress(f"the section {name} failed: {error}")
            failed.append(name)
    if failed:
        sys.exit(f"not measured: {' '.join(failed)}")


if __name__ == "__main__":
    for stop_signal in STOP_SIGNALS:
        # A signal that the caller ignores, as nohup does, stays ignored.
        if signal.getsignal(stop_signal) != signal.SIG_IGN:
            signal.signal(stop_signal, interrupt)
    try:
        main()
    except KeyboardInterrupt:
        print("interrupted; all servers are stopped", file=sys.stderr)
        sys.exit(130)
