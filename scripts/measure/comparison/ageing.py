"""Measurements of a node with a history, beside a new node and pyro5-ns that hold the same names."""

# nodes.py has no type annotations.
# mypy: allow-untyped-calls

from __future__ import annotations

import json
from argparse import Namespace

import nodes

from . import peers
from .bench import Bench, progress, run_json
from .tables import Figures

HISTORIES = {"removed": "departed workers", "retagged": "changed tags", "leased": "departed workers with leases"}


def measure(options: Namespace, history: str) -> dict[str, Figures]:
    """Returns the microseconds of CPU time that each kind of call costs each server."""
    progress(f"{options.removals:,} {HISTORIES[history]}")
    with Bench(options) as bench:
        folder = bench.folder()
        servers = {
            "aged": bench.launch(nodes.Single(folder)),
            "new": bench.launch(nodes.Single(folder)),
            "pyro5": bench.enter_context(peers.Pyro(folder, options.python, "Pyro5")),
        }
        addresses = {name: [server.endpoints[0], server.pid] for name, server in servers.items()}
        plan = json.dumps({**vars(options), "history": history, "servers": addresses})
        python = ["env", f"PYTHONPATH={nodes.ROOT}/scripts/measure", options.python, "-B"]
        found: dict[str, Figures] = run_json([*python, "-m", "comparison.ageing_client", plan])
        return found
