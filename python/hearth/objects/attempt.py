"""One attempt to connect to a daemon. It has no thread of its own; see :mod:`.connector`."""

from __future__ import annotations

import contextlib
import re
import socket
import time
from typing import Any

from ..common.channel import is_readable
from ..common.handshake import Handshake
from ..common.interruptions import reraise_interruption
from ..common.pyro import Family
from .transport import Transport, transport_for, watch_for_loss

#: Seconds that TCP may take to connect. The daemon knows nothing of the connection yet, so giving up is harmless.
_CONNECT_TIMEOUT = 4.0
_NEEDS_NO_DNS = re.compile(r"localhost|[0-9.]+|.*:.*")


class Attempt:
    """Connects to a daemon, and exchanges the messages of the handshake."""

    def __init__(self, pyro: Family, uri: Any, location: str, handshake: Handshake) -> None:
        self.location = location
        self.handshake = handshake
        self.began_at = time.monotonic()
        self.is_done = False
        #: The daemon's reply and the connection, or else the error.
        self.reply: Any = None
        self.transport: Transport | None = None
        self.error: Exception | None = None
        self._pyro = pyro
        self._address = uri.sockname or (uri.host, uri.port)
        self._tls = pyro.tls_context()
        self._socket: socket.socket | None = None

    @property
    def has_tls(self) -> bool:
        """True if Pyro was set to use TLS when it began."""
        return self._tls is not None

    @property
    def is_in_tls_handshake(self) -> bool:
        """True while the end of its connection could harm the daemon."""
        return self.has_tls and self._socket is not None and self.transport is None and not self.is_done

    def begin(self, patience: float) -> None:
        """Does what it can within ``patience`` seconds. That is nothing with DNS or TLS, whose steps cannot pause."""
        is_named = isinstance(self._address, tuple) and not _NEEDS_NO_DNS.fullmatch(self._address[0])
        if not patience or is_named or self.has_tls:
            return
        try:
            transport = self._send(patience, _CONNECT_TIMEOUT)
        except Exception as error:
            reraise_interruption(error)
            if not isinstance(error, socket.timeout):
                self._fail(error)
            return
        if is_readable(transport.sock, max(self.began_at + patience - time.monotonic(), 0)):
            self.finish(is_patient=False)

    def finish(self, is_patient: bool) -> None:
        """Does the rest. If it is patient, it waits for the daemon for as long as the connection lasts."""
        timeout = None if is_patient else _CONNECT_TIMEOUT
        try:
            transport = self.transport or self._send(_CONNECT_TIMEOUT, timeout)
            transport.sock.settimeout(timeout)
            self.reply = self.handshake.receive(transport)
        except Exception as error:
            reraise_interruption(error)
            self._fail(error)
        self.is_done = True

    def _send(self, connect_timeout: float, timeout: float | None) -> Transport:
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
        transport = self.transport = transport_for(pyro, sock)
        # A daemon that refuses the client's certificate may close first. Its reason can still be read.
        with contextlib.suppress(pyro.errors.ConnectionClosedError):
            transport.send(self.handshake.request)
        return transport

    def _fail(self, error: Exception) -> None:
        self.close()
        # Pyro4 keeps its errors in local variables, so a traceback would keep the caller's proxy alive.
        self.error, self.is_done = error.with_traceback(None), True

    def is_like(self, handshake: Handshake) -> bool:
        """Returns true if it has done what a new attempt with this handshake would do."""
        return self.handshake.request == handshake.request and self.has_tls == bool(self._pyro.config.SSL)

    def hurry_keepalive(self) -> None:
        """Lets the connection end soon if the machine starts anew, so that the next caller need not wait for it."""
        if self._socket is not None and isinstance(self._address, tuple):
            with contextlib.suppress(OSError):
                watch_for_loss(self._socket, idle=1)

    def close(self) -> None:
        """Closes its connection."""
        if self.transport is not None:
            self.transport.close()
        elif self._socket is not None:
            self._socket.close()
