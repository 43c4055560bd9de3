"""Hosts that run the service: bare machines with the real systemd, sshd, sudo and a firewall. They need root."""

import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
from pathlib import Path

from .hosts import Host, sh
from .isolation import ROOT, control_group, needs_root, skip
from .processes import until

INTERFACE = "enp1s0"
#: The exit code of `boot.sh` if this machine cannot mount the file systems.
CANNOT_MOUNT = 77

FIREWALL = """
table inet firewall {
    chain input {
        type filter hook input priority 0; policy drop
        iif lo accept
        ct state established,related accept
        tcp dport 22 accept
        %s
    }
}
"""


def rules_of_the_manual():
    """Returns a rule of nft for each row in the manual's table of ports."""
    page = (ROOT / "docs/guides/run-as-a-service.md").read_text(encoding="utf-8")
    ports = [f"{kind.lower()} dport {port} accept" for kind, port in re.findall(r"(?m)^\| (TCP|UDP) (\d+) ", page)]
    return ports + [f"meta l4proto {it} accept" for it in re.findall(r"(?m)^\| \w+ \(IP protocol (\d+)\)", page)]


def prepare_administrator():
    """Gives this machine an `ssh` that logs in as `operator`, and knows only the machines of this lab."""
    keys = Path("ssh").resolve()
    sh("mkdir ssh; for it in host user; do ssh-keygen -q -t ed25519 -N '' -C '' -f ssh/$it; done")
    lines = ["User operator", f'IdentityFile "{keys}/user"', f'UserKnownHostsFile "{keys}/known"', "LogLevel ERROR"]
    (keys / "config").write_text("\n".join([*lines, "IdentityAgent none", "ConnectTimeout 60", ""]))
    for name in "ssh", "scp", "sftp":
        Path("programs", name).write_text(f'#!/bin/sh\nexec /usr/bin/{name} -F {shlex.quote(str(keys))}/config "$@"\n')
        Path("programs", name).chmod(0o755)
    # Ansible's usual options, but without compression, which takes most of the time for a test's large programs.
    Path(".ansible.cfg").write_text("[ssh_connection]\nssh_args = -o ControlMaster=auto -o ControlPersist=60s\n")


class Machine(Host):
    """`boot.sh` describes its files. Its home directory is that of `operator`, who needs sudo.

    The firewall admits ssh and the ports of the manual, or else ssh and the rules for nft in `admits`.
    """

    def __init__(self, name, address, interface=INTERFACE, admits=None):
        # The benchmarks have no machines, and do not have this module on their path.
        from prerequisites import find

        needs_root("a host with systemd")
        groups = control_group(Path.cwd()) or skip("a host with systemd needs cgroup2, which is not mounted")
        self.group, self.disk = groups / name, Path("disks", name).resolve()
        try:
            groups.mkdir(exist_ok=True)
        except OSError as error:
            skip(f"a host with systemd needs a control group: {error}")
        find("tool", "full", "systemctl", "dbus-daemon", "ssh", "sudo", "nft")
        super().__init__(name, address, interface)
        if not Path("ssh").exists():
            prepare_administrator()
        with open("ssh/known", "a") as known:
            known.write(f"{name},{address} {Path('ssh/host.pub').read_text()}")
        # The upper layer of an overlay cannot be on every file system.
        sh(f"mkdir -p disks/{name}; mount -n -t tmpfs -o mode=755 tmpfs disks/{name}")
        self.variables = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "SSHD": find("sshd"), "LAB": os.getcwd()}
        self.variables["FIREWALL"] = FIREWALL % "\n".join(rules_of_the_manual() if admits is None else admits)

    def power_on(self):
        """Boots the machine, and waits until it has reached `multi-user.target`."""
        self.group.mkdir()
        shared = sorted({str(ROOT), sys.prefix, sys.base_prefix, os.path.dirname(shutil.which("hearthd"))})
        line = 'echo $$ > "$0/cgroup.procs" && exec unshare --net --mount --uts --ipc --cgroup --pid --kill-child "$@"'
        words = ["sh", "-c", line, self.group, "bash", ROOT / "tests/lab/boot.sh", self.name, *shared]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        self.holder = subprocess.Popen(words, cwd=self.disk, env=self.variables, text=True, **pipes)
        if not self.holder.stdout.readline():
            error = self.holder.communicate()[1].strip()
            assert self.holder.returncode == CANNOT_MOUNT, f"{self.name} has not booted: {error}"
            skip(f"a host with systemd cannot mount its file systems: {error}")
        (self.pid,) = set(map(int, (self.group / "cgroup.procs").read_text().split())) - {self.holder.pid}
        self.plug_in()
        print(file=self.holder.stdin, flush=True)

        def has_booted():
            assert self.holder.poll() is None, f"systemd has exited on {self.name}: {self.holder.communicate()}"
            words = [*self.enter(), "systemctl", "is-active", "multi-user.target"]
            return subprocess.run(words, capture_output=True).stdout == b"active\n"

        until(f"{self.name} boots", has_booted)

    def power_off(self):
        """Cuts the power. What programs have written stays, even if they have not synced it."""
        sh(f"ip link delete dev {self.name}")
        os.kill(self.pid, signal.SIGKILL)
        self.holder.communicate()
        for group, _, _ in os.walk(self.group, topdown=False):
            os.rmdir(group)

    def enter(self):
        namespaces = [f"--target={self.pid}", "--net", "--mount", "--uts", "--ipc", "--pid"]
        settings = ["--chdir=/home/operator", "HOME=/home/operator", "TMPDIR=/tmp"]
        # The machine does not have the libraries that this one preloads.
        return ["env", "--unset=LD_PRELOAD", "nsenter", *namespaces, "env", *settings]

    def install(self):
        """Installs the program, the units and the user, as the package would."""
        units = shlex.quote(str(ROOT / "deploy/systemd"))
        sh(
            f'install "$(command -v hearthd)" /usr/bin; install -m 644 {units}/hearthd*.service /lib/systemd/system\n'
            "useradd --system hearth; mkdir /etc/hearth; systemctl daemon-reload",
            self.enter(),
        )

    def journal(self, *options):
        """Returns the messages of all boots, also while the machine is off."""
        if self.holder.poll() is None:
            sh("journalctl --sync", self.enter())
        words = ["journalctl", "--quiet", "--output=cat", f"--directory={self.disk}/root/var/log/journal", *options]
        return subprocess.check_output(words, text=True, errors="replace")
