"""Nodes and other programs that run beside a test. They end with it."""

import itertools
import os
import re
import socket
import subprocess
import time
from pathlib import Path

#: The seconds after which a step counts as hung, and those for a change of all hosts.
PATIENCE, LONG_PATIENCE = 120, 1200
#: Short enough for quick tests, and long enough for slow machines.
TIMING = ("--election-timeout", "600-1200", "--heartbeat-interval", "100")


def until(what, condition):
    """Returns the first true result of `condition`."""
    __tracebackhide__ = True
    deadline = time.monotonic() + PATIENCE
    while not (result := condition()):
        assert time.monotonic() < deadline, f"not in time: {what}"
        time.sleep(0.1)
    return result


def raised(call, *args, **kwargs):
    """Returns the exception that a call must raise."""
    try:
        call(*args, **kwargs)
    except Exception as error:
        return error
    raise AssertionError(f"{args} raised nothing")


def reserved_port():
    """Returns a port that Linux assigns to no other socket until this process ends."""
    holder = socket.socket()
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    holder.bind(("127.0.0.1", 0))
    port = holder.getsockname()[1]
    holder.detach()
    return port


def certify(*names):
    """Writes `ca.pem`, and for each name a certificate that also covers localhost. Returns the files of the first."""
    for words in [["init"], *(["node", name, "localhost", "127.0.0.1"] for name in names)]:
        subprocess.run(["nsctl", "certs", *words], check=True)
    return "ca.pem", f"{names[0]}.pem", f"{names[0]}-key.pem"


def print_logs():
    for log in sorted(Path().glob("*.log")):
        print(f"--- {log}", *log.read_text(errors="replace").splitlines()[-25:], sep="\n")


class Process(subprocess.Popen):
    """A program on a host, or on this machine, with further `variables`. All its output goes to `NAME.log`."""

    def __init__(self, name, words, host=None, **variables):
        self.file = Path(f"{name}.log").resolve()
        words = [*(host.enter() if host else []), *words]
        # An earlier program of this name may still write.
        self.file.unlink(missing_ok=True)
        with self.file.open("w") as log:
            super().__init__(words, stdin=subprocess.PIPE, stdout=log, stderr=log, env=os.environ | variables)

    def log(self):
        return self.file.read_text()

    def wait_for(self, text):
        until(f"{self.file.name} has {text!r}", lambda: text in self.log() or self.poll() is not None)
        assert text in self.log(), f"it has exited with {self.returncode}"
        return self

    def stop(self):
        """Sends SIGTERM, and returns the exit code."""
        self.terminate()
        return self.wait(PATIENCE)


class Node(Process):
    """A `hearthd`, or another name server."""

    numbers = itertools.count(1)

    def __init__(self, *options, name=None, program="hearthd", **keywords):
        super().__init__(name or f"node{next(self.numbers)}", [program, *map(str, options)], **keywords)

    def ready(self):
        """Waits until it serves. It then has a `location`, a `port`, and with `--http` a `url`."""
        self.wait_for("URI = ")
        found = until("the whole URI", lambda: re.search(r"URI = .*@(.*:(\d+))\n", self.log()))
        page = re.search(r"Web page: (\S+)/", self.log())
        self.location, self.port, self.url = found[1], int(found[2]), page and page[1]
        return self


class Nodes:
    """Starts nodes at free ports. Of two equal options, the later one counts."""

    def __init__(self, kind=Node):
        self.kind, self.peers = kind, []

    def spawn(self, *options, **keywords):
        return self.kind("-n", "127.0.0.1", "-p", 0, "-x", *options, **keywords)

    def start(self, *options, **keywords):
        return self.spawn(*options, **keywords).ready()

    def founder(self, number, *options, **keywords):
        """Starts one of the `peers`, counted from 1, on its data directory. Does not wait."""
        founders = ",".join(f"{index}={peer}" for index, peer in enumerate(self.peers, 1))
        own = ["-s", f"rocksdb:data{number}", "--node-id", number, "--initial-cluster", founders]
        return self.spawn(*TIMING, *own, *options, **keywords)

    def found(self, options=((), (), ()), **keywords):
        """Returns the serving voters of a new cluster: one for each list of options."""
        self.peers = [f"127.0.0.1:{reserved_port()}" for _ in options]
        voters = [self.founder(number, *it, **keywords) for number, it in enumerate(options, 1)]
        return [it.ready() for it in voters]

    def learner(self, *options):
        own = ["--learner", "--join", ",".join(self.peers), "--peer-addr", f"127.0.0.1:{reserved_port()}"]
        return self.start(*TIMING, *own, *options)
