"""The connection of a :class:`hearth.Proxy` to a daemon. It is Pyro's, but notices a machine that has vanished."""

from __future__ import annotations

import errno
import functools
import math
import socket
import struct
import sys
from typing import Any, Callable

from .channel import Channel, is_readable, keep_alive, limit_retransmissions
from .pyro import Family

#: Seconds for which a machine may leave all packets unanswered.
_LOSS_MAX = 24
#: Seconds between two looks at a silent connection at most.
_TICK = 2.0
#: The packets that must be lost in a row. The system probes a daemon that does not read only every two minutes.
_LOST_COUNT_MIN = 3
#: The bytes of a first read. Pyro reads a reply in two or three parts, each of which would be two system calls.
_READ_AHEAD_LEN = 4096
#: The fields ``retransmits``, ``probes`` and ``last_ack_recv`` of Linux's ``tcp_info``.
_TCP_INFO = struct.Struct("=2xBB52xI")


def transport_for(pyro: Family, sock: socket.socket, timeout: float | None) -> Transport:
    """Returns an instance of Pyro's ``SocketConnection``, which owns the socket."""
    transport: Transport = _class_for(pyro.sockets.SocketConnection)(pyro, sock, timeout)
    return transport


@functools.lru_cache(maxsize=None)
def _class_for(connection: type) -> type:
    return type("Transport", (Transport, connection), {})


def watch_for_loss(sock: socket.socket) -> None:
    """Lets the system close a TCP connection whose packets vanish."""
    keep_alive(sock, _LOSS_MAX // 2)
    # Linux would also close the connection of a large call that a busy daemon has not read in that time.
    if sys.platform != "linux":
        limit_retransmissions(sock, _LOSS_MAX)


def _has_vanished(sock: socket.socket) -> bool:
    """Returns true if what was sent has stayed unacknowledged for too long. Keepalive only covers idle connections."""
    if sys.platform != "linux" or sock.family == socket.AF_UNIX:
        return False
    info = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
    retransmissions, probes, silent_milliseconds = _TCP_INFO.unpack(info.ljust(_TCP_INFO.size, b"\0"))
    return bool(max(retransmissions, probes) >= _LOST_COUNT_MIN and silent_milliseconds >= 1000 * _LOSS_MAX)


class _TickingChannel(Channel):
    """Divides Pyro's timeout into ticks of the socket, and looks at the connection after each."""

    def __init__(self, sock: socket.socket, timeout: float | None) -> None:
        super().__init__(sock)
        self.timeout = timeout or None
        self._tick_count = math.ceil(timeout / _TICK) if timeout else math.inf
        sock.settimeout(timeout / self._tick_count if timeout else _TICK)

    def _after_silence(self, count: int) -> None:
        if count >= self._tick_count:
            raise socket.timeout
        if _has_vanished(self.socket):
            raise OSError(errno.ETIMEDOUT, f"the daemon's machine has not answered for {_LOSS_MAX} s")


class Transport:
    """Replaces the methods of Pyro's ``SocketConnection`` that wait, and raises the same errors."""

    sock: socket.socket
    objectId: str | None
    close: Callable[[], None]

    def __init__(self, pyro: Family, sock: socket.socket, timeout: float | None) -> None:
        super().__init__(sock)  # type: ignore[call-arg]
        #: True once it has failed, or the daemon has closed it.
        self.is_lost = False
        self._errors = pyro.errors
        self._unread = b""
        self._channel = _TickingChannel(sock, timeout)

    def gettimeout(self) -> float | None:
        return self._channel.timeout

    def settimeout(self, timeout: float | None) -> None:
        if (timeout or None) != self._channel.timeout:
            self._channel = _TickingChannel(self.sock, timeout)

    getTimeout, setTimeout = gettimeout, settimeout
    timeout = property(gettimeout, settimeout)

    def has_ended(self) -> bool:
        """Returns true if it can take no call. Between calls, there is nothing to read on a sound connection."""
        return bool(self._unread) or is_readable(self.sock)

    def send(self, data: bytes) -> None:
        try:
            self._channel.send(data)
        except OSError as error:
            raise self._error("sending", error) from error

    def recv(self, size: int) -> bytes:
        data = self._unread
        try:
            if size and not data:
                data = self._channel.receive_some(_READ_AHEAD_LEN)
            if len(data) < size:
                data += self._channel.receive(size - len(data))
        except OSError as error:
            raise self._error("receiving", error) from error
        self._unread = data[size:]
        return data[:size]

    def _error(self, step: str, error: OSError) -> Any:
        self.is_lost = True
        if error.errno is None and isinstance(error, socket.timeout):
            return self._errors.TimeoutError(f"{step}: timeout")
        if error.errno is None and isinstance(error, ConnectionError):
            return self._errors.ConnectionClosedError(f"{step}: not enough data")
        return self._errors.ConnectionClosedError(f"{step}: connection lost: {error}")
