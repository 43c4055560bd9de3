"""A lab of separate hosts with `hearthd` and the real keepalived, for `failover.py` and the benchmarks beside it."""

import contextlib
import json
import os
import re
import shlex
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import hosts

HERE = Path(__file__).resolve().parent
PATIENCE = 120
VOTERS = ["alpha", "beta", "gamma"]
FLOATING = "10.9.0.100"
PROXY = "python -c 'import hearth.links; hearth.links.main()' proxy"

#: The faults in which a host drops packets, each with its rules for nft. The others are in `Lab.fault`.
_PEERS = "ip saddr 10.9.0.2-10.9.0.4 ip daddr 10.9.0.2-10.9.0.4 meta l4proto tcp drop"
_VRRP = "meta l4proto 112 drop"
DROPS = {"cut off": f"{_PEERS}; {_VRRP}", "cut off, VRRP passes": _PEERS, "no VRRP": _VRRP}
DROPS["no multicast"] = "ip daddr 224.0.0.18 drop; ip6 daddr ff02::12 drop"


def until(what, condition):
    """Returns the first true result of `condition`."""
    deadline = time.monotonic() + PATIENCE
    while not (result := condition()):
        assert time.monotonic() < deadline, f"not in time: {what}"
        time.sleep(0.1)
    return result


@contextlib.contextmanager
def isolated(programs):
    """Runs this program again in namespaces of its own, and there yields a lab. `programs` is the folder of hearthd."""
    if os.getpid() != 1:
        apart = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
        with tempfile.TemporaryDirectory() as scratch:
            path = f"{Path(programs).resolve()}:{Path(sys.executable).parent}:{os.environ['PATH']}:/usr/sbin"
            variables = {"PATH": path, "PYTHONPATH": str(HERE.parents[1] / "python"), "TMPDIR": scratch}
            variables |= {"NSCTL_CONFIG": "", "PYTHONUNBUFFERED": "1", "PYTHONDONTWRITEBYTECODE": "1"}
            # For scripts/test/find.sh, because HOME is not passed on.
            variables["XDG_CACHE_HOME"] = os.environ.get("XDG_CACHE_HOME") or str(Path.home() / ".cache")
            sys.exit(subprocess.run([*apart, sys.executable, *sys.argv], env=variables).returncode)
    os.chdir(os.environ["TMPDIR"])
    Path("hosts").touch()
    hosts.run("ip link set lo up", "ip link add lan type bridge", "mount --bind hosts /etc/hosts")
    if os.path.exists("/etc/resolv.conf"):
        hosts.run("mount --bind /dev/null /etc/resolv.conf")
    try:
        yield Lab()
    except BaseException:
        for log in sorted(Path().glob("*.log")):
            print(f"--- {log}", *log.read_text().splitlines()[-25:], sep="\n")
        raise


class Lab:
    """The voters at 10.9.0.2 to 10.9.0.4, and three more hosts. The administrator's directory is `lab`."""

    def __init__(self):
        Path("programs").mkdir()
        self.hosts = hosts.separate([*VOTERS, "bench", "desk", "pc"], Path("programs"))
        self.nodes, self.keepers = {}, {}

    def words(self, host, command):
        return [*(self.hosts[host].enter() if host else []), "bash", "-c", command]

    def run(self, host, command, code=0):
        """Returns all output of a command, on this machine for the host "". With the `code` None, any will do."""
        words = self.words(host, command)
        done = subprocess.run(words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=PATIENCE)
        assert code in (None, done.returncode), f"{host}$ {command}\nexit code {done.returncode}\n{done.stdout}"
        return done.stdout

    def python(self, host, code, variables=""):
        return self.run(host, f"{variables} python -c {shlex.quote(code)}").strip()

    def spawn(self, host, name, command):
        """Starts a command. `log(host, name)` returns its output."""
        with open(f"{host}-{name}.log", "w") as log:
            return subprocess.Popen(self.words(host, f"exec {command}"), stdin=subprocess.PIPE, stdout=log, stderr=log)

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

    def update(self, names=VOTERS, out="lab"):
        printed = self.run("", f"nsctl cluster update {out}")
        for host in names:
            self.run("", f"programs/scp {out}/{host} {host}:")
        return printed

    def add_learner(self, host, options=""):
        self.run(
            "", f"nsctl cluster init --add {host} --learner {options} --out lab && programs/scp lab/{host} {host}:"
        )
        self.start([host])

    def start(self, names=VOTERS):
        for host in names:
            self.nodes[host] = self.spawn(host, "node", f"hearthd --config {host}/hearthd.toml")
        for host in names:
            self.wait_for(host, "node", "URI = ")

    def start_keepalived(self, names=VOTERS, variables=""):
        for host in names:
            files = f"-f ~/{host}/keepalived.conf -p ~/parent.pid -r ~/vrrp.pid"
            command = f"env {variables} keepalived --dont-fork --vrrp -l -G {files}"
            self.keepers[host] = self.spawn(host, "keepalived", command)

    def stop(self, processes, *names):
        """Stops the `nodes` or the `keepers` of some hosts."""
        for host in names:
            processes[host].terminate()
        for host in names:
            assert processes.pop(host).wait(PATIENCE) == 0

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
        return [host for host in names if any(end in self.run(host, "ip address show eth0") for end in ("/32", "/128"))]

    def holder(self, names=VOTERS):
        """Waits until one of these hosts has a floating address, and no other of them."""
        return until("one holder", lambda: len(found := self.holders(names)) == 1 and found[0])

    def takeovers(self, names=VOTERS):
        """Returns how often these hosts' keepalived has taken the address."""
        return sum(self.log(host, "keepalived").count("Entering MASTER STATE") for host in names)

    def drop(self, host, what):
        """Lets a host drop the packets in `DROPS`; with None, none."""
        hooks = ["input", "output"] if what else []
        chains = [f"chain {it} {{ type filter hook {it} priority 0; {DROPS[what]}; }};" for it in hooks]
        self.run(host, f"nft -f - <<< 'flush ruleset; table inet cut {{ {' '.join(chains)} }}'")

    @contextlib.contextmanager
    def fault(self, host, kind):
        """Makes a voter fail within the block."""
        node = self.nodes[host]
        if kind in DROPS:
            self.drop(host, kind)
            yield
            self.drop(host, None)
        elif kind == "unplugged":
            hosts.run(f"ip link set {host} down")
            yield
            hosts.run(f"ip link set {host} up")
        elif kind == "frozen":
            node.send_signal(signal.SIGSTOP)
            yield
            node.send_signal(signal.SIGCONT)
        else:
            node.send_signal({"stopped": signal.SIGTERM, "killed": signal.SIGKILL}[kind])
            yield
            node.wait(PATIENCE)
            self.start([host])


class Callers:
    """`caller.py` on a host, connected and waiting for `go`. It runs until the end of its `with` block."""

    def __init__(self, lab, host, ways, families=("Pyro4", "Pyro5")):
        self.lab, self.host, self.families = lab, host, families
        self.ways = [f"{family} {way}" for family in families for way in ways]
        command = f"python {shlex.quote(str(HERE / 'caller.py'))}"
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
