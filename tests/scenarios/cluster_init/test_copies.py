"""Copies of a cluster's directory that have lost their file modes, or have an earlier key."""

import pytest

pytestmark = [pytest.mark.slow, pytest.mark.hosts("alpha")]


def test_open_keys_are_reported_and_new_secrets_are_closed(lab):
    lab.init("", voters=["alpha"])
    lab.start(["alpha"])
    assert "chmod" not in lab.retry("", "nsctl cluster verify lab")
    lab.run("", "chmod -R go+rX lab")
    for command in "verify lab", "update lab", "rotate-key lab", "init --add beta --out lab":
        assert "has mode 644. Run chmod -R go= lab" in lab.run("", f"nsctl cluster {command}")
    lab.run("", """echo 'key = "secret"' >> lab/admin/cluster.toml && nsctl cluster update lab""")
    assert set(lab.run("", "stat -c %a lab/*/{cluster.key,cluster.toml,hearthd.toml,nsctl.toml}").split()) == {"600"}


def test_an_outdated_key_is_reported_once(lab):
    lab.init("", voters=["alpha"])
    lab.start(["alpha"])
    lab.run("", f"echo {'0123456789abcdef' * 4} | tee lab/*/cluster.key")
    assert lab.run("", "nsctl cluster verify lab", 6).count("does not accept the given cluster key, which") == 1
