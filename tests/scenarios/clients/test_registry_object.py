"""Calls `Hearth.Registry` with the real Pyro4 and Pyro5."""

import time
from concurrent.futures import ThreadPoolExecutor

import Pyro4
import Pyro5.api
import Pyro5.errors
import pytest
from lab.processes import until

URI = "PYRO:obj_7@10.0.0.9:4000"
KEYS = {"name", "uri", "metadata", "revision", "created", "changed_at"}
KEYS |= {"lease", "token", "health", "health_since", "health_reason"}
SERIALIZERS = ["serpent", "json", "marshal", "msgpack"]


def proxy(pyro, port, serializer="serpent", object_id="Hearth.Registry"):
    made = pyro.Proxy(f"PYRO:{object_id}@127.0.0.1:{port}")
    made._pyroSerializer = serializer
    made._pyroTimeout = 30
    return made


def raises(start, call, *args, **kwargs):
    try:
        result = call(*args, **kwargs)
    except Exception as error:
        result = f"{type(error).__name__}: {error}"
        if result.startswith(start):
            return
    raise AssertionError(f"{args} {kwargs}: expected {start!r}, got {result!r}")


def names(registry, prefix):
    return [record["name"] for record in registry.find({"prefix": prefix})["names"]]


def leases(pyro, registry, ns, serializer):
    lease = registry.grant_lease(600)
    other = registry.grant_lease(seconds=600.5)
    assert isinstance(lease, str) and lease != other
    assert (registry.renew_lease(lease), registry.renew_lease(id=other)) == (600, 600.5)
    record = registry.register("a", pyro.URI(URI), {"x", "y"}, lease)
    assert set(record) == KEYS, record
    assert (record["uri"], record["metadata"], record["lease"], record["health"]) == (URI, ["x", "y"], lease, "unknown")
    assert {**registry.get(name="a"), "changed_at": None} == {**record, "changed_at": None}
    unique = [registry.register_unique(prefix="a.", uri=URI, metadata=("x",), lease=lease)["name"] for _ in range(2)]
    assert names(registry, "a.") == sorted(set(unique)) and len(set(unique)) == 2
    ns.set_metadata("a", ["z"])
    assert registry.find({"prefix": "a"})["names"][0]["lease"] == lease
    ns.register(unique[0], URI)
    assert registry.get(unique[0])["lease"] is None
    assert registry.register(unique[1], URI, lease=other)["lease"] == other
    assert (registry.revoke_lease(lease), registry.revoke_lease(id=other)) == (1, 1)
    assert names(registry, "a") == unique[:1] and registry.remove(unique[0]) == 1
    for gone in (lease, "no id", ""):
        raises("NamingError: unknown lease: ", registry.renew_lease, gone)
        raises("NamingError: unknown lease: ", registry.revoke_lease, gone)
        raises("NamingError: unknown lease: ", registry.register, "a", URI, lease=gone)
    raises("NamingError: unknown name: a", registry.get, "a")
    for seconds in (1.999, 0, -5, 604_801, 1e300, float("nan"), float("inf")):
        raises("ValueError: invalid duration of a lease", registry.grant_lease, seconds)
    if serializer != "msgpack":
        raises("ValueError: ", registry.grant_lease, 10**30)
    for seconds in ("10", None, True):
        raises("TypeError: grant_lease() argument seconds must be int or float", registry.grant_lease, seconds)
    raises("TypeError: lease must be str, not int", registry.register, "a", URI, lease=7)
    raises("TypeError: metadata should not be a str", registry.register, "a", URI, "tag")
    raises("TypeError: Registry.renew_lease() missing", registry.renew_lease)
    raises("PyroError: invalid uri", registry.register_unique, "a", "no uri")


def conditions(registry):
    first = registry.register("c", URI, None, None, "0.0")
    raises("NamingError: conflict: ", registry.register, "c", URI, if_revision="0.0")
    second = registry.register("c", URI, if_revision=first["revision"])
    assert second["created"] == first["revision"] != second["revision"]
    index, position = second["revision"].split(".")
    for revision in (first["revision"], "0.0", "7.0", f"{int(index) + 10**11}.{position}"):
        raises("NamingError: conflict: ", registry.register, "c", URI, if_revision=revision)
        raises("NamingError: conflict: ", registry.remove, "c", revision)
    raises("ValueError: invalid if_revision 'new'", registry.remove, "c", if_revision="new")
    raises("TypeError: if_revision must be str, not float", registry.remove, "c", 0.0)
    assert [registry.remove("c", if_revision=second["revision"]) for _ in range(2)] == [1, 0]
    raises("NamingError: conflict: ", registry.register, "c", URI, if_revision=second["revision"])
    raises("NamingError: name already registered: ", registry.register, "Pyro.NameServer", URI)


