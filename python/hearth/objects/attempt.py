"""One attempt to connect to a daemon, and what the process remembers of the daemons that were silent.

An attempt that gets no answer at once goes on in a thread. It ends only with the daemon's answer or with its
connection, even if nobody waits for it any more. A dropped TLS handshake ends a daemon that runs its own event loop, a
half-made handshake blocks a multiplex daemon, and each further connection takes a place in the backlog of a busy one.
"""

from __future__ import annotations

import contextlib
import os
import re
import socket
import threading
import time
from typing import Any

from ..common import exits
from ..common.channel import is_readable
from ..common.failover import log
from ..common.handshake import Handshake
from ..common.interruptions import reraise_interruption
from ..common.pyro import Family
from ..common.threads import in_thread
from .transport import Transport, transport_for, watch_for_loss

#: Seconds that TCP may take to connect. The daemon knows nothing of the connection yet, so giving up is harmless.
_CONNECT_TIMEOUT = 4.0
#: Seconds for which a daemon that was silent is tried last, and after which it gets another connection.
_SILENCE_AGE_MAX = 30.0
#: The abandoned connections to one daemon at which it gets no further ones.
_ABANDONED_COUNT_MAX = 4
#: Seconds for which the exit of the process waits for a daemon that has not finished a TLS handshake.
_EXIT_DELAY_MAX = 10.0
_NEEDS_NO_DNS = re.compile(r"localhost|[0-9.]+|.*:.*")

# Threads share these without a lock, which a fork could leave held.
#: The unfinished attempts that nobody waits for, with their locations. Whoever pops one owns it.
_abandoned: dict[Attempt, str] = {}
#: The time at which each location was last silent.
_silent_at: dict[str, float] = {}


class Attempt:
    """Connects to a daemon, and exchanges the messages of the handshake. It sets ``news`` when it is done."""

    def __init__(self, pyro: Family, uri: Any, location: str, handshake: Handshake, news: threading.Event) -> None:
        self.location = location
        self.handshake = handshake
        self.news = news
        self.is_done = False
        #: The daemon's reply and the connection, or else the error.
        self.reply: Any = None
        self.transport: Transport | None = None
        self.error: Exception | None = None
        self._pyro = pyro
        self._address = uri.sockname or (uri.host, uri.port)
        self._tls = pyro.tls_context()
        self._socket: socket.socket | None = None
        self._began_at = time.monotonic()

    def start(self, patience: float) -> None:
        """Works in this thread for up to ``patience`` seconds, and then in its own, whose start takes long."""
        try:
            if patience and self._has_instant_steps():
                self._begin_here(patience)
            if not self.is_done and in_thread("connect", lambda: self._finish(None)) is None:
                self._finish(_CONNECT_TIMEOUT)
        except BaseException:
            self.close()
            self.is_done = True
            raise

    def _has_instant_steps(self) -> bool:
        """Returns true if it needs neither DNS nor TLS, and so never has to stop in the middle of a step."""
        is_named = isinstance(self._address, tuple) and not _NEEDS_NO_DNS.fullmatch(self._address[0])
        return self._tls is None and not is_named

    def _begin_here(self, patience: float) -> None:
        try:
            self._send(patience, _CONNECT_TIMEOUT)
        except Exception as error:
            reraise_interruption(error)
            if not isinstance(error, socket.timeout):
                self._end(error)
            return
        assert self.transport is not None
        if is_readable(self.transport.sock, max(self._began_at + patience - time.monotonic(), 0)):
            self._finish(_CONNECT_TIMEOUT)

    def _finish(self, timeout: float | None) -> None:
        try:
            if self.transport is None:
                self._send(_CONNECT_TIMEOUT, timeout)
            assert self.transport is not None
            self.transport.sock.settimeout(timeout)
            self.reply = self.handshake.receive(self.transport)
        except Exception as error:
            reraise_interruption(error)
            self._end(error)
        else:
            _silent_at.pop(self.location, None)
            self._end(None)

    def _send(self, connect_timeout: float, timeout: float | None) -> None:
        pyro, config = self._pyro, self._pyro.config
        create = pyro.sockets.createSocket if pyro.name == "Pyro4" else pyro.sockets.create_socket
        options = {"reuseaddr": config.SOCK_REUSE, "nodelay": config.SOCK_NODELAY}
        sock = self._socket = create(connect=self._address, timeout=connect_timeout, **options)
        if isinstance(self._address, tuple):
            watch_for_loss(sock)
        sock.settimeout(timeout)
        if self._tls is not None:
            host = self._address[0]
            sock = self._socket = self._tls.wrap_socket(sock, server_hostname=host, do_handshake_on_connect=False)
            sock.do_handshake()
        self.transport = transport_for(pyro, sock)
        # A daemon that refuses the client's certificate may close first. Its reason can still be read.
        with contextlib.suppress(pyro.errors.ConnectionClosedError):
            self.transport.send(self.handshake.request)

    def _end(self, error: Exception | None) -> None:
        # Pyro4 keeps its errors in local variables, so a traceback would keep the caller's proxy alive.
        self.error = error and error.with_traceback(None)
        self.is_done = True
        is_abandoned = _abandoned.pop(self, None) is not None
        if is_abandoned or error is not None:
            self.close()
        self.news.set()

    def is_like(self, handshake: Handshake) -> bool:
        """Returns true if it has done what a new attempt with this handshake would do."""
        return self.handshake.request == handshake.request and (self._tls is not None) == bool(self._pyro.config.SSL)

    def abandon(self) -> None:
        """Lets it close its connection once it is done."""
        if self._tls is not None:
            exits.add(_await_tls_handshakes, is_last=True)
        if self._socket is not None and isinstance(self._address, tuple):
            # If the machine starts anew, the next caller must not wait for this connection.
            with contextlib.suppress(OSError):
                watch_for_loss(self._socket, idle=1)
        _abandoned[self] = self.location
        if self.is_done and _abandoned.pop(self, None) is not None:
            self.close()

    def close(self) -> None:
        """Closes its connection."""
        if self.transport is not None:
            self.transport.close()
        elif self._socket is not None:
            self._socket.close()


