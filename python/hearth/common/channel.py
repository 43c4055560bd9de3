"""Sends and receives on a socket, and lets the caller decide how long a silence may last."""

from __future__ import annotations

import contextlib
import functools
import select
import selectors
import socket
import sys
from typing import Callable

from .endpoints import Endpoint
from .interruptions import reraise_interruption

#: What a worker of :func:`hearth.serve` sends before it closes a connection: it has answered each call that it has
#: begun there, and begins no more that need an answer. This is less than a header, so Pyro raises its usual error.
GOODBYE = b"\x04"

_CHUNK_LEN_MAX = 1 << 18
#: The most seconds for which the packets of a connection may vanish.
_LOSS_MAX = 10
#: The option that limits retransmissions, and its units per second: TCP_MAXRT and TCP_RXT_CONNDROPTIME lack a name.
_RETRANSMISSION_LIMIT = {"linux": (18, 1000), "win32": (5, 1), "darwin": (0x80, 1)}.get(sys.platform)
#: The idle time on macOS. Python has its name, TCP_KEEPALIVE, only from 3.10 on.
_MACOS_KEEPALIVE = 0x10


def readable(sockets: list[socket.socket], timeout: float | None) -> list[socket.socket]:
    """Returns the sockets that have data or are closed, after waiting up to ``timeout`` seconds for the first."""
    # `select` fails above 1,024 open files, and the default selector needs a file of its own. eventlet removes `poll`.
    with getattr(selectors, "PollSelector", selectors.SelectSelector)() as selector:
        for sock in sockets:
            selector.register(sock, selectors.EVENT_READ, sock)
        return [key.data for key, _ in selector.select(timeout)]


def poller_of(sock: socket.socket) -> Callable[[float], object]:
    """Returns a function that waits for some milliseconds until a socket is readable, and then returns a true value.

    Unlike :func:`readable`, it is quick enough to run for each call.
    """
    if not hasattr(select, "poll"):
        return lambda milliseconds: readable([sock], milliseconds / 1000)
    poller = select.poll()
    poller.register(sock, select.POLLIN)
    return poller.poll


def is_readable(sock: socket.socket, timeout: float = 0) -> bool:
    """Returns true if a socket has data, or either side has closed it, after waiting up to ``timeout`` seconds."""
    return sock.fileno() < 0 or bool(poller_of(sock)(1000 * timeout))


def open_socket(endpoint: Endpoint, patience: float, timeout: float) -> socket.socket:
    """Connects within ``patience`` seconds. The connection closes within ``timeout`` if its packets vanish."""
    if endpoint.port is None:
        if not hasattr(socket, "AF_UNIX"):
            raise OSError("Python has no Unix sockets on this system")
        with contextlib.ExitStack() as stack:
            sock = stack.enter_context(socket.socket(socket.AF_UNIX))
            sock.settimeout(patience)
            sock.connect(endpoint.host)
            stack.pop_all()
        return sock
    if not endpoint.address:
        raise OSError("the host name does not resolve")
    sock = socket.create_connection((endpoint.address, endpoint.port), patience)
    set_options(sock, timeout)
    return sock


def set_options(sock: socket.socket, timeout: float) -> None:
    """Makes a connection to a node send at once, and close within ``timeout`` if its packets vanish."""
    half = max(int(min(0.7 * timeout, _LOSS_MAX) / 2), 1)
    _try_option(sock, socket.TCP_NODELAY, 1)
    keep_alive(sock, idle=half, lost=half)
    limit_retransmissions(sock, 2 * half)


def keep_alive(sock: socket.socket, idle: int, lost: int) -> None:
    """Probes a connection after ``idle`` seconds of silence, and closes it if the probes vanish for ``lost`` more."""
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for option, value in _keepalive_options(idle, lost):
        _try_option(sock, option, value)


@functools.lru_cache(maxsize=None)
def _keepalive_options(idle: int, lost: int) -> list[tuple[int, int]]:
    named = {"TCP_KEEPIDLE": idle, "TCP_KEEPINTVL": 1, "TCP_KEEPCNT": lost}
    options = [(getattr(socket, name), value) for name, value in named.items() if hasattr(socket, name)]
    return [*options, (_MACOS_KEEPALIVE, idle)] if sys.platform == "darwin" else options


def limit_retransmissions(sock: socket.socket, seconds: int) -> None:
    """Closes a connection whose data stays unacknowledged for that long."""
    if _RETRANSMISSION_LIMIT:
        option, units_per_second = _RETRANSMISSION_LIMIT
        _try_option(sock, option, seconds * units_per_second)


def _try_option(sock: socket.socket, option: int, value: int) -> None:
    with contextlib.suppress(OSError):
        sock.setsockopt(socket.IPPROTO_TCP, option, value)


def shut_down(sock: socket.socket, how: int = socket.SHUT_RDWR) -> None:
    """Ends the wait of another thread at a socket. The method of a TLS socket would take its state from that thread."""
    with contextlib.suppress(OSError), socket.fromfd(sock.fileno(), sock.family, socket.SOCK_STREAM) as copy:
        copy.shutdown(how)


def give_up() -> None:
    """Ends a wait at the first silence."""
    raise TimeoutError("no response")


class Channel:
    """A connected socket. Its methods raise :exc:`OSError`, and whatever :attr:`on_silence` raises."""

    def __init__(self, sock: socket.socket) -> None:
        self.socket = sock
        #: Called whenever the timeout of the socket passes without progress. The wait continues if it returns.
        self.on_silence: Callable[[], None] = give_up

    def send(self, data: bytes) -> None:
        """Sends all of ``data``."""
        rest = memoryview(data)
        while rest:
            try:
                rest = rest[self.socket.send(rest[:_CHUNK_LEN_MAX]) :]
            except socket.timeout as error:
                self._wait_on(error)

    def receive(self, length: int) -> bytes:
        """Returns exactly ``length`` bytes."""
        chunks = []
        while length:
            try:
                chunk = self.socket.recv(min(length, _CHUNK_LEN_MAX))
            except socket.timeout as error:
                self._wait_on(error)
                continue
            if not chunk:
                raise ConnectionError("the connection closed")
            chunks.append(chunk)
            length -= len(chunk)
        return b"".join(chunks)

    def _wait_on(self, error: OSError) -> None:
        reraise_interruption(error)
        # With a number, it is the system that has given up the connection.
        if error.errno is not None:
            raise error
        self.on_silence()

    def interrupt(self) -> None:
        """Ends the wait of another thread."""
        shut_down(self.socket)
