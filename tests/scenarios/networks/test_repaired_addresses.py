"""`--repair-addresses` with real clients at several addresses."""

import Pyro4
import Pyro5.api
import pytest

FAR, OWN = "10.66.1.7", "10.9.0.1"
ANYWHERE, LOOPBACK = "PYRO:o@0.0.0.0:4000", "PYRO:o@localhost:4000"


@pytest.mark.hosts()
@pytest.mark.parametrize("pyro", [Pyro4, Pyro5.api])
def test_the_real_clients_of_other_machines_get_their_addresses(lab, nodes, pyro):
    # Each address of this subnet reaches this machine, and comes from itself, but no interface has it.
    lab.run("", "ip route add local 10.66.1.0/24 dev lo")
    nodes.start("-n", "0.0.0.0", "-p", 9090, "--repair-addresses")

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
