"""A new server waits for one that is stopping, and not for one that goes on."""

import contextlib
import fcntl
import socket
import time

import Pyro5.api
import pytest
from conftest import reserved_port
from faults import PATIENCE, URI, allows_for_stalls, hung
from Pyro5 import protocol, serializers
from test_start_ns import wait_until

import hearth

WAITING = "waiting for the previous server"


@pytest.fixture
def server(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with contextlib.ExitStack() as stack:

        def create(*options):
            stack.callback((created := hearth.Server(options)).kill)
            return created

        yield create


@contextlib.contextmanager
def stopping(server):
    """Sends SIGTERM to a server that cannot finish a call, because its client does not read."""
    with Pyro5.api.Proxy(server.uri) as proxy:
        proxy.register("a" * 900_000, URI)
        codec, sock = serializers.serializers["marshal"], proxy._pyroConnection.sock
        call = codec.dumpsCall("Pyro.NameServer", "list", (), {})
        sock.sendall(protocol.SendingMessage(protocol.MSG_INVOKE, 0, 1, codec.serializer_id, call).data * 50)
        sock.recv(1, socket.MSG_PEEK)
        time.sleep(0.5)
        server._process.terminate()
        yield


def is_locked(path):
    with open(path) as file, contextlib.suppress(BlockingIOError):
        return bool(fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB))
    return True


def test_it_waits_for_a_slow_stop(server, caplog):
    old, new = (server("-p", port, "-s", "rocksdb:names") for port in [str(reserved_port())] * 2)
    old.start()
    with stopping(old):
        wait_until(lambda: is_locked("names/FORMAT") or not old.is_running)
        with hung(old):
            new.launch()
            wait_until(lambda: WAITING in caplog.text or not new.is_running)
    new.wait_until_ready(PATIENCE)
    assert hearth.connect(new).count() == 2


def test_it_waits_for_a_server_that_has_not_got_to_its_signal(server, caplog):
    old, new = (server("-p", "0", "-s", "rocksdb:names") for _ in range(2))
    old.start()
    with hung(old):
        old._process.terminate()
        new.launch()
        wait_until(lambda: WAITING in caplog.text or not new.is_running)
    new.wait_until_ready(PATIENCE)


def test_a_data_directory_that_stays_in_use_is_refused(server, caplog):
    old, new = (server("-p", "0", "-s", "rocksdb:names") for _ in range(2))
    old.start()
    with pytest.raises(hearth.ServerError, match=f"names is in use by process {old.pid}; two servers") as error:
        new.start(PATIENCE)
    assert WAITING not in caplog.text and error.value.errno is None and hearth.connect(old).count() == 1


@pytest.mark.slow
@pytest.mark.parametrize("options", ["-p {} -s dbm:names", "-p 0 --http {}", "-u socket"])
@allows_for_stalls
def test_it_gets_what_its_predecessor_holds_to_the_end(server, options, ttl=5):
    old, new = (server(*words) for words in [options.format(reserved_port()).split()] * 2)
    old.start()
    with stopping(old):
        new.launch()
        new.wait_until_ready(PATIENCE)
    wait_until(lambda: not old.is_running)
    Pyro5.api.Proxy(new.uri).ping()
