"""The package is typed."""

from __future__ import annotations

import re
import subprocess
import sys

import pytest
from prerequisites import PACKAGE
from prerequisites import require

pytestmark = pytest.mark.slow


def setup_module():
    require("hatchling", "mypy")


def test_mypy_finds_nothing() -> None:
    subprocess.run([sys.executable, "-m", "mypy", "--cache-dir=/dev/null"], cwd=str(PACKAGE.parent), check=True)


def test_mistakes_are_rejected_and_the_readme_is_accepted(tmp_path):
    mistakes = [
        'ns.get("a")["urii"]',
        'next(ns.watch())["nme"]',
        'ns.list(prefx="a")',
        'hearth.publish("a", "u", metadata="tag")',
        'hearth.publish("a", "u", ns=42)',
        'hearth.publish("a", object())',
        'hearth.Pool(7)',
    ]
    right = [
        "import hearth",
        "ns = hearth.connect(hearth.Cluster())",
        'record: hearth.Record = ns.register("a", "u", if_revision="0.0")',
        'token: int = hearth.elect("a", "u", ns=["alpha"], metadata={"x"}).start().token',
        'with hearth.Pool("PYROMETA:a") as pool: squares: list[int] = list(map(pool.square, [pool.square(2)]))',
        'pool._pyroTimeout = [worker.reload() for worker in pool][0]',
    ]
    readme = re.findall(r"```python\n(.*?)```", (PACKAGE.parent / "README.md").read_text("utf-8"), re.DOTALL)
    assert len(readme) == 3
    (tmp_path / "program.py").write_text("\n".join(right + mistakes + readme))
    command = [sys.executable, "-m", "mypy", "--strict", "--cache-dir=/dev/null", str(tmp_path / "program.py")]
    output = subprocess.run(command, cwd=PACKAGE.parent, capture_output=True, text=True).stdout
    lines = {int(line) - len(right) - 1 for line in re.findall(r":(\d+): error", output)}
    assert lines == set(range(len(mistakes))), output
