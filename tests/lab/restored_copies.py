"""A fault of `hidden_faults.py`: all voters are restored from copies of different ages, as virtual machines are."""

import os
import re
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from .drawn_cluster import LOST, PEER_PORT, Cluster
from .processes import until

#: The number of registrations between two copies.
GAP = 10
#: The attempts at the last two copies. They are counted, because on a slow machine one takes most of `PATIENCE`.
ATTEMPTS = 20


def register(cluster: Cluster, name: str, host: str, times: int = 1) -> None:
    for _ in range(times):
        until(f"{host} registers {name}", partial(cluster.register, name, host))


def term(cluster: Cluster) -> int:
    return int(until("a term", lambda: max([0, *(it.get("term") or 0 for it in cluster.members())])))


def copy(cluster: Cluster, host: str, name: str) -> None:
    """Registers a name again and again, and copies the data directory of a voter that has it."""
    lab, node = cluster.lab, cluster.lab.nodes[host]
    register(cluster, name, host, GAP)
    until(f"{host} has {name}", lambda: "PYRO:" in lab.nsctl(f"-n {host} lookup {name}", None))
    node.send_signal(signal.SIGSTOP)
    os.waitpid(node.pid, os.WUNTRACED)
    lab.run(host, f"rm -rf copy && cp -a {host}/names/. copy")
    node.send_signal(signal.SIGCONT)


def copy_last_two(cluster: Cluster, older: str, newest: str) -> None:
    """Begins anew after an election. With its later term, the newest copy could come to lead the others."""

    def is_forgotten() -> bool:
        cluster.lab.nsctl(f"--yes remove {LOST}", None)
        return "unknown name" in cluster.lab.nsctl(f"-n {newest} lookup {LOST}", None)

    for _ in range(ATTEMPTS):
        until(f"no earlier attempt has left {LOST}", is_forgotten)
        before = term(cluster)
        copy(cluster, older, f"lab.{older}")
        copy(cluster, newest, LOST)
        if term(cluster) == before:
            return
    raise AssertionError(f"each of {ATTEMPTS} attempts to make two copies of one term met an election")


def empty(cluster: Cluster, host: str) -> None:
    cluster.lab.run(host, f"find {host}/names/ -mindepth 1 -delete")


def join_anew(cluster: Cluster, host: str) -> None:
    def is_removed() -> bool:
        cluster.lab.nsctl(f"--yes cluster remove {cluster.voters.index(host) + 1}", None)
        return len(cluster.members()) == len(cluster.voters) - 1

    cluster.revive()
    cluster.kill([host])
    until(f"{host} is removed", is_removed)
    empty(cluster, host)
    settings = Path("homes", host, host, "hearthd.toml")
    others = [f"{it}:{PEER_PORT}" for it in cluster.living()]
    settings.write_text(re.sub("(?m)^initial-cluster = .*", f"join = {others}", settings.read_text()))
    cluster.revive()


@contextmanager
def restored(cluster: Cluster, hosts: list[str], is_outgrown: bool = False) -> Iterator[list[str]]:
    """The one of `hosts` has the newest copy, and starts last. By then the new log may have outgrown its own."""
    newest, older = hosts[0], cluster.others(*hosts)
    for host in older[:-1]:
        copy(cluster, host, f"lab.{host}")
    copy_last_two(cluster, older[-1], newest)
    print("copied", [*older, newest], "under the leader", cluster.leader())
    cluster.kill(cluster.voters)
    for host in cluster.voters:
        empty(cluster, host)
        cluster.lab.run(host, f"cp -a copy/. {host}/names/")
    # A bare majority can only elect its newest copy, so no other voter diverges.
    cluster.revive(older[-(len(cluster.voters) // 2 + 1) :])
    register(cluster, "lab.restored", older[-1], 2 * GAP if is_outgrown else 1)
    cluster.recent.append("lab.restored")
    cluster.revive(older)
    if cluster.setup.floating:
        cluster.lab.holder(older)
    cluster.revive()
    yield hosts
    join_anew(cluster, newest)
