"""Single nodes and clusters of hearthd on this machine, for the scripts that measure them.

A module of other scripts. Needs the optimised binaries (`make build`; CARGO_TARGET_DIR is honoured).
"""

import json
import os
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import threading
import time

ROOT = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
TARGET_ROOT = os.environ.get("CARGO_TARGET_DIR", os.path.join(ROOT, "target"))
TARGET = os.path.join(TARGET_ROOT, "release")
HEARTHD = os.path.join(TARGET, "hearthd")
NSCTL = os.path.join(TARGET, "nsctl")

# The longest time in seconds that a cluster may take to start, on a busy machine.
START_TIME_MAX = 60

# Put before a command, this ends it when its parent is killed. A process that stayed would keep the nodes' disks mounted.
ENDS_WITH_PARENT = ["setpriv", "--pdeathsig", "KILL"] if shutil.which("setpriv") else []


def use_programs(folder):
    """Takes hearthd and nsctl from this directory."""
    global HEARTHD, NSCTL
    HEARTHD, NSCTL = os.path.join(folder, "hearthd"), os.path.join(folder, "nsctl")


def end_cleanly():
    """Makes SIGTERM end this program by an exception, so that no node is left behind."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("ended by SIGTERM"))


def want(*programs):
    missing = [program for program in programs if not os.access(program, os.X_OK)]
    if missing:
        sys.exit("missing: %s (`make build` builds hearthd and nsctl)" % ", ".join(missing))


def free_ports(count):
    """Returns ports of the loopback interface that are free at this moment."""
    sockets = [socket.socket() for _ in range(count)]
    try:
        for sock in sockets:
            sock.bind(("127.0.0.1", 0))
        return [sock.getsockname()[1] for sock in sockets]
    finally:
        for sock in sockets:
            sock.close()


def environment():
    """Returns this process's environment without the variables that would configure a server."""
    prefixes = ("PYRO", "HEARTH_", "NSCTL_", "ETCD", "RUST_LOG")
    return {name: value for name, value in os.environ.items() if not name.startswith(prefixes)} | {"NSCTL_CONFIG": ""}


def machine():
    with open("/proc/cpuinfo") as info:
        models = [line.split(":", 1)[1].strip() for line in info if line.startswith("model name")]
    return "%d cores (%s), Linux %s" % (os.cpu_count(), models[0] if models else "?", os.uname().release)


def sync_time(folder):
    """Returns the milliseconds that a synced write of 4 KB takes in this directory: the median of 200."""
    path, times = os.path.join(folder, "sync-time"), []
    with open(path, "wb", buffering=0) as file:
        for _ in range(200):
            file.write(b"x" * 4096)
            began = time.monotonic()
            os.fdatasync(file.fileno())
            times.append(time.monotonic() - began)
    os.remove(path)
    return statistics.median(times) * 1000


def file_system(folder):
    done = subprocess.run(["stat", "-f", "-c", "%T", folder], capture_output=True, text=True)
    return done.stdout.strip() or "unknown file system"


def cpu_seconds(pids):
    """Returns the processor time in seconds that these processes have used so far."""
    total = 0
    for pid in pids:
        with open("/proc/%d/stat" % pid) as stat:
            fields = stat.read().rsplit(")", 1)[1].split()
        total += int(fields[11]) + int(fields[12])
    return total / os.sysconf("SC_CLK_TCK")


def resident_mb(pid):
    with open("/proc/%d/statm" % pid) as statm:
        return int(statm.read().split()[1]) * os.sysconf("SC_PAGE_SIZE") / (1 << 20)


def nsctl(*arguments, timeout=60):
    """Returns the JSON document that nsctl prints, or `None` if it prints none."""
    done = subprocess.run([NSCTL, "-o", "json"] + list(arguments), capture_output=True, text=True,
                          env=environment(), timeout=timeout)
    try:
        return json.loads(done.stdout)
    except ValueError:
        return None


