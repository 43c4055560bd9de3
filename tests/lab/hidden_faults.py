"""The faults that `oracle.py` hides in a cluster, and the harmless oddities. `KINDS` lists them.

Each is a context manager that mends its fault at the end. It yields the voters that the oracle should kill last,
because the cluster would miss them least.
"""

import dataclasses
import enum
import os
import re
import secrets
import shlex
import signal
import socket
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from pathlib import Path

from .drawn_cluster import CLIENT, CLIENT_PORT, PEER_PORT, SPARE, Cluster
from .lab import FLOATING
from .processes import until
from .restored_copies import restored

Hosts = list[str]
Fault = Callable[[Cluster, Hosts], AbstractContextManager[Hosts]]

FOREVER_MS = 10**9
#: Matches the first packet of a connection. `ct state new` would also match connections that are older than the rule.
NEW = "tcp flags & (syn | ack) == syn"


class Level(enum.IntEnum):
    GOOD = 0
    WARNING = 1
    UNHEALTHY = 2


class Part(enum.IntEnum):
    """What a fault concerns. Two faults of one part could undo each other. Those of a pair begin in this order."""

    MEMBERS = enum.auto()
    ADDRESSES = enum.auto()
    PEERS = enum.auto()
    SYNCS = enum.auto()
    SPACE = enum.auto()


@contextmanager
def replaced(contents: dict[Path, str]) -> Iterator[None]:
    """Writes files in place, because a hosts file is a mount point."""
    before = {path: path.read_text() for path in contents}
    for path, text in contents.items():
        assert text != before[path], path
        path.write_text(text)
    yield
    for path, text in before.items():
        path.write_text(text)


def file_of(host: str, name: str) -> Path:
    return Path("homes", host, host, name)


@contextmanager
def delayed_syncs(_: Cluster, hosts: Hosts, milliseconds: int = FOREVER_MS) -> Iterator[Hosts]:
    orders = [Path("homes", host, "sync-delay") for host in hosts]
    for order in orders:
        order.write_text(str(milliseconds))
    yield hosts
    for order in orders:
        order.unlink()


def slow_syncs(cluster: Cluster, hosts: Hosts) -> AbstractContextManager[Hosts]:
    return delayed_syncs(cluster, hosts, cluster.dice.randrange(300, 2001))


@contextmanager
def disk_nearly_full(cluster: Cluster, hosts: Hosts) -> Iterator[Hosts]:
    """Leaves 20 MiB free."""
    for host in hosts:
        cluster.lab.run(host, "fallocate -l $(($(df -m --output=avail disk | tail -1) - 20))M disk/filler")
    yield hosts
    for host in hosts:
        cluster.lab.run(host, "rm disk/filler")


@contextmanager
def disk_full(cluster: Cluster, hosts: Hosts) -> Iterator[Hosts]:
    """Another program goes on writing, so it also takes the reserve that the node releases."""
    loop = "bash -c 'trap exit TERM; while true; do cat /dev/zero >> disk/filler 2> /dev/null; sleep 0.5; done'"
    with disk_nearly_full(cluster, hosts):
        fillers = [cluster.lab.spawn(host, "filler", loop) for host in hosts]
        yield hosts
        for filler in fillers:
            filler.terminate()
            filler.wait()


def firewall(rule: str, hooks: str = "input") -> Fault:
    """In the `rule` for nft, `{voters}` stands for their addresses, and `{refuse}` drops or rejects."""

    @contextmanager
    def inject(cluster: Cluster, hosts: Hosts) -> Iterator[Hosts]:
        voters = "{ " + ", ".join(map(socket.gethostbyname, cluster.voters)) + " }"
        filled = rule.format(voters=voters, refuse=cluster.dice.choice(["drop", "reject with tcp reset"]))
        chains = " ".join(
            f"chain {hook} {{ type filter hook {hook} priority 0; {hook[0]}if eth0 {filled}; }};"
            for hook in hooks.split()
        )
        table = f"hidden_{secrets.token_hex(4)}"
        for host in hosts:
            cluster.lab.run(host, f"nft -f - <<< 'table ip {table} {{ {chains} }}'")
        yield hosts
        for host in hosts:
            cluster.lab.run(host, f"nft delete table ip {table}")

    return inject


