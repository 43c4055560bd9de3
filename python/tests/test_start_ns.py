"""`start_ns` and its relatives, used as programs use those of Pyro."""

from __future__ import annotations

import importlib
import select
import signal
import socket
import threading
import time
from pathlib import Path
from typing import Any, Callable

import pytest
from conftest import reserved_port, start_python
from processes import KILLED_CODE, is_gone, needs, press_ctrl_c

import hearth

PATIENCE = 120.0
FAMILIES = [("Pyro5", "Pyro5.api", "locate_ns", hearth.start_ns), ("Pyro4", "Pyro4", "locateNS", hearth.startNS)]


def wait_until(condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < deadline, "it did not happen in time"
        time.sleep(0.02)


def answers(port: int) -> bool:
    with socket.socket() as client:
        return client.connect_ex(("127.0.0.1", port)) == 0


@pytest.mark.parametrize("family, api, locate, start", FAMILIES)
def test_it_returns_what_pyro_returns(family: str, api: str, locate: str, start: Any, monkeypatch: Any) -> None:
    pyro = importlib.import_module(api)
    # The shutdown must wake the loop.
    monkeypatch.setattr(pyro.config, "POLLTIMEOUT", 3600.0)
    uri, daemon, broadcast_server = start(host="127.0.0.1", port=0)
    assert isinstance(uri, pyro.URI) and uri.host == "127.0.0.1"
    assert str(uri) == f"PYRO:Pyro.NameServer@{daemon.locationStr}"
    assert broadcast_server is None
    loop = threading.Thread(target=daemon.requestLoop)
    loop.start()
    # Any thread may use the name server, and any form of an URI.
    daemon.nameserver.register("a.name", uri)
    operation = threading.Thread(target=daemon.nameserver.register, args=("another.name", str(uri)))
    operation.start()
    operation.join()
    with getattr(pyro, locate)("127.0.0.1", uri.port) as name_server:
        assert name_server.lookup("a.name") == uri
        assert name_server.count() == 3
    daemon.shutdown()
    loop.join(PATIENCE)
    assert not loop.is_alive()
    assert daemon.nameserver is None
    assert not answers(uri.port)


@pytest.mark.parametrize("is_pyro_first", [True, False])
def test_the_event_loops_of_pyro_and_hearth_can_be_combined(
    is_pyro_first: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    import Pyro5.api

    class Adder:
        @Pyro5.api.expose  # type: ignore[untyped-decorator]
        def add(self, a: int, b: int) -> int:
            return a + b

    monkeypatch.setattr(Pyro5.config, "SERVERTYPE", "multiplex")
    monkeypatch.setattr(Pyro5.config, "POLLTIMEOUT", 0.1)
    uri, ns_daemon, broadcast_server = hearth.start_ns(host="0.0.0.0", port=0, bchost="127.0.0.1", bcport=0)
    with Pyro5.api.Daemon("127.0.0.1") as daemon, ns_daemon:
        ns_daemon.nameserver.register("adder", daemon.register(Adder()))
        first, second = (daemon, ns_daemon) if is_pyro_first else (ns_daemon, daemon)
        first.combine(second)
        first.combine(broadcast_server)
        is_over = threading.Event()
        loop = threading.Thread(target=first.requestLoop, args=(lambda: not is_over.is_set(),))
        loop.start()
        try:
            with Pyro5.api.Proxy(f"PYRONAME:adder@127.0.0.1:{uri.port}") as adder:
                adder._pyroTimeout = PATIENCE
                assert adder.add(1, 2) == 3
        finally:
            is_over.set()
            loop.join()


def test_a_program_can_have_an_event_loop_of_its_own() -> None:
    uri, daemon, broadcast_server = hearth.start_ns(host="0.0.0.0", port=0, bchost="127.0.0.1", bcport=0)
    assert broadcast_server is not None
    with daemon, broadcast_server:
        sources: list[Any] = [broadcast_server, *daemon.sockets]
        assert select.select(sources, [], [], 0.05)[0] == []
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
            client.settimeout(PATIENCE)
            client.sendto(b"GET_NSURI", ("127.0.0.1", broadcast_server.getPort()))
            assert client.recv(100).endswith(f":{uri.port}".encode())
        # An end that nobody asked for is an event, and an error.
        daemon.server._process.kill()  # type: ignore[union-attr]
        assert select.select(sources, [], [], PATIENCE)[0] == daemon.sockets
        with pytest.raises(hearth.ServerError, match=f"exit code {KILLED_CODE}"):
            daemon.events(daemon.sockets)


def test_the_configuration_of_the_program_counts(monkeypatch: pytest.MonkeyPatch) -> None:
    import Pyro4
    import Pyro5

    port = reserved_port()
    monkeypatch.setattr(Pyro5.config, "NS_PORT", port)
    with hearth.start_ns()[1] as daemon:
        assert daemon.locationStr == f"localhost:{port}"
    monkeypatch.setattr(Pyro4.config, "HOST", "127.0.0.1")
    monkeypatch.setattr(Pyro4.config, "SERIALIZER", "json")
    monkeypatch.setattr(Pyro4.config, "SERIALIZERS_ACCEPTED", {"json", "marshal"})
    with hearth.startNS(port=0, hmac="secret")[1] as daemon:
        assert daemon.locationStr.startswith("127.0.0.1:")
        assert daemon.nameserver.count() == 1
        with pytest.raises(Pyro4.errors.CommunicationError):
            Pyro4.Proxy(daemon.uriFor()).ping()


def test_the_settings_of_other_servers_do_not_count(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    data = tmp_path / "data"
    monkeypatch.setenv("HEARTH_STORAGE", f"rocksdb:{data}")
    monkeypatch.setenv("HEARTH_CONFIG", str(tmp_path / "missing.toml"))
    with hearth.start_ns(port=0)[1]:
        assert not data.exists()


@needs("Unix sockets")
def test_the_service_manager_of_the_program_hears_nothing(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        monkeypatch.chdir(tmp_path)
        manager.bind("notify")
        monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "notify"))
        with hearth.start_ns(port=0)[1]:
            pass
        with pytest.raises(BlockingIOError):
            manager.recv(4096, socket.MSG_DONTWAIT)


def test_a_default_timeout_of_sockets_does_not_stop_the_server() -> None:
    socket.setdefaulttimeout(PATIENCE)
    try:
        with hearth.start_ns(port=0)[1] as daemon:
            assert daemon.nameserver.count() == 1
            assert daemon.server.is_running
    finally:
        socket.setdefaulttimeout(None)


def test_a_program_that_ignores_sigterm_stops_its_server_in_good_order() -> None:
    server = hearth.Server(["-n", "127.0.0.1", "-p", "0"])
    handler = signal.signal(signal.SIGTERM, signal.SIG_IGN)
    try:
        server.start(PATIENCE)
    finally:
        signal.signal(signal.SIGTERM, handler)
    process = server._process
    server.stop()
    assert process is not None and process.returncode == 0


def test_an_error_has_the_text_of_the_server() -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        with pytest.raises(OSError, match=f"127.0.0.1:{port} is in use") as error:
            hearth.start_ns("127.0.0.1", port)
        assert isinstance(error.value, hearth.ServerError)
    with pytest.raises(ValueError, match="storage.*nonsense") as other:
        hearth.start_ns(port=0, storage="nonsense")
    assert isinstance(other.value, hearth.ConfigurationError)


def test_a_request_loop_ends_with_a_server_that_dies(caplog: pytest.LogCaptureFixture) -> None:
    _, daemon, _ = hearth.start_ns(port=0)
    killer = threading.Timer(0.1, daemon.server._process.kill)  # type: ignore[union-attr]
    killer.start()
    with pytest.raises(hearth.ServerError, match=f"exit code {KILLED_CODE}"):
        daemon.requestLoop()
    daemon.close()
    assert "the name server has ended" in caplog.text


def test_the_loop_prints_the_uri_and_ends_with_its_condition(capsys: pytest.CaptureFixture[str]) -> None:
    hearth.start_ns_loop("127.0.0.1", 0, loopCondition=lambda: False)
    lines = capsys.readouterr().out.splitlines()
    assert lines[-2].startswith("URI = PYRO:Pyro.NameServer@127.0.0.1:")
    assert lines[-1] == "NS shut down."


def test_ctrl_c_ends_the_loop_well() -> None:
    program = start_python("import hearth; hearth.startNSloop(port=0)")
    assert program.stdout is not None
    assert any(line.startswith("URI = ") for line in program.stdout)
    press_ctrl_c(program)
    output, errors = program.communicate(timeout=PATIENCE)
    assert (program.returncode, output, errors) == (0, "NS shut down.\n", "")


# The worker is a fork, which has all descriptors of its parent, and lives on.
KILLED = """
import multiprocessing, time, hearth
uri, daemon, _ = hearth.start_ns("127.0.0.1", 0)
worker = multiprocessing.get_context("fork").Process(target=time.sleep, args=(60,))
worker.start()
print(daemon.server.port, worker.pid, flush=True)
time.sleep(60)
"""


@needs("fork")
def test_the_server_ends_with_a_program_that_is_killed() -> None:
    import os

    program = start_python(KILLED)
    assert program.stdout is not None
    port, worker = map(int, program.stdout.readline().split())
    try:
        assert answers(port)
        program.kill()
        wait_until(lambda: not answers(port))
        os.kill(worker, 0)
    finally:
        os.kill(worker, signal.SIGKILL)
        program.communicate()


def test_it_works_without_pyro() -> None:
    # Without the folders of installed packages, and without Pyro if it lies beside Hearth.
    program = start_python(
        "import sys; sys.modules['Pyro4'] = sys.modules['Pyro5'] = None\n"
        "import hearth\n"
        "uri, daemon, _ = hearth.start_ns(port=0)\n"
        "print(uri, uri == f'PYRO:Pyro.NameServer@{daemon.locationStr}')\n"
        "daemon.nameserver.count()",
        "-S",
    )
    output, errors = program.communicate(timeout=PATIENCE)
    assert output.startswith("PYRO:Pyro.NameServer@localhost:") and output.endswith(" True\n")
    assert errors.endswith("pip install Pyro5\n")


def test_a_key_that_comes_too_late_leaves_no_open_server() -> None:
    importlib.import_module("Pyro4")
    uri, daemon, _ = hearth.startNS("127.0.0.1", reserved_port())
    with pytest.raises(hearth.ConfigurationError, match="hmac="):
        daemon._pyroHmacKey = b"key"
    assert not answers(uri.port)


def test_a_stop_of_the_process_is_no_failure() -> None:
    daemon = hearth.start_ns(port=0)[1]
    threading.Timer(0.1, daemon.server.stop).start()
    daemon.requestLoop()
    daemon.close()
    assert not daemon.server.is_running


@pytest.mark.parametrize(
    "first", ["", "import gevent.monkey; gevent.monkey.patch_all()", "import eventlet; eventlet.monkey_patch()"]
)
def test_the_server_serves_exit_handlers_and_is_gone_with_its_program(first: str) -> None:
    program = start_python(
        f"{first}\nimport atexit, threading\n"
        "atexit.register(lambda: print(daemon.nameserver.count(), daemon.server.pid))\n"
        "import hearth\n"
        "daemon = hearth.start_ns(port=0)[1]\n"
        # gevent cannot load its resolver during the exit.
        "daemon.nameserver.ping()\n"
        "threading.Thread(target=daemon.requestLoop, daemon=True).start()",
        "-Wignore",
    )
    output, errors = program.communicate(timeout=PATIENCE)
    assert (output[:2], errors) == ("1 ", "") and is_gone(int(output.split()[1]))


def test_a_guard_in_the_class_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(hearth.NameServerDaemon, "validateHandshake", print, raising=False)
    with pytest.raises(hearth.ConfigurationError, match="validateHandshake"):
        hearth.start_ns(port=0)


@needs("fork")
def test_a_key_in_a_forked_child_leaves_no_open_server() -> None:
    program = start_python(
        "import os, hearth\n"
        "daemon = hearth.startNS(port=0)[1]\n"
        "if not os.fork(): daemon._pyroHmacKey = b'key'\n"
        "print(daemon.server._process.wait())"
    )
    output, errors = program.communicate(timeout=PATIENCE)
    assert output == "-9\n" and "hmac=" in errors


def test_a_variable_counts_although_it_has_the_default_of_pyro(monkeypatch: pytest.MonkeyPatch) -> None:
    importlib.import_module("Pyro4")
    monkeypatch.setenv("PYRO_PREFER_IP_VERSION", "4")
    with hearth.startNS(port=0)[1] as daemon:
        assert daemon.server._environment["PYRO_PREFER_IP_VERSION"] == "4"


@needs("Unix sockets")
def test_a_program_may_leave_its_directory_and_close_the_sockets(tmp_path: Path) -> None:
    program = start_python(
        f"import os, hearth; os.chdir({str(tmp_path)!r})\n"
        "daemon = hearth.start_ns(unixsocket='socket')[1]\n"
        "os.chdir('..'); print(daemon.nameserver.count()); daemon.sockets[0].close()"
    )
    output, errors = program.communicate(timeout=PATIENCE)
    assert output == "1\n" and "Traceback" not in errors


@pytest.mark.parametrize("attribute", ["storage", "register"])
def test_a_store_or_a_check_that_the_server_would_ignore_stops_it(attribute):
    _, daemon, _ = hearth.start_ns(host="127.0.0.1", port=0, enableBroadcast=False)
    with daemon:
        with pytest.raises(ValueError, match=f"cannot set daemon.nameserver.{attribute}"):
            setattr(daemon.nameserver, attribute, {})
        assert not daemon.server.is_running
