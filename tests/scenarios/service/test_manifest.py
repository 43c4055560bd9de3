"""Nodes with the variables of the Kubernetes manifest: an upgrade, and the commands of its guide."""

import re
import shlex

import pytest
from lab.isolation import ROOT
from lab.lab import VOTERS, Lab
from lab.processes import Node


def environment(host: str) -> dict[str, str]:
    """Returns the variables of a pod, with the hosts and the home directories of the lab."""
    manifest = (ROOT / "deploy/kubernetes/hearth.yaml").read_text()
    found = re.findall(r'^ *- {name: (\w+), value: "?(.*?)"?}$', manifest, re.MULTILINE)
    variables = {name: re.sub("/(etc|var/lib)/hearth/", "", value) for name, value in found}
    founders = ",".join(f"{number}={name}:9092" for number, name in enumerate(VOTERS, 1))
    return variables | {"HEARTH_NODE_ID": str(VOTERS.index(host) + 1), "HEARTH_INITIAL_CLUSTER": founders}


@pytest.mark.slow
@pytest.mark.hosts(*VOTERS)
def test_pods_are_upgraded_one_by_one_and_nsctl_administers_in_each(lab: Lab, earlier: str) -> None:
    prefixes = {}

    def start(host: str, name: str, programs: str, variables: dict[str, str]) -> None:
        words = [f"{variable}={value}" for variable, value in variables.items()]
        lab.nodes[host] = Node(*words, f"{programs}hearthd", name=name, program="env", host=lab.hosts[host])
        prefixes[host] = shlex.join(["env", *words, f"{programs}nsctl"])

    for host in VOTERS:
        lab.run(host, "umask 077; echo 5f1c6a8f9a0d4c0f8d2f5f1c6a8f9a0d > cluster-key")
        start(host, f"{host}-old", f"{earlier}/", environment(host) | {"HEARTH_HOST": "0.0.0.0"})
    for host in VOTERS:
        lab.nodes[host].ready()
    for count, host in enumerate(reversed(VOTERS), 1):
        lab.stop(lab.nodes, host)
        start(host, f"{host}-new", "", environment(host))
        lab.nodes[host].ready()
        lab.retry("", f"curl -fs http://{lab.hosts[host].address}:9093/readyz")
        lab.retry("", f"nsctl -n {host} register --replace {host} PYRO:lamp@desk:4002")
        for pod, nsctl in prefixes.items():
            lab.retry(pod, f"{nsctl} cluster health")
            lab.retry(pod, f"{nsctl} snapshot save - > names.snap")
            assert f"Holds {count} name" in lab.run(pod, "nsctl snapshot status names.snap")

    # A client that reaches the pod by IPv4 may have no IPv6.
    own = "import Pyro5.api as p; print(p.locate_ns('alpha').lookup('Pyro.NameServer'))"
    assert lab.python("beta", own) == "PYRO:Pyro.NameServer@0.0.0.0:9090"
    assert "denied: " in lab.run("alpha", "nsctl --yes cluster remove 3", 6)
    lab.run("alpha", f"{prefixes['alpha']} --yes cluster remove 3")
