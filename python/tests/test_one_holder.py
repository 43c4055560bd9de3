"""The next holder of a lock starts only when the last one has released it, or must have stopped."""

from __future__ import annotations

import contextlib
import functools
import os
import random
import shutil
import subprocess
import threading
import time
from pathlib import Path
from typing import Any, Callable, Iterator

import Pyro5.api
import pytest
from conftest import start_python
from faults import (
    OTHER_URI,
    PATIENCE,
    PATIENT,
    URI,
    Background,
    Tap,
    allows_for_stalls,
    endpoints,
    errors,
    followers,
    killed,
    reserved_port,
    single_node,
    stock_proxy,
    used_store,
)
from processes import needs
from test_start_ns import wait_until

import hearth
from hearth.leases.lock_lease import new_lock_lease

pytestmark = pytest.mark.usefixtures("patient")

#: Longer than any test, where nothing may expire.
LONG = 600
NamingError = errors("Pyro5").NamingError
LOST_NAME = "the last holder has lost the name"
needs_lock: pytest.MarkDecorator = needs("nsctl lock")  # type: ignore[no-untyped-call]
both_kinds = pytest.mark.parametrize("kind", [pytest.param("lock", marks=needs_lock), "elect"])

#: The ways in which another client takes the name `a` from its holder.
LOSSES: dict[str, Callable[[Any], object]] = {
    "remove": lambda ns: ns.remove("a"),
    "prefix": lambda ns: ns.remove(prefix="a"),
    "regex": lambda ns: ns.remove(regex="a$"),
    "overwrite": lambda ns: (ns.register("a", OTHER_URI), ns.remove("a")),
    "revoke": lambda ns: ns.revoke_lease(ns.get("a")["lease"]),
}


def client(*nodes: Any) -> hearth.Client:
    return hearth.connect(endpoints(*nodes), pyro="Pyro5", timeout=PATIENCE)


def registry(node: Any) -> Any:
    return stock_proxy("Pyro5", node.location, "Hearth.Registry")


def nsctl(node: Any, *words: object) -> subprocess.Popen[str]:
    command = [hearth.program("nsctl"), "--endpoints", node.location, *map(str, words)]
    return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def hold_once(kind: str, node: Any, ttl: float = LONG) -> None:
    """Waits for the lock `a`, and releases it."""
    if kind == "lock":
        assert nsctl(node, "lock", "a", "--ttl", ttl, "--", "echo", "ran").communicate()[0] == "ran\n"
    else:
        hearth.elect("a", URI, ttl, client(node)).start().close()


def assert_kept_back(node: Any, reason: str) -> None:
    with pytest.raises(NamingError, match=f"^conflict: .*{reason}"):
        registry(node).grant_lease(LONG, "a", new_lock_lease("a"))


@pytest.mark.parametrize("loss", LOSSES)
def test_a_holder_that_has_lost_its_name_keeps_the_lock_until_it_leaves(
    hearth_ns: hearth.Server, loss: str, caplog: pytest.LogCaptureFixture
) -> None:
    ns = client(hearth_ns)
    with Tap(hearth_ns) as tap:
        with hearth.elect("a", URI, LONG, ns) as first:
            LOSSES[loss](ns)
            assert first.lost.wait(PATIENCE)
            second = Background(hearth.elect("a", URI, LONG, client(tap)).start)
            wait_until(lambda: tap.count(b"grant_lease") > 3 or not second.thread.is_alive())
            assert second.thread.is_alive() and not ns.list("a")
        second.result().close()
    assert caplog.text.count(LOST_NAME) == 1


@pytest.mark.slow
@allows_for_stalls
def test_a_holder_without_its_name_keeps_the_lock_beyond_its_ttl(hearth_ns: hearth.Server, ttl: float = 3) -> None:
    ns = client(hearth_ns)
    with hearth.elect("a", URI, ttl, ns) as term:
        ns.remove("a")
        assert term.lost.wait(PATIENCE)
        time.sleep(2 * ttl)
        assert_kept_back(hearth_ns, LOST_NAME)
    hold_once("elect", hearth_ns)


