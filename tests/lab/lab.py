"""A network of hosts, with the cluster that `nsctl cluster init` writes for them, and with the real keepalived."""

import contextlib
import json
import os
import re
import shlex
import signal
import socket
import subprocess
import time
from pathlib import Path

from . import processes
from .hosts import GATEWAY, Host, sh
from .isolation import ROOT, needs_namespaces, needs_root, run_apart, skip
from .machines import Machine
from .processes import Node, Process, until

PROGRAMS = ROOT / "tests/lab/programs"
OWN_NAME, OWN_ADDRESS = "neptune", "10.9.0.1"
VOTERS = ["alpha", "beta", "gamma"]
HOSTS = [*VOTERS, "bench", "desk", "pc"]
FLOATING = "10.9.0.100"
PROXY = "hearth-ns proxy"

#: The faults in which a host drops packets, each with its rules for nft. The others are in `Lab.fault`.
_PEERS = "ip saddr 10.9.0.2-10.9.0.4 ip daddr 10.9.0.2-10.9.0.4 meta l4proto tcp drop"
_VRRP = "meta l4proto 112 drop"
DROPS = {"cut off": f"{_PEERS}; {_VRRP}", "cut off, VRRP passes": _PEERS, "no VRRP": _VRRP}
DROPS["no multicast"] = "ip daddr 224.0.0.18 drop; ip6 daddr ff02::12 drop"


def edit(path, old, new):
    text = Path(path).read_text()
    assert old in text, f"{path} lacks {old!r}"
    Path(path).write_text(text.replace(old, new))


def in_a_lab(function, programs):
    """For programs that are no tests: returns `function(lab)` for a lab with `HOSTS`. `programs` has hearthd."""

    def run():
        lab = Lab()
        lab.add_hosts(*HOSTS)
        try:
            return function(lab)
        except Exception:
            processes.print_logs()
            raise

    return run_apart(run, programs)


