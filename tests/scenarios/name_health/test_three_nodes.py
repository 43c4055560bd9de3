"""Health checks on three nodes."""

import pytest
from checked import CHECKS, Cluster, Worker
from lab.processes import until


@pytest.mark.slow
def test_all_nodes_hide_the_same_and_a_new_leader_writes_nothing(nodes):
    four, five = Worker(4), Worker(5)
    cluster = Cluster(CHECKS)
    first = cluster.lead_by(1)
    first.register("four", four.uri(), "pool")
    first.register("five", five.uri(), "pool")
    until("both are checked", lambda: first.state("four") == first.state("five") == "healthy")
    four.pause()
    cluster.all_show("pool", ["five"])
    record, summary = first.record("four"), first.summary()
    until("it was asked", lambda: cluster.nodes[3].metrics()['hearth_health_checks_total{result="unreachable"}'] > 0)

    second = cluster.lead_by(2)
    # Each node notes the time of a change by its own clock.
    assert {**second.record("four"), "changed_at": None} == {**record, "changed_at": None}
    index = second.metrics()["hearth_raft_last_log_index"]
    second.let_check(10)
    assert (second.summary(), second.metrics()["hearth_raft_last_log_index"]) == (summary, index)
    assert not any(count for series, count in second.metrics().items() if "health_transitions" in series)

    # One other node is enough to confirm a failure.
    cluster.nodes.pop(2).kill()
    four.resume()
    five.kill()
    cluster.all_show("pool", ["four"])


@pytest.mark.slow
def test_nodes_with_other_settings_are_reported_and_the_leaders_apply(nodes):
    worker = Worker(5)
    cluster = Cluster(CHECKS, [None, None])
    first = cluster.lead_by(1)
    first.register("alive", worker.uri(), "pool")
    # No program has port 1.
    first.register("dead", "PYRO:o@127.0.0.1:1", "pool")
    learner = cluster.nodes[3] = cluster.learner(*cluster.common)
    cluster.all_show("pool", ["alive"])
    assert learner.summary()["check"] == "pyro"

    def is_calm():
        alarms = first.alarms()
        assert "--health-check off" not in alarms, alarms
        return alarms == ""

    until("the alarms of the learner's start end", is_calm)
    until("the learner says so", lambda: "uses the leader's results" in learner.log())

    cluster.nodes[2].kill()
    cluster.voter(2, ()).ready()
    differs = f"this node has {' '.join(CHECKS)}, but node 2 has --health-check off"
    cluster.lead_by(1)
    until("the leader reports the voter", lambda: differs in first.alarms())
    cluster.all_show("pool", ["alive"])
    cluster.lead_by(2)
    cluster.all_show("pool", ["alive", "dead"])
    until("the follower reports the leader", lambda: differs in first.alarms())
    assert first.state("alive") == "unknown"
