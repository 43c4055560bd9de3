"""Calls `Hearth.Cluster` and the name server on three nodes, with the real Pyro4 and Pyro5."""

import base64
import time

import Pyro4
import Pyro4.errors
import Pyro5.api
import Pyro5.errors
import pytest
from lab.processes import raised

METHODS = {"add", "authorize", "challenge", "health", "members", "promote", "remove", "snapshot_begin",
           "addresses", "ping", "snapshot_end", "snapshot_piece", "status", "transfer_leader"}
NUMBER_OR_NONE = (int, type(None))
MEMBER_ITEMS = {
    "id": int, "peer_addr": str, "ns_addr": str, "role": str, "term": int, "voter": bool,
    "last_applied": int, "last_log_index": int, "lag": int, "state_hash": str, "name_count": int,
    "snapshot_index": NUMBER_OR_NONE, "purged_index": NUMBER_OR_NONE, "version": str, "disk_free": int,
    "ready": bool, "alarms": list, "reachable": bool, "error": type(None), "promotes_itself": bool,
    "enforces": dict,
    "received_bytes": type(None),
    "floating": type(None),
}


def proxy4(object_id, port, serializer):
    Pyro4.config.SERIALIZER = serializer
    return Pyro4.Proxy("PYRO:%s@127.0.0.1:%d" % (object_id, port))


def proxy5(object_id, port, serializer):
    Pyro5.config.SERIALIZER = serializer
    return Pyro5.api.Proxy("PYRO:%s@127.0.0.1:%d" % (object_id, port))


def plain(data):
    """Returns bytes as any serializer delivers them."""
    return base64.b64decode(data["data"]) if isinstance(data, dict) else bytes(data)


def check(ports, family, errors, make, serializer):
    where = (family, serializer)
    # A registration on one node is visible on the others at once.
    name = "example.%s.%s" % where
    with make("Pyro.NameServer", ports[0], serializer) as ns:
        ns.register(name, "PYRO:object@host:1")
    for port in ports[1:]:
        with make("Pyro.NameServer", port, serializer) as ns:
            assert str(ns.lookup(name)) == "PYRO:object@host:1", where
            assert "Hearth.Cluster" not in ns.list(), where
    with make("Pyro.Daemon", ports[1], serializer) as daemon:
        assert sorted(daemon.registered()) == ["Pyro.Daemon", "Pyro.NameServer"], where

    for port in ports:
        with make("Hearth.Cluster", port, serializer) as cluster:
            cluster._pyroBind()
            assert set(cluster._pyroMethods) == METHODS, (where, cluster._pyroMethods)
            assert not cluster._pyroAttrs and not cluster._pyroOneway, where
            status = cluster.status()
            assert status["cluster"] == "hearth" and len(status["cluster_id"]) == 32, (where, status)
            assert status["leader"] in (1, 2, 3) and status["term"] >= 1, (where, status)
            assert [member["id"] for member in status["members"]] == [1, 2, 3], (where, status)
            for member in status["members"]:
                assert set(member) == set(MEMBER_ITEMS), (where, set(member) ^ set(MEMBER_ITEMS))
                for key, kind in MEMBER_ITEMS.items():
                    assert isinstance(member[key], kind), (where, key, member[key])
                assert member["reachable"] is True and member["error"] is None, (where, member)
                assert member["voter"] is True and member["ready"] is True, (where, member)
                assert member["alarms"] == [] and member["role"] in ("leader", "follower"), (where, member)
            assert {m["ns_addr"] for m in status["members"]} == {"127.0.0.1:%d" % p for p in ports}, where
            members = cluster.members()
            assert [set(m) for m in members] == [{"id", "peer_addr", "voter", "promotes_itself"}] * 3, where
            deadline = time.monotonic() + 120
            while (health := cluster.health())["not_known"] and time.monotonic() < deadline:
                time.sleep(0.2)
            assert health == {
                "healthy": True, "ready": True, "leader": status["leader"], "alarms": [], "reason": "",
                "voters": 3, "voters_ready": 3, "may_fail": 1,
                "failed_trials": [], "not_known": [], "unreached": [], "address_taken": False,
                "findings": [], "may_stop": [1, 2, 3],
            }, (where, health)
            for call, start in [
                ((cluster.promote, 77), "unknown member: 77"),
                ((cluster.remove, 77), "unknown member: 77"),
                ((cluster.transfer_leader, 77), "unknown member: 77"),
                ((cluster.promote, 0), "refused: "),
                ((cluster.add, 1), "refused: "),
            ]:
                error = raised(*call)
                assert type(error) is errors.NamingError, (where, repr(error))
                assert str(error).startswith(start), (where, str(error))
            assert type(raised(cluster.promote, "two")) is TypeError, where
            assert type(raised(cluster.remove)) is TypeError, where
            assert type(raised(cluster.remove, 77, True, True)) is TypeError, where
            assert type(raised(getattr, cluster, "storage")) is AttributeError, where
            begun = cluster.snapshot_begin()
            assert begun["cluster_id"] == status["cluster_id"] and begun["confirmed"] is True, (where, begun)
            pieces = [plain(cluster.snapshot_piece(begun["id"], number)) for number in (0, 0, 1)]
            assert pieces[0].startswith(b"HEARTHSN") and pieces[0] == pieces[1] and not pieces[2], where
            assert str(raised(cluster.snapshot_piece, begun["id"], 3)).startswith("refused: "), where
            cluster.snapshot_end(begun["id"])
            assert str(raised(cluster.snapshot_piece, begun["id"], 1)).startswith("refused: "), where
            assert type(raised(cluster.snapshot_piece, begun["id"], -1)) is TypeError, where



@pytest.mark.slow
def test_the_real_clients_call_every_node(nodes):
    ports = [it.port for it in nodes.found()]
    for serializer in ("serpent", "json", "marshal"):
        check(ports, "Pyro4", Pyro4.errors, proxy4, serializer)
    for serializer in ("serpent", "json", "marshal", "msgpack"):
        check(ports, "Pyro5", Pyro5.errors, proxy5, serializer)

    # Pyro4 and Pyro5 share registrations, located as programs do it.
    with Pyro4.locateNS("127.0.0.1", ports[2]) as ns4, Pyro5.api.locate_ns("127.0.0.1", ports[1]) as ns5:
        for number in range(200):
            ns4.register("across.%d" % number, "PYRO:object%d@host:1" % number)
            assert str(ns5.lookup("across.%d" % number)) == "PYRO:object%d@host:1" % number
            assert ns5.remove("across.%d" % number) == 1
            assert ns4.list(prefix="across.") == {}

    # Assigned node ids and a leadership transfer.
    with Pyro5.api.Proxy("PYRO:Hearth.Cluster@127.0.0.1:%d" % ports[0]) as cluster:
        assert cluster.add() == 4
        assert cluster.add(9) == 9
        status = cluster.status()
        target = next(m["id"] for m in status["members"] if m["id"] != status["leader"])
        assert cluster.transfer_leader(target) == target
        assert cluster.health()["leader"] == target
