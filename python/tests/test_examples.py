"""The examples that use the package."""

from __future__ import annotations

import subprocess
import sys

from conftest import PACKAGE

import hearth

OUTPUTS = {
    "worker_pool.py": "3 workers: [0, 1, 4, 9, 16]\none was killed: [25, 36, 49, 64, 81]\nits name expired: remove\n"
    "2 workers: [100, 121, 144, 169, 196]\n",
    "standby.py": "served by the first server\nserved by the standby\nits token is greater: True\n",
}


def test_the_pool_survives_a_worker_and_the_standby_takes_over(hearth_ns: hearth.Server) -> None:
    programs = {
        name: subprocess.Popen(
            [sys.executable, str(PACKAGE.parent / "examples" / name)], stdout=subprocess.PIPE, text=True
        )
        for name in OUTPUTS
    }
    assert {name: program.communicate()[0] for name, program in programs.items()} == OUTPUTS
    assert hearth.connect().count() == 1
