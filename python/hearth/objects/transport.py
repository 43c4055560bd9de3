"""The connection of a :class:`hearth.Proxy` to a daemon. It is Pyro's, but notices a machine that has vanished."""

from __future__ import annotations

import errno
import functools
import math
import socket
import struct
import sys
from typing import Any, Callable

from ..common.channel import is_readable, keep_alive, limit_retransmissions, poller_of
from ..common.interruptions import reraise_interruption
from ..common.pyro import Family

#: Seconds for which a machine may leave all packets unanswered.
_LOSS_MAX = 24
#: Seconds between two looks at a silent connection at most.
_TICK = 2.0
#: The packets that must be lost in a row. The system probes a daemon that does not read only every two minutes.
_LOST_COUNT_MIN = 3
#: The bytes that the system takes without waiting for the daemon.
_BUFFERED_LEN_MIN = 8192
#: The fields ``retransmits``, ``probes`` and ``last_ack_recv`` of Linux's ``tcp_info``.
_TCP_INFO = struct.Struct("=2xBB52xI")


def transport_for(pyro: Family, sock: socket.socket) -> Transport:
    """Returns an instance of Pyro's ``SocketConnection``, which owns the socket."""
    transport: Transport = _class_for(pyro.sockets.SocketConnection)(pyro, sock)
    return transport


@functools.lru_cache(maxsize=None)
def _class_for(connection: type) -> type:
    return type("Transport", (Transport, connection), {})


def watch_for_loss(sock: socket.socket, idle: int = _LOSS_MAX // 2) -> None:
    """Lets the system close a TCP connection whose packets vanish. It probes after ``idle`` seconds of silence."""
    keep_alive(sock, idle=idle, lost=_LOSS_MAX - idle)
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


class Transport:
    """Looks at the connection now and then while a request is under way. Pyro's own methods read the reply."""

    sock: socket.socket
    objectId: str | None
    close: Callable[[], None]

    def __init__(self, pyro: Family, sock: socket.socket) -> None:
        self._base = pyro.sockets.SocketConnection
        self._base.__init__(self, sock)
        #: True once it has failed, or the daemon has closed it.
        self.is_lost = False
        self._errors = pyro.errors
        #: The bytes that were sent since the latest reply. Oneway calls add up.
        self._unanswered_len = 0
        self._poll = poller_of(sock)

    def has_ended(self) -> bool:
        """Returns true if it can take no call. Between calls, there is nothing to read on a sound connection."""
        # Not with `_poll`, in which the proxy's owner may be waiting.
        if self.is_lost or is_readable(self.sock):
            return True
        # After oneway calls nobody waits for a reply, so nothing else notices the loss.
        return self._unanswered_len > 0 and _has_vanished(self.sock)

    def send(self, data: bytes) -> None:
        self._unanswered_len += len(data)
        try:
            if self._unanswered_len <= _BUFFERED_LEN_MIN:
                self._base.send(self, data)
            else:
                self._send_in_parts(memoryview(data))
        except BaseException as error:
            self._note_failure("sending", error)
            raise

    def recv(self, size: int) -> Any:
        try:
            if self._unanswered_len:
                self._unanswered_len = 0
                self._await_reply()
            return self._base.recv(self, size)
        except BaseException as error:
            self._note_failure("receiving", error)
            raise

    def _await_reply(self) -> None:
        left = self.sock.gettimeout() or math.inf
        while not self._poll(1000 * min(left, _TICK)):
            left = self._after_tick(left)

    def _send_in_parts(self, rest: memoryview) -> None:
        timeout = self.sock.gettimeout()
        try:
            while rest:
                left = timeout or math.inf
                while not (sent_len := self._send_part(rest, min(left, _TICK))):
                    left = self._after_tick(left)
                rest = rest[sent_len:]
        finally:
            self.sock.settimeout(timeout)

    def _send_part(self, data: memoryview, seconds: float) -> int:
        self.sock.settimeout(seconds)
        try:
            return self.sock.send(data)
        except socket.timeout as error:
            reraise_interruption(error)
            # With a number, it is the system that has given up the connection.
            if error.errno is not None:
                raise
            return 0

    def _after_tick(self, left: float) -> float:
        """Returns what remains of Pyro's timeout after a tick without progress, unless the wait must end."""
        if left <= _TICK:
            raise socket.timeout
        if _has_vanished(self.sock):
            raise OSError(errno.ETIMEDOUT, "the daemon's machine no longer answers")
        return left - _TICK

    def _note_failure(self, step: str, error: BaseException) -> None:
        """Marks it as lost, also after an interruption, and raises Pyro's error for one of the socket."""
        self.is_lost = True
        # From Python 3.10 on, Pyro takes the end that keepalive has found for its own timeout.
        if isinstance(error, self._errors.TimeoutError) and getattr(error.__context__, "errno", None):
            raise self._errors.ConnectionClosedError(f"{step}: connection lost: {error.__context__}") from None
        if isinstance(error, socket.timeout) and error.errno is None:
            raise self._errors.TimeoutError(f"{step}: timeout") from error
        if isinstance(error, OSError):
            raise self._errors.ConnectionClosedError(f"{step}: connection lost: {error}") from error
