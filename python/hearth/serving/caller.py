"""A client's connection to a daemon of :func:`hearth.serve`, and the goodbye that ends it."""

from __future__ import annotations

import contextlib
import re
import socket
import threading
import time
from typing import Any, Iterator

from ..common.channel import GOODBYE, is_readable, poller_of, shut_down

#: Seconds that the goodbye may wait for a client that does not read.
_SEND_TIMEOUT = 0.1
#: The seconds in which reading ahead may wait for more, and the bytes that it takes at most.
_READ_AHEAD_TIME_MAX, _READ_AHEAD_LEN_MAX = 0.25, 1 << 26
#: After this many bytes, more may be waiting at the client, and get these seconds to arrive.
_BURST_LEN, _BURST_GAP = 1 << 14, 0.02
_CHUNK_LEN = 1 << 16
#: Seconds of one wait for a request.
_WAIT_MAX = 3600.0
#: The start of a message of either Pyro.
_MESSAGE_START = re.compile(b"PYRO[\0\1]")


class Caller:
    """Only the thread that holds ``lock`` may read or write, because TLS allows no second one."""

    def __init__(self, connection: Any, lost: threading.Event) -> None:
        self.connection = connection
        #: The end of the term in which it has connected.
        self.lost = lost
        # A method may run the daemon's events itself.
        self.lock = threading.RLock()
        #: True once it is past the handshake.
        self.is_greeted = False
        #: True from the start of a call until its reply.
        self.is_in_call = False
        #: True after a request that has failed, and may have no reply. A goodbye would be a lie.
        self.is_broken = False
        #: The time of the goodbye.
        self.told_at: float | None = None
        #: Pyro's limit for its silence.
        self.timeout: float | None = connection.sock.gettimeout()
        self._poll = poller_of(connection.sock)
        #: The requests that were read ahead.
        self._backlog = bytearray()

    def await_request(self) -> bool:
        """Waits without the lock until there is something to read. Returns false after Pyro's timeout."""
        sock = self.connection.sock
        # A record of TLS may hold a second request.
        if self._backlog or sock.fileno() < 0 or (hasattr(sock, "pending") and sock.pending()):
            return True
        while not self._poll(1000 * (self.timeout or _WAIT_MAX)):
            if self.timeout:
                return False
        return True

    def has_request(self) -> bool:
        """Returns true if something has arrived that Pyro has not read yet, also the end of the connection."""
        return bool(self._backlog) or self._peek() is not None

    def is_sending(self) -> bool:
        """Returns true if bytes wait in its socket."""
        return bool(self._peek())

    def _peek(self) -> bytes | None:
        sock = self.connection.sock
        try:
            # eventlet lets no second thread look at a descriptor, and TLS none at its socket.
            with socket.fromfd(sock.fileno(), sock.family, socket.SOCK_STREAM) as copy:
                return copy.recv(1, socket.MSG_PEEK | getattr(socket, "MSG_DONTWAIT", 0)) if is_readable(copy) else None
        except OSError:
            return None

    def unread_count(self) -> int:
        """Returns about how many requests were read ahead, and still wait."""
        return len(_MESSAGE_START.findall(bytes(self._backlog)))

    def read_ahead(self) -> None:
        """Takes in all that the client has sent, before the goodbye.

        The system of a client that has closed its end answers the goodbye with a reset, and drops what it still holds.
        """
        sock, end = self.connection.sock, time.monotonic() + _READ_AHEAD_TIME_MAX
        self.connection.recv = self._receive
        with contextlib.suppress(OSError), self._waiting(_BURST_GAP):
            while len(self._backlog) < _READ_AHEAD_LEN_MAX:
                expects_more = len(self._backlog) > _BURST_LEN and time.monotonic() < end
                if not is_readable(sock, _BURST_GAP if expects_more else 0):
                    return
                chunk = sock.recv(_CHUNK_LEN)
                if not chunk:
                    return
                self._backlog += chunk

    def _receive(self, size: int) -> bytes:
        data = bytes(self._backlog[:size])
        del self._backlog[:size]
        return data if len(data) == size else data + type(self.connection).recv(self.connection, size - len(data))

    def say_goodbye(self) -> None:
        """Tells the client once that no call which needs a reply will begin.

        Only the sending side closes. Oneway calls may be on their way, and at the end of the connection Pyro releases
        the resources that a running one may use.
        """
        if self.told_at is None and not self.is_broken and not self.is_in_call:
            self.told_at = time.monotonic()
            with contextlib.suppress(OSError), self._waiting(_SEND_TIMEOUT):
                if self.is_greeted:
                    self.connection.sock.send(GOODBYE)
            shut_down(self.connection.sock, socket.SHUT_WR)

    @contextlib.contextmanager
    def _waiting(self, seconds: float) -> Iterator[None]:
        sock = self.connection.sock
        before = sock.gettimeout()
        sock.settimeout(seconds)
        try:
            yield
        finally:
            sock.settimeout(before)
