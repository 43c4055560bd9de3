"""The cluster of one case of `oracle.py`: how it is set up, what it says of itself, and whether it serves a program."""

from __future__ import annotations

import dataclasses
import json
import os
import random
import shlex
import socket
import subprocess
import time
from pathlib import Path
from typing import Any

from .isolation import needs_root
from .lab import FLOATING, PROGRAMS, VOTERS, Lab
from .processes import PATIENCE, until

#: The host of the programs, and a host that a cluster of three leaves free.
CLIENT, SPARE = "pc", "desk"
CLIENT_PORT, PEER_PORT = 9090, 9092
#: A name that only a history which the cluster has given up may have.
LOST = "lab.lost"

STRICT_RULES = """
[[rule]]
who = "cluster-key"
may = ["read", "write", "admin"]

[[rule]]
who = "{client}"
via = "pyro"
may = ["read", "write:lab."]

[[rule]]
who = "127.0.0.1"
via = "pyro"
may = ["read"]
"""


@dataclasses.dataclass
class Setup:
    """What a case draws. The defaults are the plain cluster."""

    voters: int = 3
    floating: bool = True
    reads: str = "linearizable"
    family: str = "Pyro5"
    tls: bool = False
    certificates: bool = False
    key: bool = False
    rules: bool = False
    writer: bool = False
    #: Each data directory is on a file system of 300 MiB, at `~/disk`.
    small_disks: bool = False

    @classmethod
    def draw(cls, dice: random.Random) -> Setup:
        family, tls = dice.choice(["Pyro4", "Pyro5"]), dice.random() < 0.4
        return cls(
            voters=dice.choice([3, 3, 3, 5]),
            floating=dice.random() < 0.6,
            reads=dice.choice(["linearizable", "linearizable", "available", "stale"]),
            family=family,
            tls=tls,
            certificates=tls and dice.random() < 0.5,
            key=family == "Pyro4" and dice.random() < 0.5,
            rules=dice.random() < 0.3,
            writer=dice.random() < 0.5,
        )

    def __str__(self) -> str:
        return ",".join(name if value is True else str(value) for name, value in vars(self).items() if value)


