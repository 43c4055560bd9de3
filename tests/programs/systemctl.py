#!/usr/bin/python3 -IS
"""Stands in for `systemctl` and `journalctl` on the hosts of `machines.py`, for hearthd and keepalived.

`systemctl boot` is the start of the machine, and `systemctl poweroff` cuts its power. /var/log/systemctl has each
call that starts or stops something.
"""

import contextlib
import os
import re
import signal
import subprocess
import sys
import time
from pathlib import Path

KEEPALIVED = "/usr/sbin/keepalived --dont-fork --vrrp -l -G"


def read(path):
    try:
        return Path(path).read_text(errors="replace")
    except OSError:
        return ""


def spawn(name, words, **keywords):
    with open(f"/var/log/{name}", "w") as log:
        streams = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
        variables = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin"}
        return subprocess.Popen(words, **streams, cwd="/", env=variables, start_new_session=True, **keywords).pid


class Unit:
    def __init__(self, name):
        self.name = name.removesuffix(".service")
        found = re.search("^ExecStart=(.*)", read(f"/usr/lib/systemd/system/{self.name}.service"), re.M)
        self.command = KEEPALIVED if self.name == "keepalived" and found else found and found[1]
        self.link = Path(f"/etc/systemd/system/multi-user.target.wants/{self.name}.service")

    def pid(self):
        pid = int(read(f"/run/{self.name}.main") or 0)
        return pid if re.search(r"^State:\s[^Z]", read(f"/proc/{pid}/status"), re.M) else 0

    def state(self):
        is_ready = self.name != "hearthd" or "\nURI = " in "\n" + read("/var/log/hearthd")
        return "inactive" if not self.pid() else "active" if is_ready else "activating"

    def show(self):
        print(f"LoadState={'loaded' if self.command else 'not-found'}")
        print(f"ActiveState={self.state()}\nMainPID={self.pid()}")
        if self.command:
            print(f"UnitFileState={'enabled' if self.link.exists() else 'disabled'}")
            print(f"ExecStart={{ path={self.command.split()[0]} ; argv[]={self.command} ; }}")

    def start(self):
        if self.pid():
            return
        user = {}
        if self.name == "hearthd":
            subprocess.run("mkdir -p /var/lib/hearth && chown -R hearth /var/lib/hearth", shell=True, check=True)
            user = {"user": "hearth", "group": "hearth", "extra_groups": [], "umask": 0o77}
        Path(f"/run/{self.name}.main").write_text(str(spawn(self.name, self.command.split(), **user)))
        while "--no-block" not in sys.argv and self.state() == "activating":
            time.sleep(0.05)

    def stop(self):
        if self.pid():
            os.kill(self.pid(), signal.SIGTERM)
        while self.pid():
            time.sleep(0.05)

    def restart(self):
        self.stop()
        self.start()

    def reload(self):
        os.kill(self.pid(), signal.SIGHUP)

    def enable(self):
        self.link.parent.mkdir(parents=True, exist_ok=True)
        self.link.touch()

    def disable(self):
        self.link.unlink(missing_ok=True)


def power_off():
    here = os.readlink("/proc/self/ns/net")
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            is_service = read(process / "comm").startswith(("hearthd", "keepalived", "sshd"))
            if is_service and os.readlink(process / "ns/net") == here:
                os.kill(int(process.name), signal.SIGKILL)
    subprocess.run("ip -4 address flush dev eth0 to 10.9.0.100/32; rm -rf /run/*", shell=True, check=True)


def main():
    if sys.argv[0].endswith("journalctl"):
        return print(*read("/var/log/hearthd").splitlines()[-20:], sep="\n")
    words = [it for it in sys.argv[1:] if not it.startswith("-")]
    verb, name = words[0], words[-1]
    if verb == "boot":
        os.makedirs("/run/sshd", exist_ok=True)
        subprocess.run(["/usr/sbin/sshd", "-E", "/var/log/sshd"], check=True, stdin=subprocess.DEVNULL)
        sys.argv.append("--no-block")
        for unit in map(Unit, ["hearthd", "keepalived"]):
            if unit.link.exists():
                unit.start()
    elif verb == "poweroff":
        power_off()
    elif "--value" in sys.argv:
        print(Unit(name).pid())
    elif verb == "is-enabled":
        print("enabled" if Unit(name).link.exists() else "disabled")
        sys.exit(not Unit(name).link.exists())
    elif verb != "daemon-reload":
        if verb != "show":
            with open("/var/log/systemctl", "a") as log:
                print(verb, name, file=log)
        getattr(Unit(name), verb)()


main()
