"""The package is typed."""

from __future__ import annotations

import subprocess
import sys

from conftest import PACKAGE


def test_mypy_finds_nothing() -> None:
    subprocess.run([sys.executable, "-m", "mypy", "--cache-dir=/dev/null"], cwd=str(PACKAGE.parent), check=True)
