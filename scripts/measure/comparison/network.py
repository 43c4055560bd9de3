"""Three hosts in network namespaces, between which the rig's shaper delays packets. Clients have no delay."""

from __future__ import annotations

import contextlib
import json
import os
import subprocess
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path

SHAPER = Path(__file__).resolve().parents[3] / "jepsen-tests/programs/shaper.py"
ADDRESSES = {node: f"10.9.0.{node}" for node in (1, 2, 3)}


def isolated(*command: str) -> list[str]:
    """Returns a command that runs in new namespaces. All its processes and devices end with them."""
    as_root = ["--map-root-user"] if os.geteuid() else []
    return ["unshare", *as_root, "--net", "--mount-proc", "--pid", "--kill-child", *command]


def create_hosts() -> None:
    """Creates the hosts. The caller must be `isolated`."""
    commands = ["mount -t tmpfs tmpfs /run", "ip link set lo up"]
    commands += ["ip link add lan up type bridge", "ip address add 10.9.0.9/24 dev lan"]
    for node, address in ADDRESSES.items():
        commands += [f"ip netns add n{node}", f"ip link add v{node} master lan up type veth peer eth0 netns n{node}"]
        settings = ("link set lo up", "link set eth0 up", f"address add {address}/24 dev eth0")
        commands += [f"ip -n n{node} {setting}" for setting in settings]
    for command in commands:
        subprocess.run(command.split(), check=True)


def on_host(node: int, *command: str) -> list[str]:
    return ["nsenter", f"--net=/run/netns/n{node}", *command]


@contextlib.contextmanager
def delayed(links: Iterable[tuple[int, ...]], round_trip_ms: float) -> Iterator[None]:
    """Delays the packets of these links, each from one host to another, by half of the round trip."""
    places = {node: {"space": f"n{node}", "address": address} for node, address in ADDRESSES.items()}
    delay = [round_trip_ms / 2] * 2
    orders = dict(nodes=places, links=list(links), delay_ms=delay, lost=0, duplicated=0, reordered=0, seed=0)
    with subprocess.Popen([sys.executable, str(SHAPER), json.dumps(orders)], stdout=subprocess.PIPE) as shaper:
        try:
            if not (shaper.stdout and shaper.stdout.readline()):
                sys.exit("the shaper did not start; it needs /dev/net/tun")
            yield
        finally:
            shaper.kill()
