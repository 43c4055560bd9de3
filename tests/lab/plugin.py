"""The fixtures of the lab. A test that has one of them runs in a process of its own, and so do its other fixtures."""

import contextlib
import importlib
import os
from pathlib import Path

import pytest
from _pytest.runner import runtestprotocol
from prerequisites import find, last_release

from . import fork_server, processes
from .isolation import run_apart
from .lab import HOSTS, Lab

#: This only ends a hang.
SECONDS_MAX = 3600


@pytest.fixture
def nodes():
    """Starts nodes on loopback; see `Nodes`. It needs no rights. The working directory is new and empty."""
    for family in "Pyro4", "Pyro5":
        importlib.import_module(family).config.reset()
    yield processes.Nodes()
    # pytest shows this only after a failure.
    processes.print_logs()


@pytest.fixture
def lab(nodes, request):
    """A `Lab` with the hosts that the marks `machines` and `hosts` name; without a mark, with the plain `HOSTS`."""
    machines, hosts, ansible = map(request.node.get_closest_marker, ["machines", "hosts", "ansible"])
    if ansible:
        # Each login has a session of its own, so a busy machine leaves little to this process.
        processes.PATIENCE = processes.LONG_PATIENCE
    made = Lab()
    if machines:
        made.add_machines(*machines.args, **machines.kwargs)
    made.add_hosts(*(hosts.args if hosts else () if machines else HOSTS))
    if ansible and ansible.args == ("debian",):
        find("tool", "full", "/usr/bin/ansible-playbook")
        Path("programs/ansible-playbook").symlink_to("/usr/bin/ansible-playbook")
    yield made
    made.print_journals()


@pytest.fixture
def earlier():
    """The directory with the programs of the last release."""
    return last_release()


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_protocol(item, nextitem):
    if "nodes" not in getattr(item, "fixturenames", ()):
        return None
    config = item.config
    if config.option.fork_server:
        return _run_in_a_fork(item)
    item.ihook.pytest_runtest_logstart(nodeid=item.nodeid, location=item.location)
    if "earlier" in item.fixturenames:
        # A build may need the network. The fixture reports a failure.
        with contextlib.suppress(pytest.UsageError):
            last_release()
    try:
        if fork_server.has_threads():
            sent = fork_server.call(fork_server.run_test, item.nodeid)
        else:
            sent = _run_in_a_fork(item)
        reports = [config.hook.pytest_report_from_serializable(config=config, data=it) for it in sent]
    except ChildProcessError as error:
        reports = [pytest.TestReport(item.nodeid, item.location, {}, "failed", str(error), "call")]
    item.session._setupstate.teardown_exact(nextitem)
    for report in reports:
        item.ihook.pytest_runtest_logreport(report=report)
    item.ihook.pytest_runtest_logfinish(nodeid=item.nodeid, location=item.location)
    return True


def _run_in_a_fork(item):
    """Returns the serialized reports of a test."""
    config = item.config
    # This process must own the directory of `tmp_path`.
    config._tmp_path_factory.getbasetemp()

    def run():
        # The fixtures of wider scopes belong to the parent process, so they are not torn down here.
        reports = runtestprotocol(item, log=False, nextitem=item.parent)
        return [config.hook.pytest_report_to_serializable(config=config, report=it) for it in reports]

    return run_apart(run, os.environ["HEARTH_BIN_DIR"], SECONDS_MAX)
