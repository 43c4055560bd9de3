"""Two machines on one: this process is on the first, and a shell on the second.

The process runs in a network namespace of its own, in which it is root. The shell has a second one. A cable connects
them: 10.66.0.1 is here, and 10.66.0.2 there.
"""

import os
import socket
import subprocess
import time

PATIENCE = 120
# Settings of the caller must not reach the servers.
ENVIRONMENT = {name: text for name, text in os.environ.items() if not name.startswith(("HEARTH_", "PYRO_"))}

there = subprocess.Popen(
    ["unshare", "--net", "sh", "-e"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=ENVIRONMENT
)


def run(*command):
    subprocess.run(command, check=True)


def inside(command):
    """Runs a command on the other machine and returns its last line."""
    there.stdin.write(command + "\necho\n")
    there.stdin.flush()
    last = ""
    for line in there.stdout:
        if line == "\n":
            return last.strip()
        last = line
    raise AssertionError("%r failed" % command)


def answers(port):
    try:
        socket.create_connection(("10.66.0.2", port), 2).close()
        return True
    except OSError:
        return False


def until(what, condition):
    deadline = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < deadline, "not in time: " + what
        time.sleep(0.5)


inside("ip link set lo up")
run("ip", "link", "set", "lo", "up")
run("ip", "link", "add", "here", "type", "veth", "peer", "name", "there", "netns", str(there.pid))
run("ip", "address", "add", "10.66.0.1/24", "dev", "here")
run("ip", "link", "set", "here", "up")
inside("ip address add 10.66.0.2/24 dev there && ip link set there up")