class Node:
    """One process, its log and its directory."""

    def __init__(self, number, folder, command):
        self.number, self.folder, self.command = number, folder, command
        self.log = os.path.join(folder, "node%d.log" % number)
        self.process = None
        self.ready = threading.Event()

    def start(self):
        self.ready.clear()
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(ENDS_WITH_PARENT + self.command, stdout=subprocess.PIPE, stderr=log,
                                            env=environment(), start_new_session=True)
        threading.Thread(target=self._read, args=(self.process, self.ready), daemon=True).start()

    @staticmethod
    def _read(process, ready):
        for line in process.stdout:
            if line.startswith(b"URI = "):
                ready.set()

    @property
    def pid(self):
        return self.process.pid

    def is_running(self):
        return self.process is not None and self.process.poll() is None

    def signal(self, number):
        self.process.send_signal(number)

    def last_words(self):
        with open(self.log, errors="replace") as log:
            return "".join(log.readlines()[-8:])

    def stop(self):
        if not self.is_running():
            return
        self.signal(signal.SIGCONT)
        self.signal(signal.SIGTERM)
        try:
            self.process.wait(20)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()

    def kill(self):
        if self.is_running():
            self.process.kill()
            self.process.wait()

    def wait_ready(self):
        deadline = time.monotonic() + START_TIME_MAX
        while not self.ready.wait(0.1):
            if not self.is_running() or time.monotonic() > deadline:
                sys.exit("%s did not start:\n%s" % (" ".join(self.command), self.last_words()))

    def pids(self):
        return [self.pid]

    def __enter__(self):
        try:
            self.start()
            self.wait_ready()
        except BaseException:
            self.kill()
            raise
        return self

    def __exit__(self, *_):
        self.kill()


class Single(Node):
    """A node of hearthd without a cluster, with RocksDB."""

    def __init__(self, folder, *arguments, program=None):
        self.port, = free_ports(1)
        self.endpoints = ["127.0.0.1:%d" % self.port]
        self.homes = [tempfile.mkdtemp(prefix="data", dir=folder)]
        command = [program or HEARTHD, "-n", "127.0.0.1", "-p", str(self.port), "-x",
                   "-s", "rocksdb:" + self.homes[0]] + list(arguments)
        super().__init__(self.port, folder, command)


class Cluster:
    """Some nodes that are started and stopped together."""

    nodes = ()

    def __enter__(self):
        try:
            self.start()
        except BaseException:
            self.stop()
            raise
        return self

    def __exit__(self, *_):
        self.stop()

    def start(self):
        for node in self.nodes:
            node.start()
        self.wait_ready()

    def stop(self):
        for node in self.nodes:
            node.kill()

    def pids(self):
        return [node.pid for node in self.nodes]

    def wait(self, what, condition, seconds=START_TIME_MAX):
        """Waits until the condition holds. Exits if a node ends meanwhile."""
        deadline = time.monotonic() + seconds
        while True:
            found = condition()
            if found:
                return found
            for node in self.nodes:
                if node.process is not None and node.process.poll() is not None:
                    sys.exit("node %d exited with code %s:\n%s" % (node.number, node.process.returncode, node.last_words()))
            if time.monotonic() > deadline:
                logs = "\n".join("node %d: %s" % (node.number, node.last_words()) for node in self.nodes)
                sys.exit("timed out after %d s waiting for %s\n%s" % (seconds, what, logs))
            time.sleep(0.05)


class Hearth(Cluster):
    """Nodes of hearthd with RocksDB, on the loopback interface."""

    def __init__(self, folder, count=3, arguments=(), program=None):
        ports = free_ports(2 * count)
        self.endpoints = ["127.0.0.1:%d" % port for port in ports[:count]]
        self.peers = ["127.0.0.1:%d" % port for port in ports[count:]]
        founders = ",".join("%d=%s" % (index + 1, address) for index, address in enumerate(self.peers))
        self.homes = [os.path.join(folder, "hearth%d" % (index + 1)) for index in range(count)]
        self.nodes = []
        for index in range(count):
            number = index + 1
            command = [program or HEARTHD, "-n", "127.0.0.1", "-p", str(ports[index]), "-x",
                       "-s", "rocksdb:" + self.homes[index], "--node-id", str(number),
                       "--peer-addr", self.peers[index], "--initial-cluster", founders] + list(arguments)
            self.nodes.append(Node(number, folder, command))

    def wait_ready(self):
        self.wait("hearthd to start", lambda: all(node.ready.is_set() for node in self.nodes))
        self.leader()

    def status(self):
        """Returns the cluster status, or `None`."""
        return nsctl("--endpoints", ",".join(self.endpoints), "--timeout", "3", "cluster", "status")

    def leader(self):
        """Waits until every member answers and has caught up, and returns the leader."""
        def find():
            status = self.status()
            members = status["members"] if status else []
            return len(members) >= len(self.nodes) and all(
                member["reachable"] and member["ready"] and not member["lag"] for member in members) and status["leader"]
        return self.nodes[self.wait("all nodes to follow a leader", find) - 1]
