"""Calls with ids, while workers are killed, frozen and restarted, and nodes fail too. HEARTH_SEED picks the faults."""

import collections
import contextlib
import itertools
import math
import random
import threading
import time
from pathlib import Path
from typing import NamedTuple, Optional

import pytest
from faults import PATIENCE, Background, both_pyros, endpoints, hung, killed
from prerequisites import SEED
from test_start_ns import wait_until
from workers import POOL, kill, workers_fixture  # noqa: F401

import hearth

pytestmark = pytest.mark.slow
WORKER_COUNT, CALLER_COUNT = 3, 4
WORKER_FAULTS = ["kill", "kill all", "freeze", "freeze and kill", "die in a call"]
NODE_FAULTS = ["kill", "freeze", "kill two", "none"]


class Call(NamedTuple):
    id: str
    began_at: float
    ended_at: float
    #: The process of the proxy's latest connection.
    worker: Optional[int]
    error: Optional[type]


class Observed(hearth.Proxy):
    def _pyroValidateHandshake(self, response):
        vars(self)["_worker"] = response


class Run:
    def __init__(self, workers, cluster, max_retries):
        self.workers, self.cluster, self.max_retries = workers, cluster, max_retries
        self.ns = endpoints(*cluster.nodes)
        self.random = random.Random(SEED)
        self.calls, self.ids = [], itertools.count()
        self.is_over = threading.Event()
        #: For each dead worker, a time before its death and one after it.
        self.deaths = {}
        self.living = []

    def proxy(self):
        proxy = self.workers.proxy(POOL, Observed, ns=self.ns, timeout=10 * PATIENCE)
        proxy._pyroMaxRetries = self.max_retries
        return proxy

    def call(self, proxy, dies=False):
        call_id, began_at, error = f"call{next(self.ids)}", time.monotonic(), None
        try:
            proxy.record(call_id, dies)
        except Exception as failure:
            error = type(failure)
        self.calls.append(Call(call_id, began_at, time.monotonic(), vars(proxy).get("_worker"), error))

    def keep_calling(self, keeps_its_proxy):
        kept = self.proxy()
        while not self.is_over.wait(0.01):
            self.call(kept if keeps_its_proxy else self.proxy())

    def let_calls_succeed(self):
        count = len(self.calls)
        wait_until(lambda: sum(call.error is None for call in self.calls[count:]) >= 10)

    def refill(self):
        while len(self.living) < WORKER_COUNT:
            # A name expires soon, so that callers also meet a pool without names.
            self.living.append(self.workers.launch("worker.", unique=True, ttl=4, ns=self.ns))

    def kill(self, worker):
        before = time.monotonic()
        kill(worker)
        self.note_death(worker, before)

    def note_death(self, worker, before):
        self.deaths[worker.pid] = (before, time.monotonic())
        self.living.remove(worker)

    def harm_workers(self, fault):
        victim = self.random.choice(self.living)
        if fault == "kill":
            self.kill(victim)
        elif fault == "kill all":
            for worker in list(self.living):
                self.kill(worker)
        elif fault.startswith("freeze"):
            with hung(victim):
                time.sleep(self.random.uniform(0.2, 1.5))
                if fault == "freeze and kill":
                    before = time.monotonic()
                    victim.kill()
            if fault == "freeze and kill":
                victim.wait()
                self.note_death(victim, before)
        else:
            self.call(self.proxy(), dies=True)
            pid, before = Path("deaths").read_text().split()[-2:]
            (victim,) = [worker for worker in self.living if worker.pid == int(pid)]
            victim.wait()
            self.note_death(victim, float(before))

    def harm_nodes(self, fault):
        first, second = self.random.sample(self.cluster.nodes, 2)
        faults = {"kill": killed(first), "freeze": hung(first), "kill two": killed(first, second)}
        return faults.get(fault, contextlib.nullcontext())

    def go(self, round_count):
        self.living = self.workers.pool(WORKER_COUNT, ns=self.ns)
        callers = [Background(lambda it=it: self.keep_calling(it % 2)) for it in range(CALLER_COUNT)]
        try:
            for fault in self.random.sample(WORKER_FAULTS * round_count, len(WORKER_FAULTS) * round_count):
                self.let_calls_succeed()
                # This thread's own call needs a majority, which only this thread would bring back.
                node_faults = [it for it in NODE_FAULTS if (fault, it) != ("die in a call", "kill two")]
                node_fault = self.random.choice(node_faults)
                print(f"{time.monotonic():.3f}: workers: {fault}; nodes: {node_fault}")
                with self.harm_nodes(node_fault):
                    self.harm_workers(fault)
                    time.sleep(self.random.uniform(0, 0.5))
                self.refill()
            self.let_calls_succeed()
        finally:
            self.is_over.set()
        for caller in callers:
            caller.result()

    def anomalies(self):
        runs = collections.Counter(Path("calls").read_text().split())
        for call in self.calls:
            before, after = self.deaths.get(call.worker, (math.inf, math.inf))
            met_a_death = before <= call.ended_at and call.began_at <= after
            if runs[call.id] > 1:
                yield f"ran twice: {call}"
            elif call.error is None and runs[call.id] == 0:
                yield f"was acknowledged, and did not run: {call}"
            elif call.error and not (call.error is self.workers.pyro.errors.ConnectionClosedError and met_a_death):
                yield f"failed without a reason: {call}"


@both_pyros
def test_no_call_runs_twice(hearth_cluster, workers):
    run = Run(workers, hearth_cluster, max_retries=0)
    run.go(round_count=2)
    assert list(run.anomalies()) == []
    assert sum(call.error is not None for call in run.calls) >= 2


@pytest.mark.parametrize("pyro", ["Pyro5"])
def test_a_proxy_that_repeats_calls_is_caught(hearth_cluster, workers):
    run = Run(workers, hearth_cluster, max_retries=1)
    run.go(round_count=1)
    assert any(anomaly.startswith("ran twice: ") for anomaly in run.anomalies())
