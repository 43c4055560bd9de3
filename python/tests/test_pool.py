"""`hearth.Pool`."""

import asyncio
import collections
import copy
import logging
import os
import pickle
import threading
import time
from pathlib import Path

import pytest
from conftest import reserved_port, start_python
from faults import PATIENCE, Background, Tap, both_pyros, hung, single_node
from processes import ask_to_stop, needs
from test_object_proxy import tls, unhurried, waits  # noqa: F401
from test_start_ns import wait_until
from workers import POOL, both_servers, kill, workers_fixture  # noqa: F401

import hearth

pytestmark = both_pyros


def pool_of(workers, **options):
    return workers.proxy(POOL, hearth.Pool, **options)


def pids(pool, count=20):
    return {pool.pid() for _ in range(count)}


def occupy(pool, *files):
    """Starts a long call for each file, and returns the threads and the process of each call."""
    calls = []
    for file in files:
        calls.append(Background(lambda file=file: pool.work(file)))
        wait_until(lambda file=file: os.path.exists(f"{file}.begun") and Path(f"{file}.begun").read_text())
    return calls, [int(Path(f"{file}.begun").read_text()) for file in files]


def test_a_call_goes_to_the_worker_with_the_fewest_on_a_kept_connection(hearth_ns, workers, unhurried):  # noqa: F811
    everybody, pool = {worker.pid for worker in workers.pool(3)}, pool_of(workers)
    _, busy = occupy(pool, "a", "b")
    assert len(set(busy)) == 2 and pids(pool) == everybody - set(busy)
    assert pool.handshakes() == ["hello"]
    _, more = occupy(pool, "c", "d", "e", "f")
    assert collections.Counter(busy + more) == dict.fromkeys(everybody, 2)


def test_threads_and_tasks_get_their_own_answers(hearth_ns, workers):
    workers.pool(2)
    pool = pool_of(workers)

    async def gather():
        return await asyncio.gather(*(asyncio.to_thread(pool.length, "x" * number) for number in range(500)))

    assert asyncio.run(gather()) == list(range(500))


def test_it_follows_the_registry_and_costs_nothing_while_idle(hearth_ns, workers, monkeypatch):
    first, ns = workers.start("first"), hearth.connect()
    with Tap(hearth_ns) as tap:
        pool = pool_of(workers, ns=tap.location)
        assert pids(pool) == {first.pid}
        late = workers.start("late")
        wait_until(lambda: late.pid in pids(pool))
        ns.set_metadata("first", {"maintenance"})
        wait_until(lambda: pids(pool) == {late.pid})
        wait_until(lambda: {"hearth-pool", "hearth-learn"}.isdisjoint(thread.name for thread in threading.enumerate()))
        request_count = len(tap.requests)
        ns.set_metadata("first", {"worker"})
        ns.set_metadata("late", {"maintenance"})
        threading.Event().wait(1)
        assert len(tap.requests) == request_count
        # The first call after a pause does not use the old list.
        monkeypatch.setattr("hearth.objects.dispatcher._LIST_PATIENCE", PATIENCE)
        assert pids(pool) == {first.pid}


@pytest.mark.parametrize("fault", ["killed", "frozen"])
def test_it_goes_on_without_a_name_server(hearth_ns, workers, caplog, fault):
    everybody, pool = {worker.pid for worker in workers.pool(2)}, pool_of(workers, ns=hearth_ns)
    pool.pid()
    with hung(hearth_ns):
        if fault == "killed":
            os.kill(hearth_ns.pid, 9)
        wait_until(lambda: pool.pid() and "goes on with the workers that it knows" in caplog.text)
        wait_until(lambda: pids(pool) == everybody)
        assert {proxy.pid() for proxy in pool} == everybody


def test_dead_and_frozen_workers_are_passed_over_until_they_answer(hearth_ns, workers):
    (dead, frozen, living), pool = workers.pool(3), pool_of(workers)
    kill(dead)
    with hung(frozen):
        assert pids(pool, 60) == {living.pid}
    wait_until(lambda: frozen.pid in pids(pool))
    kill(living)
    assert pids(pool) == {frozen.pid}


def test_a_call_that_has_begun_is_repeated_only_by_max_retries(hearth_ns, workers):
    everybody, pool = workers.pool(3), pool_of(workers)
    pytest.raises(workers.pyro.errors.ConnectionClosedError, pool.record, "first", dies=True)
    wait_until(lambda: any(worker.poll() for worker in everybody))
    pool._pyroMaxRetries = 1
    pool.record("second", dies=True)
    assert Path("calls").read_text().split() == ["first", "second", "second"]


