"""A plugin of pytest for all tests. It asks `scripts/test/find.sh` for what they need. `pyproject.toml` loads it."""

import ctypes
import importlib.util
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

import hearth

ROOT = Path(__file__).resolve().parents[2]
#: Read before a fixture clears it.
ENVIRONMENT = dict(os.environ)
#: The folder of the package's sources.
PACKAGE = ROOT / "python"
#: The folder of the package under test, for the programs that the tests start. On Windows, that is the installed one.
TESTED = Path(hearth.__file__).resolve().parent.parent
#: pytest finds the plugin of an installed package by itself.
PLUGINS = ["hearth.pytest_plugin"] if TESTED == PACKAGE else []
SKIPPED_LIST = ENVIRONMENT.get("HEARTH_SKIPPED_LIST")
SEED = int(ENVIRONMENT.get("HEARTH_SEED") or 1)

pytest_plugins = PLUGINS + ["lab.fork_server", "lab.plugin"] * (sys.platform == "linux")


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


def last_release():
    """Returns the directory with the programs of the last release."""
    return find("release")


@pytest.fixture(autouse=True)
def _environment(monkeypatch: pytest.MonkeyPatch) -> None:
    """Removes the settings of this machine, and lets other processes import the package."""
    for name in os.environ:
        if name.startswith(("PYRO_", "HEARTH_")) and name != "HEARTH_BIN_DIR":
            monkeypatch.delenv(name)
    monkeypatch.setenv("NSCTL_CONFIG", "")
    monkeypatch.setenv("PYTHONPATH", str(TESTED))


def pytest_configure(config):
    """Leaves out the marked tests, unless the command line picks tests by name."""
    is_by_name = config.option.keyword.split()[:1] not in ([], ["not"]) or any("::" in it for it in config.args)
    if config.option.markexpr == "default":
        config.option.markexpr = "" if is_by_name else "not slow and not full"


def pytest_terminal_summary(terminalreporter):
    """Adds the skipped tests to the list from which `scripts/test/run.sh` counts them."""
    if SKIPPED_LIST:
        with open(SKIPPED_LIST, "a", encoding="utf-8") as file:
            for report in terminalreporter.stats.get("skipped", []):
                # In the list, a colon and a space end the name.
                print("skipped:", report.nodeid.replace(": ", ":"), file=file)


def pytest_sessionstart():
    # In the background of a script, the programs of the tests would inherit that Ctrl-C is ignored.
    if signal.getsignal(signal.SIGINT) == signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    if sys.platform == "win32":
        ctypes.windll.kernel32.SetConsoleCtrlHandler(None, False)
    # Windows cannot run the finder. There, the tests use the installed wheel.
    if sys.platform != "win32":
        require("Pyro4", "Pyro5", "eventlet", "gevent", "msgpack", "xdist")
        os.environ["HEARTH_BIN_DIR"] = find("programs")
        # Servers, and the workers of xdist, inherit both variables.
        os.environ["PYTHONPATH"] = str(ROOT / "python")