@pytest.mark.parametrize("is_on_disk", [False, True])
def test_a_learner_keeps_locks_back_after_a_start_of_its_voter_without_leases(is_on_disk: bool, tmp_path: Path) -> None:
    peers = [f"127.0.0.1:{reserved_port()}" for _ in range(2)]
    voter = single_node("--initial-cluster", f"1={peers[0]}", "-s", f"rocksdb:{tmp_path}" if is_on_disk else "memory")
    with voter, single_node("--peer-addr", peers[1], "--join", peers[0], "--learner") as learner:
        assert_kept_back(learner, "the start of the name server")


@needs_lock
@pytest.mark.parametrize("loss", ["prefix", "revoke"])
def test_the_next_job_starts_when_the_last_has_ended(hearth_ns: hearth.Server, loss: str) -> None:
    holder = nsctl(hearth_ns, "lock", "a", "--ttl", LONG, "--", "sh", "-c", "trap '' TERM; echo; read line")
    assert holder.stdout is not None and holder.stdout.readline()
    began = time.monotonic()
    LOSSES[loss](client(hearth_ns))
    waiting = nsctl(hearth_ns, "lock", "a", "--", "echo", "ran")
    hasty = nsctl(hearth_ns, "lock", "a", "--no-wait", "--", "echo", "ran")
    output, log = hasty.communicate()
    # After 10 s the job is killed.
    if time.monotonic() < began + 10:
        assert (output, hasty.returncode) == ("", 4) and LOST_NAME in log
    holder.communicate("\n")
    output, log = waiting.communicate(timeout=PATIENCE)
    assert (holder.returncode, output) == (5, "ran\n") and log.count(LOST_NAME) <= 1


def test_a_server_that_has_lost_its_name_keeps_the_lock_while_a_call_runs(hearth_ns: hearth.Server) -> None:
    program = start_python(
        f"import logging, time, Pyro5.api, hearth\nlogging.basicConfig()\n{PATIENT}"
        "@Pyro5.api.expose\nclass Thing:\n    def work(self):\n        print(flush=True)\n"
        "        while not hearth.connect().list('done'):\n            time.sleep(0.05)\n"
        f"hearth.serve({{Thing: 'a'}}, standby=True, ttl={LONG}, grace=0)"
    )
    try:
        assert program.stdout is not None and program.stderr is not None
        ns = client(hearth_ns)
        record = ns.wait("a", PATIENCE)
        Background(lambda: Pyro5.api.Proxy(record["uri"]).work())
        program.stdout.readline()
        ns.remove("a")
        assert any("lost a" in line for line in program.stderr)
        time.sleep(0.5)
        assert_kept_back(hearth_ns, record["lease"] or "")
        ns.register("done", URI)
        assert ns.wait("a", PATIENCE)["lease"] != record["lease"]
    finally:
        program.kill()
        program.communicate()


@both_kinds
def test_the_lock_of_a_dead_holder_is_free_when_its_lease_ends(hearth_ns: hearth.Server, kind: str) -> None:
    began, calls = time.monotonic(), registry(hearth_ns)
    lease = calls.grant_lease(2, "a", new_lock_lease("a"))
    with contextlib.suppress(NamingError):
        calls.register("a", URI, lease=lease, if_revision="0.0")
        calls.revoke_lease(lease)
    hold_once(kind, hearth_ns)
    assert time.monotonic() > began + 2


def test_an_operator_frees_a_lock_as_the_refusal_says(hearth_ns: hearth.Server) -> None:
    calls = registry(hearth_ns)
    lease = calls.grant_lease(LONG, "a", new_lock_lease("a"))
    calls.register("a", URI, lease=lease, if_revision="0.0")
    assert [calls.revoke_lease(lease) for _ in range(2)] == [1, 0]
    assert_kept_back(hearth_ns, f"`nsctl lease revoke --force {lease}`")
    assert nsctl(hearth_ns, "lease", "revoke", "--force", lease).wait() == 0
    hold_once("elect", hearth_ns)


