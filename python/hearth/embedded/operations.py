"""``daemon.nameserver`` of an embedded server. In Pyro it is a local object, so settings for clients must not count."""

from __future__ import annotations

import collections
import contextlib
import functools
import math
import os
import re
import socket
import time
from typing import Any, Callable, Iterable

from ..common.connection import Connection
from ..common.endpoints import Endpoint
from ..common.failover import Declined, NodeFailure, log
from ..common.pyro import Family, family_name_of
from ..common.rotation import NAME_SERVER

_OPERATIONS = ("count", "list", "lookup", "ping", "register", "remove", "set_metadata", "yplookup")
#: The serializers, in the order of preference.
_SERIALIZERS = ("serpent", "pickle", "json", "msgpack", "cloudpickle", "dill", "marshal")
#: Seconds that the server has to accept a connection. A call has no time limit.
_CONNECT_TIMEOUT = 15.0
#: The idle connections that are kept.
_IDLE_COUNT_MAX = 8


class NameServer:
    """The operations of the name server: ``register``, ``lookup``, ``list`` and all others of Pyro's name server.

    Any thread may call them. ``address`` is the IP address at which the server listens. ``refuse`` stops
    the server and raises, for an attribute that it would ignore.
    """

    _pyroId = NAME_SERVER

    def __init__(
        self, uri: str, pyro: Family | None, hmac: str | bytes | None, address: str, refuse: Callable[[str, str], None]
    ) -> None:
        self._refuse = refuse
        self._pyro = pyro
        #: Each connection, with the time until which the server will not close it for being idle.
        self._idle: collections.deque[tuple[Connection, float]] = collections.deque(maxlen=_IDLE_COUNT_MAX)
        if pyro is None:
            return
        # The server keeps the configuration of this moment.
        config, parsed = pyro.config, pyro.URI(uri)
        self._endpoint = Endpoint(parsed.sockname or parsed.host, parsed.port, address or parsed.host or "")
        self._path = parsed.sockname and os.path.abspath(parsed.sockname)
        accepted = getattr(config, "SERIALIZERS_ACCEPTED", _SERIALIZERS)
        self._settings: dict[str, Any] = {"_pyroSerializer": next((it for it in _SERIALIZERS if it in accepted), None)}
        if hmac and pyro.name == "Pyro4":
            self._settings["_pyroHmacKey"] = hmac
        self._idle_time_max = (config.COMMTIMEOUT or math.inf) / 2
        self._has_tls = bool(getattr(config, "SSL", False))
        self._needs_certificate = self._has_tls and bool(config.SSL_REQUIRECLIENTCERT)

    def __getattr__(self, operation: str) -> Any:
        if operation not in _OPERATIONS:
            raise AttributeError(
                f"the name server runs in a process of its own, and has no {operation!r}; use {', '.join(_OPERATIONS)}"
            )

        def call(*args: Any, **kwargs: Any) -> Any:
            return self._call(operation, *args, **kwargs)

        call.__name__ = operation
        return call

    def __setattr__(self, name: str, value: object) -> None:
        # The program wants to keep names or to restrict clients, and the server would do neither.
        if name == "storage":
            self._refuse("nameserver.storage", "choose its store with storage=")
        if name in _OPERATIONS:
            self._refuse(f"nameserver.{name}", "limit its clients with hearth.Server(['--access', FILE])")
        if name == "lock":
            log.warning("setting nameserver.lock has no effect on the name server, which runs in a process of its own")
        super().__setattr__(name, value)

    def _call(self, operation: str, /, *args: Any, **kwargs: Any) -> Any:
        pyro = self._pyro
        if pyro is None:
            raise ImportError("the operations of the name server need Pyro5 or Pyro4: pip install Pyro5")
        arguments = [_plain(it) for it in args], {name: _plain(it) for name, it in kwargs.items()}
        try:
            connection, usable_until = self._connection(pyro), time.monotonic() + self._idle_time_max
            try:
                result = connection.call(NAME_SERVER, operation, *arguments, _CONNECT_TIMEOUT, lambda: None)
            finally:
                self._idle.append((connection, usable_until))
        except Declined as failure:
            raise pyro.errors.NamingError(str(failure)) from None
        except NodeFailure as failure:
            advice = "; it needs a certificate that it accepts in SSL_CLIENTCERT" if self._needs_certificate else ""
            if isinstance(failure.__cause__, socket.timeout):
                advice = f"; the firewall must let this machine connect to {self._endpoint}"
            raise pyro.errors.ConnectionClosedError(f"cannot call the name server: {failure}{advice}") from None
        return _as_local(result, set if pyro.name == "Pyro5" else list)

    def _connection(self, pyro: Family) -> Connection:
        with contextlib.suppress(IndexError):
            while True:
                connection, usable_until = self._idle.pop()
                if time.monotonic() < usable_until and connection.is_open:
                    return connection
                connection.close()
        tls = functools.partial(self._tls_context, pyro.config)
        # The program may have changed its directory. The absolute path may be too long for a socket.
        endpoint = (
            Endpoint(min(os.path.relpath(self._path), self._path, key=len), None) if self._path else self._endpoint
        )
        return Connection(pyro, endpoint, self._settings, _CONNECT_TIMEOUT, _CONNECT_TIMEOUT, tls)

    def _tls_context(self, config: Any) -> Any:
        if not self._has_tls:
            return None
        import ssl

        # The server is this program's child, at an address of this machine that its certificate need not cover.
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        if self._needs_certificate:
            role = "CLIENT" if config.SSL_CLIENTCERT else "SERVER"
            certificate, key, password = (getattr(config, f"SSL_{role}{it}") for it in ("CERT", "KEY", "KEYPASSWD"))
            context.load_cert_chain(certificate, key or None, password)
        return context


def _plain(argument: Any) -> Any:
    """Returns a form that each serializer can send."""
    if isinstance(argument, re.Pattern):
        flags = "".join(letter for letter in "aimsx" if argument.flags & getattr(re, letter.upper()))
        return f"(?{flags}){argument.pattern}" if flags else argument.pattern
    if family_name_of(argument):
        return str(argument) if type(argument).__name__ == "URI" else argument
    return list(argument) if isinstance(argument, Iterable) and not isinstance(argument, (str, bytes)) else argument


def _as_local(result: Any, tags: type) -> Any:
    """Gives each pair of a URI and its tags the types that it has in Pyro before it is serialized."""
    if isinstance(result, dict):
        return {name: _as_local(entry, tags) for name, entry in result.items()}
    return (result[0], tags(result[1] or ())) if isinstance(result, (tuple, list)) else result
