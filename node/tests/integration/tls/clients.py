"""Calls name servers over TLS with the real clients. Configured by PYRO_SSL*.

usage: clients.py Pyro4|Pyro5 call PORT...       each call, at each port; prints "all is well"
       clients.py Pyro4|Pyro5 load PORT          new connections, until the certificate has another serial number
       clients.py Pyro4|Pyro5 keep PORT NAME     registers a name that stays; prints "all is well"
"""
import socket
import ssl
import sys

family, task, *rest = sys.argv[1:]
if family == "Pyro4":
    import Pyro4 as api
    from Pyro4 import locateNS
    from Pyro4.errors import NamingError
else:
    import Pyro5.api as api
    from Pyro5.api import locate_ns as locateNS
    from Pyro5.errors import NamingError


def call(ports):
    for number, port in enumerate(ports):
        with locateNS("localhost", int(port)) as ns:
            name = "tls.%s.%d" % (family, number)
            ns.register(name, "PYRO:obj@host:1", metadata={"class:telescope", "x" * 100_000})
            assert str(ns.lookup(name)) == "PYRO:obj@host:1"
            assert name in ns.list(prefix="tls.")
            assert len(ns.list(return_metadata=True)[name][1]) == 2
            try:
                ns.lookup("unknown")
            except NamingError:
                pass
            else:
                raise AssertionError("no NamingError")
            assert ns.remove(name) == 1
            uri = str(ns.lookup("Pyro.NameServer"))
        with api.Proxy(uri) as ns:
            ns.ping()
    print("all is well")


def serial(port):
    context = ssl.create_default_context(cafile=api.config.SSL_CACERTS)
    with socket.create_connection(("localhost", port)) as plain:
        with context.wrap_socket(plain, server_hostname="localhost") as secure:
            return secure.getpeercert()["serialNumber"]


def load(port):
    port = int(port)
    before = serial(port)
    print("ready", flush=True)
    count = 0
    with locateNS("localhost", port) as kept:
        while serial(port) == before:
            for _ in range(20):
                with locateNS("localhost", port) as ns:
                    ns.lookup("Pyro.NameServer")
                kept.lookup("Pyro.NameServer")
                count += 1
        kept.lookup("Pyro.NameServer")
    print("all is well after %d connections" % count)


def keep(port, name):
    with locateNS("localhost", int(port)) as ns:
        ns.register(name, "PYRO:obj@host:1")
    print("all is well")


{"call": lambda: call(rest), "load": lambda: load(*rest), "keep": lambda: keep(*rest)}[task]()
