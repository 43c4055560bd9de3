""":func:`serve`: a Pyro daemon whose names last as long as it does."""

from __future__ import annotations

import contextlib
import importlib
import math
import os
import secrets
import signal
import socket
import sys
import threading
import time
from typing import Any, Iterator, Mapping

from . import exits
from .addresses import is_own, own_address
from .channel import shut_down
from .client import Client, NameServer, nodes_of, tag_list
from .failover import log
from .leases import elect, publish
from .pyro import Family
from .records import Tags

#: Seconds between two looks at the daemon and its address. Windows notices Ctrl-C only between two waits.
_TICK = 0.5
#: Seconds that a standby lets a new client wait, which may have found the name a moment before the standby knows.
_OPENING_TIMEOUT = 2.0


def serve(
    objects: Mapping[Any, str],
    *,
    metadata: Tags | None = None,
    unique: bool = False,
    standby: bool = False,
    host: str | None = None,
    port: int = 0,
    ttl: float = 10,
    ns: NameServer = None,
) -> None:
    """Serves classes or objects under their names until Ctrl-C or SIGTERM, then removes the names and returns.

    Running calls get up to ``ttl`` seconds to finish.

    Args:
        objects: Maps each Pyro4 or Pyro5 class or object to its name.
        metadata: Tags for all names.
        unique: Each name is a prefix, and gets 16 random digits: a pool, which clients find by its tag.
        standby: Waits for its one name as :func:`hearth.elect` does, and serves only while it holds it. After a loss it
            closes every connection and waits again; a call that is already running goes on.
        host: Where it listens. By default ``PYRO_HOST``, or else the address by which this machine reaches the name
            server's voters; the daemon moves if that address changes.
        port: The daemon's port; 0 picks a free one.
        ttl: Seconds after which the names of a dead program expire; 2 or more.
        ns: As for :func:`hearth.wait_for`.
    """
    names, tags, nodes = _names(objects, unique, standby), tag_list(metadata), nodes_of(ns)
    client, config = Client(nodes), nodes.pyro.config
    if host is None and ("PYRO_HOST" in os.environ or config.HOST != "localhost"):
        host = config.HOST
    timeout = math.inf if standby else nodes.timeout
    with _until_interrupted(), contextlib.ExitStack() as running:
        while True:
            found = own_address(nodes, nodes.search(timeout)) if host is None else None
            # After a change of address, the new registrations replace the old ones without a gap.
            with running.pop_all():
                station = _Station(nodes.pyro, found or host, port, found, ttl)
                running.callback(station.close)
                uris = {name: station.daemon.register(thing, force=True) for thing, name in names}
                if not standby:
                    station.open(threading.Event(), ", ".join(uris))
                    for name, uri in uris.items():
                        running.enter_context(publish(name, uri, tags, ttl, client))
            while station.is_reachable():
                if standby:
                    ((name, uri),) = uris.items()
                    with elect(name, uri, ttl, client, tags) as term:
                        station.serve_term(term.lost, name)
                else:
                    time.sleep(_TICK)
            log.warning("this machine no longer has the address %s", found)
            timeout = math.inf


def _names(objects: Mapping[Any, str], unique: bool, standby: bool) -> list[tuple[Any, str]]:
    if not isinstance(objects, Mapping) or not all(isinstance(name, str) for name in objects.values()):
        raise TypeError(f"invalid objects {objects!r}: expected a dict such as {{Thermometer: 'lab.thermometer'}}")
    names = [(thing, name + secrets.token_hex(8) if unique else name) for thing, name in objects.items()]
    if not names or len({name for _, name in names if name}) < len(names):
        raise ValueError(f"invalid objects {objects!r}: expected one or more, each with a name of its own")
    if standby and (unique or len(names) > 1):
        raise ValueError("standby=True competes for one name: pass one object, without unique=True")
    return names


