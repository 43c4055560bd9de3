"""Nodes with health checks, and real Pyro daemons for them to check."""

import contextlib
import ctypes
import logging
import multiprocessing
import os
import signal
import ssl
import threading
import urllib.request
from pathlib import Path

import Pyro4
import Pyro5.api
import Pyro5.server
from lab import processes
from lab.processes import Nodes, reserved_port, until

# On a busy machine, a daemon is not hung and a leader is not lost.
CHECKS = ("--health-check", "pyro", "--health-interval", "0.2", "--health-timeout", "4")
TIMING = ("--election-timeout", "3000-5000", "--call-timeout", "30")
PYRO = {4: Pyro4, 5: Pyro5.api}
OPENER = urllib.request.build_opener(
    urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=ssl._create_unverified_context())
)
CLONE_NEWNET = 0x40000000


def enter(network):
    """Moves this process into the network namespace of a host, if there is one."""
    if network:
        with open(f"/proc/{network.pid}/ns/net") as file:
            assert ctypes.CDLL(None).setns(file.fileno(), CLONE_NEWNET) == 0


class Node(processes.Node):
    """A node with an HTTP server."""

    def __init__(self, *options, **keywords):
        super().__init__("--http", 0, *options, **keywords)
        self.proxies = {}

    def kill(self):
        super().kill()
        self.wait()

    def call(self, thing, method, *arguments, family=5, **keywords):
        if (thing, family) not in self.proxies:
            self.proxies[thing, family] = PYRO[family].Proxy(f"PYRO:{thing}@{self.location}")
        return getattr(self.proxies[thing, family], method)(*arguments, **keywords)

    def register(self, name, uri, *tags):
        self.call("Pyro.NameServer", "register", name, uri, metadata=set(tags))

    def record(self, name):
        return self.call("Hearth.Registry", "get", name)

    def state(self, name):
        return self.record(name)["health"]

    def tagged(self, tag):
        return sorted(self.call("Pyro.NameServer", "yplookup", meta_all=[tag]))

    def summary(self):
        return self.call("Hearth.Cluster", "status")["name_health"]

    def alarms(self):
        return " ".join(self.call("Hearth.Cluster", "health")["alarms"])

    def metrics(self):
        with OPENER.open(self.url + "/metrics") as response:
            lines = [line for line in response.read().decode().splitlines() if not line.startswith("#")]
        return {series: float(value) for series, value in (line.rsplit(" ", 1) for line in lines)}

    def let_check(self, count, result="alive"):
        """Waits until the node has run this many more checks with that result."""
        series = f'hearth_health_checks_total{{result="{result}"}}'
        goal = self.metrics()[series] + count
        until("more checks run", lambda: self.metrics()[series] >= goal)


start = Nodes(Node).start


class Cluster(Nodes):
    """Nodes by their ids, one for each of the `hosts`. None is this machine, at the address `own`."""

    def __init__(self, options, hosts=(None, None, None), own="127.0.0.1"):
        super().__init__(Node)
        self.hosts, self.nodes = hosts, {}
        self.peers = [f"{it.address}:9092" if it else f"{own}:{reserved_port()}" for it in hosts]
        rule = 'who = ["loopback", "10.9.0.0/24"]\nmay = ["read", "write", "admin"]'
        Path("access.toml").write_text(f"[[rule]]\n{rule}\n")
        self.common = ("--insecure-peers", *TIMING, "--access", Path("access.toml").resolve())
        for node in [self.voter(number, options) for number in range(1, len(hosts) + 1)]:
            node.ready()

    def voter(self, number, options):
        address, host = self.peers[number - 1].split(":")[0], self.hosts[number - 1]
        self.nodes[number] = self.founder(number, "-n", address, *self.common, *options, host=host)
        return self.nodes[number]

    def lead_by(self, number):
        node = self.nodes[number]

        def leads():
            with contextlib.suppress(Pyro5.errors.NamingError):
                node.call("Hearth.Cluster", "transfer_leader", number)
            return node.call("Hearth.Cluster", "status")["leader"] == number

        until(f"node {number} leads", leads)
        return node

    def all_show(self, tag, names):
        until(f"all nodes show {names}", lambda: all(node.tagged(tag) == names for node in self.nodes.values()))


class Worker:
    """A process with a real daemon, which has the objects `o0`, `o1`, …"""

    def __init__(self, family, objects=1, network=None, key=None, validates=False, config=None, **place):
        self.family = family
        context = multiprocessing.get_context("fork")
        self.pipe, other_end = context.Pipe()
        setup = (other_end, family, objects, network, key, validates, config or {}, place or {"host": "127.0.0.1"})
        self.process = context.Process(target=serve, args=setup, daemon=True)
        self.process.start()
        other_end.close()
        self.location = self.pipe.recv()

    def uri(self, number=0):
        return f"PYRO:o{number}@{self.location}"

    def ask(self, *command):
        self.pipe.send(command)
        return self.pipe.recv()

    def log(self, level=logging.WARNING):
        return [text for found, text in self.ask("log") if found >= level]

    def connection_count(self):
        return sum(text.startswith("connected ") for text in self.log(logging.DEBUG))

    def pause(self):
        os.kill(self.process.pid, signal.SIGSTOP)

    def resume(self):
        os.kill(self.process.pid, signal.SIGCONT)

    def kill(self):
        self.process.kill()
        self.process.join()


def serve(pipe, family, objects, network, key, validates, config, place):
    enter(network)
    pyro, lines = PYRO[family], []
    for name, value in config.items():
        setattr(pyro.config, name, value)

    class Recorder(logging.Handler):
        def emit(self, record):
            lines.append((record.levelno, str(record.msg)))

    logger = logging.getLogger(f"Pyro{family}")
    logger.setLevel(logging.DEBUG)
    logger.addHandler(Recorder())

    @pyro.expose
    class Thing:
        def where(self):
            return daemon.locationStr

    class Strict(pyro.Daemon):
        def validateHandshake(self, conn, data):
            logger.error("a wrong password")
            raise ValueError("wrong password")

    may_tell = threading.Event()
    may_tell.set()

    class Hesitant(Pyro5.server.DaemonObject if family == 5 else Pyro4.core.DaemonObject):
        @pyro.expose
        def get_metadata(self, objectId, *rest, **keywords):
            if objectId != "Pyro.Daemon":
                may_tell.wait()
            return super().get_metadata(objectId, *rest, **keywords)

    daemon = (Strict if validates else pyro.Daemon)(interface=Hesitant, **place)
    if key:
        daemon._pyroHmacKey = key
    for number in range(objects):
        daemon.register(Thing(), f"o{number}")
    threading.Thread(target=daemon.requestLoop, daemon=True).start()
    pipe.send(daemon.locationStr)
    commands = {
        "log": lambda: list(lines),
        "register": lambda name: str(daemon.register(Thing(), name)),
        "unregister": daemon.unregister,
        "hesitate": may_tell.clear,
        "tell": may_tell.set,
    }
    while True:
        command, *arguments = pipe.recv()
        pipe.send(commands[command](*arguments))
