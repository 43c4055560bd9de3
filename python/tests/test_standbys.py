"""What a change of holder costs among many standbys, in replicated commands."""

from __future__ import annotations

import contextlib
import http.client
import queue
import threading
from functools import partial
from pathlib import Path
from typing import Any, Iterator

import pytest
from conftest import reserved_port
from faults import OTHER_URI, PATIENCE, URI, Background, Tap, single_node
from test_start_ns import wait_until

import hearth
from hearth.client.nodes import REGISTRY, Nodes
from hearth.leases.election import Election
from hearth.leases.last_holder import LastHolder

pytestmark = pytest.mark.usefixtures("patient")
crowds = pytest.mark.parametrize("count", [20, pytest.param(200, marks=pytest.mark.full)])

#: Longer than any test, where nothing may expire.
LONG = 600
#: The commands that one change of holder may cost.
COMMANDS_MAX = 30


class Contest:
    """Standbys for the name `a`, which is taken at first."""

    def __init__(self, node: hearth.Server, http_port: int) -> None:
        self.node = node
        self.ns = hearth.connect(node.location, timeout=PATIENCE)
        self.ns.register("a", OTHER_URI)
        self.standbys: list[Election] = []
        #: For each standby's thread, the revision of the holder that it has last taken note of.
        self.noted: dict[threading.Thread, str] = {}
        self._winners: queue.Queue[Election] = queue.Queue()
        self._http_port = http_port

    def join(self, count: int, location: str | None = None) -> None:
        def compete(standby: Election) -> None:
            standby.start()
            self._winners.put(standby)

        for _ in range(count):
            self.standbys.append(hearth.elect("a", URI, LONG, location or self.node.location))
            Background(partial(compete, self.standbys[-1]))
        self.settle()

    def settle(self) -> None:
        """Waits until each standby knows the present holder, and so has made all of its writes."""
        revision = self.ns.get("a")["revision"]
        wait_until(lambda: list(self.noted.values()).count(revision) == len(self.standbys))

    @contextlib.contextmanager
    def next_term(self) -> Iterator[Election]:
        with contextlib.closing(self._winners.get(timeout=PATIENCE)) as winner:
            self.standbys.remove(winner)
            yield winner

    def commands(self) -> int:
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self._http_port)) as connection:
            connection.request("GET", "/metrics")
            lines = connection.getresponse().read().decode().splitlines()
        return next(int(line.split()[1]) for line in lines if line.startswith("hearth_commands_applied_total"))

    def grant(self, name: str) -> Any:
        nodes = hearth.client.client.nodes_of(self.ns, URI)
        return nodes.write(nodes.search(), REGISTRY, "grant_lease", LONG, name)


@pytest.fixture
def contest(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Contest]:
    rules, port, note = tmp_path / "access.toml", reserved_port(), LastHolder.note
    rules.write_text('[[rule]]\nwho = "anyone"\nmay = ["read", "write:a"]\n')

    def noting(last: LastHolder, nodes: Nodes, search: Any, record: Any) -> None:
        note(last, nodes, search, record)
        made.noted[threading.current_thread()] = record["revision"]

    monkeypatch.setattr(LastHolder, "note", noting)
    with single_node("-p", "0", "--http", f"127.0.0.1:{port}", "--access", str(rules)) as node:
        made = Contest(node, port)
        yield made
        for standby in made.standbys:
            standby.close()


@crowds
@pytest.mark.parametrize("end", ["revoked", "expired"])
def test_the_first_change_and_later_ones_cost_few_commands(contest: Contest, count: int, end: str) -> None:
    contest.join(count)
    lease = None
    while lease is None:
        try:
            granted = contest.ns.grant_lease(2 if end == "expired" else LONG)
            before = contest.commands() + 1
            contest.ns.register("a", OTHER_URI, lease=granted)
            lease = granted
        except Exception as error:
            # The machine has stalled for the whole lease.
            assert str(error).startswith("unknown lease: ")
    if end == "revoked":
        contest.ns.revoke_lease(lease)
    for _ in range(3):
        with contest.next_term():
            contest.settle()
            after = contest.commands()
            assert after - before <= COMMANDS_MAX
            before = after


@pytest.mark.slow
def test_programs_that_each_want_one_turn_cost_few_commands(contest: Contest, count: int = 60) -> None:
    contest.join(count)
    before, tokens = contest.commands(), []
    contest.ns.remove("a")
    for _ in range(count):
        with contest.next_term() as term:
            tokens.append(term.token)
    assert tokens == sorted(set(tokens))
    assert contest.commands() - before <= 6 * count


def test_the_last_standby_gets_a_lease_at_its_first_request(contest: Contest) -> None:
    with Tap(contest.node) as tap:
        contest.join(10, tap.location)
        while len(contest.standbys) > 1:
            contest.standbys.pop(0).close()
        tap.requests.clear()
        contest.ns.remove("a")
        with contest.next_term():
            assert tap.count(b"grant_lease") == 1


@pytest.mark.slow
def test_a_standby_that_hangs_before_it_registers_is_passed_over(contest: Contest) -> None:
    with Tap(contest.node) as tap:
        tap.hold = b"get_next_stream_item"
        contest.join(1, tap.location)
        contest.ns.remove("a")
        assert contest.grant("a")
        tap.released.set()
        with contest.next_term() as term:
            assert not term.lost.is_set()


def test_a_head_start_ends_with_its_lease_or_its_registration(contest: Contest) -> None:
    before = contest.commands()
    assert contest.grant("a") is None and contest.commands() == before
    contest.ns.remove("a")
    contest.ns.revoke_lease(contest.grant("a"))
    lease = contest.grant("a")
    assert lease
    contest.ns.register("a.other", URI, lease=lease)
    assert contest.grant("a")


def test_a_client_gets_no_head_start_for_a_name_that_it_may_not_take(contest: Contest) -> None:
    assert contest.grant("b") and contest.grant("b")


def test_a_standby_takes_over_at_a_node_of_the_last_release(
    contest: Contest, monkeypatch: pytest.MonkeyPatch
) -> None:
    write = Nodes.write

    def as_earlier(nodes: Nodes, search: Any, target: str, method: str, *args: Any, **kwargs: Any) -> Any:
        surplus = [None] if method == "grant_lease" and len(args) > 2 else []
        return write(nodes, search, target, method, *args, *surplus, **kwargs)

    monkeypatch.setattr(Nodes, "write", as_earlier)
    contest.join(2)
    contest.ns.remove("a")
    with contest.next_term():
        contest.settle()
