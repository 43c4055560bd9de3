"""The keys in the configuration file of `nsctl` go only to the cluster of that file."""

import subprocess

import pytest
from conftest import reserved_port
from faults import PATIENCE, Tap, single_node
from test_registries import broadcasts, impostor  # noqa: F401

import hearth

HMAC_KEY = "a secret of the clients"


def write(path, text):
    path.write_text(text)
    path.chmod(0o600)


def nsctl(config, *words):
    command = [hearth.program("nsctl"), "--config", str(config), *map(str, words)]
    return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=PATIENCE)


def test_another_server_gets_no_proof_of_the_files_cluster_key(impostor, tmp_path, monkeypatch):  # noqa: F811
    config, other = tmp_path / "nsctl.toml", impostor.location
    write(tmp_path / "key", "0123456789abcdef" * 4)
    with single_node() as node:
        write(config, f"endpoints = '{node.location}'\ncluster-key-file = 'key'")
        for words in f"-n {other}", f"--endpoints {other},{node.location}", f"-p {other.partition(':')[2]}":
            done = nsctl(config, *words.split(), "count")
            assert (done.stdout, done.stderr) == ("1\n", "")
        with monkeypatch.context() as patch:
            patch.setenv("PYRO_NS_PORT", other.partition(":")[2])
            assert nsctl(config, "count").stdout == "1\n"
            assert "camera@" in nsctl(config, "resolve", f"PYRONAME:camera@{other}").stdout
        assert not impostor.proofs
        nsctl(config, "-n", other, "--cluster-key-file", tmp_path / "key", "count")
        assert impostor.proofs


def test_another_server_gets_no_message_that_is_signed_with_the_files_key(tmp_path, monkeypatch):
    config = tmp_path / "nsctl.toml"
    with single_node("-k", HMAC_KEY) as node, single_node() as other, Tap(other) as tap:
        write(config, f"endpoints = '{node.location}'\nkey = '{HMAC_KEY}'")
        for words in (
            f"-n {tap.location} count",
            f"import pyro4://{tap.location}",
            f"ping PYRO:Pyro.NameServer@{tap.location}",
            f"resolve PYRONAME:Pyro.NameServer@{tap.location}",
        ):
            assert nsctl(config, *words.split()).returncode == 0, words
        with broadcasts(monkeypatch, tap.location):
            assert tap.location in nsctl(config, "doctor").stdout
            # The file's own server is down, and PYRO_NS_HOST names it.
            node.kill()
            monkeypatch.setenv("PYRO_NS_HOST", node.host)
            monkeypatch.setenv("PYRO_NS_PORT", str(node.port))
            assert nsctl(config, "count").returncode == 5
        assert tap.requests and not tap.count(b"HMAC")


@pytest.mark.slow
def test_a_member_gets_the_files_key_and_a_tunnel_is_told_the_way(tmp_path):
    config = tmp_path / "nsctl.toml"
    with hearth.Cluster(2, {"PYRO_HMAC_KEY": HMAC_KEY}) as pair, Tap(pair.nodes[1]) as tunnel:
        listed, member = pair.nodes
        write(config, f"endpoints = '127.0.0.1:{reserved_port()}, {listed.location}'\nkey = '{HMAC_KEY}'")
        # The last is another name of the same address.
        for location in listed.location, member.location, f"127.1:{member.port}":
            assert nsctl(config, "-n", location, "count").stdout == "1\n"
        refused = nsctl(config, "-n", tunnel.location, "count")
        assert refused.returncode == 6 and f"the keys of {config} are not used" in refused.stderr
        assert nsctl(config, "-n", tunnel.location, "-k", HMAC_KEY, "count").stdout == "1\n"
