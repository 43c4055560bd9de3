"""Hearth with the settings of `nsctl cluster init`: TLS between the nodes, access rules, HTTP and an audit log."""

# nodes.py has no type annotations.
# mypy: allow-untyped-calls

from __future__ import annotations

import contextlib
import socket
import sys
from collections.abc import Sequence
from typing import Any

import nodes

NAME = "Hearth from `cluster init`"
# A node's other ports follow the one for its clients.
PORTS_PER_NODE = 4


def _free_range(count: int) -> range:
    """Returns consecutive free ports, below those that the system gives out."""
    for first in range(20_000, 30_000, count):
        with contextlib.suppress(OSError):
            for port in range(first, first + count):
                socket.create_server(("127.0.0.1", port)).close()
            return range(first, first + count)
    sys.exit(f"there are no {count} free ports in a row between 20000 and 30000")


class Initialised(nodes.Hearth):
    nodes: Any

    def __init__(self, folder: str, hosts: Sequence[str] = ("127.0.0.1",) * 3) -> None:
        ports = _free_range(PORTS_PER_NODE * len(hosts))[::PORTS_PER_NODE]
        self.endpoints = [f"{host}:{port}" for host, port in zip(hosts, ports, strict=True)]
        written = nodes.nsctl("cluster", "init", *self.endpoints, "--out", f"{folder}/lab") or {}
        if "nodes" not in written:
            sys.exit(f"`nsctl cluster init {' '.join(self.endpoints)}` failed")
        self.homes = [node["directory"] for node in written["nodes"]]
        commands = [[nodes.HEARTHD, "--config", node["config"], "--nobc"] for node in written["nodes"]]
        self.nodes = [nodes.Node(number, folder, command) for number, command in enumerate(commands, 1)]
