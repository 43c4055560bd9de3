"""``start_ns`` and ``start_ns_loop`` as in ``Pyro5.nameserver``, ``startNS`` and ``startNSloop`` as in
``Pyro4.naming``.

The name server is a process of its own, which answers as soon as these functions return or print its URI: a request
loop only waits. What the original returns has the same attributes here, as far as a program uses them from outside.
"""

from __future__ import annotations

import contextlib
import selectors
import socket
import threading
from typing import Any, Callable, Iterable, Tuple

from .pyro import Family, family
from .server import Server, inherited_environment

#: The seconds after which a request loop tries its condition again, unless Pyro's ``POLLTIMEOUT`` says otherwise.
_POLL_TIMEOUT = 2.0

Started = Tuple[Any, "NameServerDaemon", "BroadcastServer | None"]


def start_ns(
    host: Any = None,
    port: int | None = None,
    enableBroadcast: bool = True,
    bchost: Any = None,
    bcport: int | None = None,
    unixsocket: str | None = None,
    nathost: Any = None,
    natport: int | None = None,
    storage: str | None = None,
    hmac: str | bytes | None = None,
) -> Started:
    """Starts a name server and returns ``(uri, daemon, broadcast_server)``.

    The parameters and their defaults are Pyro's: what is ``None`` comes from ``Pyro5.config`` or ``Pyro4.config``.
    ``storage`` also takes ``rocksdb:DIR``.

    ``uri`` is Pyro's own ``URI``, or a text in a program without Pyro. ``broadcast_server`` is ``None`` if the name
    server does not answer broadcasts: on localhost, for example.

    Raises :exc:`hearth.ServerError` if the port is in use, and :exc:`hearth.ConfigurationError` for a value that the
    server does not accept.

    Unlike Pyro's server, this one is a separate process, a :class:`hearth.Server`. It responds at once without an event
    loop, serves no other objects, and exits with your program, even if that is killed. It inherits neither ``HEARTH_*``
    variables nor systemd's, such as ``NOTIFY_SOCKET``.
    """
    return _start("Pyro5", _options(**locals()), hmac)


def startNS(
    host: Any = None,
    port: int | None = None,
    enableBroadcast: bool = True,
    bchost: Any = None,
    bcport: int | None = None,
    unixsocket: str | None = None,
    nathost: Any = None,
    natport: int | None = None,
    storage: str | None = None,
    hmac: str | bytes | None = None,
) -> Started:
    """:func:`start_ns` for programs that were written for ``Pyro4.naming``."""
    return _start("Pyro4", _options(**locals()), hmac)


def start_ns_loop(
    host: Any = None,
    port: int | None = None,
    enableBroadcast: bool = True,
    bchost: Any = None,
    bcport: int | None = None,
    unixsocket: str | None = None,
    nathost: Any = None,
    natport: int | None = None,
    storage: str | None = None,
    loopCondition: Callable[[], bool] = lambda: True,
    hmac: str | bytes | None = None,
) -> None:
    """Starts a name server, prints its URI, and returns when ``loopCondition`` is false or Ctrl-C was pressed.

    The parameters are those of :func:`start_ns`.
    """
    _loop("Pyro5", _options(**locals()), hmac, loopCondition)


def startNSloop(
    host: Any = None,
    port: int | None = None,
    enableBroadcast: bool = True,
    bchost: Any = None,
    bcport: int | None = None,
    unixsocket: str | None = None,
    nathost: Any = None,
    natport: int | None = None,
    storage: str | None = None,
    hmac: str | bytes | None = None,
) -> None:
    """:func:`start_ns_loop` for programs that were written for ``Pyro4.naming``."""
    _loop("Pyro4", _options(**locals()), hmac, lambda: True)


def _options(
    enableBroadcast: bool,
    hmac: object = None,
    loopCondition: object = None,
    **values: object,
) -> list[str]:
    """Returns the options of ``hearthd`` for the parameters, whose names are those of the long options."""
    options = [f"--{name}={value}" for name, value in values.items() if value is not None]
    return options if enableBroadcast else [*options, "--nobc"]


