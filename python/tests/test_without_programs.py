"""What a machine without `hearthd` and `nsctl` does."""

import contextlib
import errno
import importlib
import socket
import sys
import threading
from types import SimpleNamespace

import Pyro5.nameserver
import pytest
from faults import PATIENCE, URI, both_pyros, errors, proxy_for, stock_proxy

import hearth
from hearth.client.addresses import is_taken
from hearth.links import main

WAYS_OUT = {
    "linux": "only the Linux wheels of hearth-ns contain it",
    "darwin": "Xcode's command line tools and Rust.*pip install --force-reinstall --no-cache-dir",
    "win32": "the wheel of hearth-ns for win_amd64.*WSL 2 or on a Linux machine",
}


@pytest.fixture(params=WAYS_OUT)
def way_out(request, monkeypatch):
    """Hides the programs, and returns a pattern for what the user of some system must then read."""
    monkeypatch.delenv("HEARTH_BIN_DIR", raising=False)
    monkeypatch.setattr("importlib.metadata.files", lambda _: [])
    monkeypatch.setattr("hearth.programs.sys", SimpleNamespace(platform=request.param))
    return f"hearthd is not installed: .*{WAYS_OUT[request.param]}"


def test_whatever_needs_a_server_names_the_way_out(way_out, request, tmp_path, capsys):
    for start in (hearth.start_ns, hearth.startNSloop, hearth.Cluster, hearth.Server().start):
        with pytest.raises(FileNotFoundError, match=way_out):
            start()
    for fixture in ("hearth_ns", "hearth_cluster"):
        with pytest.raises(FileNotFoundError, match=way_out):
            request.getfixturevalue(fixture)
    with pytest.raises(SystemExit, match=way_out):
        importlib.import_module("hearth.__main__")
    assert main(["link", str(tmp_path)]) == 1
    with pytest.raises(SystemExit, match=way_out):
        sys.exit(capsys.readouterr().err)


@pytest.fixture
def original():
    """The location of Pyro's own name server."""
    uri, daemon, _ = Pyro5.nameserver.start_ns("127.0.0.1", 0)
    threading.Thread(target=daemon.requestLoop, daemon=True).start()
    yield uri.location
    daemon.shutdown()


@pytest.mark.usefixtures("patient")
def test_the_client_and_the_proxy_reach_a_name_server(original):
    with proxy_for(original, "--timeout", str(PATIENCE)) as proxy, stock_proxy("Pyro5", proxy.location) as stock:
        with hearth.connect(original, pyro="Pyro5") as ns:
            ns.register("a", URI)
        assert str(stock.lookup("a")) == URI


@both_pyros
def test_a_unix_socket_is_named_where_python_has_none(pyro, monkeypatch):
    monkeypatch.delattr(socket, "AF_UNIX", raising=False)
    with pytest.raises(errors(pyro).CommunicationError, match="./u:ns.sock: Python has no Unix sockets on this system"):
        hearth.connect("./u:ns.sock", timeout=0, pyro=pyro).ping()


@pytest.fixture(params=["here", "darwin", "win32"])
def rules(request, monkeypatch):
    """Unlike Linux and Wine, macOS and Windows let a socket take one address from a listener at all addresses."""
    if request.param == "here":
        return

    def bind(sock, address, real=socket.socket.bind):
        with contextlib.suppress(OSError):
            return real(sock, address)
        if address[0] == "0.0.0.0":
            raise OSError(errno.EADDRINUSE, "in use")
        real(sock, (address[0], 0))

    monkeypatch.setattr(socket.socket, "bind", bind)
    monkeypatch.setattr("hearth.client.addresses.sys", SimpleNamespace(platform=request.param))


@pytest.mark.usefixtures("rules")
def test_a_socket_at_all_addresses_keeps_its_port(monkeypatch, capsys):
    monkeypatch.setattr("hearth.forwarder.listener._serve", lambda *_: None)
    monkeypatch.setattr("signal.signal", lambda *_: None)
    with socket.socket() as holder:
        holder.bind(("0.0.0.0", 0))
        port = holder.getsockname()[1]
        assert is_taken("127.0.0.1", port)
        assert main(["proxy", "127.0.0.1:1", "--port", str(port)]) == 1
    assert f"cannot listen on 127.0.0.1:{port}: the port is in use" in capsys.readouterr().err


def test_the_port_of_a_daemon_is_taken_although_pyro_offers_to_share_it():
    with Pyro5.nameserver.NameServerDaemon("127.0.0.1", 0) as daemon:
        port = daemon.sock.getsockname()[1]
        assert is_taken("127.0.0.1", port)


def test_a_proxy_comes_back_at_its_port(original):
    with proxy_for(original, "--timeout", str(PATIENCE)) as first:
        stock = stock_proxy("Pyro5", first.location)
        stock.ping()
    with stock, proxy_for(original, "--port", str(first.port)) as second:
        assert second.port == first.port


def test_two_proxies_do_not_share_a_port(original, monkeypatch, capsys):
    monkeypatch.setattr("hearth.forwarder.listener._serve", lambda *_: None)
    with proxy_for(original) as first:
        assert main(["proxy", original, "--port", str(first.port)]) == 1
    assert "the port is in use" in capsys.readouterr().err
