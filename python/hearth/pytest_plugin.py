"""Fixtures for tests that need a name server: ``hearth_ns`` and ``hearth_cluster``.

Pyro4 and Pyro5 programs find the server of a fixture without an address, in the process of the test and in those that
it starts. The servers end with the test process, however that ends.
"""

from __future__ import annotations

import contextlib
import socket
import sys
from typing import Iterator

import pytest

from .embedded.cluster import Cluster
from .common.endpoints import Endpoint
from .client.nodes import FIXTURES
from .common.pyro import families
from .embedded.server import Server, inherited_environment


def pytest_addoption(parser: pytest.Parser) -> None:
    """Adds the setting ``hearth_scope`` to pytest's configuration file."""
    parser.addini(
        "hearth_scope",
        "Scope of the fixtures hearth_ns and hearth_cluster: the tests that share a server with its names",
        default="function",
    )


def _scope(fixture_name: str, config: pytest.Config) -> str:
    return str(config.getini("hearth_scope"))


class _PortKeepingServer(Server):
    """Binds ``holder`` to its port at the first stop, so that no other server gets the port while it is down."""

    def __init__(self, arguments: list[str], environment: dict[str, str], holder: socket.socket) -> None:
        super().__init__(arguments, environment)
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self._holder = holder

    def kill(self) -> None:
        super().kill()
        # Only Linux lets the server share the address. A second `bind` fails, and is not needed.
        if self.port and sys.platform == "linux":
            with contextlib.suppress(OSError):
                self._holder.bind((self.host, self.port))


@pytest.fixture(scope=_scope)  # type: ignore[arg-type]
def hearth_ns() -> Iterator[Server]:
    """A name server without names on a free port of 127.0.0.1, where Pyro looks for it: a :class:`hearth.Server`."""
    with socket.socket() as holder:
        # At a port of its own choice, the server knows that no lock has an earlier holder.
        arguments = ["-n", "127.0.0.1", "-p", "0", "-x", "-s", "memory"]
        server = _PortKeepingServer(arguments, {**_environment(), "HEARTH_SOCK_REUSE": "true"}, holder)
        server.start()
        try:
            with _found_by_pyro(server):
                yield server
        finally:
            server.kill()


@pytest.fixture(scope=_scope)  # type: ignore[arg-type]
def hearth_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """A cluster of three nodes on free ports of 127.0.0.1: a :class:`Cluster`. Pyro looks at the first node."""
    # pytest removes there what a killed test process has left.
    directory = str(tmp_path_factory.getbasetemp())
    with Cluster(environment=_environment(), directory=directory) as cluster, _found_by_pyro(*cluster.nodes):
        yield cluster


def _environment() -> dict[str, str]:
    """Returns the environment without the settings of other servers on this machine."""
    return {name: value for name, value in inherited_environment().items() if not name.startswith("PYRO_NAT")}


@contextlib.contextmanager
def _found_by_pyro(server: Server, *others: Server) -> Iterator[None]:
    """Points Pyro's configuration and the environment to a server, and restores both."""
    with pytest.MonkeyPatch.context() as patch:
        # First the modules: one that is imported later would keep the address from the environment.
        for pyro in families():
            patch.setattr(pyro.config, "NS_HOST", server.host)
            patch.setattr(pyro.config, "NS_PORT", server.port)
            # If the server is dead, Pyro broadcasts, and would find the real name server of the network.
            patch.setattr(pyro.config, "NS_BCPORT", server.port)
        nodes = [Endpoint(node.host, node.port) for node in (server, *others)]
        patch.setitem(FIXTURES, nodes[0], nodes)
        patch.delenv("NSCTL_ENDPOINTS", raising=False)
        patch.setenv("PYRO_NS_BCPORT", str(server.port))
        patch.setenv("PYRO_NS_HOST", server.host)
        patch.setenv("PYRO_NS_PORT", str(server.port))
        yield
