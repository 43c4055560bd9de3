"""A member that lacks a protection of the voters is closed, and protections still come and go node by node."""

from pathlib import Path

import pytest
from lab.lab import VOTERS, Lab, edit
from lab.processes import Node, until

CLOSED = "this node serves only the cluster key, because it lacks the "
PLAN = "lab/admin/cluster.toml"
BROADCAST = """
import socket
asker = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
asker.settimeout(1)
asker.sendto(b"GET_NSURI", ("desk", 9091))
try:
    print(asker.recv(200).decode())
except TimeoutError:
    print("no answer")
"""


def restart(lab: Lab, host: str) -> None:
    """Restarts a voter between the gates that `cluster update` prints, and that `cluster apply` runs."""
    lab.run("", f"nsctl cluster wait lab {host} --may-stop --timeout 120")
    lab.stop(lab.nodes, host)
    lab.start([host])
    lab.run("", f"nsctl cluster wait lab {host} --changed --timeout 120")


def readiness(lab: Lab, host: str) -> str:
    return lab.run("", f"curl -s http://{host}:9093/readyz")


@pytest.mark.slow
@pytest.mark.hosts(*VOTERS, "desk")
def test_voters_of_the_last_release_close_a_learner_and_are_upgraded_node_by_node(lab: Lab, earlier: str) -> None:
    lab.run("", f"{earlier}/nsctl cluster init {' '.join(VOTERS)} --out lab")
    lab.run("", f"{earlier}/nsctl cluster init --add desk --learner --out lab")
    for host in [*VOTERS, "desk"]:
        lab.run("", f"scp -rp lab/{host} {host}:")
    for host in VOTERS:
        options = ["--config", f"{host}/hearthd.toml"]
        lab.nodes[host] = Node(*options, name=f"{host}-old", host=lab.hosts[host], program=f"{earlier}/hearthd")
    for host in VOTERS:
        lab.nodes[host].ready()
    lab.nsctl("register lamp PYRO:lamp@desk:4002")

    edit("homes/desk/desk/hearthd.toml", 'access = "', '# access = "')
    lab.start(["desk"])
    assert f"{CLOSED}access rules" in lab.run("desk", "nsctl -n localhost remove lamp", None)
    assert lab.python("alpha", BROADCAST) == "no answer"
    assert "PYRO:lamp" in lab.run("desk", "nsctl -n localhost --cluster-key-file desk/cluster.key lookup lamp")
    assert CLOSED in lab.nsctl("cluster health", None)

    edit("homes/desk/desk/hearthd.toml", '# access = "', 'access = "')
    lab.stop(lab.nodes, "desk")
    lab.start(["desk"])
    until("it answers broadcasts", lambda: "Pyro.NameServer" in lab.python("alpha", BROADCAST))
    for host in VOTERS:
        restart(lab, host)
        lab.run("desk", f"nsctl -n {host} register {host} PYRO:lamp@desk:4002")
        assert CLOSED not in lab.log(host)


@pytest.mark.parametrize("count", [pytest.param(3, marks=pytest.mark.slow), pytest.param(2, marks=pytest.mark.full)])
@pytest.mark.hosts(*VOTERS)
def test_a_key_and_tls_are_rolled_out_and_taken_away(lab: Lab, count: int) -> None:
    voters = list(VOTERS[:count])
    *first, last = voters
    lab.init("", voters=voters)
    lab.start(voters)
    plan = Path(PLAN).read_text()
    Path(PLAN).write_text(plan.replace("client-tls = false", "client-tls = true") + "key = 'a secret'\n")
    lab.update(voters)
    for host in first:
        restart(lab, host)
    until("the last voter closes", lambda: f"{CLOSED}HMAC key and TLS" in readiness(lab, last))
    restart(lab, last)

    Path(PLAN).write_text(plan.replace("client-tls = false", "client-tls = 'off'"))
    lab.update(voters)
    assert {'key = ""', 'tls = "off"'} < set(Path(f"lab/{last}/hearthd.toml").read_text().splitlines())
    for host in voters:
        restart(lab, host)
        lab.run("", f"nsctl -n {host} register {host} PYRO:lamp@desk:4002")
    lab.retry("", "nsctl cluster verify lab")
