"""The address at which other machines reach this one."""

from __future__ import annotations

import array
import contextlib
import errno
import ipaddress
import socket
import struct
import sys
from typing import Iterator, Mapping

from ..common.endpoints import Endpoint
from ..common.failover import Search, log
from ..common.rotation import CLUSTER, NAME_SERVER, REGISTRY, addresses_of, host_of
from .client import listed_lease
from .nodes import Nodes

#: Reserved for documentation, so the route to it is the default route. Nothing is sent there.
_ANYWHERE = "192.0.2.1"
#: Linux's requests for all IPv4 addresses, and for the netmask of one.
_SIOCGIFCONF, _SIOCGIFNETMASK = 0x8912, 0x891B
#: The size of Linux's ``struct ifreq``.
_IFREQ_SIZE = struct.calcsize("16s2LH3B0L")
#: The errors for a lack of files, memory or ports.
_SHORTAGES = (errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM, errno.EADDRINUSE, errno.EAGAIN)


def own_address(nodes: Nodes, search: Search, may_write: bool = False) -> str | None:
    """Returns the address by which this machine reaches the voters, or ``None`` if the name server is on loopback.

    A default route leads to any address, so the way that works counts before the route to a voter's peer address.
    """

    def attempt(endpoint: Endpoint) -> tuple[Endpoint, dict[int, str], list[str]]:
        voters, own = {}, []
        # The node itself may be a proxy or a learner on localhost. A client without the right to read knows no more.
        with contextlib.suppress(nodes.pyro.errors.NamingError):
            members = nodes.call(search, endpoint, CLUSTER, "members")
            voters = {it["id"]: host_of(it["peer_addr"]) for it in members if it["voter"] and it["peer_addr"]}
            listed = nodes.call(search, endpoint, NAME_SERVER, "list", [NAME_SERVER])
            own = [nodes.pyro.URI(listed[NAME_SERVER]).host]
        return endpoint, voters, own

    endpoint, voters, own = nodes.run(search, attempt)
    is_everywhere = False
    for host in filter(None, (*voters.values(), endpoint.address, *own)):
        for address in addresses_of(host):
            source = None if is_local(address) else _source_towards(address)
            if source == address and not own:
                return _lasting(address)
            if source and source != address and host in voters.values():
                return _working_source(nodes, endpoint, voters, address, may_write) or source
            if source:
                return source
            # A node of a cluster listens on all interfaces if its name is Debian's 127.0.1.1.
            is_everywhere |= _is_unspecified(address) or (host in voters.values() and address == "127.0.1.1" != host)
    return next((address for address in _own_addresses() if not is_local(address)), None) if is_everywhere else None


def _working_source(
    nodes: Nodes, endpoint: Endpoint, voters: Mapping[int, str], voter: str, may_write: bool
) -> str | None:
    """Returns the near end of the connection that works, unless the route to the address ``voter`` is as good."""
    is_direct = _source_towards(voter, is_direct=True) is not None
    with contextlib.suppress(nodes.pyro.errors.PyroError, ValueError):
        if not endpoint.address or is_local(endpoint.address):
            return None if is_direct or not may_write else _as_a_node_sees_it(nodes)
        near = _source_towards(endpoint.address)
        # This machine may have the floating address.
        if near in (endpoint.address, _source_towards(voter)):
            return None
        # A learner may stand in another network than the voters, which this machine is in as well.
        if not is_direct or nodes.call(nodes.search(0), endpoint, CLUSTER, "status")["answered_by"] in voters:
            return near
    return None


def _as_a_node_sees_it(nodes: Nodes) -> str | None:
    """Returns the address from which a failover proxy on this machine connects. Only a lease tells it."""
    lease = nodes.write(nodes.search(0), REGISTRY, "grant_lease", 2)
    try:
        listed = listed_lease(nodes, nodes.search(0), lease)
    finally:
        nodes.write(nodes.search(0), REGISTRY, "revoke_lease", lease)
    address = str(ipaddress.ip_address((listed or {}).get("client", "").partition("@")[0]))
    return address if not is_local(address) and is_own(address) else None


def is_own(address: str) -> bool:
    """Returns false once this machine has lost an address."""
    try:
        # The route to a secondary IPv4 address begins at the primary one. With `ip_nonlocal_bind`, binding succeeds.
        return _source_towards(address, None if ":" in address else address) == address
    except OSError:
        return True


def repaired_host(nodes: Nodes, sent: str, registered: str) -> str | None:
    """Returns the address of this machine that the name server has put into a URI, if it has."""
    host = None if sent == registered else nodes.pyro.URI(registered).host
    with contextlib.suppress(ValueError):
        if host and is_own(str(ipaddress.ip_address(host))):
            return str(host)
    return None


