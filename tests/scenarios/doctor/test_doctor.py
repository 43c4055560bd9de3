"""`nsctl doctor` names the cause of each situation that keeps programs from their name server, and no other cause."""

import contextlib
import json
import os
import shlex
import signal
from pathlib import Path

import pytest
from lab.lab import VOTERS, edit
from lab.processes import until

pytestmark = pytest.mark.hosts(*VOTERS)

OLD_SERVER = r"""
import socket
server = socket.create_server(("", 9090))
print("ready")
while True:
    client, _ = server.accept()
    client.recv(1000)
    client.sendall(b"PYRO\0\x2e" + bytes(18))
    client.close()
"""


@pytest.fixture
def doctor(lab):
    """Asserts that the doctor finds exactly the problems with these `causes`. Returns the causes of all findings."""
    lab.set_hosts_files(Path("hosts").read_text())
    for host in VOTERS:
        lab.run(host, "umask 077; echo 5f1c6a8f9a0d4c0f8d2f5f1c6a8f9a0d > cluster.key")

    def examine(causes, variables="", options="", host="alpha"):
        command = f"{variables} NSCTL_OUTPUT=json nsctl {options} doctor 2> /dev/null"
        report = json.loads(lab.run(host, command, 1 if causes else 0))
        assert [it["cause"] for it in report["findings"] if it["severity"] == "problem"] == causes.split(), report
        assert report["healthy"] == (not causes)
        return [it["cause"] for it in report["findings"]]

    return examine


@pytest.fixture
def running(lab):
    """Runs a server within a block, which begins when the server has printed `ready`."""

    @contextlib.contextmanager
    def run(command, host="beta", ready="URI = "):
        server = lab.spawn(host, "server", f"env {command}").wait_for(ready)
        yield server
        server.stop()

    return run


@pytest.mark.slow
def test_nothing_is_wrong_with_healthy_servers(lab, doctor, running):
    for server in "hearthd", "pyro4-ns", "pyro5-ns":
        with running(server, "alpha"):
            doctor("")
        with running(f"{server} -n beta"):
            doctor("")
    with running("hearthd -n 0.0.0.0"):
        doctor("", host="beta")
    options = "-s rocksdb:data --cluster-key-file cluster.key --initial-cluster 1=alpha:9092,2=beta:9092,3=gamma:9092"
    for number, host in enumerate(VOTERS, 1):
        lab.nodes[host] = lab.spawn(host, "node", f"hearthd -n {host} --node-id {number} {options}")
    for node in lab.nodes.values():
        node.wait_for("URI = ")
    doctor("", options="--endpoints alpha,beta,gamma")
    lab.nodes["gamma"].kill()
    # The others may have to elect a leader.
    lab.run("beta", "nsctl -n beta register lamp PYRO:lamp@beta:9090 && nsctl -n alpha lookup lamp")
    doctor("cluster")
    lab.stop(lab.nodes, "alpha", "beta")
    # Its host name has more addresses than its answer to a broadcast.
    lab.run("beta", "ip address add 10.9.0.12/24 dev eth0")
    lab.run("alpha", "echo 10.9.0.12 beta >> /etc/hosts")
    with running("pyro4-ns -n 0.0.0.0"):
        doctor("", "PYRO_NS_HOST=beta")


@pytest.mark.slow
def test_servers_that_programs_do_not_reach_are_found(lab, doctor, running):
    doctor("not_found")
    with running("hearthd"):
        doctor("localhost_only", "PYRO_NS_HOST=beta", host="beta")
        doctor("not_listening", "PYRO_NS_HOST=beta")
    with running("hearthd -n beta -x"):
        doctor("broadcast", options="-n beta")
        doctor("broadcast", host="beta")
    with running("hearthd", "alpha"), running("pyro5-ns -n gamma", "gamma"):
        doctor("registries")
    with running("hearthd -n beta"), running("pyro4-ns -n gamma", "gamma"):
        doctor("registries", "PYRO_NS_HOST=beta")
    lab.hosts["beta"].hosts_file.write_text("127.0.0.1 localhost\n127.0.1.1 beta\n")
    with running("hearthd -n beta"):
        doctor("hosts_file", host="beta")
    with running("hearthd -n 10.9.0.3 -x"):
        doctor("broadcast", host="beta")
    with running("hearthd -n 0.0.0.0"):
        lab.run("beta", "nsctl register lamp PYRO:lamp@beta:9090")
        doctor("hosts_file", host="beta")
    doctor("no_address", options="-n no-such-host")


