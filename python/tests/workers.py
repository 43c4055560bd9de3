"""Starts `worker.py` for the tests of `hearth.Proxy`."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from faults import PATIENCE
from test_start_ns import wait_until

import hearth
from hearth.common.pyro import Family
from hearth.objects.connector import connector

POOL = "PYROMETA:worker"
both_servers = pytest.mark.parametrize("kind", ["thread", "multiplex"])
PROGRAM = Path(__file__).with_name("worker.py")


class Workers:
    """The workers of one test. They find the name server by the environment, and run in the test's directory."""

    def __init__(self, pyro):
        self.pyro = Family(pyro)
        self.started = []

    def launch(self, name="worker", environment=None, **options):
        command = [sys.executable, "-X", "faulthandler", PROGRAM, self.pyro.name, name, repr(options)]
        environment = {**os.environ, **(environment or {})}
        self.started.append(subprocess.Popen(command, stderr=subprocess.PIPE, text=True, env=environment))
        return self.started[-1]

    def start(self, name="worker", **options):
        return ready(self.launch(name, **options))

    def pool(self, count, **options):
        return list(map(ready, [self.launch("worker.", unique=True, **options) for _ in range(count)]))

    def proxy(self, uri, kind=hearth.Proxy, **options):
        """Returns a proxy of this Pyro, which a slow machine does not make give up."""
        return kind(self.pyro.URI(uri), **{"timeout": PATIENCE, **options})


def jobs():
    """Returns the id of each job that a worker has begun, with that worker's process id."""
    return [(line.split()[0], int(line.split()[1])) for line in Path("jobs").read_text().splitlines()]


def await_calls(*files):
    """Waits until the calls `work(file)` run."""
    wait_until(lambda: all(os.path.exists(f"{file}.begun") for file in files))


def ready(worker):
    """Waits until clients can find a worker, which then has a `location`."""
    lines = []
    for line in worker.stderr:
        if line.startswith("serving "):
            worker.location = line.split()[-1]
            return worker
        lines.append(line)
    raise AssertionError("".join(lines))


def kill(worker):
    worker.kill()
    worker.wait()


@pytest.fixture(name="workers")
def workers_fixture(pyro, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    # Each test is a new program.
    monkeypatch.setattr("hearth.objects.resolver._shared", {})
    monkeypatch.setattr(connector, "_silent_at", {})
    started = Workers(pyro)
    yield started
    for worker in started.started:
        print(f"exit status of worker {worker.pid} at the end of the test: {worker.poll()}")
        worker.kill()
        print(worker.communicate()[1])
