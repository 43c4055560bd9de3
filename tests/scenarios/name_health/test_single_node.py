"""Health checks on a single node."""

import contextlib
import socket
import time

import Pyro4
import Pyro5.api
import pytest
from checked import CHECKS, Worker, start
from lab.processes import reserved_port, until

# No program has port 1.
DEAD = [f"PYRO:o@127.0.1.{number}:1" for number in range(1, 30)]


def test_tag_queries_leave_out_dead_hung_and_missing_objects(nodes):
    port = reserved_port()
    four, five = Worker(4, host="127.0.0.1", port=port), Worker(5, objects=2)
    node = start(*CHECKS)

    def shows(*names):
        until(f"only {names} are shown", lambda: node.tagged("pool") == sorted(names))
        for query in ("metadata_all", "metadata_any"):
            assert sorted(node.call("Pyro.NameServer", "list", family=4, **{query: ["pool"]})) == sorted(names)
        assert sorted(node.call("Pyro.NameServer", "yplookup", meta_any=["pool"])) == sorted(names)

    node.register("four", four.uri(), "pool")
    node.register("five", five.uri(), "pool")
    node.register("alias", "PYRONAME:four")
    until("both are checked", lambda: node.state("four") == node.state("five") == "healthy")
    before, changed = node.record("four"), node.summary()["changed"]
    assert before["health_since"] and before["health_reason"] is None, before

    four.kill()
    shows("five")
    record = node.record("four")
    assert (record["health"], record["health_reason"]) == ("unhealthy", "the connection is refused"), record
    assert record["revision"] == before["revision"]
    assert node.summary()["changed"] != changed and node.summary()["unhealthy_daemons"] == 1
    for resolve in (Pyro4.resolve, Pyro5.api.resolve):
        assert {str(resolve(f"PYROMETA:pool@{node.location}")) for _ in range(10)} == {five.uri()}
    assert str(node.call("Pyro.NameServer", "lookup", "four")) == four.uri()
    assert node.call("Pyro.NameServer", "count") == len(node.call("Pyro.NameServer", "list")) == 4
    assert sorted(node.call("Pyro.NameServer", "list", prefix="f")) == ["five", "four"]

    five.pause()
    # An object that may not answer is better than none.
    until("all are unhealthy", lambda: node.state("five") == "unhealthy")
    shows("four", "five")
    # Another family takes over the address.
    successor = Worker(5, host="127.0.0.1", port=port)
    shows("four")
    five.resume()
    shows("four", "five")
    assert five.log() == successor.log() == []

    node.register("second", five.uri(1), "pool")
    five.ask("unregister", "o1")
    shows("four", "five")
    assert node.record("second")["health_reason"] == "the daemon does not have the object"
    five.ask("register", "o1")
    shows("four", "five", "second")

    # The guard does not hold back refusals, however many.
    odd = 'dead "\\\n'
    for number, uri in enumerate(DEAD):
        node.register(f"{odd}{number}", uri, "pool")
    shows("four", "five", "second")
    counts = {
        f'hearth_health_names{{state="{state}"}}': count
        for state, count in (("healthy", 3), ("unhealthy", 29), ("unknown", 1))
    }
    counts["hearth_health_unhealthy_daemons"] = 29
    until("the metrics count them", lambda: counts.items() <= node.metrics().items())
    assert node.metrics()[r'hearth_health_unhealthy_since_seconds{name="dead \"\\\n0"}'] > 1e9
    assert node.state("alias") == "unknown"
    until("there is no alarm", lambda: node.alarms() == "")
    for line in (f'a daemon is unhealthy now daemon="{four.location}"', "a daemon is healthy now", 'object="o1"'):
        until(f"the log has {line}", lambda line=line: line in node.log())


