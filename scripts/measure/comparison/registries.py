"""Measurements of single nodes with many names."""

# nodes.py has no type annotations.
# mypy: allow-untyped-calls

from __future__ import annotations

import sys
import time
from argparse import Namespace
from collections.abc import Sequence

import nodes

from .bench import Bench, System, memory_mb, progress, settle
from .tables import Figures


def measure(options: Namespace, sizes: Sequence[int]) -> dict[int, Figures]:
    """Fills and restarts one node for each size, and then loads the nodes in turns."""
    with Bench(options) as bench:
        systems, found = {}, {}
        for size in sizes:
            name = f"{size:,} names"
            progress(f"registering {name}")
            node = bench.launch(nodes.Single(bench.folder()), size)
            systems[name] = system = System("pyro4", node, size)
            found[name] = {"fill_seconds": bench.fill(system), "fill_peak_mb": memory_mb(node.pid, "VmHWM")}
            found[name]["restart_ms"] = _restart(node) * 1000
            settle([node.pid])
            bench.warm_up(system, "lookup", 16)
        lookups = bench.compare(systems, "lookup", 16)
        for name, system in systems.items():
            writes = bench.load(system, "register", 64, options.seconds * 2)
            found[name].update(lookups[name], write_rate=writes["rate"], peak_mb=memory_mb(system.servers.pid, "VmHWM"))
            system.servers.kill()
        return {system.name_count: found[name] for name, system in systems.items()}


def _restart(node: nodes.Node) -> float:
    """Stops the node with SIGTERM, and returns the seconds from its next start until it is ready."""
    node.stop()
    code = node.process.returncode if node.process else None
    if code != 0:
        sys.exit(f"hearthd exited with code {code} after SIGTERM:\n{node.last_words()}")
    began = time.monotonic()
    node.start()
    node.wait_ready()
    return time.monotonic() - began
