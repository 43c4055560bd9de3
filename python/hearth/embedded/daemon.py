"""The daemon and the broadcast server that :func:`hearth.start_ns` returns in place of Pyro's."""

from __future__ import annotations

import contextlib
import os
import selectors
import signal
import socket
import threading
import time
from typing import Any, Callable, Iterable

from ..common import threads
from ..common.channel import readable
from ..common.failover import log
from ..common.pyro import Family
from ..common.rotation import NAME_SERVER, addresses_of, host_of
from .errors import ConfigurationError, ServerError
from .operations import NameServer
from .server import Server

#: The seconds after which a request loop tries its condition again, unless Pyro's ``POLLTIMEOUT`` says otherwise.
_POLL_TIMEOUT = 2.0

_APART = "the name server runs in a process of its own"
_USE_START = "use `uri, daemon, broadcast_server = hearth.start_ns(...)`, or hearth.startNS with Pyro4"
_USE_RULES = "pass hmac= to startNS, or use hearth.Server(['--access', FILE])"
#: The attributes by which a program keeps clients out of Pyro's daemon.
_GUARDS = ("validateHandshake", "handleRequest", "_handshake")
#: Its other hooks, each with its replacement.
_HOOKS = {
    "annotations": "set it on a Pyro daemon of your own",
    "clientDisconnect": "to remove the names of a client that has gone, let it use hearth.publish",
    "housekeeping": "do that work in the loopCondition of requestLoop",
    "methodcall_error_handler": "set it on a Pyro daemon of your own",
}


class _Socket:
    """Has the address of a socket of the server. For all else, it is the file that ``source`` returns."""

    def __init__(self, source: Callable[[], Any], host: str, port: int | None) -> None:
        self._source = source
        self._name = host if port is None else (host, port, 0, 0) if ":" in host else (host, port)
        self.family = socket.AF_UNIX if port is None else socket.AF_INET6 if ":" in host else socket.AF_INET

    def getsockname(self) -> Any:
        return self._name

    def __getattr__(self, name: str) -> Any:
        return getattr(object.__getattribute__(self, "_source")(), name)


def _key_bytes(key: str | bytes | None) -> bytes | None:
    return (key.encode() if isinstance(key, str) else key) or None


