"""Hearth, the replicated name server for Pyro4 and Pyro5, for Python programs.

>>> import hearth
>>> uri, daemon, _ = hearth.start_ns(port=0)
>>> daemon.close()
"""

from .changes import Watch
from .client import Client, connect, wait_for, watch
from .cluster import Cluster
from .leases import Election, Publication, Term, elect, publish
from .naming import BroadcastServer, NameServerDaemon, start_ns, start_ns_loop, startNS, startNSloop
from .programs import program
from .records import Change, ChangePage, Record, RecordPage
from .server import ConfigurationError, HearthError, Server, ServerError
from .serving import serve
from .version import __version__

__all__ = [
    "BroadcastServer",
    "Change",
    "ChangePage",
    "Client",
    "Cluster",
    "ConfigurationError",
    "Election",
    "HearthError",
    "NameServerDaemon",
    "Publication",
    "Record",
    "RecordPage",
    "Server",
    "ServerError",
    "Term",
    "Watch",
    "__version__",
    "connect",
    "elect",
    "program",
    "publish",
    "serve",
    "startNS",
    "startNSloop",
    "start_ns",
    "start_ns_loop",
    "wait_for",
    "watch",
]