def test_only_a_lease_that_asks_for_a_free_name_is_kept_back(hearth_ns: hearth.Server) -> None:
    """Those are the calls of the contenders of release 0.8.0."""
    ns, calls = client(hearth_ns), registry(hearth_ns)
    with hearth.elect("a", URI, LONG, ns):
        ns.remove("a")
        assert calls.grant_lease(LONG, "a") is None
        lease = calls.grant_lease(LONG)
        with pytest.raises(NamingError, match=f"^conflict: {LOST_NAME}"):
            calls.register("a", URI, lease=lease, if_revision="0.0")
        with hearth.publish("a", OTHER_URI, ttl=LONG, ns=ns), hearth.elect("ab", URI, LONG, ns):
            pass
    calls.register("a", URI, lease=lease, if_revision="0.0")


@both_kinds
def test_a_standby_waits_for_a_holder_whose_lease_is_not_tied_to_the_name(hearth_ns: hearth.Server, kind: str) -> None:
    """Such is a holder of release 0.8.0, and any holder at a node of that release."""
    ns = client(hearth_ns)
    lease = ns.grant_lease(LONG)
    ns.register("a", URI, lease=lease)
    with Tap(hearth_ns) as tap:
        standby = Background(functools.partial(hold_once, kind, tap))
        wait_until(lambda: tap.count(b"leases") > 0)
        ns.remove("a")
        wait_until(lambda: tap.count(b"leases") > 3 or not standby.thread.is_alive())
        assert standby.thread.is_alive()
        ns.revoke_lease(lease)
        standby.result()


def test_the_id_of_a_lease_must_stand_for_its_lock(hearth_ns: hearth.Server) -> None:
    calls, wanted = registry(hearth_ns), new_lock_lease("ä")
    for name, lease in [("a", wanted), (None, wanted), ("ä", "nonsense")]:
        pytest.raises(ValueError, calls.grant_lease, LONG, name, lease)
    assert [calls.grant_lease(LONG, "ä", wanted) for _ in range(2)] == [wanted, wanted]


def test_a_client_cannot_keep_back_a_lock_that_it_may_not_take(tmp_path: Path) -> None:
    (tmp_path / "access.toml").write_text('[[rule]]\nwho = "anyone"\nmay = ["read", "write:b"]\n')
    with single_node("--access", f"{tmp_path}/access.toml") as node, pytest.raises(NamingError, match="^denied: "):
        registry(node).grant_lease(LONG, "a", new_lock_lease("a"))


@both_kinds
def test_a_contender_does_not_wait_for_its_own_lost_lease(hearth_ns: hearth.Server, kind: str) -> None:
    with Tap(hearth_ns) as tap:
        tap.lose_response = b"grant_lease"
        Background(functools.partial(hold_once, kind, tap)).result()
    assert registry(hearth_ns).leases()["total"] == 0


@both_kinds
def test_a_contender_that_ends_before_it_hears_of_its_lease_leaves_none(hearth_ns: hearth.Server, kind: str) -> None:
    class Mute(Tap):
        def _forward(self, request: bytes, node: Any) -> bool:
            self.lose_response = b"grant_lease"
            return super()._forward(request, node)

    calls = registry(hearth_ns)
    with Mute(hearth_ns) as tap:
        if kind == "lock":
            program = nsctl(tap, "lock", "a", "--ttl", LONG, "--no-learn", "--", "true")
            end = program.terminate
        else:
            election = hearth.elect("a", URI, LONG, hearth.connect(tap.location, learn=False))
            end = election.close
            Background(election.start)
        wait_until(lambda: calls.leases()["total"])
        end()
        wait_until(lambda: not calls.leases()["total"])


@pytest.mark.slow
def test_a_lock_outlasts_its_name_and_all_processes_of_a_cluster(hearth_cluster: hearth.Cluster) -> None:
    ns = client(*hearth_cluster.nodes)
    with hearth.elect("a", URI, LONG, ns):
        LOSSES["revoke"](ns)
        leader, other = hearth_cluster.leader(PATIENCE), followers(hearth_cluster)[0]
        with killed(leader):
            client(other).register("b", URI)
            assert_kept_back(other, LOST_NAME)
        with killed(*hearth_cluster.nodes):
            pass
        for node in hearth_cluster.nodes:
            client(node).register("b", URI)
            assert_kept_back(node, LOST_NAME)
    Background(functools.partial(hold_once, "elect", leader)).result()