@pytest.mark.slow
def test_marks_outlast_a_restart_but_not_their_names_or_the_checks(nodes):
    worker, storage = Worker(5), ("-s", "rocksdb:names")
    tcp = ("--health-check", "tcp", "--health-interval", "0.2")
    node = start(*storage, *tcp)
    node.register("alive", worker.uri(), "pool")
    # A connection does not tell that the object is missing.
    node.register("missing", worker.uri(7), "pool")
    for number in range(120):
        node.register(f"dead.{number}", f"PYRO:o@127.0.1.{number + 1}:1", "pool")
    until("the dead are hidden", lambda: node.tagged("pool") == ["alive", "missing"])
    until("the metrics count them", lambda: node.metrics()['hearth_health_names{state="unhealthy"}'] == 120)
    assert sum(series.startswith("hearth_health_unhealthy_since") for series in node.metrics()) == 100
    until("the log has them", lambda: node.log().count("is unhealthy now") >= 100)
    node.call("Pyro.NameServer", "remove", prefix="dead.1")
    until("marks go with their names", lambda: node.summary()["unhealthy_daemons"] == 89)
    assert node.log().count("is unhealthy now") == 100
    summary = node.summary()

    node.kill()
    node = start(*storage, *tcp)
    assert node.tagged("pool") == ["alive", "missing"]
    index = node.metrics()["hearth_raft_last_log_index"]
    node.let_check(3 * 89, "unreachable")
    assert (node.summary(), node.metrics()["hearth_raft_last_log_index"]) == (summary, index)

    node.kill()
    node = start(*storage, "--health-interval", "3")
    assert len(node.tagged("pool")) == 91 and node.state("dead.0") == node.state("alive") == "unknown"
    assert (node.summary()["check"], node.summary()["unhealthy_daemons"]) == ("off", 0)
    until("the marks are dropped", lambda: node.metrics()['hearth_health_transitions_total{state="unknown"}'] == 90)
    until("it warns", lambda: "--health-interval has no effect while health checks are off" in node.log())


@pytest.mark.slow
def test_a_missing_object_stays_hidden_while_its_daemon_is_too_slow_to_tell(nodes):
    worker = Worker(5)
    node = start(*CHECKS)
    node.register("there", worker.uri())
    node.register("gone", worker.uri(7))
    until("the object is missed", lambda: node.state("gone") == "unhealthy")
    # The daemon shakes hands, but the question about its objects times out. One check may be past that already.
    worker.ask("hesitate")
    node.let_check(2)
    worker.ask("tell")
    node.let_check(5)
    assert (node.state("there"), node.state("gone")) == ("healthy", "unhealthy")
    assert node.metrics()['hearth_health_transitions_total{state="unhealthy"}'] == 1


@pytest.mark.slow
def test_a_daemon_is_checked_once_for_all_its_names_and_for_autoclean(nodes):
    worker, settings = Worker(5, objects=50), "hearthd.toml"
    with open(settings, "w") as file:
        file.write('autoclean = 3\nlog-level = "info,hearth_node::autoclean=debug"')
    node = start(*CHECKS, "--config", settings)
    for number in range(50):
        uri = worker.uri(number)
        node.register(f"n{number}", uri.replace("127.0.0.1", "localhost") if number % 2 else uri)
    until("both spellings are checked", lambda: node.state("n0") == node.state("n1") == "healthy")
    node.let_check(3)

    def counts():
        """Returns the daemon's connections, the health checks and autoclean's findings, at a moment between checks."""
        while True:
            connection_count, metrics = worker.connection_count(), node.metrics()
            if connection_count == worker.connection_count():
                checks = [metrics[f'hearth_{kind}_checks_total{{result="alive"}}'] for kind in ("health", "autoclean")]
                return connection_count, *checks

    until("autoclean knows the daemon", lambda: counts()[2] > 0)
    began, first, round_count = time.monotonic(), counts(), node.log().count("autoclean has judged")
    until("autoclean has had two rounds", lambda: node.log().count("autoclean has judged") >= round_count + 2)
    connection_count, check_count, finding_count = (after - before for after, before in zip(counts(), first))
    # One check may be under way at either end.
    assert abs(connection_count - check_count) <= 1, (connection_count, check_count)
    assert finding_count >= check_count - 1, (finding_count, check_count)
    # A slow machine only lowers the number of checks.
    assert check_count <= (time.monotonic() - began) / (0.2 * 0.85) + 2, check_count


@pytest.mark.slow
def test_a_hung_daemon_with_a_full_queue_outlasts_a_restart_of_the_node(nodes):
    settings = "hearthd.toml"
    with open(settings, "w") as file:
        file.write("autoclean = 3")
    options = (*CHECKS[:-1], "1", "--config", settings, "-s", "rocksdb:names")
    hung, node = Worker(5), start(*options)
    hung.pause()
    node.register("hung", hung.uri())
    until("it is marked", lambda: "hung" in (node.record("hung")["health_reason"] or ""))
    node.kill()
    # Clients fill its queue, so that the next node gets no connection.
    host, port = hung.location.split(":")
    with contextlib.suppress(TimeoutError):
        while True:
            socket.create_connection((host, port), 2).close()
    node = start(*options)
    node.let_check(1, "unreachable")
    # This name is younger than the failures of the other, so it does not go before that.
    node.register("dead", DEAD[0])
    until("the dead one is removed", lambda: "dead" not in node.call("Pyro.NameServer", "list"))
    assert node.state("hung") == "unhealthy"