@contextmanager
def other_ca(cluster: Cluster, hosts: Hosts) -> Iterator[Hosts]:
    cluster.lab.run("", "mkdir other && nsctl certs init --dir other")
    with replaced({file_of(host, "ca.pem"): Path("other/ca.pem").read_text() for host in hosts}):
        yield hosts


@contextmanager
def other_certificate(cluster: Cluster, hosts: Hosts) -> Iterator[Hosts]:
    cluster.lab.run("", "mkdir other && cp lab/admin/ca*.pem other && nsctl certs node omega --dir other")
    ends = [".pem", "-key.pem"]
    with replaced({file_of(it, f"node{end}"): Path(f"other/omega{end}").read_text() for it in hosts for end in ends}):
        yield hosts


@contextmanager
def other_key(_: Cluster, hosts: Hosts) -> Iterator[Hosts]:
    with replaced({file_of(host, "cluster.key"): secrets.token_hex(32) for host in hosts}):
        yield hosts


def misnamed(line: str) -> Fault:
    """Puts a `line` in the place of another voter's `{name}` in a hosts file."""

    @contextmanager
    def inject(cluster: Cluster, hosts: Hosts) -> Iterator[Hosts]:
        name, path = cluster.others(*hosts)[0], Path("homes", f"{hosts[0]}.hosts")
        with replaced({path: re.sub(f"(?m)^.* {name}$", line.format(name=name), path.read_text())}):
            yield [*hosts, name]

    return inject


@contextmanager
def keepalived_stopped(cluster: Cluster, hosts: Hosts) -> Iterator[Hosts]:
    cluster.lab.stop(cluster.lab.keepers, *hosts)
    yield hosts
    cluster.lab.start_keepalived(hosts)


@contextmanager
def keepalived_killed(cluster: Cluster, hosts: Hosts) -> Iterator[Hosts]:
    """Kills both of its processes, so that neither gives the address up."""
    parent = cluster.lab.keepers.pop(hosts[0])
    parent.send_signal(signal.SIGSTOP)
    children = [int(it) for it in cluster.lab.run("", f"pgrep --parent {parent.pid}").split()]
    for child in children:
        os.kill(child, signal.SIGKILL)
    parent.kill()
    parent.wait()
    # As the first process of the lab, this one inherits them. keepalived would take a zombie for a running copy.
    for child in children:
        os.waitpid(child, 0)
    yield hosts
    cluster.lab.start_keepalived(hosts)


@contextmanager
def other_router_id(cluster: Cluster, hosts: Hosts) -> Iterator[Hosts]:
    path = file_of(hosts[0], "keepalived.conf")
    text = re.sub(r"(?<=virtual_router_id )\d+", lambda it: str(int(it[0]) % 255 + 1), path.read_text())
    with replaced({path: text}):
        with keepalived_stopped(cluster, hosts):
            pass
        yield hosts
    with keepalived_stopped(cluster, hosts):
        pass


@contextmanager
def other_server(cluster: Cluster, misled: Hosts) -> Iterator[None]:
    """Runs Pyro's own name server at the floating address. The `misled` hosts have learnt its hardware address."""
    lab = cluster.lab
    lab.run(SPARE, f"ip address add {FLOATING}/32 dev eth0")
    server = lab.spawn(SPARE, "pyro5-ns", f"env -u PYRO_HMAC_KEY python -m Pyro5.nameserver -x -n {FLOATING}")
    lab.wait_for(SPARE, "pyro5-ns", "URI = ")
    hardware = lab.run(SPARE, "ip -brief link show eth0").split()[2]
    entries = {host: f"{FLOATING} dev {'eth0' if host else 'lan'}" for host in misled}
    for host, entry in entries.items():
        lab.run(host, f"ip neighbour replace {entry} lladdr {hardware} nud permanent")
    yield
    server.kill()
    server.wait()
    lab.run(SPARE, f"ip address delete {FLOATING}/32 dev eth0")
    for host, entry in entries.items():
        lab.run(host, f"ip neighbour delete {entry}")


