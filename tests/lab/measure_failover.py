"""Measures what unchanged programs see when their node fails, for docs/internals/performance.md. Needs root.

usage: PYTHONPATH=tests python -m lab.measure_failover DIRECTORY_OF_HEARTHD [ROUNDS [FAULT...]]

In each round, the failing node leads, holds the floating address, and is the one that the proxy uses. Several
programs of each kind take part. "9 of 10" is the figure that a program does not exceed in nine of ten rounds.
"""

import contextlib
import math
import random
import statistics
import sys
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Any

from .lab import FLOATING, PROXY, VOTERS, Callers, Lab, in_a_lab

#: Each fault, and the seconds for which it lasts.
FAULTS = {"stopped": 3, "unplugged": 3, "killed": 3, "cut off": 7, "cut off, VRRP passes": 7, "frozen": 7}
NEVER = float("inf")
Figures = tuple[float, int, int]


def judge(calls: list[dict[str, Any]], end: float) -> Figures:
    """Returns the longest time from a call to the next answer, and the numbers of failed calls in and after it."""
    stretches, waiting = [], []
    for call in calls:
        waiting.append(call)
        if call["error"] is None:
            stretches.append((len(waiting) - 1, call["end"] - waiting[0]["begin"]))
            waiting = []
    failed_count = sum(call["error"] is not None for call in calls)
    if waiting or not calls or calls[-1]["end"] < end - 1:
        return NEVER, failed_count, 0
    return max(pause for _, pause in stretches), failed_count, failed_count - max(stretches)[0]


def measure(lab: Lab, fault: str) -> Iterator[tuple[str, str, Figures]]:
    """Yields the set-up, the kind of program, and what `judge` returns, for each caller of one round."""
    node = lab.settle()
    number = VOTERS.index(node) + 1
    while f"healthy, leader node {number}" not in lab.nsctl("cluster health", None):
        lab.nsctl(f"cluster transfer-leader {number}", None)
        time.sleep(0.5)
    proxy = lab.spawn("pc", "proxy", f"{PROXY} {','.join(sorted(VOTERS, key=lambda it: it != node))}")
    lab.wait_for("pc", "proxy", "URI = ")
    ways = ["kept", "retry", "name", *(f"{kind}@{FLOATING}" for kind in ("kept", "retry", "name")), f"kept@{node}"]
    with contextlib.ExitStack() as stack:
        groups = {"floating address": Callers(lab, "bench", ways)}
        groups |= {"proxy": Callers(lab, "pc", ["kept", "name"]), "learner": Callers(lab, "desk", ["kept", "name"])}
        for callers in groups.values():
            stack.enter_context(callers).go()
        time.sleep(1 + random.random())
        with lab.fault(node, fault):
            time.sleep(FAULTS[fault])
            end, seen = time.monotonic(), {setup: callers.calls() for setup, callers in groups.items()}
    proxy.terminate()
    proxy.wait()
    for setup, ways in seen.items():
        for way, calls in ways.items():
            kind, _, host = way.split()[1].partition("@")
            yield ("nothing" if host == node else setup), kind, judge(calls, end)


def most_rounds(figures: Sequence[float]) -> float:
    """Returns the least figure that nine of ten rounds do not exceed."""
    return sorted(figures)[math.ceil(len(figures) * 9 / 10) - 1]


def main(lab):
    lab.found()
    lab.add_learner("desk", "--local")
    results = defaultdict(list)
    for _ in range(int(sys.argv[2]) if sys.argv[2:] else 10):
        for fault in sys.argv[3:] or FAULTS:
            for setup, kind, result in measure(lab, fault):
                results[setup, kind, fault].append(result)
    heads = "pause, s: median | 9 of 10 | worst | failed calls: 9 of 10 | most | after the pause"
    print(f"| set-up | program | the node is | {heads} |")
    for (setup, kind, fault), rounds in sorted(results.items(), key=lambda item: item[0][:2]):
        pauses, failed, later = zip(*rounds, strict=True)
        times = f"{statistics.median(pauses):.2f} | {most_rounds(pauses):.2f} | {max(pauses):.2f}"
        print(f"| {setup} | {kind} | {fault} | {times} | {most_rounds(failed)} | {max(failed)} | {max(later)} |")


if unknown := [it for it in sys.argv[3:] if it not in FAULTS]:
    sys.exit(f"unknown fault {unknown[0]!r}: expected one of {list(FAULTS)}")
in_a_lab(main, sys.argv[1])