class Cluster:
    """A running cluster that has the name `lab.lamp`. `dice` makes the further choices of the case."""

    def __init__(self, lab: Lab, setup: Setup, dice: random.Random) -> None:
        self.lab, self.setup, self.dice = lab, setup, dice
        self.voters: list[str] = [*VOTERS, "bench", SPARE][: setup.voters]
        needs_root("a cluster with hidden faults")
        lab.preload_slow_syncs()
        self.variables = ""
        self.killed: set[str] = set()
        #: The names whose registration was acknowledged since the fault began.
        self.recent: list[str] = []
        self.write_directories()
        for host in self.voters if setup.small_disks else []:
            lab.run(host, "mkdir disk && mount -t tmpfs -o size=300m tmpfs disk")
            lab.run(host, f"mkdir -m 700 disk/names && ln -s ~/disk/names {host}/names")
        if setup.floating:
            lab.start_keepalived(self.voters)
        lab.start(self.voters)
        if setup.floating:
            lab.settle(self.voters)
        until("a registration", lambda: "Registered" in lab.nsctl("register lab.lamp PYRO:lamp@pc:4002", None))
        if setup.writer:
            self.search("always")

    def write_directories(self) -> None:
        lab, setup, admin = self.lab, self.setup, Path("lab/admin").resolve()
        if setup.key:
            os.environ["PYRO_HMAC_KEY"] = "secret"
        options = f"--reads {setup.reads}" + " --client-tls" * setup.tls
        options += f" --floating-address {FLOATING}" * setup.floating
        lab.init(options, f'tls-client-ca = "{admin}/ca.pem"' * setup.certificates, self.voters)
        if setup.tls:
            self.variables += f" PYRO_SSL=1 PYRO_SSL_CACERTS={admin}/ca.pem"
        if setup.certificates:
            lab.run("", f"nsctl certs client program --dir {admin} && nsctl certs client admin --dir {admin}")
            os.environ.update(NSCTL_TLS_CERT=f"{admin}/admin.pem", NSCTL_TLS_KEY=f"{admin}/admin-key.pem")
            self.variables += f" PYRO_SSL_CLIENTCERT={admin}/program.pem PYRO_SSL_CLIENTKEY={admin}/program-key.pem"
        if setup.rules:
            client = "cert:program" if setup.certificates else socket.gethostbyname(CLIENT)
            (admin / "access.toml").write_text(STRICT_RULES.format(client=client))
            lab.update(self.voters)

    def ask(self, words: str) -> tuple[int, dict[str, Any]]:
        """Returns the exit code and the JSON of a command for the cluster, or else its error as the `reason`."""
        command = f"nsctl --config lab/admin/nsctl.toml -o json cluster {words}".split()
        done = subprocess.run(command, capture_output=True, text=True, timeout=3 * PATIENCE)
        return done.returncode, json.loads(done.stdout) if done.stdout else {"reason": done.stderr.strip()}

    def members(self) -> list[dict[str, Any]]:
        return list(self.ask("status")[1].get("members", []))

    def leader(self) -> str:
        def find() -> list[str]:
            return [it["peer_addr"].partition(":")[0] for it in self.members() if it.get("role") == "leader"]

        return str(until("a leader", find)[0])

    def holder(self) -> str:
        return str(self.lab.holder(self.voters))

    def others(self, *hosts: str) -> list[str]:
        """Returns the other voters in a random order."""
        return [it for it in self.dice.sample(self.voters, len(self.voters)) if it not in hosts]

    def break_connections(self) -> None:
        for host in self.voters:
            self.lab.run(host, f"ss -K -t state connected sport = {PEER_PORT} or dport = {PEER_PORT}")

    def kill(self, hosts: list[str]) -> None:
        self.killed.update(hosts)
        for host in hosts:
            self.lab.nodes[host].kill()
        for host in hosts:
            self.lab.nodes[host].wait()

    def living(self) -> list[str]:
        return [it for it in self.voters if it not in self.killed]

    def revive(self, hosts: list[str] | None = None) -> None:
        """Starts these killed voters, or all."""
        hosts = [it for it in hosts or self.voters if it in self.killed]
        self.killed.difference_update(hosts)
        self.lab.start(hosts)

    def register(self, name: str, host: str) -> bool:
        """Tries once to register a name at a voter. Returns true if that was acknowledged."""
        words = f"-n {host} --timeout 5 register --replace {name} PYRO:{name.removeprefix('lab.')}@pc:4002"
        return "Registered" in self.lab.nsctl(words, None)

    def spawn(self, host: str, name: str, file: str, words: str) -> Any:
        program = f"python {shlex.quote(str(PROGRAMS / file))} {self.setup.family} {words}"
        return self.lab.spawn(host, name, f"env {self.variables} {program}")

    def search(self, how_often: str, address: str = "") -> Any:
        return self.spawn(CLIENT, how_often, "searcher.py", f"{how_often} {address}")

    def error_of(self, program: Any, host: str, name: str, seconds: float) -> str | None:
        """Lets a program try for so long. Returns its last error, unless it has succeeded."""
        try:
            if program.wait(seconds) == 0:
                return None
        except subprocess.TimeoutExpired:
            program.kill()
            program.wait()
        log = self.lab.log(host, name)
        assert "Traceback" not in log, log
        return str(["no answer", *log.splitlines()][-1])

    def program_error(self, seconds: float, address: str = "") -> str | None:
        return self.error_of(self.search("once", address), CLIENT, "once", seconds)

    def lookup_errors(self, hosts: list[str], seconds: float, lagging: list[str], is_sound: bool) -> list[str]:
        """Runs `witness.py` at these voters. The `lagging` ones may be old, if their read mode allows that."""
        is_strict, deadline = self.setup.reads == "linearizable", time.monotonic() + seconds
        options = f"--unknown {LOST}" + " --linearizable" * is_strict + " --sound" * is_sound
        programs = {}
        for host in hosts:
            recent = " ".join(self.recent) if is_strict or host not in lagging else ""
            programs[host] = self.spawn(host, "witness", "witness.py", f"{options} --known lab.lamp {recent}")
        errors = {it: self.error_of(programs[it], it, "witness", deadline - time.monotonic()) for it in programs}
        return [f"{host} {error}" for host, error in errors.items() if error]