class NameServerDaemon:
    """The name server, with the attributes of Pyro's ``NameServerDaemon``. Only :func:`hearth.start_ns` creates one."""

    def __init__(
        self, server: Any = None, pyro: Family | None = None, hmac: str | bytes | None = None, *_: object, **__: object
    ) -> None:
        if not isinstance(server, Server) or _ or __:
            raise TypeError(f"a NameServerDaemon cannot be created directly, because {_APART}; {_USE_START}")
        self.server: Server = server
        """The process."""
        address = (server.announced("NS running on ") or "").rpartition("(")[2].rstrip(")")
        self.nameserver: Any = NameServer(server.internal_uri, pyro, hmac, address, self._refuse)
        """Has the methods of Pyro's name server, such as ``lookup``. It is ``None`` after :meth:`close`."""
        self.locationStr = server.location
        """``HOST:PORT``"""
        self.natLocationStr = server.uri.partition("@")[2] if server.uri != server.internal_uri else None
        """``HOST:PORT`` outside of a NAT."""
        place = (server.location[4:], None) if server.location.startswith("./u:") else (address, server.port)
        self.sock: Any = _Socket(self._lifeline, *place)
        """Has the server's address in ``getsockname()``, and becomes readable when the server has ended."""
        self.sockets = [self.sock]
        """For event loops: only :attr:`sock`."""
        self.selector: Any = selectors.SelectSelector()
        """The sockets of the daemons that were combined with this one."""
        self.transportServer = self
        """The part with :attr:`sockets` and :meth:`events`, by which Pyro combines the event loops of daemons."""
        self._pyro, self._key, self._pid = pyro, _key_bytes(hmac), os.getpid()
        self._is_closed = False
        self._broadcast_server: BroadcastServer | None = None
        self._wakers: list[socket.socket] = []
        self._server_pid = server.pid
        for name in _GUARDS:
            if hasattr(self, name):
                self._refuse(name, _USE_RULES)

    def _lifeline(self) -> Any:
        # A forked child must not keep the server alive. The server prints nothing more until it ends.
        return self.server.lifeline if os.getpid() == self._pid else self.server._lines._pipe

    @property
    def _shutting_down(self) -> bool:
        return self._is_closed or self.server._was_stopped

    @property
    def _pyroHmacKey(self) -> bytes | None:
        return self._key

    @_pyroHmacKey.setter
    def _pyroHmacKey(self, key: str | bytes | None) -> None:
        if _key_bytes(key) == self._key:
            return
        # Pyro5 has no keys, and ignores this attribute.
        if key and (self._pyro is None or self._pyro.name == "Pyro4"):
            self._refuse("_pyroHmacKey", "pass the key to startNS as hmac=")
        log.warning("setting daemon._pyroHmacKey has no effect, because %s; only hmac= of startNS counts", _APART)

    def __setattr__(self, name: str, value: object) -> None:
        if name in _GUARDS:
            self._refuse(name, _USE_RULES)
        if name in _HOOKS:
            log.warning("setting daemon.%s has no effect, because %s; %s", name, _APART, _HOOKS[name])
        super().__setattr__(name, value)

    def _refuse(self, name: str, way: str) -> None:
        # The error may end only a thread, and the server would go on answering everybody.
        # In a forked child, `close` leaves the server to the parent.
        is_inherited = os.getpid() != self._pid and not self._lifeline().closed
        if is_inherited and self._server_pid and not readable([self.sock], 0):
            os.kill(self._server_pid, signal.SIGKILL)
        self.close()
        raise ConfigurationError(f"cannot set daemon.{name}, because {_APART}, which was now stopped; {way}")

    def uriFor(self, objectOrId: object = None, nat: bool = True) -> Any:
        """Returns the URI of the name server, the only object here, or the URI for another object id."""
        name = objectOrId if isinstance(objectOrId, str) else NAME_SERVER
        uri = f"PYRO:{name}@{(nat and self.natLocationStr) or self.locationStr}"
        return uri if self._pyro is None else self._pyro.URI(uri)

    def proxyFor(self, objectOrId: object = None, nat: bool = True) -> Any:
        """Returns a Pyro proxy for the result of :meth:`uriFor`."""
        if self._pyro is None:
            raise ImportError("a proxy needs Pyro5 or Pyro4: pip install Pyro5")
        return self._pyro.Proxy(self.uriFor(objectOrId, nat))

    def requestLoop(self, loopCondition: Callable[[], bool] = lambda: True) -> None:
        """Waits until ``loopCondition`` is false, :meth:`shutdown` is called or Ctrl-C is pressed, and serves the
        daemons that were combined with this one.

        Raises :exc:`hearth.ServerError` if the server ends by itself.
        """
        if self._broadcast_server and not self._broadcast_server.running and not self._shutting_down:
            self._broadcast_server = None
            log.warning("the closed broadcast server still answers, because %s; pass enableBroadcast=False", _APART)
        woken, waker = socket.socketpair()
        with woken, waker, contextlib.suppress(KeyboardInterrupt):
            self._wakers.append(waker)
            try:
                while not self._shutting_down and loopCondition():
                    self._await_events(woken)
            finally:
                self._wakers.remove(waker)

    def _await_events(self, woken: socket.socket) -> None:
        # A Pyro daemon closes the selector with itself.
        keys = list((self.selector.get_map() or {}).values())
        owners = {**{key.fileobj: key.data for key in keys if key.fileobj.fileno() >= 0}, woken: self, self.sock: self}
        try:
            sources = readable(list(owners), _POLL_TIMEOUT if self._pyro is None else self._pyro.config.POLLTIMEOUT)
        except (ValueError, OSError):
            # Another thread may just have closed one.
            if all(source.fileno() >= 0 for source in owners):
                raise
            sources = [self.sock] if self.sock.fileno() < 0 else []
        for owner in dict.fromkeys(map(owners.__getitem__, sources)):
            owner.events([source for source in sources if owners[source] is owner])

    def events(self, eventsockets: Iterable[Any]) -> None:
        """Handles the events of :attr:`sockets`, of which the only one is the end of the server.

        Raises :exc:`hearth.ServerError` if nobody has stopped it.
        """
        if not list(eventsockets) or self._shutting_down:
            return
        if os.getpid() != self._pid:
            raise ServerError("the name server has ended with the process that started it; start it after the fork")
        raise self.server.failure()

    def combine(self, daemon: Any) -> None:
        """Lets :meth:`requestLoop` serve another daemon, too: one of Pyro with the server type ``multiplex``."""
        other = daemon.transportServer
        for source in other.sockets:
            self.selector.register(source, selectors.EVENT_READ, other)
        # Pyro's own daemons add their connections here.
        other.selector = self.selector

    def register(self, *_: object, **__: object) -> None:
        """Raises an error, because this daemon cannot serve other objects."""
        raise TypeError(
            "the name server runs in a process of its own and serves no other objects; register them with a Pyro "
            "daemon, and their URIs with daemon.nameserver.register(name, uri)"
        )

    def shutdown(self) -> None:
        """Ends :meth:`requestLoop` and stops the name server."""
        self.close()

    def close(self) -> None:
        """Stops the name server."""
        self._is_closed = True
        # A forked child has copies of its parent's wakers.
        for waker in list(self._wakers) if os.getpid() == self._pid else []:
            # The loop may have ended.
            with contextlib.suppress(OSError):
                waker.send(b"x")
        if self._broadcast_server is not None:
            self._broadcast_server._has_ended.set()
        self.server.stop()
        self.nameserver = None

    def __enter__(self) -> NameServerDaemon:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class BroadcastServer:
    """The responder for broadcasts, with the attributes of Pyro's ``BroadcastServer``.

    It is a part of the name server: it answers without an event loop, until the name server stops.
    """

    def __init__(self, location: str = "", daemon: Any = None, *_: object, **__: object) -> None:
        if not isinstance(daemon, NameServerDaemon) or _ or __:
            raise TypeError(f"a BroadcastServer cannot be created directly, because {_APART}; {_USE_START}")
        self.locationStr = location
        """``HOST:PORT``"""
        self.nsUri = daemon.uriFor(nat=False)
        """The URI that it answers with."""
        silent, self._other_end = socket.socketpair()
        address = next(iter(addresses_of(host_of(location))), "")
        self.sock: Any = _Socket(lambda: silent, address, self.getPort())
        """Has the responder's address in ``getsockname()``, and never becomes readable."""
        self.running = True
        """True until :meth:`close`."""
        self.sockets = [self]
        """For event loops: this object, which never becomes readable."""
        self.transportServer = self
        """This object, by which Pyro combines event loops."""
        self._has_ended = threads.Event()
        daemon._broadcast_server = self

    def __setattr__(self, name: str, value: object) -> None:
        if name == "nsUri" and str(getattr(self, name, value)) != str(value):
            log.warning("setting nsUri has no effect, because %s; broadcasts are answered with its host=", _APART)
        super().__setattr__(name, value)

    def getPort(self) -> int:
        """Returns the port that clients send their broadcasts to."""
        return int(self.locationStr.rpartition(":")[2])

    def fileno(self) -> int:
        """Returns the descriptor of :attr:`sock`."""
        return int(self.sock.fileno())

    def processRequest(self) -> None:
        """Only waits a moment, so that a loop around it stays idle: the name server answers by itself."""
        time.sleep(0.01)

    def events(self, eventsockets: Iterable[Any]) -> None:
        """Does nothing: the name server has answered."""

    def runInThread(self) -> threading.Thread:
        """Returns a thread that only waits until this object or the daemon is closed."""
        return threads.start("broadcast", self._has_ended.wait)

    def close(self) -> None:
        """Closes :attr:`sock`. Broadcasts are answered until the name server stops."""
        self.running = False
        self._has_ended.set()
        self.sock.close()
        self._other_end.close()

    def __enter__(self) -> BroadcastServer:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
