"""The nodes of one name server, for the client and the proxy: each address of the given endpoints, and the members that
a node has told of. Lookups and learning run in threads, so that neither can hold up a call."""

from __future__ import annotations

import contextlib
import ipaddress
import math
import socket
import threading
import time
from typing import Any, Callable, Iterator, Mapping

from .endpoints import Endpoint, parse_endpoints
from .failover import PATIENCE, NodeFailure, log
from .interruptions import ignoring, reraise_interruption
from .threads import in_thread

NAME_SERVER = "Pyro.NameServer"
REGISTRY = "Hearth.Registry"
CLUSTER = "Hearth.Cluster"

#: Calls that test a node for its majority, whatever its read mode. A client uses the first that the node does not
#: refuse: Pyro's own server can only count.
MAJORITY_CHECKS = [(CLUSTER, "ping", ()), (NAME_SERVER, "count", ())]

#: The start of the error for a client that lacks a right.
DENIED = "denied: "
#: The failure of a node that was found or learned, and serves another registry.
ANOTHER_CLUSTER = "it belongs to another cluster"

#: The values of ``--reads``, strongest first.
_READ_MODES = ("linearizable", "available", "stale")
#: The members that are learned at most, voters first.
_LEARNED_COUNT_MAX = 16
#: Seconds between two looks at the members, and after one that the server has refused.
_LEARN_INTERVAL, _REFUSED_INTERVAL = 10.0, 600.0
#: Seconds for which a node that has failed comes after the others.
_FAILURE_AGE_MAX = 30.0
#: Seconds that a call gives a thread whose result it can do without.
_MOMENT = 0.1


def addresses_of(host: str) -> list[str]:
    """Returns the IP addresses of a host, IPv4 first; none if it does not resolve. Blocks."""
    found = []
    with ignoring(OSError, UnicodeError):
        found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    return sorted(dict.fromkeys(str(item[4][0]) for item in found), key=lambda address: ":" in address)