@pytest.mark.slow
def test_servers_that_refuse_programs_are_explained(lab, doctor, running):
    with running("PYRO_HMAC_KEY=right hearthd -n beta"):
        doctor("hmac_key")
        doctor("hmac_key", "PYRO_HMAC_KEY=wrong")
        doctor("", "PYRO_HMAC_KEY=right")
    with running("PYRO_HMAC_KEY=right pyro4-ns -n beta"):
        doctor("hmac_key")
        doctor("hmac_key", "PYRO_HMAC_KEY=wrong")
        doctor("serializer", "PYRO_HMAC_KEY=right PYRO_SERIALIZER=pickle")
    with running("hearthd -n beta"):
        doctor("hmac_key", "PYRO_HMAC_KEY=right")
        doctor("serializer", "PYRO_SERIALIZER=dill", "--protocol pyro4")
        doctor("tls", "PYRO_SSL=1")
    Path("homes/beta/access").write_text('[[rule]]\nwho = "10.9.0.3"\nmay = ["read"]\n')
    with running("hearthd -n beta --access access"):
        doctor("denied")
    lab.run("beta", "openssl req -x509 -newkey rsa:2048 -nodes -keyout key -out cert -subj /CN=beta && scp cert alpha:")
    with running("PYRO_SSL=1 PYRO_SSL_SERVERCERT=cert PYRO_SSL_SERVERKEY=key pyro5-ns -n beta"):
        doctor("tls")
        doctor("tls", "PYRO_SSL=1")
        doctor("", "PYRO_SSL=1 PYRO_SSL_CACERTS=cert")
        doctor("tls", "PYRO_SSL=1 PYRO_SSL_CACERTS=none")
    small = "PYRO_THREADPOOL_SIZE=1 PYRO_THREADPOOL_SIZE_MIN=1 pyro4-ns -n beta"
    greedy = """python -c 'import Pyro4; kept = Pyro4.locateNS("beta"); print("ready"); input()'"""
    with running(small), running(greedy, "alpha", "ready"):
        doctor("busy")
    with running("python -m http.server 9090", ready="Serving"):
        doctor("no_pyro", options="-n beta")
    with running(f"python -c {shlex.quote(OLD_SERVER)}", ready="ready"):
        doctor("version", options="-n beta")


@pytest.mark.slow
def test_a_busy_server_and_one_that_hangs_are_not_blamed_on_a_firewall(lab, doctor, running):
    plain, tls = "PYRO_NS_HOST=beta", "PYRO_NS_HOST=beta PYRO_SSL=1"
    for cause, variables in ("", plain), ("tls", tls):
        with running("hearthd -n beta -x") as server:
            # It stands still until the doctor has given up a connection to it.
            server.send_signal(signal.SIGSTOP)
            wait = "until ss -Htn state close-wait | grep -q .; do sleep 0.1; done"
            lab.spawn("beta", "waker", f"sh -c '{wait}; kill -CONT {server.pid}'")
            assert "slow" in doctor(cause, variables)
            server.send_signal(signal.SIGSTOP)
            assert "slow" not in doctor("mute", variables, "--timeout 1")
            server.send_signal(signal.SIGCONT)
    deaf = 'import socket; server = socket.create_server(("", 9090), backlog=1); print("ready"); input()'
    with running(f"python -c '{deaf}'", ready="ready"):
        assert "slow" not in doctor("mute", plain, "--timeout 1")
    with running("pyro5-ns -n beta -x -s sql:names"):
        Path("homes/beta/names").write_bytes(bytes(100))
        assert "slow" not in doctor("refused", plain)
        lab.run("beta", "nft 'table inet f { chain in { type filter hook input priority 0; policy drop; }; }'")
        assert "slow" not in doctor("silent", plain, "--timeout 1")


@pytest.mark.slow
def test_a_second_registry_is_found_wherever_it_is(doctor, running):
    with running("hearthd", "alpha"):
        for server in "hearthd", "pyro4-ns":
            with running(f"{server} -n beta -x"):
                doctor("registries", "PYRO_NS_HOST=beta")
        with running("hearthd -n 127.0.0.2", "alpha"):
            doctor("registries", "PYRO_NS_HOST=127.0.0.2")
    with running("hearthd -p 9100", "alpha"), running("hearthd -p 9200", "alpha"):
        doctor("registries", "PYRO_NS_PORT=9200", "-p 9100")
    # One server under several addresses.
    for server in "hearthd", "pyro4-ns":
        with running(f"{server} -n 0.0.0.0", "alpha"):
            doctor("", "PYRO_NS_HOST=alpha", "-n 127.0.0.2")
    node = "hearthd -s rocksdb:data --cluster-key-file cluster.key"
    voter, learner = f"{node} -n beta --node-id 1 --initial-cluster 1=beta:9092", f"{node} --join beta:9092 --learner"
    with running(voter), running(learner, "alpha"):
        doctor("", "PYRO_NS_HOST=beta")
        doctor("")


