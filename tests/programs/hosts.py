"""Separate hosts for a page that `guide.py` runs.

Each host has its own network stack, host name, home directory and `/var/lib`. Its hosts file is that of a new Debian,
where the machine's own name is 127.0.1.1. A bridge connects the hosts with the page's own machine, `neptune`.
"""

import subprocess
from pathlib import Path

OWN_NAME = "neptune"

# Stands in for `scp [OPTIONS] FILE... HOST:[PATH]`.
SCP = """#!/bin/bash
while [[ $1 == -* ]]; do shift; done
target=${{!#}}
host=${{target%:*}}
exec cp -rp "${{@:1:$#-1}}" "{homes}/${{host//[][]/}}/${{target##*:}}"
"""

# Stands in for `ssh [OPTIONS] HOST COMMAND...`.
SSH = """#!/bin/bash
while [[ $1 == -* ]]; do shift; done
home={homes}/$1
exec nsenter --target "$(< "$home/.holder")" --net --mount --uts env --chdir="$home" HOME="$home" sh -c "${{*:2}}"
"""


def run(*calls: str, before: list[str] | None = None) -> None:
    for call in calls:
        subprocess.run([*(before or []), *call.split()], check=True)


class Host:
    """One host: a process that holds its namespaces."""

    def __init__(self, name: str, addresses: dict[str, str], homes: Path) -> None:
        self.home = homes / name
        self.home.mkdir(parents=True)
        (homes / addresses[name]).symlink_to(name)
        holder = ["unshare", "--net", "--mount", "--uts", "sh", "-c", "echo; exec sleep infinity"]
        self.holder = subprocess.Popen(holder, stdout=subprocess.PIPE)
        assert self.holder.stdout is not None and self.holder.stdout.readline(), "unshare failed"
        (self.home / ".holder").write_text(str(self.holder.pid))
        run(f"ip link add {name} type veth peer name eth0 netns {self.holder.pid}", f"ip link set {name} master lan up")
        hosts = write_hosts(homes / f"{name}.hosts", addresses | {name: "127.0.1.1"})
        run(
            f"hostname {name}",
            f"mount --bind {hosts} /etc/hosts",
            "mount -t tmpfs tmpfs /var/lib",
            "ip link set lo up",
            "ip link set eth0 up",
            f"ip address add {addresses[name]}/24 brd + dev eth0",
            "ip route add default via 10.9.0.254",
            before=self.enter(),
        )

    def enter(self) -> list[str]:
        """Returns the words that run a command in the home directory of this host."""
        namespaces = ["--target", str(self.holder.pid), "--net", "--mount", "--uts"]
        return ["nsenter", *namespaces, "env", f"--chdir={self.home}", f"HOME={self.home}"]


def write_hosts(path: Path, addresses: dict[str, str]) -> Path:
    path.write_text("127.0.0.1 localhost\n" + "".join(f"{address} {name}\n" for name, address in addresses.items()))
    return path


def separate(names: list[str], programs: Path) -> dict[str, Host]:
    """Replaces the page's network by one with these hosts, at 10.9.0.2 and up. `programs` gets `scp` and `ssh`."""
    homes = Path("homes").resolve()
    addresses = {name: f"10.9.0.{number}" for number, name in enumerate([OWN_NAME, *names], 1)}
    write_hosts(Path("hosts"), addresses)
    run(
        "ip link delete lan",
        "ip link add lan address 02:00:00:00:00:01 up type bridge",
        f"ip address add {addresses[OWN_NAME]}/24 brd + dev lan",
        "ip route add default via 10.9.0.254",
    )
    for name, text in ("scp", SCP), ("ssh", SSH):
        (programs / name).write_text(text.format(homes=homes))
        (programs / name).chmod(0o755)
    return {name: Host(name, addresses, homes) for name in names}
