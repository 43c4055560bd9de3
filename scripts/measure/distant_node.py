#!/usr/bin/env python3
"""Measures three nodes of which one is distant: writes, the hand-over of a distant leader, and a silent leader.

Needs root, Pyro5 and `make build`. The nodes run in network namespaces, between which the rig's shaper delays packets.
"""

from __future__ import annotations

import argparse
import os
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

import Pyro5.api
from comparison import network
from comparison.network import ADDRESSES

ROOT = Path(__file__).resolve().parents[2]
FAR = 3


def start(hearthd: str, directory: str) -> dict[int, subprocess.Popen[str]]:
    network.create_hosts()
    Path(directory, "rules").write_text("[[rule]]\nwho = 'anyone'\nmay = ['read', 'write', 'admin']\n")
    nodes = {}
    for node, address in ADDRESSES.items():
        options = f"-x -n {address} -s rocksdb:{node} --access rules --insecure-peers --log-level error".split()
        options += ["--initial-cluster", ",".join(ADDRESSES.values())]
        command = network.on_host(node, hearthd, *options)
        nodes[node] = subprocess.Popen(command, cwd=directory, stdout=subprocess.PIPE, text=True)
    for process in nodes.values():
        if not any(line.startswith("URI") for line in process.stdout or []):
            sys.exit("a node did not start")
    return nodes


def write_ms(server: Any) -> int:
    began = time.monotonic()
    server.register("name", "PYRO:object@host:1")
    return round((time.monotonic() - began) * 1000)


def measure(nodes: dict[int, subprocess.Popen[str]], round_trip: float, rounds: int) -> None:
    cluster = Pyro5.api.Proxy(f"PYRO:Hearth.Cluster@{ADDRESSES[1]}:9090")
    servers = {node: Pyro5.api.locate_ns(address) for node, address in ADDRESSES.items()}
    # A new leader searches each member's log for its end, which takes longer in a longer log.
    for _ in range(5000):
        write_ms(servers[1])
    cluster.transfer_leader(FAR)
    with network.delayed([(1, FAR), (FAR, 1), (2, FAR), (FAR, 2)], round_trip):
        measure_delayed(nodes, cluster, servers, rounds)


def measure_delayed(nodes: dict[int, subprocess.Popen[str]], cluster: Any, servers: Any, rounds: int) -> None:
    began = time.monotonic()
    print("write under the distant leader, ms:", statistics.median(write_ms(servers[1]) for _ in range(9)))
    while cluster.status()["leader"] == FAR and time.monotonic() < began + 20:
        time.sleep(0.1)
    print(f"leader after {time.monotonic() - began:.0f} s: node", cluster.status()["leader"])
    for _ in range(rounds):
        cluster.transfer_leader(2)
        # The timeouts forget earlier delays.
        time.sleep(11)
        usual = statistics.median(write_ms(servers[1]) for _ in range(9))
        time.sleep(1)
        nodes[2].send_signal(signal.SIGSTOP)
        print(f"write under a near leader, ms: {usual}; when it goes silent: {write_ms(servers[1])}", flush=True)
        nodes[2].send_signal(signal.SIGCONT)
        time.sleep(3)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--hearthd", default=str(ROOT / "target/release/hearthd"))
    parser.add_argument("--round-trip", type=float, default=150, metavar="MS")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if not options.isolated:
        os.execvp("unshare", network.isolated(sys.executable, *sys.argv, "--isolated"))
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as directory:
        measure(start(os.path.abspath(options.hearthd), directory), options.round_trip, options.rounds)


if __name__ == "__main__":
    main()
