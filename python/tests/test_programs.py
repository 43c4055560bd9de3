"""`hearthd` and `nsctl` as a developer uses them, on each system. The tests in Rust need Linux."""

import contextlib
import itertools
import json
import os
import re
import socket
import ssl
import subprocess
import sys
import urllib.request

import Pyro5.api
import pytest
from conftest import reserved_port
from faults import PATIENCE, URI, Background, single_node
from prerequisites import PACKAGE
from processes import IS_WINDOWS, press_ctrl_c
from test_start_ns import answers, wait_until

import hearth

STORES = pytest.mark.parametrize("kind", ["rocksdb", "sql", "dbm"])


def run(name, *words, code=0, **options):
    command = [hearth.program(name), *map(str, words)]
    done = subprocess.run(command, capture_output=True, encoding="utf-8", timeout=PATIENCE, **options)
    assert done.returncode == code, done.stderr
    return done


def nsctl(server, *words, **options):
    return run("nsctl", "-n", server.location, "--timeout", PATIENCE, *words, **options)


@contextlib.contextmanager
def started(command, last_line, **options):
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, **options) as process:
        try:
            assert any(line.startswith(last_line) for line in process.stdout)
            yield process
        finally:
            process.kill()


def test_the_first_example_of_the_readme(tmp_path, monkeypatch):
    readme = (PACKAGE.parent / "README.md").read_text(encoding="utf-8")
    for code, name in re.findall(r"```python\n(# (\w+\.py)\n.*?)```", readme, re.DOTALL)[:2]:
        (tmp_path / name).write_text(code)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYRO_NS_PORT", str(reserved_port()))
    with started([hearth.program("hearthd")], "URI = ") as server:
        with started([sys.executable, "-u", "thermometer.py"], "ready"):
            assert subprocess.check_output([sys.executable, "read.py"], text=True) == "21.5\n"
            assert re.match(r"PYRO:obj_\w+@localhost:\d+\n", run("nsctl", "lookup", "lab.thermometer").stdout)
        press_ctrl_c(server)
        assert (server.stdout.read(), server.wait()) == ("NS shut down.\n", 0)


@pytest.mark.slow
@STORES
def test_kills_under_writes_lose_no_name(kind, tmp_path):
    numbers, confirmed, sent = itertools.count(), {}, {}

    def write(server):
        with Pyro5.api.Proxy(server.uri) as ns:
            # Wine does not always close the connections of a killed process.
            ns._pyroTimeout = 10
            while server.is_running:
                name = f"name.{next(numbers)}"
                sent[name] = f"PYRO:{name}@host:4000"
                with contextlib.suppress(Pyro5.errors.CommunicationError):
                    ns.register(name, sent[name])
                    confirmed[name] = sent[name]

    with single_node("-s", f"{kind}:{tmp_path / 'Küche 名前'}") as server:
        for count in range(20, 120, 20):
            goal = len(confirmed) + count
            writers = [Background(lambda: write(server)) for _ in range(3)]
            wait_until(lambda goal=goal: len(confirmed) >= goal)
            server.kill()
            for writer in writers:
                writer.result()
            server.start(PATIENCE)
            with Pyro5.api.Proxy(server.uri) as ns:
                assert confirmed.items() <= ns.list(prefix="name.").items() <= sent.items()


@pytest.mark.slow
@STORES
def test_a_store_has_one_server(kind, tmp_path):
    storage = f"{kind}:{tmp_path / 'names'}"
    with single_node("-s", storage) as server:
        assert re.search("in use|locked", run("hearthd", "-p", 0, "-s", storage, code=1).stderr)
        nsctl(server, "register", "a.name", URI)


@pytest.mark.parametrize("first, second", [("0.0.0.0", "127.0.0.1"), ("127.0.0.1", "0.0.0.0")])
def test_a_port_has_one_server(first, second):
    with socket.create_server((first, 0)) as taken:
        assert "is in use" in run("hearthd", "-x", "-n", second, "-p", taken.getsockname()[1], code=1).stderr


