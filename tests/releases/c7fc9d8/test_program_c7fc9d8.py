"""Programs that use this release's handles, `serve` and `nsctl lock`."""

import subprocess
import sys

import Pyro5.api

import hearth

WORKER = """
import Pyro5.api
import hearth

@Pyro5.api.expose
class Squarer:
    def square(self, number):
        return number * number

hearth.serve({Squarer: "squarer."}, unique=True, metadata={"squarer"}, ttl=600)
"""


def test_a_worker_serves_until_sigterm(hearth_ns):
    with subprocess.Popen([sys.executable, "-c", WORKER]) as worker:
        try:
            hearth.wait_for("PYROMETA:squarer", timeout=120)
            assert Pyro5.api.Proxy("PYROMETA:squarer").square(3) == 9
        finally:
            worker.terminate()
    assert (worker.returncode, hearth.connect().list("squarer.")) == (0, {})


def test_a_handle_and_a_lock_take_turns(hearth_ns):
    term = hearth.elect("lab.dome", "PYRO:dome@neptune:4003", ttl=600, metadata={"dome"}, timeout=120).start()
    job = ["sh", "-c", "echo $FENCING_TOKEN; exit 7"]
    command = [hearth.program("nsctl"), "lock", "lab.dome", "--ttl", "600", "--", *job]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as lock:
        term.close()
        assert int(lock.stdout.read()) > term.token
    assert (lock.returncode, term.lost.is_set()) == (7, True)