class Lab:
    """The subnet 10.9.0.0/24. The test itself runs on `neptune`, the administrator's machine, whose interface is `lan`.

    The hosts have the addresses from 10.9.0.2 on, in the order in which they are added. Their hosts files are those of
    a new Debian, where the own name is 127.0.1.1. The administrator's directory is `lab`.
    """

    def __init__(self):
        needs_namespaces()
        self.hosts, self.nodes, self.keepers = {}, {}, {}
        if error := self.run("", "ip link add lan address 02:00:00:00:00:01 up type bridge", None):
            skip(f"the lab needs a bridge: {error}")
        os.environ.update(LAB=os.getcwd(), PROGRAMS=str(PROGRAMS))
        socket.sethostname(OWN_NAME)
        sh(f"ip address add {OWN_ADDRESS}/24 brd + dev lan; ip route add default via {GATEWAY}; mkdir homes programs")
        # Without a server for DNS, a search for an unknown name ends at once.
        for name, text in ("hosts", ""), ("resolv.conf", ""), ("nsswitch.conf", "hosts: files dns\n"):
            Path(name).write_text(text)
            sh(f"[ ! -e /etc/{name} ] || mount -n --bind {name} /etc/{name}")
        self.add_hosts()

    def add_hosts(self, *names, kind=Host, **options):
        """Adds plain hosts, and writes all hosts files anew."""
        for name in names:
            self.hosts[name] = kind(name, f"10.9.0.{len(self.hosts) + 2}", **options)
        text = f"127.0.0.1 localhost\n{OWN_ADDRESS} {OWN_NAME}\n"
        text += "".join(f"{it.address} {it.name}\n" for it in self.hosts.values())
        Path("hosts").write_text(text)
        for host in self.hosts.values():
            host.hosts_file.write_text(text.replace(f"{host.address} ", "127.0.1.1 "))
        for name in names:
            self.hosts[name].power_on()

    def add_machines(self, *names, **options):
        """Adds hosts with systemd. `Machine` has the options."""
        self.add_hosts(*names, kind=Machine, **options)

    def set_hosts_files(self, text):
        """Gives this machine and all hosts the same hosts file."""
        for file in [Path("hosts"), *(it.hosts_file for it in self.hosts.values())]:
            file.write_text(text)

    def print_journals(self):
        for host in self.hosts.values():
            if isinstance(host, Machine):
                print(f"--- the journal of {host.name}", host.journal("-n25", "-uhearth*", "-ukeepalived"), sep="\n")

    def run(self, host, command, code=0):
        """Returns all output of a command, on this machine for the host "". With the `code` None, any will do."""
        words = [*(self.hosts[host].enter() if host else []), "bash", "-c", command]
        pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        done = subprocess.run(words, **pipes, text=True, timeout=processes.PATIENCE)
        assert code in (None, done.returncode), f"{host}$ {command}\nexit code {done.returncode}\n{done.stdout}"
        return done.stdout

    def retry(self, host, command):
        """Repeats a command until it succeeds, and returns its output."""
        deadline = time.monotonic() + processes.PATIENCE
        while time.monotonic() < deadline:
            with contextlib.suppress(AssertionError):
                return self.run(host, command)
            time.sleep(0.2)
        return self.run(host, command)

    def python(self, host, code, variables=""):
        return self.run(host, f"{variables} python -c {shlex.quote(code)}").strip()

    def spawn(self, host, name, command):
        """Starts a command. `log(host, name)` returns its output."""
        return Process(f"{host}-{name}", ["bash", "-c", f"exec {command}"], self.hosts[host] if host else None)

    def log(self, host, name="node"):
        return Path(f"{host}-{name}.log").read_text()

    def wait_for(self, host, name, text):
        until(f"{name} on {host} prints {text!r}", lambda: text in self.log(host, name))

    def nsctl(self, words, code=0, out="lab"):
        return self.run("", f"nsctl --config {out}/admin/nsctl.toml {words}", code)

    def init(self, options=f"--floating-address {FLOATING}", settings="", voters=VOTERS, out="lab"):
        """Writes the directories of a cluster with further `settings`, and copies them to the voters."""
        self.run("", f"nsctl cluster init {' '.join(voters)} --out {out} {options}")
        with open(f"{out}/admin/cluster.toml", "a") as plan:
            plan.write(f"[settings]\n{settings}\n")
        self.update(voters, out)

    def update(self, names=VOTERS, out="lab", options=""):
        printed = self.run("", f"nsctl cluster update {out} {options}")
        for host in names:
            self.run("", f"scp -rp {out}/{host} {host}:")
        return printed

    def add_learner(self, host, options=""):
        self.run("", f"nsctl cluster init --add {host} --learner {options} --out lab && scp -rp lab/{host} {host}:")
        self.start([host])

    def start(self, names=VOTERS):
        for host in names:
            self.nodes[host] = Node("--config", f"{host}/hearthd.toml", name=f"{host}-node", host=self.hosts[host])
        for host in names:
            self.nodes[host].ready()

    def start_services(self, names=VOTERS):
        """Gives machines the files of their directories, and starts the service that `Machine.install` has added."""
        for host in names:
            install = f"sudo install -m 600 -o hearth {host}/*.* /etc/hearth"
            self.run("", f"ssh {host} '{install} && sudo systemctl enable --now --no-block hearthd'")
        for host in names:
            self.run(host, "systemctl start hearthd")

    def start_keepalived(self, names=VOTERS, variables=""):
        needs_root("keepalived")
        for host in names:
            # The hosts share /run. Since 2.3.2, keepalived locks the pid file of BFD even if it does not use BFD.
            files = f"-f ~/{host}/keepalived.conf -p ~/parent.pid -r ~/vrrp.pid -b ~/bfd.pid"
            command = f"env {variables} keepalived --dont-fork --vrrp -l -G {files}"
            self.keepers[host] = self.spawn(host, "keepalived", command)

    def stop(self, running, *names):
        """Stops the `nodes` or the `keepers` of some hosts."""
        for host in names:
            running[host].terminate()
        for host in names:
            assert running.pop(host).wait(processes.PATIENCE) == 0

    def found(self, *arguments, **keywords):
        """Runs a cluster with a floating address, and registers `lab.lamp`."""
        self.init(*arguments, **keywords)
        self.start_keepalived()
        self.start()
        self.settle()
        self.nsctl("register lab.lamp PYRO:lamp@bench:4002")

    def settle(self, names=VOTERS, out="lab"):
        """Waits until the cluster is healthy, and each voter could take the address. Returns its holder."""

        def is_first_choice(host):
            log = self.log(host, "keepalived")
            priorities = re.findall(r"effective priority from \d+ to (\d+)", log)
            states = re.findall(r"Entering (\w+) STATE", log)
            return priorities[-1:] == ["250"] and states[-1:] in (["BACKUP"], ["MASTER"])

        until("all voters serve", lambda: all(map(is_first_choice, names)))
        until("the cluster is healthy", lambda: self.nsctl("cluster health", None, out).startswith("healthy"))
        return self.holder(names)

    def holders(self, names=VOTERS):
        return [
            host
            for host in names
            if any(end in self.run(host, f"ip address show {self.hosts[host].interface}") for end in ("/32", "/128"))
        ]

    def holder(self, names=VOTERS):
        """Waits until one of these hosts has a floating address, and no other of them."""
        return until("one holder", lambda: len(found := self.holders(names)) == 1 and found[0])

    def forget_old_connections(self):
        """Closes the connections that former holders still have at the floating address, as minutes of waiting would.

        A holder does not reset a connection whose port matches one of these; see the limits in failover.md. Scenes that
        follow each other within seconds, with many programs on one host, would meet that about once in 200 times.
        """
        for host in self.keepers.keys() - self.holders(self.keepers):
            self.run(host, f"ss --kill state connected src {FLOATING}")

    def takeovers(self, names=VOTERS):
        """Returns how often these hosts' keepalived has taken the address."""
        return sum(self.log(host, "keepalived").count("Entering MASTER STATE") for host in names)

    def preload_slow_syncs(self):
        """Lets `delayed_syncs` reach the nodes that start from now on."""
        self.run("", f"cc -shared -fPIC -o slow_syncs.so {shlex.quote(str(PROGRAMS / 'slow_syncs.c'))}")
        libraries = [str(Path("slow_syncs.so").resolve()), *os.environ.get("LD_PRELOAD", "").split()]
        os.environ["LD_PRELOAD"] = ":".join(libraries)

    def drop(self, host, what):
        """Lets a host drop the packets in `DROPS`; with None, none."""
        hooks = ["input", "output"] if what else []
        chains = [f"chain {it} {{ type filter hook {it} priority 0; {DROPS[what]}; }};" for it in hooks]
        self.run(host, f"nft -f - <<< 'table inet cut; delete table inet cut; table inet cut {{ {' '.join(chains)} }}'")

    @contextlib.contextmanager
    def fault(self, host, kind):
        """Makes a voter fail within the block."""
        node = self.nodes[host]
        if kind in DROPS:
            self.drop(host, kind)
            yield
            self.drop(host, None)
        elif kind == "unplugged":
            sh(f"ip link set {host} down")
            yield
            sh(f"ip link set {host} up")
        elif kind == "frozen":
            node.send_signal(signal.SIGSTOP)
            yield
            node.send_signal(signal.SIGCONT)
        else:
            node.send_signal({"stopped": signal.SIGTERM, "killed": signal.SIGKILL}[kind])
            yield
            node.wait(processes.PATIENCE)
            self.start([host])