def warn_if_unusable(nodes: Nodes, name: str, uri: str, cure: str) -> None:
    """Logs a warning if other machines can reach the name server, but not the daemon of ``uri``. Blocks.

    ``cure`` has ``{}`` in the place of a better address.
    """
    with contextlib.suppress(nodes.pyro.errors.PyroError, OSError):
        parsed = nodes.pyro.URI(uri)
        found = addresses_of(parsed.host) if parsed.protocol == "PYRO" and parsed.host else []
        better = found and is_local(found[0]) and own_address(nodes, nodes.search(0))
        # A name such as Debian's may mean the right address to the others.
        is_name = better and parsed.host not in ("localhost", *found)
        if better and not (is_name and is_taken(better, parsed.port)):
            log.warning(
                "other machines cannot call %s at %s, which is %s here: %s",
                *(name, parsed.location, found[0], cure.format(better)),
            )


def is_taken(address: str, port: int) -> bool:
    """Returns true if another socket has this port, at this address or at all addresses."""
    # Only Linux refuses one address because another socket has them all.
    everywhere = [] if sys.platform == "linux" else ["::" if ":" in address else "0.0.0.0"]
    return any(_is_bound(it, port) for it in (address, *everywhere))


def _is_bound(address: str, port: int) -> bool:
    try:
        with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET) as sock:
            # So it is in the way of no daemon that is just starting. On Windows, the option would take a daemon's port.
            if sys.platform != "win32":
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            if address == "::":
                sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
            sock.bind((address, port))
    except OSError as error:
        return error.errno == errno.EADDRINUSE
    return False


def _is_unspecified(address: str) -> bool:
    return address in ("0.0.0.0", "::")


def is_local(address: str) -> bool:
    """Returns true for a loopback or unspecified address, which other machines cannot use."""
    return _is_unspecified(address) or ipaddress.ip_address(address.partition("%")[0]).is_loopback


def _source_towards(address: str, source: str | None = None, is_direct: bool = False) -> str | None:
    """Returns ``None`` if there is no route, or with ``is_direct`` none without a router.

    Raises :exc:`OSError` if the process lacks the means to find out.
    """
    try:
        # Connecting a UDP socket only chooses the route.
        with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM) as sock:
            if source:
                sock.bind((source, 0))
            if is_direct:
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_DONTROUTE, 1)
            sock.connect((address, 9))
            return str(sock.getsockname()[0])
    except OSError as error:
        if error.errno in _SHORTAGES:
            raise
        return None


def _own_addresses() -> Iterator[str]:
    yield from filter(None, [_source_towards(_ANYWHERE)])
    yield from addresses_of(socket.gethostname())
    first: dict[str, str] = {}
    for name, it in _interfaces(4):
        first.setdefault(name, str(it.ip))
    yield from first.values()


def _lasting(address: str) -> str:
    """Returns this machine's own address in place of a floating one, and any other address as it is.

    keepalived adds an address without a subnet, to an interface that is in that subnet already.
    """
    given = ipaddress.ip_interface(address.partition("%")[0])
    found = list(_interfaces(given.version))
    around = (it.ip for name, it in found if (name, given) in found and it != given and given.ip in it.network)
    return str(next(around, address))


def _interfaces(version: int) -> Iterator[tuple[str, ipaddress.IPv4Interface | ipaddress.IPv6Interface]]:
    """Yields Linux's interfaces with their addresses of one IP version."""
    if sys.platform == "linux" and version == 6:
        with contextlib.suppress(OSError), open("/proc/net/if_inet6") as table:
            for digits, _, length, *_, name in map(str.split, table):
                yield name, ipaddress.IPv6Interface((int(digits, 16), int(length, 16)))
    elif sys.platform == "linux":
        with contextlib.suppress(OSError, ImportError), socket.socket() as sock:
            import fcntl

            # Without a buffer, Linux answers with the size that it needs.
            size, _ = struct.unpack("iP", fcntl.ioctl(sock, _SIOCGIFCONF, struct.pack("iP", 0, 0)))
            buffer = array.array("B", bytes(size))
            fcntl.ioctl(sock, _SIOCGIFCONF, struct.pack("iP", size, buffer.buffer_info()[0]))
            for (entry,) in struct.iter_unpack(f"{_IFREQ_SIZE}s", buffer):
                # An address may have been removed meanwhile.
                with contextlib.suppress(OSError):
                    parts = entry[20:24], fcntl.ioctl(sock, _SIOCGIFNETMASK, entry)[20:24]
                    # The label eth0:1 belongs to the interface eth0.
                    name = entry[:16].partition(b"\0")[0].partition(b":")[0].decode("latin-1")
                    yield name, ipaddress.IPv4Interface("/".join(map(socket.inet_ntoa, parts)))