@contextmanager
def address_taken(cluster: Cluster, hosts: Hosts) -> Iterator[Hosts]:
    with keepalived_stopped(cluster, hosts):
        until("no holder", lambda: not cluster.lab.holders(hosts))
        with other_server(cluster, ["", CLIENT, *hosts]):
            yield []


@contextmanager
def address_shared(cluster: Cluster, hosts: Hosts) -> Iterator[Hosts]:
    """The other server has won the clients, the administrator and these `hosts`."""
    with other_server(cluster, ["", CLIENT, *hosts]):
        yield [cluster.holder()]


@contextmanager
def address_contested(cluster: Cluster, _: Hosts) -> Iterator[Hosts]:
    """The other server has won nobody, until it talks to a client as any machine does, and so asks for it by ARP."""
    talk = f"import socket; s = socket.socket(type=2); s.bind(({FLOATING!r}, 0)); s.sendto(b'', ({CLIENT!r}, 9))"
    loop = f"while true; do ip neighbour flush all; python -c {shlex.quote(talk)}; sleep 2; done"
    with other_server(cluster, []):
        talker = cluster.lab.spawn(SPARE, "talker", f"bash -c {shlex.quote(loop)}")
        yield [cluster.holder()]
        talker.kill()
        talker.wait()
    # A wrong entry ages within a minute.
    for host in ["", CLIENT, *cluster.voters]:
        cluster.lab.run(host, f"ip neighbour flush to {FLOATING}")


@contextmanager
def learner_off(cluster: Cluster, _: Hosts) -> Iterator[Hosts]:
    cluster.lab.add_learner(SPARE)
    cluster.kill([SPARE])
    yield []
    cluster.lab.start([SPARE])


@contextmanager
def nothing(_: Cluster, hosts: Hosts) -> Iterator[Hosts]:
    yield hosts


#: Where a fault may be.
PLACES: dict[str, Callable[[Cluster], Hosts]] = {
    "none": lambda it: [],
    "one": lambda it: it.others()[:1],
    "some": lambda it: it.others()[: it.dice.randint(1, len(it.voters))],
    "all": lambda it: it.voters,
    "leader": lambda it: [it.leader()],
    "follower": lambda it: it.others(it.leader())[:1],
    "followers": lambda it: it.others(it.leader()),
    "holder": lambda it: [it.holder()],
    "standby": lambda it: (it.others(it.holder()) if it.setup.floating else it.others())[:1],
    "standbys": lambda it: it.others(it.holder()),
}


@dataclasses.dataclass
class Kind:
    inject: Fault
    place: str
    #: The least that the verdict must say. A warning must stay one.
    level: Level = Level.UNHEALTHY
    part: Part = Part.ADDRESSES
    #: The cluster must stay healthy.
    is_harmless: bool = False
    #: Its voters may be cut off or behind.
    may_lag: bool = False
    #: Programs must be served whatever the verdict says, because broadcasts can lead around the fault.
    is_bypassed: bool = False
    #: Its hosts turn clients of the floating address away, which no trial can decide until they hold that address.
    bars_address: bool = False
    needs_floating: bool = False
    needs_spare: bool = False


syncs = partial(Kind, part=Part.SYNCS, may_lag=True)
peers = partial(Kind, part=Part.PEERS, may_lag=True)
space = partial(Kind, part=Part.SPACE)
floating = partial(Kind, needs_floating=True)
dropped = partial(floating, is_bypassed=True, bars_address=True)
harmless = partial(Kind, level=Level.GOOD, is_harmless=True)
PEER_PORT_CLOSED = f"tcp dport {PEER_PORT} {NEW} {{refuse}}"
client_port_closed = firewall(f"tcp dport {CLIENT_PORT} {{refuse}}")
address_dropped = firewall(f"ip daddr {FLOATING} drop")
#: In both directions: a voter that only cannot hear may win the address, and then be its one holder.
vrrp_dropped = firewall("meta l4proto 112 drop", "input output")

