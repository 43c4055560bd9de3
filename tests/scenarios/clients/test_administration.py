"""The right to change a cluster: real Pyro clients without its key, with its key, and on the node's own host."""

import contextlib
import io
import re
from pathlib import Path

import Pyro4
import Pyro4.errors
import Pyro5.api
import Pyro5.errors
import pytest
from lab.isolation import ROOT
from lab.processes import Node, raised

GUIDE = ROOT / "docs/reference/pyro-api.md"
#: To the node, callers that use the second address are on another host.
HERE, THERE = "127.0.0.1:9090", "10.9.0.1:9090"
CHANGES = [
    ("add", ()),
    ("add", (2**53,)),
    ("promote", (2,)),
    ("remove", (1,)),
    ("remove", (2,)),
    ("transfer_leader", ()),
    ("transfer_leader", (1,)),
    ("snapshot_begin", ()),
    ("snapshot_piece", ("a", 0)),
    ("snapshot_end", ("a",)),
]
KEYS = {
    "keys": "the first key of the test\nthe second key of the test\n",
    "other": "another key, of another cluster\n",
    "second": "  the second key of the test \n",
}
CLUSTER = ["--initial-cluster", "1=10.9.0.1:9092", "--node-id", "1", "-s", "rocksdb:data"]


@contextlib.contextmanager
def node(*options, **variables):
    """Runs a cluster of one node that serves both addresses."""
    server = Node("-n", "0.0.0.0", "-x", "--log-level", "warn", *options, **variables).ready()
    yield server
    assert server.stop() == 0


def is_denied(error):
    return type(error) in (Pyro4.errors.NamingError, Pyro5.errors.NamingError) and str(error).startswith("denied: ")


def example(family, key_file, address):
    """Runs the example of the manual and returns its output."""
    with open(GUIDE) as file:
        blocks = re.findall(r"```python\n(.*?)```", file.read(), re.DOTALL)
    (code,) = [block for block in blocks if "hearth admin v1" in block]
    assert "alpha:9090" in code and "cluster.key" in code and code.count("\n") <= 10, code
    code = code.replace("alpha:9090", address).replace("cluster.key", key_file)
    code = code.replace("Pyro5.api", "Pyro4") if family == "Pyro4" else code
    printed = io.StringIO()
    with contextlib.redirect_stdout(printed):
        exec(code, {})
    return printed.getvalue()


def batch_of(proxy):
    return Pyro4.batch(proxy) if isinstance(proxy, Pyro4.Proxy) else Pyro5.api.BatchProxy(proxy)


def proxies(address):
    uri = "PYRO:Hearth.Cluster@" + address
    return [Pyro4.Proxy(uri), Pyro5.api.Proxy(uri)]


@pytest.mark.hosts()
def test_strangers_change_no_cluster_and_those_who_prove_its_key_do(lab):
    for name, text in KEYS.items():
        Path(name).touch(0o600)
        Path(name).write_text(text)
    next_id = 2
    with node(*CLUSTER, "--cluster-key-file", "keys") as server:
        for stranger in proxies(THERE):
            with stranger:
                stranger._pyroBind()
                assert {"challenge", "authorize"} < set(stranger._pyroMethods), stranger._pyroMethods
                for method, arguments in CHANGES:
                    error = raised(getattr(stranger, method), *arguments)
                    assert is_denied(error) and "--cluster-key-file" in str(error), (method, error)
                batch = batch_of(stranger)
                batch.status()
                batch.add()
                results = batch()
                assert next(iter(results))["leader"] == 1
                assert is_denied(raised(next, results))
                # The status is open to all callers.
                assert stranger.status()["leader"] == 1 and stranger.health()["healthy"] and stranger.members()
                assert is_denied(raised(stranger.remove, 3))
                assert type(raised(stranger.remove, 3, True)) is TypeError
                assert type(raised(stranger.authorize, 5)) is TypeError
                assert is_denied(raised(stranger.authorize, "0" * 64))
                # A challenge allows one proof, and a connection a limited number of wrong ones.
                for _ in range(8):
                    nonce = stranger.challenge()
                    assert re.fullmatch("[0-9a-f]{64}", nonce), nonce
                    assert is_denied(raised(stranger.authorize, "0" * 64))
                assert is_denied(raised(stranger.challenge)) and is_denied(raised(stranger.add))
        for family in ("Pyro4", "Pyro5"):
            for key_file in ("keys", "second"):
                assert example(family, key_file, THERE) == "%d\n" % next_id, (family, next_id)
                next_id += 1
            error = raised(example, family, "other", THERE)
            assert is_denied(error) and "no key" in str(error), error
        for neighbour in proxies(HERE):
            with neighbour:
                assert is_denied(raised(neighbour.add))
        with Pyro5.api.Proxy("PYRO:Hearth.Cluster@" + THERE) as stranger:
            assert is_denied(raised(stranger.add)), "what others have proved is theirs"
    for part in [
        "call=add(9007199254740992)",
        "call=remove(2)",
        "call=authorize",
        "right=cluster-key",
        "peer=10.9.0.1:",
    ]:
        assert part in server.log().replace('"', ""), part

    # Without a cluster key no proof is possible.
    with node(*CLUSTER, "--insecure-peers") as server:
        with Pyro5.api.Proxy("PYRO:Hearth.Cluster@" + THERE) as stranger:
            error = raised(stranger.challenge)
            assert is_denied(error) and "no cluster key" in str(error), error
            assert is_denied(raised(stranger.add))
        with Pyro4.Proxy("PYRO:Hearth.Cluster@" + HERE) as neighbour:
            assert neighbour.add() == next_id
    assert "right=loopback" in server.log().replace('"', "")

    # With an HMAC key, the key signs every call.
    with node(*CLUSTER, "--insecure-peers", PYRO_HMAC_KEY="signed") as server:
        with Pyro4.Proxy("PYRO:Hearth.Cluster@" + THERE) as holder:
            holder._pyroHmacKey = b"signed"
            assert holder.add() == next_id + 1
        with Pyro4.Proxy("PYRO:Hearth.Cluster@" + THERE) as stranger:
            assert "hmac" in str(raised(lambda: stranger.add()))
    assert "right=key" in server.log().replace('"', "")
