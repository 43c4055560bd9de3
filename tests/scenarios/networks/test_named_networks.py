"""A node listens only in the networks that were named, or in which its peers know it.

The hosts have the hosts file of Debian, and know each other in 10.9.0.0/24. A second network has strangers.
"""

import ctypes
import platform
import shutil
import struct
import subprocess
from pathlib import Path

import pytest
from lab.isolation import needs_ipv6, skip
from lab.lab import FLOATING
from lab.processes import Node, until
from test_networks import accepts

pytestmark = pytest.mark.hosts("alpha", "beta")

PORTS = (9090, 9092, 9093)
KNOWN, SECOND = "10.9.0.2", "10.7.0.2"
LOCATE = "import Pyro5.api; print(Pyro5.api.locate_ns()._pyroUri.location)"


def add_second_network(lab, has_default_route=False):
    lab.run("", f"ip link add second up type veth peer name eth1 netns {lab.hosts['alpha'].pid}")
    lab.run("", "ip address add 10.7.0.1/24 dev second")
    lab.run("alpha", f"ip link set eth1 up && ip address add {SECOND}/24 dev eth1")
    if has_default_route:
        lab.run("alpha", "ip route replace default via 10.7.0.1")


def open_ports(address):
    return tuple(port for port in PORTS if accepts(address, port))


def add_ipv6(lab):
    needs_ipv6()
    lab.run("", "ip address add fd66::1/64 dev lan nodad")
    lab.run("alpha", "ip address add fd66::2/64 dev eth0 nodad")


@pytest.mark.parametrize("command", ["hearthd -n 0.0.0.0", "hearthd -n ''", "$LAB/pyro4-ns -n 0.0.0.0"])
def test_all_interfaces_of_ipv4_are_closed_to_ipv6(lab, command):
    add_ipv6(lab)
    Path("pyro4-ns").symlink_to(shutil.which("hearthd"))
    has_page = command.startswith("hearthd")
    lab.spawn("alpha", "node", command + " --http 9093" * has_page).wait_for("URI = ")
    assert open_ports(KNOWN) == (9090, 9093)[: 1 + has_page]
    assert open_ports("fd66::2") == ()
    lab.run("alpha", "nsctl -n ::1 ping")


def test_both_versions_are_served_and_found_by_broadcast(lab):
    add_ipv6(lab)
    options = "-n :: --http 9093 -s rocksdb:data --insecure-peers --initial-cluster alpha"
    server = lab.spawn("alpha", "node", f"hearthd {options}").wait_for("URI = ")
    assert "NS running on [::]:9090 (::)" in server.log()
    assert open_ports(KNOWN) == open_ports("fd66::2") == PORTS
    assert lab.python("beta", LOCATE) == f"{KNOWN}:9090"
    assert '"alpha:9090"' in lab.run("beta", "nsctl -n alpha cluster status -o json")


def refuse_ipv6():
    """Makes `socket(AF_INET6)` fail in this process with EAFNOSUPPORT, as on a kernel without IPv6."""
    number = {"x86_64": 41, "aarch64": 198}[platform.machine()]
    load, jump_if_equal, answer = 0x20, 0x15, 0x06
    steps = [
        (load, 0, 0, 0),
        (jump_if_equal, 0, 3, number),
        (load, 0, 0, 16),
        (jump_if_equal, 0, 1, 10),
        (answer, 0, 0, 0x50000 | 97),
        (answer, 0, 0, 0x7FFF0000),
    ]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
    program = struct.pack("HP", len(steps), ctypes.addressof(code))
    no_new_privileges, set_seccomp, filter_mode = 38, 22, 2
    libc = ctypes.CDLL(None)
    assert libc.prctl(no_new_privileges, 1, 0, 0, 0) == 0 and libc.prctl(set_seccomp, filter_mode, program, 0, 0) == 0


def test_both_versions_mean_ipv4_on_a_machine_without_ipv6(lab):
    if platform.machine() not in ("x86_64", "aarch64"):
        skip("the number of the system call is not known")
    command = "hearthd -n :: --http 9093 -s rocksdb:data --insecure-peers --initial-cluster unknown --node-id 1"
    with subprocess.Popen(command.split(), stdout=subprocess.PIPE, text=True, preexec_fn=refuse_ipv6) as server:
        try:
            assert "URI = PYRO:Pyro.NameServer@0.0.0.0:9090\n" in server.stdout
            assert open_ports("10.9.0.1") == PORTS
        finally:
            server.terminate()