def test_other_datagrams_do_not_disturb_broadcasts(caplog):
    uri, daemon, responder = hearth.start_ns("0.0.0.0", 0, bchost="127.0.0.1", bcport=0)
    address = ("127.0.0.1", responder.getPort())
    with daemon, socket.socket(type=socket.SOCK_DGRAM) as client:
        # The answer to this request meets a closed port.
        with socket.socket(type=socket.SOCK_DGRAM) as gone:
            gone.sendto(b"GET_NSURI", address)
        for datagram in (b"GET_NSURI" + b"!" * 11, b"!" * 9000, b"GET_NSURI"):
            client.sendto(datagram, address)
        client.settimeout(PATIENCE)
        assert client.recv(100).endswith(f":{uri.port}".encode())
        variables = {"PYRO_NS_PORT": "1", "PYRO_NS_BCPORT": str(address[1]), "PYRO_BROADCAST_ADDRS": "127.0.0.1"}
        wait_until(lambda: subprocess.call([hearth.program("nsctl"), "ping"], env={**os.environ, **variables}) == 0)
    assert "cannot receive" not in caplog.text


def test_clients_and_the_web_page_have_tls(tmp_path, monkeypatch, caplog):
    monkeypatch.chdir(tmp_path)
    run("nsctl", "certs", "init")
    run("nsctl", "certs", "node", "127.0.0.1")
    web = reserved_port()
    with single_node("--tls-cert", "127.0.0.1.pem", "--tls-key", "127.0.0.1-key.pem", "--http", str(web)) as server:
        nsctl(server, "--tls-ca", "ca.pem", "register", "a.name", URI)
        handlers = [urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile="ca.pem"))]
        opener = urllib.request.build_opener(*handlers, urllib.request.ProxyHandler({}))
        assert b"<html" in opener.open(f"https://127.0.0.1:{web}/").read()
        assert json.load(opener.open(f"https://127.0.0.1:{web}/api/v1/names/a.name"))["uri"] == URI


@pytest.mark.parametrize("form", ["{}.json", "{}.csv", "sql:{}.db"])
def test_names_go_to_a_file_and_back(form, hearth_ns, tmp_path, monkeypatch):
    (scratch := tmp_path / "scratch").mkdir()
    for variable in ("TMP", "TMPDIR"):
        monkeypatch.setenv(variable, str(scratch))
    file = form.format(tmp_path / "Küche 名前")
    nsctl(hearth_ns, "register", "größe", URI)
    for _ in range(2):
        nsctl(hearth_ns, "--yes", "export", file)
    nsctl(hearth_ns, "remove", "größe")
    nsctl(hearth_ns, "import", file)
    assert URI in nsctl(hearth_ns, "lookup", "größe").stdout
    assert len(os.listdir(tmp_path)) == 2 and not os.listdir(scratch)


def test_an_export_goes_to_a_stream_or_a_drive(hearth_ns, tmp_path):
    nsctl(hearth_ns, "register", "a.name", URI)
    nsctl(hearth_ns, "export", os.devnull)
    assert URI in nsctl(hearth_ns, "export").stdout
    nsctl(hearth_ns, "export", f"{tmp_path.drive or 'C:'}names.json", cwd=tmp_path)
    assert len(os.listdir(tmp_path)) == 1


def test_a_data_directory_is_saved_restored_and_read(tmp_path):
    old, new, snapshot = f"rocksdb:{tmp_path / 'old'}", f"rocksdb:{tmp_path / 'new'}", tmp_path / "snapshot"
    with single_node("-s", old) as server:
        nsctl(server, "register", "a.name", URI)
        nsctl(server, "snapshot", "save", snapshot)
        # The start moves the name from the log into a table.
        server.stop()
        server.start(PATIENCE)
        server.stop()
    run("hearthd", "restore", snapshot, "-s", new)
    for storage in (old, new):
        run("hearthd", "verify", "-s", storage)
        assert URI in run("hearthd", "dump", "-s", storage).stdout


def test_backslashes_between_double_quotes_are_explained(tmp_path):
    file = tmp_path / "settings.toml"
    for path in [r"C:\Users\names"] + [r"C:\temp\names"] * IS_WINDOWS:
        file.write_text(f'storage = "rocksdb:{path}"\n')
        for words in (["hearthd", "--config", file], ["nsctl", "--config", file, "ping"]):
            assert re.search("line 1: .* single quotes", run(*words, code=2).stderr)


def test_the_module_runs_a_server_that_ends_with_it():
    port = reserved_port()
    command = [sys.executable, "-m", "hearth", "-n", "127.0.0.1", "-p", str(port)]
    with started(command, "URI = "):
        assert answers(port)
    wait_until(lambda: not answers(port))
    assert subprocess.call([*command, "--storage", "nonsense"]) == 2