@pytest.mark.slow
def test_a_server_with_one_serializer_is_examined(lab, doctor, running):
    for server in "pyro4-ns", "hearthd":
        with running(f"PYRO_SERIALIZERS_ACCEPTED=pickle {server} -n beta"):
            lab.run("alpha", "nsctl register gone PYRO:gone@gamma:1")
            doctor("serializer dead_uri")
            doctor("dead_uri", "PYRO_SERIALIZER=pickle", "--protocol pyro4")
    with running("PYRO_SERIALIZERS_ACCEPTED=pickle pyro4-ns -n beta"):
        doctor("", "PYRO_SERIALIZER=pickle")


def test_variables_and_registered_addresses_are_judged(lab, doctor, running):
    with running("hearthd -n beta"):
        doctor("environment", "PYRO_NSHOST=beta")
        doctor("environment", "PYRO_SERIALIZERS_ACCEPTED=json")
        doctor("", "PYRO_SERIALIZERS_ACCEPTED=json", "--protocol pyro4")
        doctor("environment", "PYRO_NS_PORT=abc")
        for name, location in zip("abcd", ["localhost:1", "0.0.0.0:1", "gamma:1", "beta:9090"]):
            lab.run("alpha", f"nsctl register {name} PYRO:{name}@{location}")
        doctor("local_uri wildcard_uri dead_uri")


def problems(lab, host, options=""):
    """Returns the cause of each problem that the doctor finds, with its text and its fix."""
    report = json.loads(lab.run(host, f"nsctl -o json {options} doctor 2> /dev/null", None))
    return [(it["cause"], f"{it['text']} {it['fix']}") for it in report["findings"] if it["severity"] == "problem"]


def problems_with(lab, host, options, cause):
    """Returns the problems once `cause` is among them. On a busy machine, a server may answer the doctor too late."""
    return until(f"doctor finds {cause}", lambda: cause in dict(found := problems(lab, host, options)) and found)


def start_alone(lab, host):
    """Starts one node of three, and waits until it answers at its HTTP port."""
    lab.nodes[host] = lab.spawn(host, "node", f"hearthd --config {host}/hearthd.toml")
    lab.retry(host, f"hearthd probe {lab.hosts[host].address}:9093 2>&1 | grep majority")


@pytest.mark.parametrize(
    ("own_name", "init"),
    [("127.0.1.1", ""), pytest.param("in the network", "--client-tls", marks=pytest.mark.slow)],
)
def test_a_node_that_waits_for_a_majority_is_not_taken_for_a_missing_server(lab, own_name, init):
    if own_name == "in the network":
        lab.set_hosts_files(Path("hosts").read_text())
    lab.init(init)
    lab.start()
    for node in lab.nodes.values():
        node.kill()
        node.wait()
    start_alone(lab, "gamma")
    for host, options, causes in [
        ("gamma", "", ["waiting"]),
        ("alpha", "-n gamma", ["waiting"]),
        ("", "--config lab/admin/nsctl.toml", ["not_listening", "not_listening", "waiting"]),
    ]:
        found = problems_with(lab, host, options, "waiting")
        assert [cause for cause, _ in found] == causes, found
        assert "is running, and waits for a majority" in found[-1][1] and "Start the other nodes" in found[-1][1]
        assert all("no second server" in text and "`hearthd" not in text for _, text in found), found
    # The advice brings the cluster back.
    lab.start(["alpha"])
    lab.retry("", "nsctl --config lab/admin/nsctl.toml register lamp PYRO:lamp@beta:1")


@pytest.mark.slow
def test_both_possibilities_are_named_where_no_node_says_that_it_waits(lab, running):
    def names_both(options, cause):
        [(found, text)] = problems_with(lab, "alpha", options, cause)
        assert found == cause and "for a majority" in text, text
        assert text.index("no second server") < text.index("`hearthd"), text

    lab.init("")
    with running("python -m http.server 9093", ready="Serving"):
        Path("homes/beta/readyz").write_text("not ready\n")
        names_both("-n beta", "not_listening")
    with running("hearthd -p 9190 --http 0.0.0.0:9093"):
        names_both("-n beta", "not_listening")
    start_alone(lab, "gamma")
    names_both("", "not_found")
    lab.run("gamma", "nft 'table inet f { chain in { type filter hook input priority 0; tcp dport 9093 drop; }; }'")
    names_both("-n gamma", "not_listening")


