"""Real Pyro4 clients with pickle, cloudpickle and dill, at a server that accepts them and at one that does not."""

import os

import Pyro4
import Pyro4.errors
from lab.processes import raised

SERIALIZER_IDS = {"pickle": 4, "dill": 5, "cloudpickle": 7}


class Code:
    """Runs a command where it is unpickled."""

    def __init__(self, command):
        self.command = command

    def __reduce__(self):
        return os.system, (self.command,)


def proxy(port, name="Pyro.NameServer"):
    return Pyro4.Proxy("PYRO:%s@127.0.0.1:%d" % (name, port))


def is_unknown(error, name):
    return type(error) is Pyro4.errors.NamingError and str(error) == "unknown name: " + name


def check_methods(ns, prefix):
    first, second = prefix + "a", prefix + "b"
    assert ns.ping() is None
    count = ns.count()
    assert ns.register(first, "PYRO:o@h:1") is None
    assert ns.register(second, Pyro4.URI("PYRO:o@h:2"), metadata={"x", "y"}) is None
    assert ns.count() == count + 2
    assert ns.lookup(first) == Pyro4.URI("PYRO:o@h:1")
    uri, tags = ns.lookup(second, return_metadata=True)
    assert uri == Pyro4.URI("PYRO:o@h:2") and sorted(tags) == ["x", "y"]
    assert ns.set_metadata(first, ["y"]) is None
    assert ns.list(prefix=prefix) == {first: "PYRO:o@h:1", second: "PYRO:o@h:2"}
    assert ns.list(regex=prefix + "[b-z]") == {second: "PYRO:o@h:2"}
    assert ns.list(metadata_all=["x", "y"]) == {second: "PYRO:o@h:2"}
    found = ns.list(metadata_any={"y"}, return_metadata=True)
    assert {name: (uri, sorted(tags)) for name, (uri, tags) in found.items()} == {
        first: ("PYRO:o@h:1", ["y"]), second: ("PYRO:o@h:2", ["x", "y"]),
    }

    error = raised(ns.lookup, "nobody")
    assert is_unknown(error, "nobody") and error._pyroTraceback, repr(error)
    error = raised(ns.register, first, "PYRO:o@h:3", safe=True)
    assert type(error) is Pyro4.errors.NamingError and "already registered" in str(error), repr(error)
    assert type(raised(ns.register, 5, "PYRO:o@h:3")) is TypeError
    assert type(raised(getattr, ns, "nosuch")) is AttributeError

    batch = Pyro4.batch(ns)
    batch.register(prefix + "c", "PYRO:o@h:3")
    batch.lookup(prefix + "c")
    batch.lookup("nobody")
    results = batch()
    assert [next(results), next(results)] == [None, Pyro4.URI("PYRO:o@h:3")]
    assert is_unknown(raised(next, results), "nobody")

    ns._pyroOneway.add("remove")
    assert ns.remove(first) is None
    ns._pyroOneway.remove("remove")
    assert sorted(ns.list(prefix=prefix)) == [second, prefix + "c"]
    assert ns.remove(prefix=prefix) == 2
    assert ns.count() == count


def test_pickles_are_served_as_data_where_they_are_accepted(nodes):
    node = nodes.start(PYRO_SERIALIZERS_ACCEPTED="pickle,cloudpickle,dill")
    port = node.port
    for serializer in SERIALIZER_IDS:
        Pyro4.config.SERIALIZER = serializer
        for protocol in (2, 3, 4, 5):
            Pyro4.config.PICKLE_PROTOCOL_VERSION = Pyro4.config.DILL_PROTOCOL_VERSION = protocol
            with Pyro4.locateNS("127.0.0.1", port) as ns:
                check_methods(ns, "%s.%d." % (serializer, protocol))
            with proxy(port, "Pyro.Daemon") as daemon:
                assert sorted(daemon.registered()) == ["Pyro.Daemon", "Pyro.NameServer"]
        code = Code("touch created")
        with proxy(port) as ns:
            for argument in (code, [code], {"k": code}):
                error = raised(ns.register, "name", argument)
                assert type(error) is Pyro4.errors.SerializeError and "system" in str(error), repr(error)
        with proxy(port) as ns:
            ns._pyroHandshake = code
            error = raised(ns._pyroBind)
            assert type(error) is Pyro4.errors.CommunicationError and "system" in str(error), repr(error)
    assert node.stop() == 0
    assert not os.path.exists("created"), "a pickle has run code"


def test_refused_pickles_are_logged_with_the_setting_that_accepts_them(nodes):
    node = nodes.start()
    port = node.port
    for serializer, number in SERIALIZER_IDS.items():
        refusal = "message used serializer that is not accepted: %d" % number
        Pyro4.config.SERIALIZER = serializer
        error = raised(proxy(port)._pyroBind)
        assert type(error) is Pyro4.errors.CommunicationError and str(error).endswith(refusal), repr(error)
        Pyro4.config.SERIALIZER = "serpent"
        with proxy(port) as ns:
            ns.ping()
            Pyro4.config.SERIALIZER = serializer
            error = raised(ns.ping)
            assert type(error) is Pyro4.errors.SerializeError and str(error) == refusal, repr(error)
    assert node.stop() == 0
    for name in SERIALIZER_IDS:
        lines = [it for it in node.log().splitlines() if f"PYRO_SERIALIZERS_ACCEPTED=serpent,marshal,json,{name}" in it]
        # One client is refused when it connects, and one when it switches to pickles.
        assert len(lines) == 2 and all("127.0.0.1:" in it for it in lines)
