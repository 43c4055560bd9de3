"""Nodes on networks that are slow, new or different. This machine is alpha (10.9.0.1), and the other is beta."""

import shlex
import socket
import struct
import threading
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import Pyro4
import pytest
from lab.isolation import needs_ipv6
from lab.processes import PATIENCE, Node, certify, until

pytestmark = pytest.mark.hosts("beta")

HOSTS = "127.0.0.1 localhost\n10.9.0.1 alpha\n10.9.0.2 beta\n"


@pytest.fixture(autouse=True)
def _names(lab):
    Pyro4.config.COMMTIMEOUT = PATIENCE
    lab.set_hosts_files(HOSTS)


def start(name, options, **keywords):
    return Node(*options.split(), name=name, **keywords)


def log(name: str) -> str:
    return Path(f"{name}.log").read_text()


def wait_for(name: str, text: str = "URI = ") -> None:
    until(f"{name} prints {text!r}", lambda: text in log(name))


@contextmanager
def proxy(location: str, name: str = "Pyro.NameServer") -> Iterator[Any]:
    with Pyro4.Proxy(f"PYRO:{name}@{location}") as made:
        yield made


def finds(location: str, name: str) -> bool:
    try:
        with proxy(location) as ns:
            return bool(ns.lookup(name))
    except Pyro4.errors.PyroError:
        return False


def register(location: str, name: str) -> None:
    with proxy(location) as ns:
        ns.register(name, "PYRO:object@host:1")


def members(location: str) -> str:
    with proxy(location, "Hearth.Cluster") as cluster:
        return repr(cluster.members())


def status(location: str) -> str:
    with proxy(location, "Hearth.Cluster") as cluster:
        return repr(cluster.status())


def accepts(host: str, port: int) -> bool:
    try:
        socket.create_connection((host, port), 10).close()
    except ConnectionRefusedError:
        return False
    return True


def founder(number: int, founders: str) -> str:
    return f"-s rocksdb:data{number} --insecure-peers --node-id {number} --initial-cluster {founders}"


def serve_names(server: socket.socket) -> None:
    """Answers each DNS query late; every name has the IPv4 address of alpha."""
    while True:
        query, asker = server.recvfrom(512)
        question = query[12 : query.index(b"\0", 12) + 5]
        is_ipv4 = question[-4:-2] == b"\0\1"
        answer = query[:2] + struct.pack(">5H", 0x8180, 1, is_ipv4, 0, 0) + question
        if is_ipv4:
            answer += struct.pack(">HHHIH", 0xC00C, 1, 1, 0, 4) + socket.inet_aton("10.9.0.1")
        threading.Timer(2.2, server.sendto, (answer, asker)).start()


@pytest.mark.slow
def test_a_cluster_forms_and_grows_while_names_are_slow_to_resolve(lab):
    Path("resolv.conf").write_text("nameserver 127.0.0.1\n")
    server = socket.socket(type=socket.SOCK_DGRAM)
    server.bind(("127.0.0.1", 53))
    threading.Thread(target=serve_names, args=(server,), daemon=True).start()
    for number in (1, 2, 3):
        start(f"n{number}", f"-p 700{number} " + founder(number, "1=one:8001,2=two:8002,3=three:8003"))
    start("learner", "-p 7004 --insecure-peers --learner --join one:8001")
    for name in ("n1", "n2", "n3", "learner"):
        wait_for(name)
        assert "slow to resolve" in log(name)
    register("localhost:7001", "a")
    assert finds("localhost:7004", "a")


@pytest.mark.slow
def test_a_cluster_forms_where_ipv6_is_dropped_in_silence(lab):
    needs_ipv6()
    lab.run("", "ip address add fd66::1/64 dev lan nodad")
    lab.run("beta", "ip address add fd66::2/64 dev eth0 nodad")
    # Packets for IPv6 go to a network card that does not exist.
    lab.run("", "ip neighbour replace fd66::2 lladdr 02:00:00:00:00:09 dev lan")
    lab.run("beta", "ip neighbour replace fd66::1 lladdr 02:00:00:00:00:09 dev eth0")
    lab.set_hosts_files(HOSTS + "fd66::1 alpha\nfd66::2 beta\n")
    start("alpha", "-x -n alpha " + founder(1, "1=alpha:9092,2=beta:9092"))
    start("beta", "-x -n beta " + founder(2, "1=alpha:9092,2=beta:9092"), host=lab.hosts["beta"])
    wait_for("alpha")
    wait_for("beta")
    register("10.9.0.1:9090", "a")
    assert finds("10.9.0.2:9090", "a")
    assert accepts("fd66::1", 9092) and accepts("10.9.0.1", 9092)


