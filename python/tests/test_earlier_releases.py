"""The clients of the last release and the cluster directories of all, with today's programs."""

import json
import re
import subprocess
import sys
import tarfile

import pytest
from faults import PATIENCE, both_pyros, endpoints, single_node
from lab.lab import VOTERS
from lab.stored import extract_lab
from prerequisites import ROOT
from test_start_ns import wait_until

import hearth

PROGRAM = """
import os, sys, threading, hearth
assert hearth.__file__.startswith(os.environ["PYTHONPATH"])
pyro, nodes, name = sys.argv[1:]
ns = hearth.connect(nodes, pyro=pyro, timeout=120)
changes, tokens = hearth.watch(name, ns=ns), []
with hearth.publish(name, "PYRO:a@localhost:1", {"x"}, ttl=600, ns=ns):
    assert hearth.wait_for(name, ns=ns)["metadata"] == ["x"]
for _ in range(2):
    with hearth.elect(name, "PYRO:a@localhost:1", ttl=600, ns=ns) as term:
        assert not term.lost.is_set()
        tokens.append(term.token)
assert tokens[0] < tokens[1] and [next(changes)["event"] for _ in range(6)] == ["register", "remove"] * 3
if hasattr(hearth, "serve"):
    api = __import__(pyro.replace("5", "5.api"), fromlist=["expose"])
    thing = api.expose(type("Thing", (), {"answer": lambda self: 42}))
    threading.Thread(target=lambda: hearth.serve({thing: name}, standby=True, ttl=600, ns=ns), daemon=True).start()
    assert api.Proxy(hearth.wait_for(name, ns=ns)["uri"]).answer() == 42
"""


@pytest.mark.slow
@both_pyros
@pytest.mark.parametrize("commit", ["8f41f400"])
def test_the_package_of_a_release_works(cluster, commit, pyro, tmp_path, monkeypatch):
    archive = subprocess.check_output(["git", "archive", f"{commit}:python", "hearth"], cwd=ROOT)
    subprocess.run(["tar", "--extract"], input=archive, cwd=tmp_path, check=True)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    command = [sys.executable, "-c", PROGRAM, pyro, endpoints(*cluster.nodes), f"earlier.{commit}.{pyro}"]
    subprocess.run(command, cwd=tmp_path, check=True, timeout=2 * PATIENCE)


@pytest.mark.slow
@pytest.mark.hosts(*VOTERS)
@pytest.mark.parametrize("commit", ["c15e71a", "c7fc9d8", "08849d7c", "7cedfdae", "48f8b88a", "8f41f400"])
def test_a_cluster_runs_from_the_directories_of_a_release(lab, commit):
    extract_lab(commit, "founded")
    for host in VOTERS:
        lab.run("", f"scp -rp lab/{host} {host}:")
    lab.start()
    lab.nsctl("register lamp PYRO:lamp@desk:4002")
    assert "PYRO:lamp" in lab.run("gamma", "nsctl -n gamma lookup lamp")
    lab.update()
    for host in VOTERS:
        lab.run(host, f"hearthd --config {host}/hearthd.toml --check-config")


@pytest.mark.slow
@pytest.mark.parametrize("old", ["clients", "nodes"])
def test_the_last_release_and_this_one_serve_each_others_clients(old, earlier, monkeypatch, tmp_path):
    program = f"{earlier}/nsctl" if old == "clients" else hearth.program("nsctl")
    if old == "nodes":
        monkeypatch.setenv("HEARTH_BIN_DIR", earlier)
    with hearth.Cluster() as cluster:

        def nsctl(line):
            command = [program, "--yes", "--endpoints", endpoints(*cluster.nodes), *line.split()]
            return subprocess.check_output(command, text=True, cwd=tmp_path, timeout=PATIENCE)

        nsctl("register lamp PYRO:lamp@desk:4002")
        assert int(nsctl("lock stage -- printenv FENCING_TOKEN")) > 0
        for line in "list", "get lamp", "history lamp", "export", "top --once", "watch --since 0.0 --count 1 lamp":
            assert "lamp" in nsctl(line), line
        nsctl("snapshot save names.snapshot")
        nsctl("remove lamp")
        nsctl("undo --since 10m")
        assert "PYRO:lamp" in nsctl("lookup lamp")
        assert len(json.loads(nsctl("-o json cluster status"))["members"]) == 3
        assert "3 of 3" in nsctl("cluster health")
        # The test above runs the last release's package.
        if old == "nodes":
            monkeypatch.setenv("PYTHONPATH", str(ROOT / "python"))
            command = [sys.executable, "-c", PROGRAM, "Pyro5", endpoints(*cluster.nodes), "new"]
            subprocess.run(command, cwd=tmp_path, check=True, timeout=2 * PATIENCE)


@pytest.mark.hosts()
@pytest.mark.parametrize(("commit", "count"), [("08849d7c", 2), ("7cedfdae", 3), ("48f8b88a", 3), ("8f41f400", 3)])
def test_a_node_answers_the_checks_of_a_released_keepalived_conf(lab, tmp_path, commit, count):
    with tarfile.open(ROOT / f"tests/releases/{commit}/data.tar.xz") as archive:
        checks = re.findall(r'^ +script "(.*)"', archive.extractfile("./keepalived.conf").read().decode(), re.MULTILINE)
    lab.run("", "ip address add 192.0.2.2/24 dev lan")
    options = f"-n 192.0.2.2 --http 9093 -s rocksdb:{tmp_path}/data --initial-cluster 1=192.0.2.2:9092 --insecure-peers"
    with single_node(*options.split(), "--floating-address", "192.0.2.9"):
        wait_until(lambda: [subprocess.call(it, shell=True) for it in checks] == [0] * count)
    with single_node(*options.split()):
        # The third check only asks whether the node has exited.
        assert [subprocess.call(it, shell=True) for it in checks] == [1, 1, 0][:count]
