"""The fixtures, in test suites of their own."""

from __future__ import annotations

import socket
import sys
import time
from pathlib import Path
from types import SimpleNamespace

import pytest
from conftest import start_python
from prerequisites import PLUGINS
from test_start_ns import PATIENCE, answers, wait_until

WITH_PLUGIN = (*(f"-p{name}" for name in PLUGINS), "-p", "no:cacheprovider")

PYRO_FINDS_IT = """
import os, subprocess, sys
import Pyro4, Pyro5.api, pytest

@pytest.mark.parametrize("number", range(4))
def test_each_test_has_its_own_names(hearth_ns, number):
    assert Pyro5.api.locate_ns().count() == 1
    Pyro4.locateNS().register("a.name", "PYRO:o@h:1")
    other = "import Pyro5.api; print(Pyro5.api.locate_ns().lookup('a.name'))"
    assert subprocess.check_output([sys.executable, "-c", other], text=True) == "PYRO:o@h:1\\n"
    assert os.environ["PYRO_NS_PORT"] == str(hearth_ns.port)

def test_everything_is_as_before():
    assert (Pyro4.config.NS_PORT, Pyro5.config.NS_PORT) == (9090, 9090)
    assert "PYRO_NS_PORT" not in os.environ and "PYRO_NS_HOST" not in os.environ
"""


def test_pyro_finds_the_server_of_the_fixture_in_parallel_too(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(PYRO_FINDS_IT)
    pytester.runpytest_subprocess(*WITH_PLUGIN, "-n", "2").assert_outcomes(passed=5)


def test_tests_can_share_a_server_and_do_without_pyro(pytester: pytest.Pytester) -> None:
    pytester.makeini("[pytest]\nhearth_scope = module")
    pytester.makeconftest("import sys\nsys.modules['Pyro4'] = sys.modules['Pyro5'] = None")
    pytester.makepyfile(
        """
        import subprocess, hearth
        ports = set()

        def nsctl(server, *command):
            address = ["-n", server.host, "-p", str(server.port)]
            return subprocess.check_output([hearth.program("nsctl"), *address, *command], text=True)

        def test_one(hearth_ns):
            nsctl(hearth_ns, "register", "a.name", "PYRO:o@h:1")

        def test_two(hearth_ns):
            assert "PYRO:o@h:1" in nsctl(hearth_ns, "lookup", "a.name")
        """
    )
    pytester.runpytest_subprocess(*WITH_PLUGIN).assert_outcomes(passed=2)


def test_a_cluster_survives_the_loss_of_its_leader(hearth_cluster: object) -> None:
    import Pyro5.api

    import hearth

    assert isinstance(hearth_cluster, hearth.Cluster)
    Pyro5.api.locate_ns().register("a.name", "PYRO:o@h:1")
    leader = hearth_cluster.leader()
    address = (leader.host, leader.port)
    leader.kill()
    others = [node for node in hearth_cluster.nodes if node is not leader]
    for node in others:
        assert Pyro5.api.locate_ns(node.host, node.port).lookup("a.name").port == 1
    assert hearth_cluster.leader() in others
    leader.start(PATIENCE)
    assert (leader.host, leader.port) == address
    assert Pyro5.api.locate_ns(*address).lookup("a.name").port == 1
    for node in hearth_cluster.nodes:
        node.stop()
    with pytest.raises(hearth.ServerError, match="0 of 3 nodes run"):
        hearth_cluster.leader()


@pytest.mark.skipif(sys.platform != "linux", reason="ports are reserved on Linux only")
def test_a_node_that_is_down_keeps_its_port(monkeypatch: pytest.MonkeyPatch) -> None:
    import hearth

    monkeypatch.setenv("PYRO_SOCK_REUSE", "false")
    with socket.socket() as other:
        with hearth.Cluster(1) as cluster:
            node = cluster.nodes[0]
            node.kill()
            assert not answers(node.port)
            with pytest.raises(OSError, match="in use"):
                other.bind((node.host, node.port))
            node.start(PATIENCE)
        other.bind((node.host, node.port))


def test_the_fixture_frees_its_port_for_the_server_on_macos(request, monkeypatch):
    """There, two sockets cannot have the same address, even if neither listens."""
    import hearth

    def start(server, real=hearth.Server.start):
        with socket.socket() as other:
            other.bind(("127.0.0.1", int(server._arguments[3])))
        real(server)

    monkeypatch.setattr("hearth.pytest_plugin.sys", SimpleNamespace(platform="darwin"))
    monkeypatch.setattr(hearth.Server, "start", start)
    assert answers(request.getfixturevalue("hearth_ns").port)


def test_nothing_survives_a_killed_test_process(tmp_path: Path) -> None:
    test = tmp_path / "test_hanging.py"
    test.write_text(
        "import time\n"
        "def test_it(hearth_ns, hearth_cluster):\n"
        "    print(*[server.port for server in [hearth_ns, *hearth_cluster.nodes]], flush=True)\n"
        "    time.sleep(60)\n"
    )
    # On Windows, pytest would otherwise fail if another test removes a temporary directory while it collects.
    options = [*WITH_PLUGIN, f"--confcutdir={tmp_path}", "-s", "-q", str(test)]
    program = start_python(f"import pytest; pytest.main({options!r})")
    assert program.stdout is not None
    ports = [int(port) for port in program.stdout.readline().split()]
    assert len(ports) == 4 and all(map(answers, ports))
    program.kill()
    killed = time.monotonic()
    wait_until(lambda: not any(map(answers, ports)))
    print(f"all servers ended {time.monotonic() - killed:.2f} s after the test process")
    program.communicate()


@pytest.mark.slow
def test_a_dead_fixture_leads_to_no_other_name_server(pytester, monkeypatch):
    with socket.socket(type=socket.SOCK_DGRAM) as lab:
        lab.bind(("127.0.0.1", 0))
        monkeypatch.setenv("PYRO_NS_BCPORT", str(lab.getsockname()[1]))
        monkeypatch.setenv("PYRO_BROADCAST_ADDRS", "127.0.0.1")
        pytester.makepyfile(
            """
            import subprocess, sys, hearth, pytest, Pyro5.api

            def test_it(hearth_cluster):
                assert hearth.connect(hearth_cluster).count() == 1
                hearth_cluster.nodes[0].kill()
                child = subprocess.Popen([sys.executable, "-c", "import Pyro4; Pyro4.locateNS()"])
                pytest.raises(Pyro5.errors.NamingError, Pyro5.api.locate_ns)
                assert child.wait() == 1 and hearth.connect(timeout=60).count() == 1
            """
        )
        pytester.runpytest_subprocess(*WITH_PLUGIN).assert_outcomes(passed=1)
        lab.setblocking(False)
        pytest.raises(BlockingIOError, lab.recv, 99)
