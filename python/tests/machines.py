"""Runs a test on a machine of its own: with its own network, host name and hosts file."""

import functools
import os
import socket
import subprocess
import sys
from pathlib import Path

import pytest
from prerequisites import ENVIRONMENT, ROOT

ADDRESS = "10.7.0.2"
_INSIDE = "TEST_IS_ON_OWN_MACHINE"


def ip(line):
    subprocess.run(["ip", *line.split()], env={"PATH": f"{os.environ['PATH']}:/usr/sbin:/sbin"}, check=True)


def set_hosts(folder, text):
    (folder / "hosts").write_text(f"127.0.0.1 localhost\n{text}\n")
    subprocess.run(["mount", "--bind", folder / "hosts", "/etc/hosts"], check=True)


def on_own_machine(test):
    """Lets pytest run the test once more, in new namespaces. The machine is `bench` at `ADDRESS`."""

    @functools.wraps(test)
    def run(**arguments):
        if _INSIDE in os.environ:
            socket.sethostname("bench")
            for line in ("link set lo up", "link add lan type veth peer name switch", "link set switch up"):
                ip(line)
            for line in ("link set lan up", f"address add {ADDRESS}/24 brd + dev lan", "route add default dev lan"):
                ip(line)
            return test(**arguments)
        if subprocess.run(["unshare", "--map-root-user", "--net", "true"]).returncode:
            pytest.skip("no network namespace can be made here")
        name = os.environ["PYTEST_CURRENT_TEST"].rpartition(" ")[0]
        command = ["unshare", "--map-root-user", "--net", "--uts", "--mount", sys.executable, "-B", "-m", "pytest"]
        environment = {**ENVIRONMENT, "HEARTH_BIN_DIR": str(Path(os.environ["HEARTH_BIN_DIR"]).resolve()), _INSIDE: ""}
        options = ["-q", "-m", "", "-p", "no:cacheprovider", "--basetemp", arguments["tmp_path"] / "inside"]
        subprocess.run([*command, *options, name], cwd=ROOT, env=environment, check=True)

    return run


def run_apart(script, folder, **variables):
    """Runs a script of bash at `ADDRESS`, where it sees only its own processes. All of them end with it."""
    apart = ["unshare", "--map-root-user", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
    if subprocess.run([*apart, "true"]).returncode:
        pytest.skip("no namespaces can be made here")
    network = f"(PATH=$PATH:/usr/sbin:/sbin; ip link set lo up; ip address add {ADDRESS}/32 dev lo)"
    folder.mkdir(exist_ok=True)
    options = {"cwd": folder, "env": {**os.environ, **variables}, "stdin": subprocess.DEVNULL, "timeout": 240}
    return subprocess.run(
        [*apart, "bash", "-c", f"{network}\n{script}\nexit"], capture_output=True, text=True, **options
    )
