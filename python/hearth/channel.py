"""Sends and receives on a socket, and lets the caller decide how long a silence may last."""

from __future__ import annotations

import contextlib
import selectors
import socket
from typing import Callable

_CHUNK_LEN_MAX = 1 << 18
#: TCP keep-alive that notices a connection which a firewall has forgotten: seconds, seconds, and a count.
_KEEP_ALIVE = {"TCP_KEEPIDLE": 10, "TCP_KEEPALIVE": 10, "TCP_KEEPINTVL": 2, "TCP_KEEPCNT": 5}
# `select` fails above 1,024 open files, and the default selector needs a file of its own.
_Selector = getattr(selectors, "PollSelector", selectors.SelectSelector)


def readable(sockets: list[socket.socket], timeout: float) -> list[socket.socket]:
    """Returns the sockets that have data or are closed, after waiting up to ``timeout`` seconds for the first."""
    with _Selector() as selector:
        for sock in sockets:
            selector.register(sock, selectors.EVENT_READ, sock)
        return [key.data for key, _ in selector.select(timeout)]


def give_up() -> None:
    """Ends a wait at the first silence."""
    raise TimeoutError("no response")


class Channel:
    """A connected socket. Its methods raise :exc:`OSError`, and whatever :attr:`on_silence` raises."""

    def __init__(self, sock: socket.socket) -> None:
        self.socket = sock
        #: Called whenever the timeout of the socket passes without progress. The wait continues if it returns.
        self.on_silence: Callable[[], None] = give_up
        options = [(socket.SOL_SOCKET, "SO_KEEPALIVE", 1), (socket.IPPROTO_TCP, "TCP_NODELAY", 1)]
        options += [(socket.IPPROTO_TCP, name, value) for name, value in _KEEP_ALIVE.items()]
        for level, name, value in options:
            # Systems differ in their options, and a Unix socket has none of them.
            with contextlib.suppress(AttributeError, OSError):
                sock.setsockopt(level, getattr(socket, name), value)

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
        # With a number, it is the system that has given up the connection.
        if error.errno is not None:
            raise error
        self.on_silence()

    def interrupt(self) -> None:
        """Ends the wait of another thread."""
        with contextlib.suppress(OSError):
            socket.socket.shutdown(self.socket, socket.SHUT_RDWR)
