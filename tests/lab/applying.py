"""Runs `nsctl cluster apply`, and looks at what it has done."""

import subprocess
from pathlib import Path

from .lab import FLOATING, VOTERS
from .machines import INTERFACE
from .processes import LONG_PATIENCE

PLAN = "lab/admin/cluster.toml"
WITH_ADDRESS = f"--floating-address {FLOATING} --floating-interface {INTERFACE}"
#: What `apply` may change on a host, with the times of the files.
STATE = (
    "find /etc/{hearth,keepalived,systemd/system} /usr/bin/hearthd /lib/systemd/system/hearthd.service /var/cache/* "
    "! -type d -printf '%p %T@\\n' 2> /dev/null | sort; getent passwd hearth; true"
)


def start(words, variables=""):
    command = ["bash", "-c", f"exec env {variables} nsctl --timeout 300 {words}"]
    pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    return subprocess.Popen(command, **pipes, text=True, start_new_session=True)


def nsctl(words, code=0, variables=""):
    process = start(words, variables)
    output = process.communicate(timeout=LONG_PATIENCE)[0]
    print(f"$ nsctl {words}\n{output}")
    assert process.returncode == code, f"exit code {process.returncode}"
    assert "WARNING" not in output and "DEPRECATION" not in output
    assert not any(key in output for path in Path().glob("*/admin/cluster.key") for key in path.read_text().split())
    return output


def apply(options="", code=0, variables=""):
    return nsctl(f"cluster apply lab {options}", code, variables)


def found(lab, options=""):
    nsctl(f"cluster init {' '.join(VOTERS)} --out lab {options}")
    assert "healthy; voters ready: 3 of 3; 1 may fail" in apply()
    lab.nsctl("register lab.lamp PYRO:lamp@bench:4002")


def append(text, file=PLAN):
    with open(file, "a") as plan:
        plan.write(f"{text}\n")


def states(lab, names=VOTERS):
    """Returns each host's files, and what systemd has done with its services."""
    return [
        lab.run(it, STATE) + lab.hosts[it].journal("UNIT=hearthd.service", "UNIT=keepalived.service") for it in names
    ]


def admit(lab, ports):
    for host in VOTERS:
        lab.run(host, f"nft 'add rule inet firewall input tcp dport {{ {ports} }} accept'")


def files(place="lab"):
    return {path: path.read_bytes() for path in Path(place).rglob("*") if path.is_file()}


def stops(lab, names=VOTERS):
    return [lab.hosts[host].journal("UNIT=hearthd.service").count("Stopped ") for host in names]


def is_healthy(lab):
    return "3 of 3; 1 may fail" in lab.nsctl("cluster health", None)
