"""Hearth's clients go to the server in `PYRO_NS_HOST`, or to another node of its cluster, but never to a stranger."""

import contextlib
import os
import socket
import subprocess
import sys
import threading

import Pyro5.api
import pytest
from conftest import reserved_port
from faults import PATIENCE, Background, hung, killed, proxy_for, single_node

import hearth

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="this needs several loopback addresses")

HOSTS = ["127.0.0.2", "127.0.0.3", "127.0.0.4"]
PROGRAM = "import hearth; print(hearth.connect(timeout={timeout}, pyro={pyro!r}).lookup('who'))"
clients = pytest.mark.parametrize("client", ["nsctl", "Pyro5"])


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    """Three nodes that have one port, as on three machines."""
    folder, port, peer_port = tmp_path_factory.mktemp("lab"), reserved_port(), reserved_port()
    founders = ",".join(f"{id}={host}:{peer_port}" for id, host in enumerate(HOSTS, 1))
    nodes = []
    for id, host in enumerate(HOSTS, 1):
        words = f"-n {host} -p {port} -x -s rocksdb:{folder}/{id} --node-id {id} --initial-cluster {founders}"
        nodes.append(hearth.Server([*words.split(), "--election-timeout", "300-600"], {"HEARTH_SOCK_REUSE": "true"}))
    try:
        for node in nodes:
            node.launch()
        for node in nodes:
            node.wait_until_ready(PATIENCE)
        hearth.connect(nodes, timeout=PATIENCE).register("who", "PYRO:lab@a:1")
        yield nodes
    finally:
        for node in nodes:
            node.kill()


@pytest.fixture(scope="module")
def stranger():
    with single_node() as node:
        hearth.connect(node, timeout=PATIENCE).register("who", "PYRO:stranger@a:1")
        yield node


@contextlib.contextmanager
def answering(*locations):
    """Yields the variables with which a search by broadcast gets these answers, in this order."""
    with socket.socket(type=socket.SOCK_DGRAM) as sock:
        sock.bind(("127.0.0.1", 0))

        def serve():
            while sender := sock.recvfrom(100)[1]:
                for location in locations:
                    sock.sendto(f"PYRO:Pyro.NameServer@{location}".encode(), sender)

        Background(serve)
        yield {"PYRO_NS_BCPORT": str(sock.getsockname()[1]), "PYRO_BROADCAST_ADDRS": "127.0.0.1"}


def who(client, host, port, *answers, timeout=PATIENCE):
    """Returns all that a client prints when it looks up `who`."""
    if client in ("Pyro4", "Pyro5"):
        command = [sys.executable, "-c", PROGRAM.format(timeout=timeout, pyro=client)]
    else:
        command = [client, "lookup", "who"]
    with answering(*answers) as variables:
        variables.update(os.environ, **variables, PYRO_NS_HOST=host, PYRO_NS_PORT=str(port), NSCTL_CONFIG="")
        program = hearth.program("nsctl") if "nsc" in client else None
        done = subprocess.run(command, executable=program, env=variables, capture_output=True, text=True)
    return done.stdout + done.stderr


@pytest.mark.parametrize("client, used", [("nsctl", "named"), ("Pyro5", "named"), ("pyro5-nsc", "stranger")])
def test_only_pyros_own_programs_prefer_a_broadcast_to_the_named_server(client, used, stranger):
    with single_node() as node:
        hearth.connect(node, timeout=PATIENCE).register("who", "PYRO:named@a:1")
        # Pyro does not take this address for its own machine's.
        assert f"PYRO:{used}@" in who(client, "0.0.0.0", node.port, stranger.location)


@pytest.mark.slow
@pytest.mark.parametrize("client", ["nsctl", "Pyro4", "Pyro5"])
def test_a_member_stands_in_although_strangers_answer_first(client, lab, stranger):
    with killed(lab[0]), socket.create_server(("127.0.0.1", 0)) as silent:
        answers = [stranger.location, f"127.0.0.1:{silent.getsockname()[1]}", "no place", lab[1].location]
        assert "PYRO:lab@" in who(client, HOSTS[0], lab[0].port, *answers)
        # Another name of the same address.
        assert "PYRO:lab@" in who(client, "127.2", lab[0].port, *answers)


@pytest.mark.slow
@clients
def test_a_member_stands_in_for_a_node_that_hangs(client, lab, stranger):
    with hung(lab[0]):
        assert "PYRO:lab@" in who(client, HOSTS[0], lab[0].port, stranger.location, lab[1].location)


@pytest.mark.slow
@clients
def test_no_server_stands_in_for_another_host_or_port(client, lab, stranger):
    with killed(lab[0]):
        for host, port in (HOSTS[0], reserved_port()), ("127.0.0.9", lab[0].port):
            said = who(client, host, port, stranger.location, lab[1].location, timeout=1)
            assert "PYRO:lab@" not in said and "PYRO:stranger@" not in said
            assert f"{host}:{port}" in said


def test_the_error_names_the_server_that_was_passed_over(stranger):
    port = reserved_port()
    said = who("nsctl", "127.0.0.9", port, stranger.location)
    assert f"{stranger.location}: not in a cluster with 127.0.0.9:{port}, which PYRO_NS_HOST names" in said


@pytest.mark.slow
@clients
def test_localhost_stands_in_only_if_it_is_of_that_cluster(client, lab):
    port = str(lab[0].port)
    with killed(lab[0]):
        with proxy_for(lab[1].location, "--port", port):
            assert "PYRO:lab@" in who(client, HOSTS[0], port)
        with single_node("-p", port) as local:
            hearth.connect(local, timeout=PATIENCE).register("who", "PYRO:stranger@a:1")
            assert "PYRO:lab@" in who(client, HOSTS[0], port, local.location, lab[1].location)


@clients
def test_a_member_stands_in_for_the_floating_address(client, stranger):
    @Pyro5.api.expose
    class Voter:
        def status(self):
            member = {"id": 1, "voter": True, "ready": True, "peer_addr": "127.0.0.1:1", "ns_addr": daemon.locationStr}
            member["floating"] = {"address": "127.0.0.9", "held": False, "checked": True}
            return {"answered_by": 1, "leader": 1, "term": 1, "members": [member]}

        def lookup(self, name, return_metadata=False):
            uri = Pyro5.api.URI("PYRO:voter@a:1")
            return (uri, []) if return_metadata else uri

    # Not at 127.0.0.1, where a client looks without a broadcast.
    with Pyro5.api.Daemon("127.0.0.2") as daemon:
        for name in ("Pyro.NameServer", "Hearth.Cluster"):
            daemon.register(Voter(), name)
        threading.Thread(target=daemon.requestLoop, daemon=True).start()
        port = daemon.locationStr.partition(":")[2]
        assert "PYRO:voter@" in who(client, "127.0.0.9", port, stranger.location, daemon.locationStr)
        daemon.shutdown()
