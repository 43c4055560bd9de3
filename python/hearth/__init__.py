"""Hearth, the replicated name server for Pyro4 and Pyro5, for Python programs.

>>> import hearth
>>> uri, daemon, _ = hearth.start_ns(port=0)
>>> daemon.close()
"""

from .changes import Watch
from .client import Client, connect, wait_for, watch
from .cluster import Cluster
from .leases import Term, elect, publish
from .naming import BroadcastServer, NameServerDaemon, start_ns, start_ns_loop, startNS, startNSloop
from .programs import program
from .server import ConfigurationError, HearthError, Server, ServerError

__all__ = [
    "BroadcastServer",
    "Client",
    "Cluster",
    "ConfigurationError",
    "HearthError",
    "NameServerDaemon",
    "Server",
    "ServerError",
    "Term",
    "Watch",
    "connect",
    "elect",
    "program",
    "publish",
    "startNS",
    "startNSloop",
    "start_ns",
    "start_ns_loop",
    "wait_for",
    "watch",
]