KINDS = {
    "disk_hangs_at_follower": syncs(delayed_syncs, "follower"),
    "disk_hangs_at_followers": syncs(delayed_syncs, "followers"),
    "disk_hangs_at_leader": syncs(delayed_syncs, "leader"),
    "disk_too_slow_at_followers": syncs(partial(delayed_syncs, milliseconds=6000), "followers"),
    "disk_nearly_full_at_one": space(disk_nearly_full, "one"),
    "disk_nearly_full_at_some": space(disk_nearly_full, "some"),
    "disk_full_at_follower": space(disk_full, "follower", may_lag=True),
    "disk_full_at_leader": space(disk_full, "leader", may_lag=True),
    "restored_in_turn": Kind(restored, "one", part=Part.MEMBERS),
    "restored_and_outgrown": Kind(partial(restored, is_outgrown=True), "one", part=Part.MEMBERS),
    "peer_port_closed_inwards": peers(firewall(PEER_PORT_CLOSED), "some"),
    "peer_port_closed_outwards": peers(firewall(PEER_PORT_CLOSED, "output"), "some"),
    "other_ca_at_one": peers(other_ca, "one"),
    "other_ca_at_all": peers(other_ca, "all"),
    "certificate_for_other_name": peers(other_certificate, "one"),
    "other_cluster_key": peers(other_key, "one"),
    "name_missing": peers(misnamed(""), "one"),
    "name_wrong": peers(misnamed("10.9.0.99 {name}"), "one"),
    "client_port_closed_at_standby": Kind(client_port_closed, "standby", Level.WARNING, bars_address=True),
    "client_port_closed_at_holder": floating(client_port_closed, "holder", bars_address=True),
    "address_dropped_at_all": dropped(address_dropped, "all"),
    "address_dropped_at_holder": dropped(address_dropped, "holder"),
    # No trial can show this before the address has moved.
    "address_dropped_at_standbys": dropped(address_dropped, "standbys", Level.GOOD),
    "vrrp_dropped_at_standby": floating(vrrp_dropped, "standby"),
    "vrrp_dropped_at_all": floating(vrrp_dropped, "all"),
    "keepalived_stopped_at_one": floating(keepalived_stopped, "one", Level.WARNING),
    "keepalived_stopped_at_standbys": floating(keepalived_stopped, "standbys", Level.WARNING),
    "keepalived_stopped_at_all": floating(keepalived_stopped, "all", is_bypassed=True),
    "keepalived_killed_at_holder": floating(keepalived_killed, "holder"),
    "other_router_id": floating(other_router_id, "one"),
    "address_taken": floating(address_taken, "all", is_bypassed=True, needs_spare=True),
    "address_shared": floating(address_shared, "standbys", needs_spare=True),
    "address_contested": floating(address_contested, "none", needs_spare=True),
    "nothing": harmless(nothing, "none"),
    "slow_syncs": harmless(slow_syncs, "some", part=Part.SYNCS),
    "only_clients_at_client_port": harmless(firewall(f"ip saddr {{voters}} tcp dport {CLIENT_PORT} {{refuse}}"), "all"),
    "only_clients_at_address": harmless(
        firewall(f"ip saddr {{voters}} ip daddr {FLOATING} meta l4proto tcp {{refuse}}"), "all", needs_floating=True
    ),
    "learner_off": harmless(learner_off, "none", part=Part.MEMBERS, needs_spare=True),
}

#: The kinds that go together, as `FIRST+SECOND`.
PAIRS = [
    f"{first}+{second}"
    for first, one in KINDS.items()
    for second, other in KINDS.items()
    if one.part < other.part and not (one.needs_spare and other.needs_spare) and "nothing" not in (first, second)
]