def test_a_node_that_its_peers_know_only_by_ipv6_serves_clients_there(lab):
    add_ipv6(lab)
    lab.run("alpha", "ip address add fd77::2/64 dev eth0 nodad")
    lab.run("", "ip address add fd77::1/64 dev lan nodad")
    options = "-n 0.0.0.0 --http 9093 -s rocksdb:data --insecure-peers --initial-cluster [fd66::2] --node-id 1"
    Node(*options.split(), host=lab.hosts["alpha"]).ready()
    assert open_ports("fd66::2") == PORTS and open_ports("fd77::2") == ()


def test_a_name_at_loopback_means_the_network_of_the_peers(lab):
    add_second_network(lab, has_default_route=True)
    lab.init("", voters=["alpha", "beta"])
    lab.start(["alpha", "beta"])
    assert open_ports(KNOWN) == PORTS and open_ports(SECOND) == ()
    lab.run("alpha", "nsctl -n alpha register a PYRO:a@b:1 && nsctl -n localhost lookup a")
    lab.run("alpha", "curl -fsS --noproxy '*' http://alpha:9093/readyz http://localhost:9093/readyz")


@pytest.mark.slow
def test_a_node_without_peers_does_not_guess_among_two_networks(lab):
    add_second_network(lab, has_default_route=True)
    lab.init("", voters=["alpha"])
    lab.start(["alpha"])
    assert open_ports(KNOWN) == open_ports(SECOND) == ()
    lab.wait_for("alpha", "node", "give this node's name its address in /etc/hosts")


@pytest.mark.slow
def test_a_sole_founder_listens_in_the_network_of_the_voters_that_will_join(lab):
    add_second_network(lab, has_default_route=True)
    lab.init("", voters=["alpha"])
    lab.run("", "nsctl cluster init --add beta --out lab")
    lab.update(["alpha", "beta"])
    lab.start(["alpha"])
    assert open_ports(KNOWN) == PORTS and open_ports(SECOND) == ()
    lab.start(["beta"])
    lab.update([])
    assert "expected-voters" not in Path("lab/alpha/hearthd.toml").read_text()


@pytest.mark.slow
@pytest.mark.parametrize(("setting", "ports"), [("", (9090, 9093)), ("HEARTH_HTTP=localhost:9093", (9090,))])
def test_the_web_page_is_at_the_floating_address_unless_it_has_its_own_host(lab, monkeypatch, setting, ports):
    if setting:
        monkeypatch.setenv(*setting.split("="))
    lab.init(voters=["alpha", "beta"])
    lab.start(["alpha", "beta"])
    lab.run("alpha", f"ip address add {FLOATING}/32 dev eth0")
    assert open_ports(FLOATING) == ports


@pytest.mark.slow
def test_a_node_whose_settings_name_no_peer_finds_them_in_its_data(lab):
    lab.init("", voters=["alpha"])
    lab.start(["alpha"])
    lab.add_learner("beta")
    lab.nodes["alpha"].stop()
    add_second_network(lab, has_default_route=True)
    lab.start(["alpha"])
    assert open_ports(KNOWN) == PORTS and open_ports(SECOND) == ()


@pytest.mark.slow
def test_a_node_waits_at_loopback_for_a_network_that_comes_late(lab):
    add_second_network(lab, has_default_route=True)
    lab.run("alpha", f"ip address del {KNOWN}/24 dev eth0")
    # The gateway of the second network does not lead to the peers.
    lab.run("alpha", "ip route replace default via 10.7.0.254")
    lab.init("", voters=["alpha", "beta"])
    nodes = [Node("--config", f"{it}/hearthd.toml", name=it, host=lab.hosts[it]) for it in ("alpha", "beta")]
    nodes[0].wait_for("listening at loopback until")
    lab.retry("alpha", "curl -fsS --noproxy '*' http://alpha:9093/livez")
    assert open_ports(SECOND) == ()
    lab.run("alpha", f"ip address add {KNOWN}/24 dev eth0")
    for node in nodes:
        node.ready()
    until("all ports are open", lambda: open_ports(KNOWN) == PORTS)
    assert open_ports(SECOND) == ()