class Rotation:
    """Yields the node that has served last, and then the others. Threads share it without a lock, which a fork could
    leave held.

    ``ask`` calls a method at a node. Without it, nothing is learned.
    """

    def __init__(
        self, endpoints: list[Endpoint], ask: Callable[..., Any] | None, learns_members: bool = True
    ) -> None:
        self.given = endpoints
        #: Addresses that were located in place of the given ones.
        self.found: list[Endpoint] = []
        #: The end of the error when no node is reached: the servers that were passed over.
        self.remark = ""
        #: Identifies the registry of the given nodes.
        self.run: str | None = None
        #: The ``--reads`` of the given node that has answered last.
        self._reads: str | None = None
        self._learns_members = learns_members
        #: The position in :data:`MAJORITY_CHECKS` of the call that each node has accepted.
        self.check_levels: dict[Endpoint, int] = {}
        self._ask = ask
        self._learned: dict[int, Endpoint] = {}
        #: The membership, once each of its voters has reported its address.
        self._complete: object = None
        self._learning_due = -math.inf
        #: The node that has served last.
        self.current: Endpoint | None = None
        self._failed_at: dict[Endpoint, float] = {}
        self._addresses: dict[str, list[str]] = {}
        self._lookups: dict[str, threading.Thread | None] = {}

    def __iter__(self) -> Iterator[Endpoint]:
        current, tried = self.current, set()
        if current is not None:
            tried.add((current.address or current.host, current.port))
            yield current
        for node in self._candidates():
            if (node.address or node.host, node.port) not in tried:
                tried.add((node.address or node.host, node.port))
                yield node

    def _candidates(self) -> Iterator[Endpoint]:
        endpoints = [*self.given, *self._learned.values(), *self.found]
        hosts = [endpoint.host for endpoint in endpoints if endpoint.port is not None]
        for host in hosts:
            self._look_up(host)
        self._await_lookups(hosts, _MOMENT)
        recent = time.monotonic() - _FAILURE_AGE_MAX
        known = [node for node in self._expand(endpoints) if node.address or node.port is None]
        yield from sorted(known, key=lambda node: max(self._failed_at.get(node, recent), recent))
        self._await_lookups([host for host in hosts if host not in self._addresses], 0 if known else 5 * PATIENCE)
        yield from self._expand(self.given)

    def _expand(self, endpoints: list[Endpoint]) -> list[Endpoint]:
        """Returns a node for each address, under the first name that leads there."""
        nodes: dict[object, Endpoint] = {}
        for endpoint in endpoints:
            for address in self._addresses.get(endpoint.host, [""]):
                nodes.setdefault((address or endpoint.host, endpoint.port), endpoint._replace(address=address))
        return list(nodes.values())

    def _look_up(self, host: str) -> None:
        def work() -> None:
            found = addresses_of(host)
            # The nodes stay where they were while DNS is down.
            if found:
                self._addresses[host] = found

        with contextlib.suppress(ValueError):
            self._addresses[host] = [str(ipaddress.ip_address(host))]
            return
        running = self._lookups.get(host)
        if running is None or not running.is_alive():
            self._lookups[host] = in_thread("lookup", work)
            if self._lookups[host] is None and host not in self._addresses:
                work()

    def _await_lookups(self, hosts: list[str], timeout: float) -> None:
        deadline = time.monotonic() + timeout
        for thread in filter(None, map(self._lookups.get, hosts)):
            thread.join(max(deadline - time.monotonic(), 0))

    def failed(self, endpoint: Endpoint) -> None:
        """Lets later calls begin with another node."""
        self._failed_at[endpoint] = time.monotonic()
        if self.current == endpoint:
            self.current = None

    def served(self, endpoint: Endpoint) -> None:
        """Lets later calls begin with this node, and learns the members from it now and then."""
        self.current = endpoint
        self._failed_at.pop(endpoint, None)
        self.learn_from(endpoint)

    def learn_from(self, endpoint: Endpoint) -> None:
        """Begins to learn the members, if that is due."""
        if self._ask is not None and time.monotonic() >= self._learning_due:
            is_first, self._learning_due = self._learning_due == -math.inf, time.monotonic() + _LEARN_INTERVAL
            thread = in_thread("learn", lambda: self._try_to_learn(endpoint))
            # The only known node may fail right after the first call.
            if thread and is_first:
                thread.join(_MOMENT)

    def is_learned(self, endpoint: Endpoint) -> bool:
        """Returns true for a node that was not given. It must pass :meth:`verify` on each new connection."""
        return self.run is not None and endpoint._replace(address="") not in self.given

    def verify(self, ask: Callable[[str, str], Any]) -> None:
        """Raises :exc:`NodeFailure` unless the node that ``ask`` calls can replace the given ones."""
        try:
            page = ask(REGISTRY, "events")
            run, reads = page["run"], page["reads"]
        except Exception as error:
            reraise_interruption(error)
            raise NodeFailure(f"it does not tell its cluster: {error}") from None
        if run != self.run:
            raise NodeFailure(ANOTHER_CLUSTER)
        if self._reads in _READ_MODES and reads in _READ_MODES[_READ_MODES.index(self._reads) + 1 :]:
            raise NodeFailure("its --reads is weaker than that of the given node")

    def follow(self, endpoint: Endpoint, page: Mapping[str, Any]) -> None:
        """Takes note of what a given node serves, from its answer to ``events``."""
        if self.run not in (None, page["run"]):
            log.warning("another registry answers at %s, and is used from now on", endpoint)
            self._learned, self._complete = {}, None
        self.run, self._reads = page["run"], page["reads"]

    def _try_to_learn(self, endpoint: Endpoint) -> None:
        try:
            self._learn(endpoint)
        except Exception as error:
            # The server may be Pyro's own, or deny it.
            log.debug("cannot learn the members from %s: %s", endpoint, error)
            if not isinstance(error, NodeFailure):
                self._learning_due = time.monotonic() + _REFUSED_INTERVAL

    def _learn(self, endpoint: Endpoint) -> None:
        assert self._ask is not None
        page = self._ask(endpoint, REGISTRY, "events")
        if not self.is_learned(endpoint):
            self.follow(endpoint, page)
        if page["run"] == self.run and self._learns_members:
            self._learn_members(endpoint)

    def _learn_members(self, endpoint: Endpoint) -> None:
        assert self._ask is not None
        members = self._ask(endpoint, CLUSTER, "members", _LEARNED_COUNT_MAX)[:_LEARNED_COUNT_MAX]
        if members == self._complete:
            return
        # The status takes seconds while a member is silent, and lacks its address. Most members share one port.
        port = endpoint.port or 9090
        learned = {
            member["id"]: self._learned.get(member["id"]) or Endpoint(host_of(member["peer_addr"]), port)
            for member in members
            if member["peer_addr"]
        }
        self._learned = dict(learned)
        reports = self._ask(endpoint, CLUSTER, "addresses") if learned else []
        for report in reports:
            with contextlib.suppress(ValueError):
                (reported,) = parse_endpoints(report["ns_addr"] or "", port)
                if report["id"] in learned and reported.port is not None:
                    learned[report["id"]] = reported
        self._learned = learned
        for member in learned.values():
            self._look_up(member.host)
        if all(report["ns_addr"] is not None or not report["voter"] for report in reports):
            self._complete = members


def host_of(location: str) -> str:
    """Returns the host of ``HOST:PORT``."""
    return location.rpartition(":")[0].strip("[]")