def test_contenders_that_begin_together_at_several_nodes_take_turns(cluster: hearth.Cluster) -> None:
    barrier = threading.Barrier(len(cluster.nodes))

    def compete(node: hearth.Server) -> None:
        ns = client(node)
        for number in range(5):
            barrier.wait(PATIENCE)
            hearth.elect(f"together.{number}", URI, LONG, ns).start().close()

    for thread in [Background(functools.partial(compete, node)) for node in cluster.nodes]:
        thread.result()


@both_kinds
@pytest.mark.parametrize(
    "storage", ["memory", "rocksdb", *(pytest.param(it, marks=pytest.mark.slow) for it in ("sql", "dbm"))]
)
def test_a_newcomer_waits_for_its_ttl_after_a_start_without_leases(kind: str, storage: str, tmp_path: Path) -> None:
    began = time.monotonic()
    with single_node("-s", storage if storage == "memory" else f"{storage}:{tmp_path}/names") as node:
        hold_once(kind, node, 2)
        assert time.monotonic() > began + 2
        assert_kept_back(node, "before the start of the name server")
        hearth.publish("a", URI, ttl=LONG, ns=client(node)).start().close()


@needs_lock
def test_after_a_restart_the_contenders_say_why_they_wait(
    hearth_ns: hearth.Server, caplog: pytest.LogCaptureFixture
) -> None:
    reason = "a holder from before the start of the name server may still run"
    with killed(hearth_ns):
        pass
    hasty = nsctl(hearth_ns, "lock", "a", "--ttl", LONG, "--no-wait", "--", "echo", "ran")
    with Tap(hearth_ns) as tap:
        waiting = nsctl(tap, "lock", "a", "--ttl", LONG, "--", "echo", "ran")
        election = hearth.elect("a", URI, LONG, client(hearth_ns))
        Background(election.start)
        wait_until(lambda: tap.count(b"grant_lease") > 3 and reason in caplog.text or waiting.poll() is not None)
        waiting.terminate()
        election.close()
    for program in (hasty, waiting):
        output, log = program.communicate()
        assert (output, log.count(reason)) == ("", 1)
    assert hasty.returncode == 4 and caplog.text.count(reason) == 1
    # As `nsctl lock` of release 0.8.0 does it.
    calls = registry(hearth_ns)
    with pytest.raises(NamingError, match=f"^conflict: {reason}"):
        calls.register("a", "PYRONAME:nsctl-lock.beta.7", lease=calls.grant_lease(LONG), if_revision="0.0")


def test_a_restart_does_not_shorten_the_wait_of_a_new_directory(tmp_path: Path) -> None:
    with single_node("-s", f"rocksdb:{tmp_path}") as node:
        with killed(node):
            pass
        assert_kept_back(node, "with a new directory")


def test_a_registry_with_rocksdb_does_not_wait_after_a_restart(tmp_path: Path) -> None:
    with single_node("-s", used_store(tmp_path)) as node:
        for _ in range(2):
            hearth.elect("a", URI, LONG, client(node), timeout=PATIENCE).start().close()
            with killed(node):
                pass


@pytest.mark.slow
def test_a_newcomer_waits_after_a_recovery(hearth_cluster: hearth.Cluster) -> None:
    for node in hearth_cluster.nodes:
        node.kill()
    storage = next(word for word in hearth_cluster.nodes[0]._arguments if word.startswith("rocksdb:"))
    subprocess.run([hearth.program("hearthd"), "recover", "--force-new-cluster", "--yes", "-s", storage], check=True)
    with single_node("-s", storage) as survivor:
        assert_kept_back(survivor, "before a restore or a recovery")


def test_a_newcomer_waits_for_its_ttl_after_a_restore(tmp_path: Path) -> None:
    snapshot, data = tmp_path / "names.snap", tmp_path / "data"
    with single_node("-s", f"rocksdb:{data}") as node:
        assert nsctl(node, "snapshot", "save", snapshot).wait() == 0
        with killed(node):
            shutil.rmtree(data)
            subprocess.run([hearth.program("hearthd"), "restore", snapshot, "-s", f"rocksdb:{data}"], check=True)
            began = time.monotonic()
        hold_once("elect", node, 2)
        assert time.monotonic() > began + 2
        with killed(node):
            pass
        assert_kept_back(node, "before a restore or a recovery")
        # A later restart needs no wait. The file of times says that the registry began long ago.
        node.stop()
        times = data / "rocksdb" / "hearth-times"
        title, *samples = times.read_text().splitlines()
        times.write_text("\n".join([title, *(f"{line.split()[0]} 1000000000" for line in samples), ""]))
        node.start()
        hearth.elect("a", URI, LONG, client(node), timeout=PATIENCE).start().close()


