"""Registers from several addresses of a network namespace."""

import Pyro4
import Pyro5.api

import hearth

FAR, OWN = "10.66.1.7", "10.66.0.1"
ANYWHERE, LOOPBACK = "PYRO:o@0.0.0.0:4000", "PYRO:o@localhost:4000"


def check(pyro):
    def proxy(host, object_id="Pyro.NameServer"):
        return pyro.Proxy(f"PYRO:{object_id}@{host}:9090")

    ns, registry = proxy(FAR), proxy(FAR, "Hearth.Registry")
    ns.register("far.text", ANYWHERE)
    ns.register("far.empty", pyro.URI("PYRO:o@:4000"))
    batch = Pyro4.batch(ns) if pyro is Pyro4 else Pyro5.api.BatchProxy(ns)
    batch.register("far.batch", pyro.URI("PYRO:o@[::]:4000"))
    list(batch())
    assert registry.register("far.record", ANYWHERE)["uri"] == f"PYRO:o@{FAR}:4000"
    assert list(ns.list(prefix="far.").values()) == [f"PYRO:o@{FAR}:4000"] * 4

    proxy("127.0.0.1").register("local", ANYWHERE)
    assert ns.lookup("local").host == OWN

    ns.register("loopback.far", LOOPBACK)
    proxy(OWN).register("loopback.own", LOOPBACK)
    registry.keep_addresses()
    assert registry.register("imported", ANYWHERE)["uri"] == ANYWHERE
    registry.register("loopback.imported", LOOPBACK)
    found = registry.find({"loopback": True})["names"]
    assert [(it["name"], it["uri"], it["registered_from"]) for it in found] == [("loopback.far", LOOPBACK, FAR)], found


node = hearth.Server(["-n", "0.0.0.0", "-x", "--repair-addresses"])
for family in (Pyro4, Pyro5.api):
    node.start()
    check(family)
    node.kill()
print("all is well")