def test_a_cluster_on_both_versions_forms_by_names_that_appear_later(lab):
    needs_ipv6()
    # The nodes' names appear after their start, with IPv6 addresses only.
    for number in (1, 2):
        options = f"-n :: -x -p 700{number} --http 710{number} "
        start(f"n{number}", options + founder(number, "1=one:8001,2=two:8002"), HEARTH_LOG="info")
        wait_for(f"n{number}", "peers at other addresses")
        # Every pod of Kubernetes starts like this.
        (line,) = [it for it in log(f"n{number}").splitlines() if "peers at other addresses" in it]
        assert " INFO " in line, line
    lab.run("", "ip address add fd66::1/64 dev lo nodad")
    lab.set_hosts_files(HOSTS + "fd66::1 one two\n")
    wait_for("n1")
    for host in ("[fd66::1]", "10.9.0.1"):
        register(f"{host}:7001", "a")
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        assert direct.open(f"http://{host}:7101/livez").status == 200
    for version in (4, 6):
        start(f"v{version}", f"-n 0.0.0.0 -x -p 720{version}", PYRO_PREFER_IP_VERSION=str(version))
        wait_for(f"v{version}")
        assert accepts("10.9.0.1", 7200 + version) and not accepts("fd66::1", 7200 + version)
        assert accepts("::1", 7200 + version) == (version == 6)


@pytest.mark.slow
def test_a_cluster_with_the_hosts_file_of_debian_serves_other_machines(lab):
    lab.set_hosts_files(HOSTS.replace("10.9.0.1", "127.0.1.1"))
    start("alpha", "-n alpha --http 9093 " + founder(1, "1=alpha:9092"))
    start("alone", "-n alpha -p 7001")
    wait_for("alpha", "URI = PYRO:Pyro.NameServer@alpha:9090")
    assert "Broadcast server running" in log("alpha")
    assert accepts("10.9.0.1", 9090) and accepts("10.9.0.1", 9093)
    wait_for("alone")
    assert not accepts("10.9.0.1", 7001)


def page_status(url: str, host: str) -> int:
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        return int(direct.open(urllib.request.Request(url, headers={"Host": host})).status)
    except urllib.error.HTTPError as error:
        return error.code


def test_a_page_on_all_interfaces_opens_under_the_name_of_the_machine(lab):
    socket.sethostname("alpha")
    lab.set_hosts_files("127.0.0.1 localhost\n127.0.1.1 alpha.lab.example alpha\n")
    start("alpha", "-n 0.0.0.0 -x --http 9093")
    wait_for("alpha")
    assert "Web page: http://alpha:9093/\n" in log("alpha")
    for host, code in (("alpha", 200), ("ALPHA.lab.example", 200), ("alpha.other.example", 403), ("beta", 403)):
        assert page_status("http://alpha:9093/", f"{host}:9093") == code, host
    socket.sethostname("unknown")
    start("unknown", "-n 0.0.0.0 -x -p 7001 --http 7002")
    wait_for("unknown", "Web page: http://localhost:7002/\n")


@pytest.mark.slow
def test_founders_find_their_entries_and_restart_while_no_name_resolves(lab):
    """Debian's hosts file on this machine, and one list without ids or ports."""
    Path("node.toml").write_text("initial-cluster = ['Alpha', 'beta']\ninsecure-peers = true\nnobc = true\n")
    debian_hosts = HOSTS.replace("10.9.0.1", "127.0.1.1")
    Path("hosts").write_text(debian_hosts)
    # Only its address tells the other machine which entry it is.
    lab.run("beta", "hostname other && cp ../../node.toml .")
    start("beta", "--config node.toml -n 0.0.0.0 -s rocksdb:b", host=lab.hosts["beta"])
    for number, (name, host) in enumerate((("alpha.lab", "0.0.0.0"), ("vm", "0.0.0.0"), ("vm", "alpha"))):
        socket.sethostname(name)
        options = f"--config node.toml -n {host} -s rocksdb:a"
        node = start("alpha", options)
        wait_for("alpha")
        wait_for("beta")
        register("10.9.0.1:9090", f"before{number}")
        assert finds("beta:9090", f"before{number}") and finds("localhost:9090", f"before{number}")
        node.stop()

        Path("hosts").write_text("127.0.0.1 localhost\n")
        node = start("alpha", options, HEARTH_LOG="warn,hearth_node::network=info")
        wait_for("alpha", "own name to resolve" if host == "alpha" else "peers at other addresses")
        Path("hosts").write_text(debian_hosts)
        wait_for("alpha")
        register("10.9.0.1:9090", f"after{number}")
        assert "'alpha:9090'" in status("beta:9090"), status("beta:9090")
        node.stop()


