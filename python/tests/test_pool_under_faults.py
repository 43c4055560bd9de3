"""Jobs with ids through one pool, while workers restart or die. Workers note each job that they begin.

HEARTH_SEED picks the jobs and the order of the faults.
"""

import collections
import contextlib
import itertools
import random
import subprocess
import sys
import threading
import time
from pathlib import Path

import pytest
from faults import PATIENCE, Background, both_pyros, endpoints
from prerequisites import ROOT, SEED
from processes import ask_to_stop
from test_object_proxy import tls  # noqa: F401
from test_start_ns import wait_until
from workers import POOL, both_servers, jobs, kill, workers_fixture  # noqa: F401

import hearth

pytestmark = [pytest.mark.slow, both_pyros]


class Load:
    """Eight threads that send jobs, and one that sends oneway calls through a proxy."""

    def __init__(self, workers, **options):
        self.pool = workers.proxy(POOL, hearth.Pool, **options)
        self.proxy = workers.proxy(POOL, **options)
        self.ids, self.is_over = itertools.count(), threading.Event()
        #: The start, the end and the error of each job, and the number of oneway calls.
        self.outcomes, self.note_count = {}, 0

    def send_jobs(self, chance):
        while not self.is_over.is_set():
            call, began_at, error = str(next(self.ids)), time.monotonic(), None
            try:
                assert self.pool.job(call, chance.uniform(0, 0.02), "x" * chance.choice([0, 0, 0, 100_000])) == call
            except Exception as failure:
                error = failure
            self.outcomes[call] = began_at, time.monotonic(), error

    def send_notes(self):
        while not self.is_over.wait(0.005):
            self.proxy.note(self.note_count)
            self.note_count += 1

    @contextlib.contextmanager
    def running(self, has_notes=False):
        threads = [Background(lambda it=it: self.send_jobs(random.Random(100 * SEED + it))) for it in range(8)]
        threads += [Background(self.send_notes)] if has_notes else []
        try:
            self.let_jobs_end()
            yield
            self.let_jobs_end()
        finally:
            self.is_over.set()
        for thread in threads:
            thread.result()

    def let_jobs_end(self):
        count = len(self.outcomes)
        wait_until(lambda: len(self.outcomes) >= count + 40)

    def failures(self):
        """Checks that no job has begun twice, and each that has succeeded once. Returns the others."""
        begun = collections.Counter(call for call, _ in jobs())
        failed = {call: outcome for call, outcome in self.outcomes.items() if outcome[2] is not None}
        assert max(begun.values()) == 1 and self.outcomes.keys() - failed.keys() <= begun.keys()
        return failed


@both_servers
@pytest.mark.parametrize("security", ["plain", "TLS"])
def test_in_a_rolling_restart_no_job_fails_and_none_runs_twice(request, workers, kind, security, monkeypatch):
    request.getfixturevalue("tls" if security == "TLS" else "hearth_ns")
    monkeypatch.setenv("PYRO_SERVERTYPE", kind)
    living, load, chance = workers.pool(3), Load(workers), random.Random(SEED)
    with load.running(has_notes=True):
        for _ in range(4):
            worker = living.pop(chance.randrange(3))
            ask_to_stop(worker)
            (new,) = workers.pool(1)
            living.append(new)
            assert worker.wait(PATIENCE) == 0
            wait_until(lambda new=new: f" {new.pid}\n" in Path("jobs").read_text())
    assert load.failures() == {}
    for worker in living:
        ask_to_stop(worker)
    assert [worker.wait(PATIENCE) for worker in living] == [0] * 3
    assert sorted(map(int, Path("notes").read_text().split())) == list(range(load.note_count))


@both_servers
def test_under_kills_only_the_jobs_at_the_killed_worker_fail(hearth_ns, workers, kind, monkeypatch):
    monkeypatch.setenv("PYRO_SERVERTYPE", kind)
    living, load, chance, deaths = workers.pool(3), Load(workers), random.Random(SEED), {}
    with load.running():
        for _ in range(4):
            worker, before = living.pop(chance.randrange(3)), time.monotonic()
            kill(worker)
            deaths[worker.pid] = before, time.monotonic()
            living += workers.pool(1)
            load.let_jobs_end()
    failed, began_at = load.failures(), dict(jobs())
    assert 0 < len(failed) <= 4 * 8
    for call, (start, end, error) in failed.items():
        met = [pid for pid, (before, after) in deaths.items() if before <= end and start <= after]
        assert isinstance(error, workers.pyro.errors.ConnectionClosedError) and met
        assert call not in began_at or began_at[call] in met


def test_jobs_go_on_while_all_nodes_are_dead(hearth_cluster, workers, caplog):
    ns = endpoints(*hearth_cluster.nodes)
    living, load = workers.pool(3, ns=ns), Load(workers, ns=ns)
    with load.running():
        for node in hearth_cluster.nodes:
            node.kill()
        wait_until(lambda: "goes on with the workers that it knows" in caplog.text)
        ask_to_stop(living[0])
        assert living[0].wait(PATIENCE) == 0
    assert load.failures() == {}


def test_workers_and_callers_of_the_last_release_work_beside_new_ones(hearth_ns, workers, tmp_path):
    archive = subprocess.check_output(["git", "archive", "8f41f400:python", "hearth"], cwd=ROOT)
    subprocess.run(["tar", "--extract"], input=archive, cwd=tmp_path, check=True)
    old, new = workers.start("old", environment={"PYTHONPATH": str(tmp_path)}), workers.start("new")
    pool = workers.proxy(POOL, hearth.Pool)
    wait_until(lambda: {pool.pid() for _ in range(4)} == {old.pid, new.pid})

    # Its working directory has the old package.
    code = f"""
import hearth, {workers.pyro.Proxy.__module__}
assert not hasattr(hearth, "Pool")
proxy = hearth.Proxy("PYRONAME:new", timeout=None)
while True:
    print(proxy.pid(), flush=True)
    input()
"""
    caller = subprocess.Popen([sys.executable, "-c", code], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    workers.started.append(caller)
    assert int(caller.stdout.readline()) == new.pid
    for worker in new, old:
        ask_to_stop(worker)
        assert worker.wait(PATIENCE) == 0
    newer = workers.start("new")
    print(file=caller.stdin, flush=True)
    assert int(caller.stdout.readline()) == pool.pid() == newer.pid