@pytest.mark.parametrize("setting", ["SERVERTYPE=multiplex", "THREADPOOL_SIZE=1"])
def test_calls_wait_in_order_for_a_worker_that_takes_no_further_connection(hearth_ns, workers, caplog, setting):
    name, value = setting.split("=")
    workers.start(environment={f"PYRO_{name}": value, "PYRO_THREADPOOL_SIZE_MIN": "1"})
    pool, calls, lookups = pool_of(workers), [], []
    resolver, matches = pool._template._hearth.resolver, pool._template._hearth.resolver.matches
    resolver.matches, began_at = lambda *given: lookups.append(1) or matches(*given), time.monotonic()
    occupy(pool, "go")
    pool._template._hearth.given_limits = pool._template._hearth.given_limits._replace(timeout=0.01)
    for number in range(4):
        calls.append(Background(lambda number=number: pool.job(number)))
        wait_until(lambda: len(waits(caplog)) == len(calls))
    Path("go").touch()
    assert [call.result() for call in calls] == [0, 1, 2, 3]
    assert len(lookups) <= 10 + 5 * (time.monotonic() - began_at)
    if name == "THREADPOOL_SIZE":
        assert Path("jobs").read_text().split()[::2] == ["0", "1", "2", "3"]


def test_it_waits_for_a_worker_and_then_raises_what_pyro_would(hearth_ns, workers, unhurried, caplog):  # noqa: F811
    caplog.set_level(logging.INFO, "hearth")
    raised, location = workers.pyro.errors, f"127.0.0.1:{reserved_port()}"
    with pytest.raises(raised.NamingError, match=r"^no registrations .*after 0.2 s; .*hearth.Pool a timeout="):
        pool_of(workers, timeout=0.2).pid()
    with pytest.raises(raised.NamingError, match="^cannot reach the name server"):
        list(pool_of(workers, ns=location, timeout=0))
    assert list(pool_of(workers)) == []
    hearth.connect().register("gone", f"PYRO:gone@{location}", metadata={"worker"})
    pool = pool_of(workers, timeout=0)
    for _ in range(2):
        with pytest.raises(raised.CommunicationError, match=f"^cannot connect to {POOL}: {location}: "):
            pool.pid()
    caplog.clear()
    waiting = Background(pool_of(workers, timeout=None).pid)
    wait_until(lambda: waits(caplog))
    assert workers.start().pid == waiting.result() == pool.pid() and len(waits(caplog)) == 1


def test_a_call_that_hangs_at_a_worker_without_a_name_holds_no_other_up(hearth_ns, workers):
    workers.start()
    pool = pool_of(workers)
    occupy(pool, "never")
    pool._template._hearth.given_limits = pool._template._hearth.given_limits._replace(timeout=0.01)
    hearth.connect().set_metadata("worker", {"frozen"})
    assert list(pool) == []
    pytest.raises(workers.pyro.errors.NamingError, Background(pool.pid).result)


def test_a_quiet_pool_gives_a_worker_its_threads_back(hearth_ns, workers):
    worker = workers.start(environment={"PYRO_THREADPOOL_SIZE": "4"})
    pool = pool_of(workers)
    calls, _ = occupy(pool, *"abcd")
    for file, call in zip("abcd", calls, strict=True):
        Path(file).touch()
        call.result()
    assert workers.proxy(POOL).pid() == worker.pid


def test_a_refusal_and_a_denial_are_raised_at_once(hearth_ns, workers, tmp_path):
    workers.start()
    pool = pool_of(workers, timeout=None)
    pool._pyroHandshake = "intruder"
    with pytest.raises(workers.pyro.errors.CommunicationError, match="rejected: go away$"):
        Background(pool.pid).result()
    pool._pyroHandshake = "guest"
    assert pool.handshakes()[-1] == pool._pyroHandshake == "guest"
    (tmp_path / "access.toml").write_text('[[rule]]\nwho = "10.1.2.3"\nmay = "read"\n')
    denied = pytest.raises(workers.pyro.errors.NamingError, match="^denied: ")
    with single_node("--access", str(tmp_path / "access.toml")) as node, denied:
        Background(pool_of(workers, ns=node, timeout=None).pid).result()


