"""The address under which a name is published stays one that clients can use."""

import contextlib
import resource
import socket
import subprocess
import time
from pathlib import Path

import Pyro5.api
import pytest
from conftest import start_python
from faults import PATIENCE, both_pyros, single_node
from lab.lab import OWN_ADDRESS as ADDRESS
from test_start_ns import wait_until

import hearth
from hearth.client.addresses import _lasting, is_own

pytestmark = [pytest.mark.slow, pytest.mark.hosts()]

SERVER = """
import hearth, {module} as pyro

@pyro.expose
class Thing:
    def child(self):
        self._pyroDaemon.register(child := Thing())
        return child

hearth.serve({{Thing(): "thing"}}, ns={ns!r}, ttl=600, {options})
"""


def ip(line):
    subprocess.run(["ip", *line.split()], check=True)


@pytest.fixture(autouse=True)
def _bench(lab):
    """This machine is `bench`, and has a second interface."""
    socket.sethostname("bench")
    ip("link add switch up type bridge")


@contextlib.contextmanager
def serving(pyro, ns, options=""):
    program = start_python(SERVER.format(module=pyro.replace("5", "5.api"), ns=ns, options=options))
    try:
        yield program
    finally:
        program.kill()


def with_tls(folder, monkeypatch, certified):
    """Returns a name server with TLS at this machine's address, and gives programs a certificate for `certified`."""
    for arguments in (["init"], ["node", "ns", ADDRESS], ["node", certified]):
        subprocess.run([hearth.program("nsctl"), "certs", *arguments], cwd=folder, check=True, capture_output=True)
    files = {"CACERTS": "ca", "SERVERCERT": certified, "SERVERKEY": f"{certified}-key"}
    for item, name in files.items():
        monkeypatch.setenv(f"PYRO_SSL_{item}", f"{folder}/{name}.pem")
    monkeypatch.setenv("PYRO_SSL", "true")
    return single_node("-n", ADDRESS, "--tls-cert", f"{folder}/ns.pem", "--tls-key", f"{folder}/ns-key.pem")


@both_pyros
@pytest.mark.parametrize("own", [ADDRESS, "127.0.1.1"])
def test_with_tls_serve_publishes_a_name_that_its_certificate_covers(pyro, own, tmp_path, monkeypatch):
    Path("hosts").write_text(f"127.0.0.1 localhost\n{own} bench")
    with with_tls(tmp_path, monkeypatch, "bench") as node, serving(pyro, node.location) as program:
        assert program.stderr.readline().startswith("serving thing at bench:")
        client = start_python(
            f"import hearth, socket, {pyro.replace('5', '5.api')} as pyro\n"
            f"uri = pyro.URI(hearth.wait_for('thing', {PATIENCE}, {node.location!r})['uri'])\n"
            f"socket.create_connection(({ADDRESS!r}, uri.port)).close()\n"
            "print(pyro.Proxy(uri).child().child()._pyroUri.host)"
        )
        assert client.communicate() == ("bench\n", "")
        program.terminate()
        assert "cannot call" not in program.communicate()[1]


def test_serve_says_so_if_its_certificate_is_another_machine_s(tmp_path, monkeypatch):
    Path("hosts").write_text(f"127.0.0.1 localhost\n{ADDRESS} bench\n10.9.0.9 dome")
    with with_tls(tmp_path, monkeypatch, "dome") as node:
        with serving("Pyro5", node.location) as program:
            assert "covers only dome" in program.communicate(timeout=PATIENCE)[1] and program.returncode == 1
        with serving("Pyro5", node.location, "host='bench'") as program:
            assert "nsctl certs node" in program.stderr.readline() and "serving" in program.stderr.readline()


def test_serve_stays_at_a_secondary_address_and_moves_when_that_is_gone():
    ip("address add 10.9.0.3/24 dev lan")
    ip("address add 10.8.0.1/32 dev switch")
    ip("route replace table local local 10.8.0.1 dev lo src 10.9.0.3")
    with single_node("-n", "10.8.0.1") as node, serving("Pyro5", node.location):
        ns = hearth.connect(node)
        assert "@10.9.0.3:" in ns.wait("thing", PATIENCE)["uri"]
        time.sleep(3)
        assert len(ns.history("thing")) == 1
        ip(f"route replace table local local 10.8.0.1 dev lo src {ADDRESS}")
        ip("address del 10.9.0.3/24 dev lan")
        wait_until(lambda: ADDRESS in hearth.connect(node).get("thing")["uri"])
    with open("/proc/sys/net/ipv4/ip_nonlocal_bind", "w") as setting:
        setting.write("1")
    assert not is_own("10.9.0.3")