def may_pass(pyro: Family, error: Exception) -> bool:
    """Returns true if the error of an attempt is one of the network or of a daemon that is away, and no refusal."""
    # Pyro keeps only the text of an error of TLS.
    if "[SSL" in str(error):
        return "UNEXPECTED_EOF" in str(error)
    return isinstance(error, (OSError, pyro.errors.ConnectionClosedError, pyro.errors.TimeoutError))


def take_over(location: str, news: threading.Event) -> Attempt | None:
    """Returns an abandoned attempt that still waits at a daemon, for which to wait in place of a new one."""
    waiting = [attempt for attempt, its_location in _abandoned.copy().items() if its_location == location]
    for attempt in waiting:
        # A daemon may hang on one connection, and serve others.
        is_recent = time.monotonic() < attempt._began_at + _SILENCE_AGE_MAX
        if (is_recent or len(waiting) >= _ABANDONED_COUNT_MAX) and _abandoned.pop(attempt, None) is not None:
            attempt.news = news
            return attempt
    return None


def note_silence(location: str) -> None:
    """Adds a daemon to :func:`silent_locations`."""
    _silent_at[location] = time.monotonic()


def silent_locations() -> set[str]:
    """Returns the daemons that were silent lately, and have not answered since."""
    for location, noted_at in _silent_at.copy().items():
        if time.monotonic() > noted_at + _SILENCE_AGE_MAX:
            _silent_at.pop(location, None)
    return {*_silent_at.copy(), *_abandoned.copy().values()}


def _await_tls_handshakes() -> None:
    """Delays the exit, which would drop them."""

    def is_under_way(attempt: Attempt) -> bool:
        is_connected = attempt._tls is not None and attempt._socket is not None
        return is_connected and attempt.transport is None

    end = time.monotonic() + _EXIT_DELAY_MAX
    if locations := [location for attempt, location in _abandoned.copy().items() if is_under_way(attempt)]:
        log.info("waiting for %s to finish a TLS handshake, before the exit drops it", ", ".join(locations))
    while any(map(is_under_way, _abandoned.copy())) and time.monotonic() < end:
        time.sleep(0.02)


def _forget_in_child() -> None:
    while _abandoned:
        attempt, _ = _abandoned.popitem()
        # Only the child's copy of the socket: the transport would shut the parent's connection down.
        if attempt._socket is not None:
            attempt._socket.close()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_forget_in_child)