class Callers:
    """`caller.py` on a host, connected and waiting for `go`. It runs until the end of its `with` block."""

    def __init__(self, lab, host, ways, families=("Pyro4", "Pyro5")):
        lab.forget_old_connections()
        self.lab, self.host, self.families = lab, host, families
        self.ways = [f"{family} {way}" for family in families for way in ways]
        command = f"python {shlex.quote(str(PROGRAMS / 'caller.py'))}"
        self.processes = [lab.spawn(host, family, f"{command} {family} {' '.join(ways)}") for family in families]
        for family in families:
            lab.wait_for(host, family, "ready\n")

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for process in self.processes:
            process.kill()
            process.wait()

    def go(self):
        for process in self.processes:
            process.stdin.write(b"\n")
            process.stdin.flush()

    def calls(self):
        """Returns the finished calls of each way."""
        calls = {way: [] for way in self.ways}
        for family in self.families:
            for line in self.lab.log(self.host, family).split("\n")[1:-1]:
                call = json.loads(line)
                calls[call["way"]].append(call)
        return calls

    def recover(self):
        """Calls until each way has had an answer. Returns the errors of each before that."""
        self.go()

        def errors():
            found = {way: [call["error"] for call in calls] for way, calls in self.calls().items()}
            return all(None in it for it in found.values()) and {way: it[: it.index(None)] for way, it in found.items()}

        return until("each program gets an answer", errors)