def _start(preferred: str, options: list[str], hmac: str | bytes | None) -> Started:
    pyro = family(preferred)
    environment = inherited_environment()
    # The originals read it in their command line programs only.
    environment.pop("PYRO_HMAC_KEY", None)
    if pyro is not None:
        environment.update(pyro.changed_items())
    if hmac:
        environment["PYRO_HMAC_KEY"] = _key_text(hmac)
    server = Server(options, environment)
    server.start()
    daemon = NameServerDaemon(server, pyro, hmac)
    broadcast_location = server.announced("Broadcast server running on ")
    broadcast_server = None if broadcast_location is None else BroadcastServer(broadcast_location, daemon)
    return daemon.uriFor(), daemon, broadcast_server


def _key_text(key: str | bytes) -> str:
    with contextlib.suppress(UnicodeDecodeError):
        text = key.decode() if isinstance(key, bytes) else key
        if "\0" not in text:
            return text
    raise ValueError("invalid hmac: expected UTF-8 text without a zero byte; give the server and its clients key.hex()")


def _loop(preferred: str, options: list[str], hmac: str | bytes | None, condition: Callable[[], bool]) -> None:
    _, daemon, _ = _start(preferred, options, hmac)
    with daemon, contextlib.suppress(KeyboardInterrupt):
        for line in daemon.server.announcement:
            print(line, flush=True)
        daemon.requestLoop(condition)
    print("NS shut down.")


class NameServerDaemon:
    """The name server, with the attributes of Pyro's ``NameServerDaemon``."""

    def __init__(self, server: Server, pyro: Family | None, hmac: str | bytes | None) -> None:
        self.server = server
        """The process."""
        self.nameserver: Any = NameServer(server.internal_uri, pyro, hmac)
        """The operations of the name server: a :class:`NameServer`, and ``None`` after :meth:`close`."""
        self.locationStr = server.location
        """``HOST:PORT``"""
        self.natLocationStr = server.uri.partition("@")[2] if server.uri != server.internal_uri else None
        """``HOST:PORT`` outside of a NAT."""
        assert server.lifeline is not None
        self.sockets = [server.lifeline]
        """For event loops: one socket that becomes readable when the server has ended."""
        self.transportServer = self
        """The part with :attr:`sockets` and :meth:`events`, by which Pyro combines the event loops of daemons."""
        self._pyro = pyro
        self._combined: list[Any] = [self]
        self._is_stopping = threading.Event()
        self._waker: socket.socket | None = None

    def uriFor(self, objectOrId: object = None, nat: bool = True) -> Any:
        """Returns the URI of the name server, the only object here."""
        uri = self.server.uri if nat else self.server.internal_uri
        return uri if self._pyro is None else self._pyro.URI(uri)

    def requestLoop(self, loopCondition: Callable[[], bool] = lambda: True) -> None:
        """Waits until ``loopCondition`` is false, :meth:`shutdown` is called or Ctrl-C is pressed, and serves the
        daemons that were combined with this one.

        Raises :exc:`hearth.ServerError` if the server ends by itself.
        """
        timeout = _POLL_TIMEOUT if self._pyro is None else self._pyro.config.POLLTIMEOUT
        if self._is_stopping.is_set():
            return
        woken, self._waker = socket.socketpair()
        with woken, self._waker, selectors.DefaultSelector() as selector:
            selector.register(woken, selectors.EVENT_READ, self)
            for other in self._combined:
                for source in other.sockets:
                    selector.register(source, selectors.EVENT_READ, other)
                # Pyro's own daemons add their connections here.
                other.selector = selector
            try:
                while not self._is_stopping.is_set() and loopCondition():
                    ready: dict[Any, list[Any]] = {}
                    for key, _ in selector.select(timeout):
                        ready.setdefault(key.data, []).append(key.fileobj)
                    for other, sources in ready.items():
                        other.events(sources)
            except KeyboardInterrupt:
                pass

    def events(self, eventsockets: Iterable[Any]) -> None:
        """Handles the events of :attr:`sockets`, of which the only one is the end of the server.

        Raises :exc:`hearth.ServerError` if nobody has stopped it.
        """
        if list(eventsockets) and not self._is_stopping.is_set():
            raise self.server.failure()

    def combine(self, daemon: Any) -> None:
        """Lets :meth:`requestLoop` serve another daemon, too: one of Pyro with the server type ``multiplex``."""
        self._combined.append(daemon.transportServer)

    def register(self, *_: object, **__: object) -> None:
        """Refuses objects."""
        raise TypeError(
            "the name server runs in a process of its own and serves no other objects; register them with a Pyro "
            "daemon, and their URIs with daemon.nameserver.register(name, uri)"
        )

    def shutdown(self) -> None:
        """Ends :meth:`requestLoop` and stops the name server."""
        self.close()

    def close(self) -> None:
        """Stops the name server."""
        self._is_stopping.set()
        if self._waker is not None:
            # The loop may have ended.
            with contextlib.suppress(OSError):
                self._waker.send(b"x")
        self.server.stop()
        self.nameserver = None

    def __enter__(self) -> NameServerDaemon:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class NameServer:
    """The operations of the name server: ``register``, ``lookup``, ``list`` and all others of Pyro's name server.

    They go through a Pyro proxy for each thread.
    """

    def __init__(self, uri: str, pyro: Family | None, hmac: str | bytes | None) -> None:
        self._uri = uri
        self._pyro = pyro
        self._hmac = hmac
        self._thread = threading.local()

    def __getattr__(self, operation: str) -> Any:
        if operation.startswith("_"):
            raise AttributeError(operation)

        # The proxy belongs to the thread that calls, which may be another one than this.
        def call(*args: Any, **kwargs: Any) -> Any:
            return getattr(self._proxy(), operation)(*args, **kwargs)

        return call

    def _proxy(self) -> Any:
        if self._pyro is None:
            raise ImportError("the operations of the name server need Pyro5 or Pyro4: pip install Pyro5")
        if not hasattr(self._thread, "proxy"):
            proxy = self._pyro.Proxy(self._uri)
            # The program may prefer a serializer that its name server does not accept.
            if "serpent" in getattr(self._pyro.config, "SERIALIZERS_ACCEPTED", ("serpent",)):
                proxy._pyroSerializer = "serpent"
            if self._hmac:
                proxy._pyroHmacKey = self._hmac
            self._thread.proxy = proxy
        return self._thread.proxy