@pytest.mark.slow
@pytest.mark.hosts(*VOTERS, "bench")
def test_a_machine_in_a_second_network_is_led_to_a_server_on_all_addresses(lab):
    def leads_to_all_addresses(host, options, cause):
        for _, text in problems_with(lab, host, options, cause):
            assert '`host = "0.0.0.0"` under `[settings]` in cluster.toml' in text, text
            assert "`nsctl cluster apply`" in text and "`-n 0.0.0.0`" in text and "-n 192.168" not in text, text

    lab.set_hosts_files(Path("hosts").read_text())
    for number, host in enumerate(VOTERS, 1):
        lab.run(host, f"ip address add 192.168.5.{number}/24 brd + dev eth0")
    lab.run("bench", "ip -4 address flush dev eth0 && ip address add 192.168.5.9/24 brd + dev eth0")
    # Without a default route, a broadcast needs the network's own address.
    os.environ["PYRO_BROADCAST_ADDRS"] = "192.168.5.255"
    lab.init("")
    lab.start()
    leads_to_all_addresses("bench", "", "unreachable")
    leads_to_all_addresses("bench", "-n 192.168.5.1", "not_listening")
    leads_to_all_addresses("alpha", "-n 192.168.5.1", "not_listening")
    # The advice is the same if no broadcast shows that a server runs there, or if its name is unknown.
    lab.hosts["bench"].hosts_file.write_text("127.0.0.1 localhost\n")
    leads_to_all_addresses("bench", "", "no_address")
    lab.run("bench", "nft 'table inet f { chain in { type filter hook input priority 0; udp sport 9091 drop; }; }'")
    leads_to_all_addresses("bench", "-n 192.168.5.1", "not_listening")
    lab.run("bench", "nft delete table inet f")
    # The setting that the advice names serves this machine.
    lab.stop(lab.nodes, *VOTERS)
    edit("lab/admin/cluster.toml", "[settings]", '[settings]\nhost = "0.0.0.0"')
    lab.update()
    lab.start()
    lab.retry("bench", "nsctl doctor && nsctl -n 192.168.5.1 doctor")
    assert lab.python("bench", "import Pyro5.api; print(Pyro5.api.locate_ns()._pyroUri.host)").startswith("192.168.5.")
    lab.retry("", "nsctl cluster verify lab")


@pytest.mark.slow
def test_a_machine_without_a_default_route_gets_advice_that_helps_pyro(lab, running):
    locate = "python -c 'import Pyro4, Pyro5.api; Pyro4.locateNS(); Pyro5.api.locate_ns()' 2>&1"
    lab.set_hosts_files(Path("hosts").read_text())
    lab.run("alpha", "ip route flush default")
    with running("hearthd -n beta"):
        for variables, cause in ("", "not_found"), ("PYRO_NS_HOST=beta", "broadcast"):
            assert "Network is unreachable" in lab.run("alpha", f"{variables} {locate}", 1)
            report = json.loads(lab.run("alpha", f"{variables} nsctl -o json doctor", 1))
            [problem] = [it for it in report["findings"] if it["severity"] == "problem"]
            assert problem["cause"] == cause and "set PYRO_BROADCAST_ADDRS" in problem["fix"], problem
        lab.run("alpha", f"export PYRO_BROADCAST_ADDRS=10.9.0.255; {locate} && nsctl doctor")


@pytest.mark.slow
def test_the_names_of_dead_machines_are_listed_once_and_by_host(lab, doctor, running):
    for options, causes in ("", "dead_uri"), ("--health-check tcp --health-interval 0.5", "dead_uri unhealthy_name"):
        with running(f"hearthd -n beta {options}"):
            for port, host in enumerate(["alpha", "gamma"] * 2, 1):
                lab.run("alpha", f"nsctl register n{port} PYRO:object@{host}:{port}")
            if options:
                lab.retry("alpha", "test $(nsctl list --health unhealthy | grep -c object@) = 4")
            doctor(causes)
            report = lab.run("alpha", "nsctl doctor", 1)
            assert "\n  alpha: n1 at port 1, n3 at port 3" in report, report
            assert "\n  gamma: n2 at port 2, n4 at port 4" in report, report
            assert report.count("n1") == 1 and report.endswith("1 problem found.\n"), report
