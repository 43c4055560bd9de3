"""Three or more ``hearthd`` on this machine that form one name server, for tests."""

from __future__ import annotations

import json
import os
import socket
import subprocess
import sys
import tempfile
import time
from typing import Mapping

from ..programs import program
from .server import Server, ServerError, inherited_environment

#: Milliseconds without a leader after which a node campaigns, and between two heartbeats: short, because these nodes
#: share a machine.
_TIMING = ["--election-timeout", "300-600", "--heartbeat-interval", "50"]
#: Seconds that the nodes have to form the cluster, or one of them to come back.
_START_TIMEOUT = 60.0
#: The attempts to found a cluster. Except on Linux, another program may take a port before the node binds it.
_ATTEMPTS = 3


class Cluster:
    """A cluster on this machine, with its data in a temporary directory (below ``directory``, if that is given).

    Each node is a :class:`hearth.Server`: ``stop()`` ends it cleanly, ``kill()`` ends it as a crash does, and
    ``start()`` brings it back at its old address and with its data.
    """

    def __init__(
        self, size: int = 3, environment: Mapping[str, str] | None = None, directory: str | None = None
    ) -> None:
        self._folder = tempfile.TemporaryDirectory(prefix="hearth-", dir=directory)
        self.nodes: list[Server] = []
        """The nodes; their ids are 1 for the first one, and so on."""
        self._port_holders: list[socket.socket] = []
        for attempt in range(1, _ATTEMPTS + 1):
            try:
                self._found(size, os.path.join(self._folder.name, str(attempt)), environment)
                return
            except ServerError:
                self._kill()
                if attempt == _ATTEMPTS:
                    self._folder.cleanup()
                    raise
            except BaseException:
                self.close()
                raise

    def __repr__(self) -> str:
        running = sum(node.is_running for node in self.nodes)
        return f"<hearth.Cluster at {','.join(node.location for node in self.nodes)}: {running} running>"

    def _found(self, size: int, folder: str, environment: Mapping[str, str] | None) -> None:
        os.makedirs(folder, exist_ok=True)
        ports = self._reserve_ports(2 * size)
        founders = ",".join(f"{id}=127.0.0.1:{port}" for id, port in enumerate(ports[size:], 1))
        environment = {**(inherited_environment() if environment is None else environment), "HEARTH_SOCK_REUSE": "true"}
        self.nodes = [
            Server(
                [*_TIMING, "-n", "127.0.0.1", "-p", str(port), "-x", "-s", f"rocksdb:{folder}/{id}"]
                + ["--node-id", str(id), "--initial-cluster", founders],
                environment,
            )
            for id, port in enumerate(ports[:size], 1)
        ]
        for node in self.nodes:
            node.launch()
        for node in self.nodes:
            node.wait_until_ready(_START_TIMEOUT)

    def _reserve_ports(self, count: int) -> list[int]:
        """Returns free ports, which Linux assigns to no other socket, even while their node is down.

        Each is held by a socket that does not listen, and that shares it with the node through ``SO_REUSEADDR``.
        """
        for _ in range(count):
            holder = socket.socket()
            self._port_holders.append(holder)
            holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            holder.bind(("127.0.0.1", 0))
        ports = [holder.getsockname()[1] for holder in self._port_holders]
        # Other systems do not let the node share the address.
        if sys.platform != "linux":
            self._release_ports()
        return ports

    def _release_ports(self) -> None:
        while self._port_holders:
            self._port_holders.pop().close()

    def leader(self, timeout: float = 10.0) -> Server:
        """Returns the node that leads the cluster. Waits up to ``timeout`` seconds for an election.

        Raises :exc:`hearth.ServerError` if there is none, or if the majority does not run.
        """
        deadline = time.monotonic() + timeout
        while True:
            running = [node for node in self.nodes if node.is_running]
            has_majority = 2 * len(running) > len(self.nodes)
            for node in running if has_majority else []:
                command = [program("nsctl"), "-n", node.host, "-p", str(node.port), "-o", "json", "cluster", "status"]
                # The user's nsctl.toml is for another cluster.
                environment = {**os.environ, "NSCTL_CONFIG": ""}
                status = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, env=environment)
                leader: int | None = json.loads(status.stdout)["leader"] if status.returncode == 0 else None
                # The others may not have noticed the death of a leader yet.
                if leader is not None and self.nodes[leader - 1].is_running:
                    return self.nodes[leader - 1]
            if not has_majority or time.monotonic() > deadline:
                raise ServerError(f"the cluster has no leader: {len(running)} of {len(self.nodes)} nodes run")
            time.sleep(0.05)

    def close(self) -> None:
        """Ends all nodes and removes their data."""
        self._kill()
        self._folder.cleanup()

    def _kill(self) -> None:
        # Nobody needs what a clean stop would save. All get the signal before one can miss another and log that.
        for node in self.nodes:
            node._send_kill()
        for node in self.nodes:
            node.kill()
        self._release_ports()

    def __enter__(self) -> Cluster:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
