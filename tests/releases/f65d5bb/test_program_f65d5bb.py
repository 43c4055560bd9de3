"""The examples in this release's README of the Python package."""

import Pyro5.api

import hearth


def test_a_program_starts_a_name_server():
    uri, daemon, broadcast_server = hearth.start_ns(port=0)
    daemon.nameserver.register("lab.camera", "PYRO:camera@localhost:4001")

    name_server = Pyro5.api.locate_ns(uri.host, uri.port)
    assert name_server.lookup("lab.camera").port == 4001
    daemon.close()


def test_a_name_can_be_found(hearth_ns):
    with Pyro5.api.locate_ns() as name_server:
        name_server.register("lab.camera", "PYRO:camera@localhost:4001")
        assert name_server.count() == 2
    assert hearth_ns.host == "127.0.0.1"


def test_names_survive_the_loss_of_a_node(hearth_cluster):
    first, second, third = hearth_cluster.nodes
    with Pyro5.api.locate_ns(first.host, first.port) as name_server:
        name_server.register("lab.camera", "PYRO:camera@localhost:4001")
    first.kill()
    with Pyro5.api.locate_ns(second.host, second.port) as name_server:
        assert name_server.lookup("lab.camera").port == 4001
    first.start()
