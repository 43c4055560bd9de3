"""The lab itself: its machines are strict, it reports failures and skips, and it leaves nothing behind."""

import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from lab.isolation import ROOT, control_group
from lab.processes import PATIENCE, until

pytestmark = pytest.mark.slow

#: Gives the process of pytest a second thread, as xdist does, and keeps it from forking. Its fork server is left alone.
THREAD = """
import sys, threading
if "--fork-server" not in str(sys.argv):
    threading.Thread(target=time.sleep, args=[999], daemon=True).start()
    os.fork = None
"""


@pytest.fixture
def start_pytest(tmp_path):
    def start(text, **variables):
        (tmp_path / "test_it.py").write_text(f"import os, pytest, time\n{text}")
        words = [sys.executable, "-Bm", "pytest", "-qs", "-pno:cacheprovider", "-c", ROOT / "pyproject.toml", "-ktest_"]
        return subprocess.Popen(
            [*words, tmp_path], env=os.environ | variables, stdout=subprocess.PIPE, text=True, umask=0o077
        )

    return start


@pytest.mark.machines("alpha")
def test_a_machine_is_like_a_labs(lab):
    assert lab.run("", "ssh alpha 'whoami; sudo whoami; cat /proc/1/comm'").split() == ["operator", "root", "systemd"]
    assert "eth0" not in lab.run("alpha", "ip link")
    for port in 9093, 9094:
        lab.spawn("alpha", port, f"python -m http.server {port}").wait_for("Serving")
    lab.run("", "curl -fs alpha:9093 && ! curl -fs --connect-timeout 2 alpha:9094")
    for path in ROOT, "/proc/sys/kernel/core_pattern", "/sys/kernel":
        lab.run("alpha", f"test -e '{path}' -a ! -w '{path}'")


def test_the_example_for_contributors_passes(start_pytest):
    example = re.search("(?s)```python\n(.*?)```", (ROOT / "CONTRIBUTING.md").read_text())[1]
    run = start_pytest(example)
    printed = run.communicate()[0]
    assert run.returncode == 0, printed


@pytest.mark.parametrize(("ci", "summary"), [("", "2 failed, 1 passed, 1 skipped"), ("true", "1 passed, 1 error")])
def test_failures_are_reported_and_so_is_a_lack_of_rights(start_pytest, tmp_path, ci, summary):
    (tmp_path / "unshare").write_text("#!/bin/sh\necho not permitted here >&2; exit 1\n")
    (tmp_path / "unshare").chmod(0o755)
    tests = ["a(nodes): assert nodes.start().stop() == 7", "b(nodes): os._exit(0)", "c(nodes): pass", "d(lab): pass"]
    run = start_pytest("".join(f"def test_{it}\n" for it in tests), CI=ci, PATH=f"{tmp_path}:{os.environ['PATH']}")
    printed = run.communicate()[0]
    for text in summary, "assert 0 == 7", "URI = ", "without a result", "user namespaces: not permitted here":
        assert text in printed


def test_a_process_with_threads_leaves_its_forks_to_the_fork_server(start_pytest):
    run = start_pytest(f"{THREAD}def test_a(nodes): pass\ndef test_b(nodes): assert [1, 2] == [1, 3]")
    printed = run.communicate()[0]
    assert "1 failed, 1 passed" in printed and "At index 1 diff: 2 != 3" in printed, printed


@pytest.mark.parametrize("thread", ["", THREAD], ids=["alone", "with the fork server"])
@pytest.mark.parametrize("end", [signal.SIGINT, signal.SIGKILL])
def test_an_interrupted_run_leaves_nothing(start_pytest, end, thread):
    test = "@pytest.mark.machines('alpha')\ndef test_it(lab): print(os.getcwd(), flush=1); time.sleep(999)"
    run = start_pytest(thread + test)
    scratch = Path(run.stdout.readline().strip())
    if not scratch.is_absolute() and run.wait(PATIENCE) == 0:
        pytest.skip(run.stdout.read())
    # A control group cannot be removed while it has a process.
    places = [scratch, control_group(scratch)]
    assert all(it.exists() for it in places)
    run.send_signal(end)
    run.communicate(timeout=PATIENCE)
    until("all is removed", lambda: not any(it.exists() for it in places))