def test_iterating_reaches_each_worker_and_a_dead_one_fails_at_once(hearth_ns, workers):
    pool, seen = pool_of(workers, timeout=None), []
    dead, *living = workers.pool(3)
    kill(dead)
    for proxy in pool:
        try:
            seen.append(Background(lambda proxy=proxy: proxy.pid()).result())
        except workers.pyro.errors.CommunicationError:
            seen.append(dead.pid)
    assert sorted(seen) == sorted(worker.pid for worker in (dead, *living))


def test_a_stream_keeps_its_connection_and_counts_until_it_ends(hearth_ns, workers, unhurried):  # noqa: F811
    workers.pool(2)
    pool = pool_of(workers)
    for end in list, lambda stream: stream.close(), None:
        stream = pool.stream()
        assert next(stream) == 0 and len(pids(pool)) == 1 and next(stream) == 1
        if end:
            end(stream)
        else:
            del stream
        assert len(pids(pool)) == 2
    assert [proxy.handshakes() for proxy in pool] == [["hello"] * 2] * 2


def test_settings_errors_and_the_end_of_a_block(hearth_ns, workers, unhurried):  # noqa: F811
    worker, raised = workers.start(), workers.pyro.errors
    with pool_of(workers) as pool:
        pytest.raises(ZeroDivisionError, pool.fail)
        assert pool.note("oneway") is None and [pool.count(), pool.count()] == [1, 2]
        for name, text in ("absent", "no exposed attribute or method 'absent'"), ("level", "iterate over the pool"):
            with pytest.raises(AttributeError, match=text):
                getattr(pool, name)()
        for name in "level", "_pyroOneway":
            pytest.raises(AttributeError, setattr, pool, name, 1)
        assert not hasattr(pool, "_repr_html_")
        with pytest.raises(raised.SerializeError, match="send its URI"):
            pool.length(pool)
    assert pool.count() == 1
    pool._pyroTimeout = 0.2
    pytest.raises(raised.TimeoutError, pool.work, "never")
    pool._pyroTimeout, pool._pyroSerializer = 600, "marshal"
    for other in copy.copy(pool), pickle.loads(pickle.dumps(pool)):
        assert (other._pyroTimeout, other._pyroSerializer, other.pid()) == (600, "marshal", worker.pid)
    assert pickle.loads(pickle.dumps(pool.pid))() == worker.pid


@pytest.mark.parametrize("uri", ["PYRONAME:worker", "PYRO:a@b:1", "worker", "PYROMETA:", "PYROMETA:,", {"worker"}])
def test_another_uri_gets_the_right_form(pyro, uri):
    with pytest.raises(ValueError if isinstance(uri, str) else TypeError, match="as in PYROMETA:TAG,TAG; "):
        hearth.Pool(uri)


@needs("fork")
def test_forked_children_get_their_own_answers(hearth_ns, workers):
    workers.start()
    code = f"""
import os, hearth, {workers.pyro.Proxy.__module__}
pool = hearth.Pool({POOL!r}, timeout=None)
first = pool.count()
for number in range(4):
    if not os.fork():
        with pool:
            is_wrong = any(pool.length("x" * number) != number for _ in range(200))
        raise SystemExit(is_wrong)
print(*(os.wait()[1] for _ in range(4)), first, pool.count())
"""
    assert start_python(code, "-Wignore").communicate() == ("0 0 0 0 1 2\n", "")


@both_servers
def test_calls_that_a_stopping_worker_has_not_begun_go_elsewhere(hearth_ns, workers, unhurried, kind):  # noqa: F811
    stopping, pool = workers.start("first", environment={"PYRO_SERVERTYPE": kind}), pool_of(workers)
    pool.pid()
    with hung(stopping):
        call = Background(pool.pid)
        wait_until(lambda: pool._dispatcher._is_busy())
        other = workers.start("other")
        ask_to_stop(stopping)
    assert call.result() in (stopping.pid, other.pid) and stopping.wait(PATIENCE) == 0
    assert pids(pool) == {other.pid}


def test_keys_apply_as_to_a_proxy(workers):
    if workers.pyro.name == "Pyro5":
        with pytest.raises(AttributeError, match="_pyroHmacKey"):
            pool_of(workers)._pyroHmacKey = "secret"
        return
    with single_node("-k", "secret") as node:
        worker, pool = workers.start(ns=node.location, key="secret"), pool_of(workers, ns=node.location)
        pytest.raises(workers.pyro.errors.NamingError, pool.pid)
        pool._pyroHmacKey = "secret"
        assert pool.pid() == pool_of(workers, ns=hearth.connect(node, hmac_key="secret")).pid() == worker.pid
