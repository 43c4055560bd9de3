"""Hearth, the replicated name server for Pyro4 and Pyro5, for Python programs.

Each worker of a pool serves under a name that lasts as long as it runs::

    hearth.serve({Squarer: "squarer."}, unique=True, metadata={"squarer"})

A caller reaches a living worker, also while workers and nodes of the name server fail::

    hearth.Proxy("PYROMETA:squarer").square(3)

Begin with the help of one of these, as in ``help(hearth.serve)``:

- ``serve`` runs a Pyro daemon, and keeps the names of its objects registered.
- ``Proxy`` is Pyro's proxy, whose calls go to a living object.
- ``Pool`` spreads independent calls over all workers with some tags.
- ``publish`` keeps a name registered while a block of code runs.
- ``elect`` waits until a name is free and holds it, for a standby.
- ``wait_for`` waits until a name is registered, and ``watch`` yields the changes.
- ``connect`` returns a client of the name server that moves to another node when one fails.
- ``start_ns`` starts a name server, as Pyro's function of that name does.
"""

from .client.changes import Watch
from .client.client import Client, connect, wait_for, watch
from .embedded.cluster import Cluster
from .leases.election import Election, Term, elect
from .leases.publication import Publication, publish
from .embedded.naming import BroadcastServer, NameServerDaemon, start_ns, start_ns_loop, startNS, startNSloop
from .objects.pool import Pool
from .objects.proxy import Proxy
from .programs import program
from .client.records import Change, ChangePage, Record, RecordPage
from .embedded.server import ConfigurationError, HearthError, Server, ServerError
from .serving.serve import serve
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
    "Pool",
    "Proxy",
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
