"""The connection of a :class:`hearth.Proxy` to a daemon. It is Pyro's, but knows how it has ended."""

from __future__ import annotations

import contextlib
import errno
import functools
import math
import os
import socket
import struct
import sys
import time
import weakref
from typing import Any

from ..common.channel import GOODBYE, keep_alive, limit_retransmissions, poller_of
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
#: The bytes of a reply that are read at once. That is a whole record of TLS, so none of it stays hidden from ``poll``.
_READ_LEN = 1 << 14
#: Seconds for which a look at the connection holds. A worker that stops waits only briefly for late oneway calls.
_LOOK_AGE_MAX = 0.05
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
    """Looks at the connection now and then while a request is under way, to notice a machine that has vanished."""

    sock: socket.socket
    objectId: str | None

    def __init__(self, pyro: Family, sock: socket.socket) -> None:
        self._pid = os.getpid()
        self._base = pyro.sockets.SocketConnection
        self._base.__init__(self, sock)
        #: True once it has failed, or the daemon has closed it.
        self.is_lost = False
        #: True if the latest call has failed before it began: the daemon has said so, or has not got all of it.
        self.was_declined = self.was_cut_short = False
        self._errors = pyro.errors
        #: The bytes that were sent since the latest reply. Oneway calls add up.
        self._unanswered_len = 0
        #: What was received, and Pyro has not asked for yet.
        self._received = b""
        #: True after a large reply. The next is then not read ahead, because joining its parts would copy it.
        self._was_large = False
        self._look_due = math.inf
        self._poll = poller_of(sock)
        _transports.add(self)

    def is_inherited(self) -> bool:
        """Returns true in a forked child."""
        return os.getpid() != self._pid

    def has_ended(self) -> bool:
        """Returns true if it can take no call. Between calls, there is nothing to read on a sound connection."""
        self._look_due = time.monotonic() + _LOOK_AGE_MAX
        if self.is_lost or self._received or os.getpid() != self._pid or self.sock.fileno() < 0 or self._poll(0):
            self.is_lost = True
        # After oneway calls nobody waits for a reply, so nothing else notices the loss.
        elif self._unanswered_len:
            self.is_lost = _has_vanished(self.sock)
        return self.is_lost

    def send(self, data: bytes) -> None:
        if time.monotonic() > self._look_due and self.has_ended():
            self.was_declined = True
            raise self._errors.ConnectionClosedError("sending: the daemon has closed the connection")
        self._unanswered_len += len(data)
        try:
            if self._unanswered_len <= _BUFFERED_LEN_MIN:
                self.sock.sendall(data)
            else:
                self._send_in_parts(memoryview(data))
        except BaseException as error:
            failure = self._failure("sending", error)
            if isinstance(failure, self._errors.ConnectionClosedError):
                self.was_cut_short = True
            raise failure from error

    def recv(self, size: int) -> Any:
        try:
            if self._unanswered_len:
                self._begin_reply()
            data, self._received = self._received[:size], self._received[size:]
            self._was_large = size > _READ_LEN
            if len(data) == size:
                return data
            return data + self._base.recv(self, size - len(data)) if data else self._base.recv(self, size)
        except BaseException as error:
            raise self._failure("receiving", error) from error

    def _begin_reply(self) -> None:
        self._unanswered_len = 0
        # A signal handler may use the proxy meanwhile, and one poller cannot wait twice.
        poll, left = poller_of(self.sock), self.sock.gettimeout() or math.inf
        while not self._received and not poll(1000 * min(left, _TICK)):
            left = self._after_tick(left)
        self._received = self._received or self.sock.recv(1 if self._was_large else _READ_LEN)
        if self._received == GOODBYE:
            self.was_declined = True
            raise ConnectionError("the daemon is stopping, and has not begun the call")

    def close(self) -> None:
        if self.is_inherited():
            # Pyro would shut the socket down, and with that the parent's connection.
            self.sock.close()
            return
        # With the goodbye unread, the system would reset the connection, and drop oneway calls that are on their way.
        if self._unanswered_len:
            with contextlib.suppress(OSError, ValueError):
                self.sock.settimeout(0)
                self.sock.recv(_READ_LEN)
        self._base.close(self)

    def __del__(self) -> None:
        try:
            self.close()
        # At the exit, the globals of the modules may be gone.
        except Exception:
            self.sock.close()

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

    def _failure(self, step: str, error: BaseException) -> Any:
        """Marks it as lost. Returns Pyro's error for one of the socket, and raises any other error again."""
        self.is_lost = True
        # Pyro wraps the errors of the socket, and with them an OSError of a signal handler.
        cause = error.__context__ if isinstance(error, self._errors.CommunicationError) else error
        if not isinstance(cause, OSError):
            raise error
        reraise_interruption(cause)
        # With a number, it is the system that has given up the connection.
        if isinstance(cause, socket.timeout) and cause.errno is None:
            return self._errors.TimeoutError(f"{step}: timeout")
        return self._errors.ConnectionClosedError(f"{step}: connection lost: {cause}")


_transports: weakref.WeakSet[Transport] = weakref.WeakSet()


def _close_in_child() -> None:
    for transport in _transports:
        transport.sock.close()


# A child that kept its copies would keep the daemons from seeing that the parent has died.
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_close_in_child)