@pytest.mark.slow
def test_a_named_node_serves_localhost_too_without_more_rights(lab):
    needs_ipv6()
    start("alpha", "-n alpha -x --http 9093 " + founder(1, "1=alpha:9092"))
    wait_for("alpha")
    register("localhost:9090", "a")
    assert finds("alpha:9090", "a") and finds("[::1]:9090", "a")
    assert not accepts("127.0.0.1", 9093)
    for location in ("alpha:9090", "localhost:9090"):
        with proxy(location, "Hearth.Cluster") as cluster:
            try:
                cluster.remove(7)
            except Pyro4.errors.PyroError as error:
                assert "denied" in str(error), error
            else:
                raise AssertionError("it may administer")

    # An address means that address, and another server keeps localhost.
    with socket.create_server(("127.0.0.1", 7002)):
        for host, port in (("10.9.0.1", 7001), ("alpha", 7002)):
            start(host, f"-n {host} -x -p {port} --insecure-peers --learner --join alpha --peer-addr alpha:1{port}")
            wait_for(host)
            assert finds(f"alpha:{port}", "a")
    assert not accepts("127.0.0.1", 7001) and not accepts("::1", 7002)
    start("asked", "-n 10.9.0.1 -x -p 7003", HEARTH_LISTEN_LOCALHOST="1")
    wait_for("asked")
    register("localhost:7003", "b")


@pytest.mark.slow
def test_a_joining_node_announces_what_its_certificate_covers_or_refuses(lab):
    certify("alpha", "beta", "stranger")
    lab.run("", "for it in alpha beta stranger; do cat $it-key.pem >> $it.pem; done; scp ca.pem beta.pem beta:")
    tls = "--insecure-peers --peer-tls-ca ca.pem --peer-tls-cert"
    start(
        "beta",
        f"-n beta -x -s rocksdb:data --node-id 1 --initial-cluster 1=beta:9092 {tls} beta.pem",
        host=lab.hosts["beta"],
    )
    wait_for("beta")
    register("beta:9090", "a")
    for options, code in (("stranger.pem", 1), ("alpha.pem --peer-addr 10.9.0.1", 2)):
        assert start("refused", f"--learner --join beta {tls} {options}").wait(60) == code
        assert "not for 10.9.0.1" in log("refused") and "nsctl certs node" in log("refused")
    assert "10.9.0.1" not in members("beta:9090")
    for options in ("--learner", "-n alpha -x -s rocksdb:voter"):
        node = start("alpha", f"{options} --join beta {tls} alpha.pem")
        wait_for("alpha")
        assert finds("localhost:9090", "a") and "alpha:9092" in members("beta:9090")
        node.stop()


def move(lab, options: str, location: str) -> None:
    """Gives this machine another address while a learner runs on it."""
    start("beta", "-n beta -x " + founder(1, "1=beta:9092"), host=lab.hosts["beta"])
    learner = start("alpha", f"--insecure-peers --learner --join beta {options}")
    wait_for("alpha")
    wait_for("beta")
    lab.run("", "ip address del 10.9.0.1/24 dev lan")
    wait_for("alpha", "has lost its address")
    lab.run("", "ip address add 10.9.0.19/24 dev lan")
    lab.set_hosts_files(HOSTS.replace("10.9.0.1 ", "10.9.0.19 "))
    register("beta:9090", "a")
    until("the learner follows", lambda: finds(location, "a"))
    register(location, "b")
    assert "from 10.9.0.1 to 10.9.0.19" in log("alpha") and log("alpha").count("URI = ") == 1
    learner.terminate()
    assert learner.wait() == 0


@pytest.mark.slow
def test_a_learner_follows_a_change_of_its_address(lab):
    move(lab, "", "localhost:9090")


@pytest.mark.slow
def test_a_node_follows_its_name_to_a_new_address(lab):
    move(lab, "-n alpha -x --peer-addr alpha -s rocksdb:learner", "alpha:9090")


@pytest.mark.slow
def test_a_node_follows_its_name_also_with_ip_nonlocal_bind(lab):
    Path("/proc/sys/net/ipv4/ip_nonlocal_bind").write_text("1")
    test_a_node_follows_its_name_to_a_new_address(lab)


@pytest.mark.slow
def test_a_machine_with_a_new_address_keeps_its_names_and_its_copy_gets_none(lab):
    """The two machines have one machine id and one host name, as copies of one image do."""
    Path("rules").write_text("[[rule]]\nwho = 'anyone'\nmay = ['read', 'write:own']\n")
    Path("rules").chmod(0o600)
    lab.run("beta", f"hostname {socket.gethostname()} && cp -p ../../rules .")
    learner = "--access rules --insecure-peers --learner --join beta"
    start("beta", "--access rules -n beta -x " + founder(1, "1=beta:9092"), host=lab.hosts["beta"])
    wait_for("beta")
    start("beta", f"{learner} -p 7001 --peer-addr 10.9.0.2:8001", host=lab.hosts["beta"])
    laptop = start("alpha", learner)
    wait_for("alpha")
    register("localhost:9090", "a")
    laptop.stop()

    other = "import Pyro4; Pyro4.Proxy('PYRO:Pyro.NameServer@localhost:7001').register('a', 'PYRO:o@h:1')"
    until("the other machine is denied", lambda: "denied: " in lab.run("beta", f"python -c {shlex.quote(other)}", None))

    lab.run("", "ip address del 10.9.0.1/24 dev lan")
    lab.run("", "ip address add 10.9.0.19/24 dev lan")
    start("moved", learner)
    wait_for("moved")
    register("localhost:9090", "a")
