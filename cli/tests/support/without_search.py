"""Passes calls on to a node, but refuses the key `search` of a query, as earlier versions of Hearth do.

usage: without_search.py PORT_OF_THE_NODE
"""

import sys

from Pyro5.api import Daemon, Proxy, expose


def node(name):
    return Proxy(f"PYRO:{name}@127.0.0.1:{sys.argv[1]}")


@expose
class NameServer:
    def ping(self):
        pass


@expose
class Cluster:
    def status(self):
        return node("Hearth.Cluster").status()

    def health(self):
        return node("Hearth.Cluster").health()


@expose
class Registry:
    def find(self, query=None, after=None, limit=None):
        if "search" in query:
            raise ValueError("unknown key in the query: expected prefix, contains, regex, metadata_all or metadata_any")
        return node("Hearth.Registry").find(query, after, limit)

    def events(self, since=None, limit=None):
        return node("Hearth.Registry").events(since, limit)


with Daemon("127.0.0.1") as daemon:
    daemon.register(Cluster, "Hearth.Cluster")
    daemon.register(Registry, "Hearth.Registry")
    print("URI =", daemon.register(NameServer, "Pyro.NameServer"), flush=True)
    daemon.requestLoop()