@contextlib.contextmanager
def _until_interrupted() -> Iterator[None]:
    """Lets SIGTERM end the block as Ctrl-C does, unless the program handles it, or this is not the main thread."""
    with contextlib.suppress(KeyboardInterrupt), contextlib.ExitStack() as stack:
        if signal.getsignal(signal.SIGTERM) in (signal.SIG_DFL, exits.on_signal):
            pid = os.getpid()

            def interrupt(number: int, _frame: object) -> None:
                signal.signal(number, signal.SIG_DFL)
                # A worker that a method has forked must die as usual.
                if os.getpid() != pid:
                    os.kill(os.getpid(), number)
                raise KeyboardInterrupt

            with contextlib.suppress(ValueError):
                stack.callback(signal.signal, signal.SIGTERM, signal.signal(signal.SIGTERM, interrupt))
        yield


class _Station:
    """A running daemon that takes calls only while it is open. ``found`` is its address, unless that was given."""

    def __init__(self, pyro: Family, host: str | None, port: int, found: str | None, ttl: float) -> None:
        module = importlib.import_module("Pyro4.core" if pyro.name == "Pyro4" else "Pyro5.server")
        self.daemon = module.Daemon(host=host, port=port)
        self._errors, self._found, self._ttl = pyro.errors, found, ttl
        self._connections: set[Any] = set()
        self._is_open, self._lost = threading.Event(), threading.Event()
        self.daemon.validateHandshake, self.daemon.clientDisconnect = self._admit, self._connections.discard
        self._loop = threading.Thread(target=self.daemon.requestLoop, name="hearth-serve", daemon=True)
        self._loop.start()

    def open(self, lost: threading.Event, names: str) -> None:
        self._lost = lost
        self._is_open.set()
        log.info("serving %s at %s", names, self.daemon.locationStr)
        if not log.hasHandlers():
            print(f"serving {names} at {self.daemon.locationStr}", file=sys.stderr)

    def serve_term(self, lost: threading.Event, name: str) -> None:
        self.open(lost, name)
        try:
            while self.is_reachable() and not lost.wait(_TICK):
                pass
            log.warning("lost %s: closing all connections, and standing by", name)
        finally:
            # Before the name is given up.
            self._dismiss()

    def is_reachable(self) -> bool:
        if not self._loop.is_alive():
            raise self._errors.DaemonError("the request loop of the daemon has failed")
        return self._found is None or is_own(self._found)

    def close(self) -> None:
        try:
            self._dismiss()
        finally:
            # Pyro's shutdown connects to the daemon, which hangs at an address that is gone.
            closing = threading.Thread(target=self.daemon.shutdown, name="hearth-serve", daemon=True)
            closing.start()
            closing.join(2 * _TICK)

    def _admit(self, connection: Any, _data: object) -> str:
        self._is_open.wait(_OPENING_TIMEOUT)
        receive, lost = connection.recv, self._lost

        def check() -> None:
            if lost.is_set() or not self._is_open.is_set():
                self._connections.discard(connection)
                raise self._errors.ConnectionClosedError("this server does not hold its name")

        def receive_while_open(size: int) -> Any:
            # A process that was paused finds calls waiting, before any other thread could close their connections.
            data = receive(size)
            check()
            return data

        # Pyro tells of no disconnection if the rest of a handshake fails.
        self._connections.difference_update([other for other in list(self._connections) if other.sock.fileno() < 0])
        self._connections.add(connection)
        check()
        connection.recv = receive_while_open
        return "hello"

    def _dismiss(self) -> None:
        """Closes all connections. While the name is held, calls that are running may finish within the ttl."""
        self._is_open.clear()
        deadline = time.monotonic() + self._ttl
        try:
            for connection in list(self._connections):
                shut_down(connection.sock, socket.SHUT_RD)
            while self._is_in_use() and time.monotonic() < deadline and not self._lost.wait(0.01):
                pass
        finally:
            for connection in list(self._connections):
                shut_down(connection.sock)

    def _is_in_use(self) -> bool:
        return any(connection.sock.fileno() >= 0 for connection in list(self._connections))