class BroadcastServer:
    """The responder for broadcasts, with the attributes of Pyro's ``BroadcastServer``.

    It is a part of the name server: it answers without an event loop, until the name server stops.
    """

    def __init__(self, location: str, daemon: NameServerDaemon) -> None:
        self.locationStr = location
        """``HOST:PORT``"""
        self.nsUri = daemon.uriFor(nat=False)
        """The URI that it answers with."""
        #: For event loops: a socket that never becomes readable.
        self.sock, self._other_end = socket.socketpair()
        self.running = True
        """True until :meth:`close`."""
        self.sockets = [self]
        """For event loops: this object, which never becomes readable."""
        self.transportServer = self
        """This object, by which Pyro combines event loops."""

    def getPort(self) -> int:
        """Returns the port that clients send their broadcasts to."""
        return int(self.locationStr.rpartition(":")[2])

    def fileno(self) -> int:
        """Returns the descriptor of :attr:`sock`."""
        return self.sock.fileno()

    def processRequest(self) -> None:
        """Does nothing: the name server has answered."""

    def events(self, eventsockets: Iterable[Any]) -> None:
        """Does nothing, as :meth:`processRequest`."""

    def runInThread(self) -> threading.Thread:
        """Returns a thread that has nothing to do, and has ended soon."""
        thread = threading.Thread(target=self.processRequest, daemon=True)
        thread.start()
        return thread

    def close(self) -> None:
        """Closes :attr:`sock`. Broadcasts are answered until the name server stops."""
        self.running = False
        self.sock.close()
        self._other_end.close()

    def __enter__(self) -> BroadcastServer:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
