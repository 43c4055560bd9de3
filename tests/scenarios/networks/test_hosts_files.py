"""Where a node listens if the hosts file has two addresses for a name, or one that leads only here."""

import shutil
from pathlib import Path

import pytest
from lab.isolation import needs_ipv6
from lab.processes import Node, until
from test_networks import accepts

pytestmark = pytest.mark.hosts()

BOTH = "127.0.0.1 localhost\n::1 localhost ip6-localhost ip6-loopback\n"
FIND = """
import Pyro4, Pyro5.api
print(*(locate(broadcast=False).count() for locate in (Pyro4.locateNS, Pyro5.api.locate_ns)))
"""


@pytest.fixture(autouse=True)
def _both(lab):
    needs_ipv6()
    lab.set_hosts_files(BOTH)


def start(lab, command):
    """Returns a server whose log has only its standard output. The file `errors` gets the rest."""
    return lab.spawn("", "server", f"{command} 2> errors").wait_for("URI = ")


def test_a_name_that_leads_only_here_is_reported_with_the_way_out(lab):
    lab.set_hosts_files("127.0.0.1 localhost\n127.0.1.1 neptune\n")
    start(lab, "hearthd -n neptune").stop()
    log = Path("errors").read_text()
    assert "other machines cannot reach" in log and "set host (-n) to this machine's IP address" in log


def test_programs_of_both_families_find_a_server_on_a_name_with_two_addresses(lab):
    # In the last case a resolver returns 127.0.0.1 only if it is asked for IPv4.
    for text in BOTH, "::1 localhost\n127.0.0.1 localhost\n", "127.0.0.1 localhost\n", "::1 localhost\n":
        lab.set_hosts_files(text)
        server = start(lab, "hearthd -p 0")
        port = server.log().rpartition(":")[2].strip()
        assert lab.python("", FIND, f"PYRO_NS_PORT={port}") == "1 1", text
        lines = {f"URI = PYRO:Pyro.NameServer@localhost:{port}", f"NS running on localhost:{port} (127.0.0.1)"}
        assert lines <= set(server.log().splitlines())
        assert (server.stop(), Path("errors").read_text()) == (0, ""), "a normal start is quiet"


@pytest.mark.parametrize("name", ["pyro4-ns", "pyro5-ns"])
def test_under_the_name_of_an_original_its_own_address_is_printed(lab, name):
    def printed(program):
        server = start(lab, program)
        text = until("the whole line", lambda: server.log().endswith("\n") and server.log())
        server.stop()
        return text

    Path(name).symlink_to(shutil.which("hearthd"))
    assert printed(f"./{name}") == printed(name)


def test_a_preferred_ip_version_and_an_address_are_kept_to(lab):
    def reached(*options, **variables):
        node = Node("-p", 0, *options, **variables).ready()
        found = [accepts(host, node.port) for host in ("127.0.0.1", "::1")]
        node.stop()
        return found

    assert reached(PYRO_PREFER_IP_VERSION="4") == reached("-n", "127.0.0.1") == [True, False]
    assert reached(PYRO_PREFER_IP_VERSION="6") == reached("-n", "::1") == [False, True]
    assert reached(PYRO_PREFER_IP_VERSION="0") == [True, True]
    Node(PYRO_PREFER_IP_VERSION="4").ready()
    assert lab.python("", FIND, "PYRO_PREFER_IP_VERSION=4") == "1 1"


@pytest.mark.slow
def test_a_learner_on_the_same_machine_is_found_by_both(lab):
    Node("-p", 0, "--node-id", 1, "--initial-cluster", "1=127.0.0.1:8001").ready()
    Node("--learner", "--join", "127.0.0.1:8001", "--peer-addr", "127.0.0.1:8002").ready()
    assert lab.python("", FIND) == "1 1"


def test_other_nodes_reach_the_name_that_debian_has_as_127_0_1_1(lab, nodes):
    lab.set_hosts_files("127.0.0.1 localhost\n127.0.1.1 alpha\n")
    lab.run("", "umask 077; echo the key of the cluster > key")
    # The other two nodes do not run; this one listens for them nevertheless.
    nodes.peers = ["alpha:8001", "127.0.0.1:8002", "127.0.0.1:8003"]
    node = nodes.founder(1, "--cluster-key-file", "key")
    until("it is reached in the network", lambda: accepts("10.9.0.1", 8001))
    until("the nodes of this machine reach it", lambda: accepts("127.0.1.1", 8001))
    node.stop()
    line = next(it for it in node.log().splitlines() if "in the network of its cluster" in it)
    assert "10.9.0.1" in line and "/etc/hosts" in line
