"""Starts the servers whose jobs are timed, and reads what they use."""

# nodes.py has no type annotations.
# mypy: allow-untyped-calls

from __future__ import annotations

import sys
import time
from dataclasses import dataclass
from typing import Any

import nodes
from comparison import peers

SETUPS = ("memory", "disk", "cluster")
HEARTH_NS = "import hearth.links; hearth.links.main()"


@dataclass
class Server:
    """A name server of one or three processes. Clients of a cluster use a follower."""

    label: str
    endpoint: str
    pids: list[int]
    #: `Pyro4` or `Pyro5` for a server of Pyro, which only that Pyro can call.
    pyro: str | None = None
    http: str = ""
    proxy: str = ""
    proxy_pid: int = 0


def cpu_seconds(pids: list[int]) -> float:
    """Reads the clocks that `clock_getcpuclockid` gives, which are far finer than the times in /proc."""
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)


def start_hearth(stack: Any, folder: str, setup: str) -> Server:
    port, proxy_port, *http_ports = nodes.free_ports(5)
    accepting = ["env", f"PYRO_SERIALIZERS_ACCEPTED={peers.SERIALIZERS}"]
    if setup == "cluster":
        servers: Any = nodes.Hearth(folder)
        for node, http_port in zip(servers.nodes, http_ports, strict=True):
            node.command += ["--http", f"127.0.0.1:{http_port}"]
            node.command[:0] = accepting
        at = stack.enter_context(servers).leader().number % 3
    else:
        storage = "memory" if setup == "memory" else f"rocksdb:{folder}/data"
        command = [*accepting, nodes.HEARTHD, "-n", "127.0.0.1", "-p", str(port), "-x", "-s", storage]
        servers = stack.enter_context(nodes.Node(port, folder, [*command, "--http", f"127.0.0.1:{http_ports[0]}"]))
        servers.endpoints, at = [f"127.0.0.1:{port}"], 0
    endpoint = servers.endpoints[at]
    command = ["env", f"PYTHONPATH={nodes.ROOT}/python", sys.executable, "-c", HEARTH_NS, "proxy", endpoint]
    proxy = stack.enter_context(nodes.Node(proxy_port, folder, [*command, "--port", str(proxy_port)]))
    http = f"127.0.0.1:{http_ports[at]}"
    return Server(setup, endpoint, servers.pids(), None, http, f"127.0.0.1:{proxy_port}", proxy.pid)


def start_peers(stack: Any, folder: str, pyro: str) -> list[Server]:
    """Starts that Pyro's name server with each of its server types."""
    started = [stack.enter_context(peers.Pyro(folder, sys.executable, pyro, kind)) for kind in peers.SERVER_TYPES]
    return [Server(it.label, it.endpoints[0], it.pids(), pyro) for it in started]