@pytest.mark.skipif(not hasattr(time, "CLOCK_BOOTTIME"), reason="imitates the clocks of Linux")
@pytest.mark.parametrize("look", ["is_set", "wait"])
def test_a_term_is_lost_in_a_suspend(hearth_ns: hearth.Server, look: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """In a suspend, only this clock goes on."""
    monkeypatch.setattr("hearth.leases.claim._RENEWAL_INTERVAL_MAX", LONG)
    read = time.clock_gettime
    with hearth.elect("a", URI, LONG) as term:
        waiting = Background(term.lost.wait)
        assert not term.lost.wait(0.1)
        monkeypatch.setattr(time, "clock_gettime", lambda clock: read(clock) + LONG * (clock == time.CLOCK_BOOTTIME))
        assert term.lost.is_set() if look == "is_set" else waiting.result()


@contextlib.contextmanager
def repeated(*turns: Callable[[], object]) -> Iterator[None]:
    """Calls each function again and again, in a thread of its own."""
    is_over = threading.Event()

    def repeat(turn: Callable[[], object]) -> None:
        while not is_over.wait(0.2):
            turn()

    threads = [Background(functools.partial(repeat, turn)) for turn in turns]
    try:
        yield
    finally:
        is_over.set()
        for thread in threads:
            thread.result()


@pytest.mark.slow
@needs_lock
@allows_for_stalls
def test_jobs_never_overlap_under_drawn_faults(tmp_path: Path, ttl: float = 3) -> None:
    """Each holder notes the time and its token for as long as it may act. Half of the contenders are newcomers."""
    seed = int(os.environ.get("HEARTH_SEED", "1"))
    print("seed", seed)
    choices, notes = random.Random(seed), tmp_path / f"notes-{ttl}"
    notes.touch()
    job = f"trap '' TERM; for _ in $(seq 15); do echo $(date +%s%N) $FENCING_TOKEN >> {notes}; sleep 0.1; done"

    def lock(*options: str) -> None:
        program = nsctl(node, "lock", "a", "--ttl", ttl, *options, "--", "sh", "-c", job)
        log = program.communicate()[1]
        assert program.returncode in (0, 4, 5), log

    def elect(timeout: float) -> None:
        try:
            with hearth.elect("a", URI, ttl, client(deaf), timeout=timeout) as term, notes.open("a", 1) as file:
                for _ in range(15):
                    # The time is taken first, so a delay cannot make the term seem longer.
                    now = time.time_ns()
                    if term.lost.wait(0.1):
                        return
                    file.write(f"{now} {term.token}\n")
        except errors("Pyro5").PyroError as error:
            assert str(error).startswith(("timed out: ", "unknown stream")), error

    def tokens() -> list[int]:
        lines = notes.read_text().split("\n")[:-1]
        return [token for _, token in sorted(tuple(map(int, line.split())) for line in lines)]

    with single_node() as node, Tap(node) as deaf:
        # These holders notice a loss only when they renew.
        deaf.swallow = [b"get_next_stream_item"]
        ns, faults = client(node), [*LOSSES, "restart", "restart"]
        choices.shuffle(faults)
        with repeated(lock, lambda: lock("--no-wait"), lambda: elect(0.5), lambda: elect(2 * ttl)):
            for fault in [*faults, None]:
                seen = set(tokens())
                wait_until(lambda seen=seen: set(tokens()) - seen)  # type: ignore[misc]
                time.sleep(choices.uniform(0, 0.5))
                if fault == "restart":
                    node.kill() if choices.random() < 0.5 else node.stop()
                    node.start()
                elif fault is not None:
                    # The holder may just have left.
                    with contextlib.suppress(NamingError):
                        LOSSES[fault](ns)
    assert tokens() == sorted(tokens()), (faults, notes.read_text())
