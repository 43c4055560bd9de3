"""What only Windows does. `scripts/platforms/wine.sh` runs these tests."""

import ctypes
import os
import re
import shutil
import struct
import subprocess
import sys
import threading
import time

import pytest
from conftest import reserved_port
from faults import URI, single_node
from prerequisites import PACKAGE
from test_programs import nsctl, run, started

import hearth


@pytest.mark.parametrize("storage, calls", [("memory", 400), ("sql", 100), ("dbm", 100)])
def test_every_method_answers_as_the_originals_do(storage, calls):
    script = PACKAGE.parent / "tests/scenarios/originals/compare.py"
    options = ["--storage", storage, "--calls", str(calls)]
    subprocess.run([sys.executable, "-Xutf8", script, hearth.program("hearthd"), *options], check=True)


def test_the_installation_puts_the_commands_on_the_path():
    for name in ("hearthd", "nsctl"):
        assert os.path.samefile(shutil.which(name), hearth.program(name))
    assert hearth.__version__ in subprocess.check_output(["hearth-ns", "--version"], text=True)


def test_what_is_left_out_says_why(tmp_path):
    # The start of a GNU dbm file.
    (tmp_path / "gnu").write_bytes(struct.pack("<I", 0x13579ACF).ljust(4096, b"\0"))
    run("nsctl", "cluster", "init", "alpha", "beta", "gamma", "--out", tmp_path / "lab")
    for words, code, reason in [
        (["nsctl", "lock", "a.lock", "--", "cmd"], 2, "needs Linux"),
        (["nsctl", "cluster", "apply", tmp_path / "lab"], 2, "Ansible, which does not run on Windows"),
        (["nsctl", "cluster", "rotate-key", tmp_path / "lab", "--apply"], 2, "Ansible, which does not run on Windows"),
        (["nsctl", "-u", "socket", "ping"], 5, "no Unix sockets on Windows"),
        (["hearthd", "-u", "socket"], 2, "no Unix sockets on Windows"),
        (["hearthd", "-p", 0, "-s", f"dbm:{tmp_path / 'gnu'}"], 1, "GNU dbm file.*nsctl import"),
    ]:
        assert re.search(reason, run(*words, code=code).stderr, re.IGNORECASE)


def test_a_key_that_others_can_read_gets_a_warning(tmp_path):
    key = tmp_path / "cluster.key"
    key.write_text("k" * 32)
    # Wine lets everybody read a new file, and its icacls changes nothing.
    subprocess.run(["icacls", key, "/grant", "*S-1-1-0:R"])
    options = ["--node-id", 1, "--initial-cluster", "1=127.0.0.1:9092", "-s", f"rocksdb:{tmp_path / 'names'}"]
    done = run("hearthd", "--check-config", *options, "--cluster-key-file", key)
    assert re.search(r"other users .* use the key; run icacls .*\*S-1-1-0", done.stdout + done.stderr)


def test_a_cluster_from_init_has_private_keys_or_warnings_and_commands_that_work(tmp_path):
    out = tmp_path / "my lab"
    init = run("nsctl", "cluster", "init", f"127.0.0.1:{reserved_port()}", "--out", out)
    assert "$env:PYRO_NS_HOST = '127.0.0.1'; " in init.stdout
    # Wine lets every file inherit the rights of its directory.
    is_open = hasattr(ctypes.windll.ntdll, "wine_get_version")
    assert ("ca-key.pem" in init.stderr) == is_open
    command = re.search(r'hearthd --config "[A-Z]:\\.*"', init.stdout)[0]
    with started(command, "URI = ", stderr=subprocess.PIPE) as server:
        run("nsctl", "--config", out / "admin/nsctl.toml", "register", "a.name", URI)
        server.kill()
        assert ("icacls" in server.stderr.read()) == is_open
    run("nsctl", "cluster", "update", out)


def test_a_directory_for_an_ipv6_address_has_no_colon(tmp_path):
    run("nsctl", "cluster", "init", "[fd00::1]", "[fd00::2]", "[fd00::3]", "--out", tmp_path)
    assert sorted(os.listdir(tmp_path)) == ["admin", "fd00__1", "fd00__2", "fd00__3"]


def test_nsctl_reads_the_settings_in_appdata(hearth_ns, tmp_path, monkeypatch):
    (tmp_path / "hearth").mkdir()
    (tmp_path / "hearth/nsctl.toml").write_text(f"endpoints = ['{hearth_ns.location}']\n")
    for name in ("NSCTL_CONFIG", "XDG_CONFIG_HOME", "PYRO_NS_HOST", "PYRO_NS_PORT", "PYRO_NS_BCPORT"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("APPDATA", str(tmp_path))
    monkeypatch.setenv("PYRO_BROADCAST_ADDRS", "127.0.0.1")
    assert hearth_ns.location in run("nsctl", "lookup", "Pyro.NameServer").stdout


def test_logs_may_go_to_the_null_device():
    with single_node("--log-file", "NUL", "--audit-log", "NUL") as server:
        nsctl(server, "register", "a.name", URI)


def test_a_relative_path_with_an_escape_is_explained(tmp_path):
    (tmp_path / "settings.toml").write_text(r'storage = "rocksdb:data\names"')
    assert "single quotes" in run("hearthd", "--config", tmp_path / "settings.toml", code=2).stderr


def test_a_data_directory_may_have_a_verbatim_path(tmp_path):
    with single_node("-s", rf"rocksdb:\\?\{tmp_path}\names") as server:
        nsctl(server, "register", "a.name", URI)


@pytest.mark.parametrize("seconds", [0.1, 600])
def test_a_write_waits_a_second_for_a_program_that_holds_the_file(tmp_path, seconds):
    with single_node("-s", f"dbm:{tmp_path / 'names'}") as server, hearth.connect(server.location) as ns:
        ns.ping()
        # As a virus scanner does.
        with open(tmp_path / "names.dir", "rb") as held:
            began, release = time.monotonic(), threading.Timer(seconds, held.close)
            release.start()
            try:
                ns.register("a.name", URI)
            except Exception as error:
                # On a slow machine, the short timer can be late too.
                assert "outcome unknown" in str(error) and time.monotonic() - began > 0.9
            else:
                assert seconds < 1 and b"a.name" in (tmp_path / "names.dir").read_bytes()
            finally:
                release.cancel()
