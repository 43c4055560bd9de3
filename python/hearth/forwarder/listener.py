"""``hearth-ns proxy``: a name server on localhost that forwards to the nodes of a cluster. It needs no Pyro."""

from __future__ import annotations

import contextlib
import errno
import logging
import os
import signal
import socket

from ..client.addresses import is_taken
from ..common.endpoints import Endpoint, parse_endpoints
from ..common.threads import in_thread
from .loop import Loop
from .upstream import Upstream

#: The port at which Pyro looks for a name server.
PORT = 9090
#: Seconds that a call waits for a node that serves.
TIMEOUT = 30.0

_CLIENT_COUNT_MAX = 1000
#: The open files of one client: its connection, that to its node, and that of a check.
_FILES_PER_CLIENT = 3
_SPARE_FILE_COUNT = 16
_FREE_PORT_RETRY_COUNT = 15


def run(endpoints: str, port: int = PORT, timeout: float = TIMEOUT, learn: bool = True) -> None:
    """Serves until Ctrl-C or SIGTERM. Raises :exc:`ValueError` for an argument, and :exc:`OSError` for the port."""
    if not 0 <= port <= 65535:
        raise ValueError(f"invalid port {port}: expected 0 to 65535")
    if not timeout >= 0:
        raise ValueError(f"invalid timeout {timeout}: expected 0 seconds or more")
    nodes = parse_endpoints(endpoints, PORT)
    for node in nodes:
        _check_endpoint(node, port)
    with contextlib.suppress(KeyboardInterrupt), contextlib.ExitStack() as stack:
        listeners = _listen(port, stack)
        port = listeners[0].getsockname()[1]
        logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s")
        signal.signal(signal.SIGTERM, signal.default_int_handler)
        own = {(address, port) for address in (*_own_addresses(), "0.0.0.0", "::")}
        upstream = Upstream(nodes, timeout, learn, own)
        greeting = in_thread("greet", upstream.greet)
        if greeting:
            greeting.join(0.5)
        print(f"Forwarding to {', '.join(map(str, nodes))}\nURI = PYRO:Pyro.NameServer@localhost:{port}", flush=True)
        _serve(listeners, upstream, port)


def _check_endpoint(node: Endpoint, port: int) -> None:
    if node.port is None:
        raise ValueError(f"invalid endpoint {str(node)!r}: the proxy needs HOST or HOST:PORT, not a Unix socket")
    if node.port == port:
        # A name that does not resolve now may do so later.
        with contextlib.suppress(OSError):
            if _addresses(node.host) & (_own_addresses() | {"0.0.0.0", "::"}):
                raise ValueError(f"{node} is the proxy's own address: name the nodes, or choose another --port")


def _addresses(host: str) -> set[str]:
    return {str(found[4][0]) for found in socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)}


def _own_addresses() -> set[str]:
    """Returns the loopback addresses that a client may take for ``localhost``."""
    addresses = {"127.0.0.1", "::1"}
    with contextlib.suppress(OSError):
        addresses |= {address for address in _addresses("localhost") if address.startswith("127.")}
    return addresses


def _listen(port: int, stack: contextlib.ExitStack) -> list[socket.socket]:
    # The port that the system chooses for the first address may be in use at another.
    for _ in range(_FREE_PORT_RETRY_COUNT if port == 0 else 0):
        with contextlib.suppress(OSError), contextlib.ExitStack() as attempt:
            listeners = _bind_all(port, attempt)
            stack.enter_context(attempt.pop_all())
            return listeners
    return _bind_all(port, stack)


def _bind_all(port: int, stack: contextlib.ExitStack) -> list[socket.socket]:
    listeners, addresses = [], sorted(_own_addresses())
    # On macOS and Windows, binding would succeed beside a name server at all addresses, and take its local clients.
    taken = [address for address in addresses if port and is_taken(address, port)]
    for address in addresses:
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        try:
            if address in taken:
                raise OSError(errno.EADDRINUSE, "in use")
            listener = stack.enter_context(socket.create_server((address, port), family=family, backlog=1024))
        except OSError as error:
            is_in_use = error.errno == errno.EADDRINUSE
            if family == socket.AF_INET6 and not is_in_use:
                # This machine has no IPv6.
                continue
            reason = "the port is in use; stop the name server or proxy there, or use --port" if is_in_use else error
            raise OSError(f"cannot listen on {Endpoint(address, port)}: {reason}") from error
        listener.setblocking(False)
        listeners.append(listener)
        port = listener.getsockname()[1]
    return listeners


def _client_count_max() -> int:
    file_count_max = os.sysconf("SC_OPEN_MAX") if hasattr(os, "sysconf") else -1
    if file_count_max < 0:
        return _CLIENT_COUNT_MAX
    return min(_CLIENT_COUNT_MAX, max((file_count_max - _SPARE_FILE_COUNT) // _FILES_PER_CLIENT, 1))


def _serve(listeners: list[socket.socket], upstream: Upstream, port: int) -> None:
    Loop(upstream, port, _client_count_max()).run(listeners)
