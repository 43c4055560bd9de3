"""The search for another node of a cluster, while the one that ``NS_HOST`` names does not serve.

Pyro takes the first server that answers a broadcast. That may be one that somebody has started to try it out, where
every lock is free. Here a server counts only if it tells the named host as a member, or as its floating address.
"""

from __future__ import annotations

import contextlib
import functools
import socket
import threading
import time
from typing import Any, Iterator, Mapping

from ..common.channel import readable
from ..common.connection import Connection
from ..common.endpoints import Endpoint, parse_endpoints
from ..common.failover import NodeFailure, log
from ..common.pyro import Family
from ..common.rotation import CLUSTER, addresses_of, host_of
from ..common.threads import in_thread

#: Pyro's rounds of broadcasting, and the seconds of each.
_ROUND_COUNT, _ROUND_DURATION = 3, 0.7
#: The servers that are asked at most, and the members that count, voters first.
_SERVER_COUNT_MAX, _MEMBER_COUNT_MAX = 16, 256
#: Seconds that a server has to tell its members. It waits 2 seconds for each silent one, all at once.
_CHECK_TIMEOUT = 8.0
#: Seconds between two looks at the servers that are being asked.
_POLL_INTERVAL = 0.02


def named_host(pyro: Family) -> Endpoint | None:
    """Returns the server that ``NS_HOST`` names. Its default, ``localhost``, names none."""
    host, port = pyro.config.NS_HOST, pyro.config.NS_PORT
    if host in ("", "localhost"):
        return None
    try:
        return parse_endpoints(host, port)[0]
    except ValueError:
        # Connecting tells the user what is wrong.
        return Endpoint(host, port)


class MemberSearch:
    """One search for a ready node of the cluster of ``named``.

    It asks this machine, where a learner or the failover proxy may run, and each server that answers a broadcast. They
    are asked at once, because a stranger may answer first and then hang.
    """

    def __init__(self, pyro: Family, settings: Mapping[str, Any], named: Endpoint) -> None:
        self._pyro = pyro
        self._settings = settings
        self._named = named
        self._checks: dict[Endpoint, threading.Thread | None] = {}
        self._members: list[Endpoint] = []
        #: The servers that have answered, and belong to another cluster or to none.
        self.strangers: list[Endpoint] = []

    def run(self) -> Endpoint | None:
        """Returns the first node that passes. Blocks."""
        if self._named.port is None:
            return None
        if self._named.host not in ("127.0.0.1", "::1"):
            self._ask(Endpoint("localhost", self._named.port))
        # The network may refuse to carry broadcasts. IPv6 has none.
        with contextlib.suppress(OSError):
            if self._pyro.config.PREFER_IP_VERSION != 6:
                self._broadcast()
        deadline = time.monotonic() + _CHECK_TIMEOUT
        for check in filter(None, self._checks.values()):
            while check.is_alive() and not self._members and time.monotonic() < deadline:
                check.join(_POLL_INTERVAL)
        return next(iter(self._members), None)

    def _broadcast(self) -> None:
        config = self._pyro.config
        hosts = config.BROADCAST_ADDRS
        if isinstance(hosts, str):
            hosts = [host.strip().replace("''", "") for host in hosts.split(",")]
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
            sock.settimeout(_POLL_INTERVAL)
            for _ in range(_ROUND_COUNT):
                sent = [_send_request(sock, host, config.NS_BCPORT) for host in hosts]
                end = time.monotonic() + _ROUND_DURATION
                while any(sent) and time.monotonic() < end:
                    if self._members:
                        return
                    # Windows reports a closed port as an error here.
                    with contextlib.suppress(OSError, ValueError):
                        if readable([sock], _POLL_INTERVAL):
                            self._ask(parse_endpoints(sock.recv(100).decode("latin-1"), config.NS_PORT)[0])

    def _ask(self, server: Endpoint) -> None:
        if server not in self._checks and len(self._checks) < _SERVER_COUNT_MAX:
            self._checks[server] = in_thread("check", functools.partial(self._check, server))

    def _check(self, server: Endpoint) -> None:
        try:
            status = self._status(server)
            if status is None or not _is_among(self._named, _client_addresses(status, server)):
                self.strangers.append(server)
            elif all(member["ready"] for member in status["members"] if member["id"] == status["answered_by"]):
                self._members.append(server)
        except Exception as error:
            # Any program may answer, and with anything.
            log.debug("cannot learn the members from %s: %s", server, error)

    def _status(self, server: Endpoint) -> Any:
        """Returns the status of a server's cluster, or ``None`` for Pyro's own server."""
        for address in addresses_of(server.host):
            node = server._replace(address=address)
            try:
                connection = Connection(self._pyro, node, self._settings, _CHECK_TIMEOUT, _CHECK_TIMEOUT)
            except NodeFailure:
                continue
            with contextlib.closing(connection):
                try:
                    return connection.call(CLUSTER, "status", (), {}, _CHECK_TIMEOUT)
                except self._pyro.errors.NamingError as error:
                    if isinstance(error.__cause__, self._pyro.errors.DaemonError):
                        return None
                    raise
        raise NodeFailure("it takes no connection")


def _send_request(sock: socket.socket, host: str, port: int) -> bool:
    try:
        sock.sendto(b"GET_NSURI", (host, port))
    except OSError:
        return False
    return True


def _client_addresses(status: Mapping[str, Any], asked: Endpoint) -> Iterator[Endpoint]:
    """Yields the addresses at which the members take clients, and the floating address.

    A member that is down tells no address. It counts at the host of its peer address, with the ports of the other
    voters. A loopback address counts only if that member runs on this machine.
    """
    members = sorted(status["members"], key=lambda member: not member["voter"])[:_MEMBER_COUNT_MAX]
    told = {member["id"]: _told_address(member) for member in members}
    voter_ports = {address.port for member in members if member["voter"] and (address := told[member["id"]])}
    for member in members:
        peer_host, found = host_of(member["peer_addr"] or ""), []
        if address := told[member["id"]]:
            found.append(address)
            if member.get("floating"):
                found.append(Endpoint(member["floating"]["address"], address.port))
        elif member["ns_addr"] is None and peer_host:
            found.extend(Endpoint(peer_host, port) for port in voter_ports)
        runs_here = _is_loopback(asked.host) and _is_loopback(peer_host)
        yield from (endpoint for endpoint in found if runs_here or not _is_loopback(endpoint.host))


def _told_address(member: Mapping[str, Any]) -> Endpoint | None:
    try:
        address = parse_endpoints(member["ns_addr"] or "", 9090)[0]
    except ValueError:
        return None
    return None if address.port is None else address


def _is_loopback(host: str) -> bool:
    return host in ("localhost", "::1") or host.startswith("127.")


def _is_among(named: Endpoint, addresses: Iterator[Endpoint]) -> bool:
    """Returns true if one of ``addresses`` is ``named``, by its name or by an IP address."""
    hosts = dict.fromkeys(address.host.lower() for address in addresses if address.port == named.port)
    if named.host.lower() in hosts:
        return True
    wanted = set(addresses_of(named.host))
    return bool(wanted) and any(wanted.intersection(addresses_of(host)) for host in hosts)
