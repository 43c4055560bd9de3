"""A plugin of pytest that asks `scripts/test/find.sh` for what the tests need. `pyproject.toml` loads it."""

import importlib.util
import os
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
#: Read before a fixture clears it.
ENVIRONMENT = dict(os.environ)


def find(*arguments):
    """Returns the finder's answer, or fails with the command that installs what is missing."""
    found = subprocess.run([ROOT / "scripts/test/find.sh", *arguments], env=ENVIRONMENT, capture_output=True, text=True)
    if found.returncode:
        raise pytest.UsageError(found.stderr.strip())
    return found.stdout.rstrip("\n")


def require(*modules):
    """Fails unless this Python has these modules."""
    missing = [name for name in modules if not importlib.util.find_spec(name)]
    if missing:
        find("python")
        python = find("python", *missing)
        raise pytest.UsageError(f"{sys.executable} lacks {', '.join(missing)}; run: {python} -m pytest")


def release(commit):
    """Returns the directory with the programs of an earlier release."""
    return find("release", commit)


def pytest_sessionstart():
    # Windows cannot run the finder. There, the tests use the installed wheel.
    if sys.platform != "win32":
        require("Pyro4", "Pyro5", "eventlet", "gevent", "msgpack", "xdist")
        os.environ["HEARTH_BIN_DIR"] = find("programs")
        # Servers, and the workers of xdist, inherit both variables.
        os.environ["PYTHONPATH"] = str(ROOT / "python")