@pytest.mark.parametrize("hold", [hearth.publish, hearth.elect])
def test_a_repaired_address_follows_the_machine(hold):
    ip("address add 10.8.0.1/32 dev switch")
    ip("address add 10.6.0.2/32 dev lan")
    ip("route replace table local local 10.8.0.1 dev lo src 10.6.0.2")
    with single_node("-n", "10.8.0.1", "-p", "0", "--repair-addresses") as node:
        with hold("a", "PYRO:a@0.0.0.0:4000", ttl=30, ns=node) as handle:
            before = hearth.connect(node).get("a")
            ip(f"route replace table local local 10.8.0.1 dev lo src {ADDRESS}")
            ip("address del 10.6.0.2/32 dev lan")
            ns = hearth.connect(node)
            wait_until(lambda: ns.get("a")["uri"] == f"PYRO:a@{ADDRESS}:4000")
            assert (before["uri"], before["lease"]) == ("PYRO:a@10.6.0.2:4000", ns.get("a")["lease"])
            assert hold is hearth.publish or not handle.lost.wait(1)
        assert ns.count() == 1


def test_beside_a_name_server_in_a_vpn_serve_stays_in_the_vpn():
    ip("address add 10.88.0.5/32 dev switch")
    with single_node("-n", "10.88.0.5") as node, serving("Pyro5", node.location) as program:
        assert program.stderr.readline().startswith("serving thing at 10.88.0.5:")


@pytest.mark.parametrize("standby", [False, True])
def test_at_all_interfaces_serve_names_the_host_to_give(standby):
    options = f"host='0.0.0.0', {standby=}"
    with single_node("-n", ADDRESS, "-p", "0") as node, serving("Pyro5", node.location, options) as program:
        warning = next(line for line in program.stderr if "cannot call" in line)
        assert f"pass host='{ADDRESS}'" in warning and "use hearth.serve" not in warning


def test_serve_stays_at_its_address_while_it_has_no_file_left(tmp_path, monkeypatch):
    monkeypatch.setenv("PYRO_POLLTIMEOUT", "0.1")
    with single_node("-n", ADDRESS) as node, serving("Pyro5", node.location) as program:
        uri = hearth.wait_for("thing", PATIENCE, node)["uri"]
        Pyro5.api.Proxy(uri).child()
        limits = resource.prlimit(program.pid, resource.RLIMIT_NOFILE)
        resource.prlimit(program.pid, resource.RLIMIT_NOFILE, (3, limits[1]))
        time.sleep(2)
        resource.prlimit(program.pid, resource.RLIMIT_NOFILE, limits)
        assert Pyro5.api.Proxy(uri).child()._pyroUri.host == ADDRESS


def test_only_an_address_in_the_subnet_of_its_own_interface_counts_as_floating():
    for line in ("10.9.0.50/32 dev lan", "10.9.0.3/24 dev lan", "10.88.0.5/32 dev lan", "10.9.0.60/32 dev switch"):
        ip(f"address add {line}")
    for line in ("fd00::2/64 dev lan", "fd00::50/128 dev lan", "fd00::60/128 dev switch"):
        ip(f"address add {line} nodad")
    others = [ADDRESS, "10.9.0.3", "10.88.0.5", "10.9.0.60", "fd00::2", "fd00::60"]
    assert list(map(_lasting, ["10.9.0.50", "fd00::50", *others])) == [ADDRESS, "fd00::2", *others]


def test_a_floating_address_may_be_in_any_subnet_of_its_interface():
    ip("address add 10.8.0.2/24 dev lan")
    ip("address add 10.6.0.2/24 dev lan label lan:1")
    floating = ["10.8.0.50", "10.6.0.50"]
    for address in floating:
        ip(f"address add {address}/32 dev lan")
    assert list(map(_lasting, floating)) == ["10.8.0.2", "10.6.0.2"]
