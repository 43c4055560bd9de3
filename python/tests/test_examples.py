"""The examples that use the package."""

from __future__ import annotations

import subprocess
import sys

import pytest
from faults import URI, both_pyros
from prerequisites import PACKAGE

import hearth

OUTPUTS = {
    "worker_pool.py": "3 workers: [0, 1, 4, 9, 16]\none was killed: [25, 36, 49, 64, 81]\nits name expired: remove\n"
    "2 workers: [100, 121, 144, 169, 196]\n",
    "standby.py": "served by the first server\nserved by the standby\nits token is greater: True\n",
    "reconnect.py": "21.5, measured by server 1\n21.5, measured by server 2\n",
    "yellow_pages.py": "lab.lamp.1 is off\nlab.lamp.2 is off\n",
}


@pytest.mark.slow
@both_pyros
def test_they_run_without_this_pyro_and_leave_real_names_alone(hearth_ns, pyro, tmp_path, monkeypatch):
    (tmp_path / f"{pyro}.py").write_text("raise ImportError")
    monkeypatch.setenv("PYTHONPATH", f"{tmp_path}:{PACKAGE}")
    ns, real = hearth.connect(), ["lab.scheduler", "lab.thermometer", "lab.lamp.1", "squarer.1"]
    for name in real:
        ns.register(name, URI, metadata={"squarer", "lamp", "room.12"})
    before = ns.list()
    programs = {
        name: subprocess.Popen(
            [sys.executable, str(PACKAGE.parent / "examples" / name)], stdout=subprocess.PIPE, text=True
        )
        for name in OUTPUTS
    }
    assert {name: program.communicate()[0] for name, program in programs.items()} == OUTPUTS
    assert ns.list() == before
