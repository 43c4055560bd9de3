"""The Python packages and the cluster directories of earlier releases, with today's programs."""

import re
import subprocess
import sys
import tarfile

import pytest
from faults import PATIENCE, both_pyros, endpoints, single_node
from prerequisites import ROOT, release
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


@pytest.mark.full
def test_the_first_cluster_toml_is_read_and_its_directories_are_accepted(tmp_path):
    def run(*command):
        subprocess.run(command, cwd=tmp_path, check=True)

    hosts = ["127.0.0.2", "127.0.0.3", "127.0.0.4"]
    run(f"{release('c7fc9d8')}/nsctl", "cluster", "init", *hosts, "--out", "lab")
    run(hearth.program("hearthd"), "--config", "lab/127.0.0.2/hearthd.toml", "--check-config")
    secrets = {file: file.read_bytes() for kind in ("key", "pem") for file in tmp_path.glob(f"lab/*/*.{kind}")}
    run(hearth.program("nsctl"), "cluster", "update", "lab")
    run(hearth.program("hearthd"), "--config", "lab/127.0.0.2/hearthd.toml", "--check-config")
    assert len(secrets) > 9 and all(file.read_bytes() == content for file, content in secrets.items())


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