def batches(pyro, registry):
    lease = registry.grant_lease(600)
    batch_of = Pyro4.batch if pyro is Pyro4 else Pyro5.api.BatchProxy
    batch = batch_of(registry)
    batch.register("b.1", URI, lease=lease)
    batch.renew_lease(lease)
    batch.register("b.1", URI, if_revision="0.0")
    batch.register("b.2", URI)
    results = batch()
    assert (next(results)["lease"], next(results)) == (lease, 600)
    raises("NamingError: conflict: ", next, results)
    assert names(registry, "b.") == ["b.1"]
    batch = batch_of(registry)
    batch.register("b.3", URI, lease=lease)
    batch(oneway=True)
    until("the call has taken effect", lambda: names(registry, "b.") == ["b.1", "b.3"])
    registry._pyroOneway.add("revoke_lease")
    assert registry.revoke_lease(lease) is None
    until("the call has taken effect", lambda: not names(registry, "b."))


def test_the_real_clients_call_a_single_node_with_every_serializer(nodes):
    port = nodes.start(PYRO_SERIALIZERS_ACCEPTED="serpent,json,marshal,msgpack,pickle").port
    for pyro, serializers in ((Pyro4, [*SERIALIZERS, "pickle"]), (Pyro5.api, SERIALIZERS)):
        for serializer in serializers:
            print(pyro.__name__, serializer)
            ns = proxy(pyro, port, object_id="Pyro.NameServer")
            with ns, proxy(pyro, port, serializer) as registry:
                leases(pyro, registry, ns, serializer)
                conditions(registry)
                # Neither family can write a batch with marshal.
                if serializer != "marshal":
                    batches(pyro, registry)


def claim(port):
    with proxy(Pyro5.api, port) as registry:
        try:
            return registry.register("chair", URI, lease=registry.grant_lease(600), if_revision="0.0")
        except Pyro5.errors.NamingError as error:
            assert str(error).startswith("conflict: "), error
            return None


@pytest.mark.slow
def test_the_real_clients_use_any_node_of_a_cluster(nodes):
    ports = [it.port for it in [*nodes.found(), nodes.learner()]]
    nodes = [proxy(pyro, port) for pyro, port in zip([Pyro4, Pyro5.api] * 2, ports, strict=True)]
    with ThreadPoolExecutor(8) as pool:
        (winner,) = filter(None, pool.map(claim, ports * 2))
    assert [node.get("chair")["lease"] for node in nodes] == [winner["lease"]] * 4
    conditions(nodes[3])
    for number, node in enumerate(nodes):
        lease = node.grant_lease(600)
        nodes[number - 1].register("x", URI, lease=lease)
        assert nodes[number - 2].renew_lease(lease) == 600
        assert nodes[number - 3].revoke_lease(lease) == 1
        raises("NamingError: unknown lease: ", node.renew_lease, lease)
    assert any(renewals_keep_a_lease(nodes, seconds) for seconds in (2, 8, 32))


def renewals_keep_a_lease(nodes, seconds):
    """Renews at the learner beyond the end of a longer lease. Returns false if a renewal came too late."""
    renewed = time.monotonic()
    try:
        kept = nodes[0].grant_lease(seconds)
        nodes[1].register("kept", URI, lease=kept)
        nodes[2].register("dropped", URI, lease=nodes[3].grant_lease(seconds + 1))

        def has_outlasted():
            nonlocal renewed
            sent = time.monotonic()
            assert nodes[3].renew_lease(kept) == seconds
            renewed = sent
            return not names(nodes[0], "dropped")

        until("the longer lease ends", has_outlasted)
        assert nodes[1].get("kept")["lease"] == kept
    except (Pyro4.errors.NamingError, Pyro5.errors.NamingError):
        if time.monotonic() - renewed < seconds:
            raise
        return False
    return True
