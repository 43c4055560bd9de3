"""Scripts as the documentation of this release showed them."""

import subprocess

import Pyro4
import pytest

import hearth


@pytest.mark.parametrize("by", ["nsctl", "Pyro"])
def test_a_dead_node_is_removed_with_force(hearth_cluster, by):
    leader = hearth_cluster.leader()
    dead = next(node for node in hearth_cluster.nodes if node is not leader)
    node_id = hearth_cluster.nodes.index(dead) + 1
    dead.kill()
    with Pyro4.Proxy(f"PYRO:Hearth.Cluster@{leader.host}:{leader.port}") as cluster:
        if by == "nsctl":
            command = [hearth.program("nsctl"), "-n", leader.host, "-p", str(leader.port), "--yes"]
            subprocess.run([*command, "cluster", "remove", str(node_id), "--force"], check=True)
        else:
            cluster.remove(node_id, force=True)
        assert len(cluster.members()) == 2
