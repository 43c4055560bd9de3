""":func:`serve`: a Pyro daemon whose names last as long as it does."""

from __future__ import annotations

import contextlib
import functools
import importlib
import math
import os
import secrets
import socket
import sys
import threading
import time
from typing import Any, Callable, Mapping, TypeVar

from ..client.addresses import is_own, own_address
from ..client.client import Client, NameServer, nodes_of, tag_list
from ..client.nodes import Nodes
from ..client.records import Tags
from ..common import threads
from ..common.channel import shut_down
from ..common.failover import log
from ..common.pyro import Family, family_name_of
from ..leases.claim import Election, Publication, elect, publish
from .certificate import Certificate
from .gate import Gate
from .stop import Stop

#: Seconds between two looks at this machine's address.
_TICK = 0.5
#: Seconds that the end waits for a standby's thread.
_RESIGN_TIMEOUT = 10.0

Holder = TypeVar("Holder", Publication, Election)


def serve(
    objects: Mapping[Any, str | None],
    *,
    metadata: Tags | None = None,
    unique: bool = False,
    standby: bool = False,
    host: str | None = None,
    port: int = 0,
    ttl: float = 10,
    ns: NameServer = None,
    daemon: Any = None,
) -> None:
    """Serves classes or objects under their names, as Pyro's ``serve`` does, and keeps the names registered.

    It runs the daemon's request loop until Ctrl-C, SIGTERM or the daemon's ``shutdown``. It then removes the names,
    gives running calls up to ``ttl`` seconds to finish, closes the daemon and returns.

    Each name costs a thread and a lease: two writes at the start, one at the end, and three calls for each renewal,
    which is about one call a second by default. Requests are served once the last name is registered.

    Args:
        objects: Maps each Pyro4 or Pyro5 class or object to its name, or to ``None`` for no name.
        metadata: Tags for all names.
        unique: Each name is a prefix, and gets 16 random digits: a pool, which clients find by its tag.
        standby: Waits for its one name as :func:`hearth.elect` does, and serves only while it holds it. After a loss it
            begins no call, closes every connection and waits again; the next holder waits for a running call, as long
            as this program can renew its lease.
        host: Where it listens. By default ``PYRO_HOST``, or else the address by which this machine reaches the name
            server's voters; the daemon moves if that address changes. With TLS, it publishes a name of this machine
            that the certificate covers, and raises ``DaemonError`` if there is none.
        port: The daemon's port; 0 picks a free one.
        ttl: Seconds after which the names of a dead program expire; 2 or more.
        ns: The name server, such as ``"alpha,beta,gamma"``. By default, ``connect()``. If no node answers within 10
            seconds, ``serve`` raises ``CommunicationError``; a standby keeps waiting. To wait at a boot, first call
            ``hearth.wait_for("Pyro.NameServer")``. For another timeout or an HMAC key, pass a client from
            :func:`hearth.connect`. A daemon that ``serve`` creates then requires that key too. A Pyro proxy of the name
            server works as for :func:`hearth.wait_for`.
        daemon: A Pyro daemon of your own, in place of ``host`` and ``port``.
    """
    names, tags = _names(objects, unique, standby), tag_list(metadata)
    if daemon is not None and not (family_name_of(daemon) and hasattr(type(daemon), "requestLoop")):
        raise TypeError(f"invalid daemon {daemon!r}: expected a Daemon of Pyro4 or Pyro5")
    if daemon is not None and (host is not None or port):
        raise ValueError("host and port have no effect on a daemon of your own: pass them to its constructor")
    nodes, stop, thread = nodes_of(ns, daemon), Stop(ttl), threading.get_ident()
    pyro = nodes.pyro if daemon is None else Family(str(family_name_of(daemon)))
    client, timeout = Client(nodes), math.inf if standby else nodes.timeout
    kind = pyro.config.SERVERTYPE if daemon is None else type(daemon.transportServer).__name__
    with stop.handling_signals("multiplex" in kind.lower()), contextlib.ExitStack() as running:
        while True:
            found, place = (None, {}) if daemon is not None else _place(nodes, host, timeout)
            # After a change of address, the new registrations replace the old ones without a gap.
            with running.pop_all():
                station = _Station(pyro, daemon or _new_daemon(nodes, port, place), found, ttl)
                running.callback(station.close)
                uris = [(name, station.daemon.register(thing, force=True)) for thing, name in names]
                named = {name: uri for name, uri in uris if name}
                if standby:
                    station.stand_by(functools.partial(_served, elect, *named.popitem(), ttl, client, tags))
                else:
                    station.gate.open(threading.Event())
                    handles = [running.enter_context(_served(publish, *it, tags, ttl, client)) for it in named.items()]
                    stop.withdraw = functools.partial(_close_all, handles)
                    station.announce(", ".join(named))
            stop.is_in_call = functools.partial(station.gate.busy.__contains__, thread)
            if station.run(lambda: not stop.is_requested):
                return
            log.warning("this machine no longer has the address %s", found)
            timeout = math.inf


def _names(objects: Mapping[Any, str | None], unique: bool, standby: bool) -> list[tuple[Any, str | None]]:
    if not isinstance(objects, Mapping) or not all(isinstance(name, (str, type(None))) for name in objects.values()):
        raise TypeError(f"invalid objects {objects!r}: expected a dict such as {{Thermometer: 'lab.thermometer'}}")
    names = [(it, name + secrets.token_hex(8) if unique and name is not None else name) for it, name in objects.items()]
    given = [name for _, name in names if name is not None]
    if not names or len(set(filter(None, given))) < len(given):
        raise ValueError(f"invalid objects {objects!r}: expected one or more, each with a name of its own or None")
    if standby and (unique or len(given) != 1):
        raise ValueError("standby=True competes for one name: pass one name, without unique=True")
    return names


def _served(hold: Callable[..., Holder], *arguments: object) -> Holder:
    handle = hold(*arguments)
    handle._cure = "pass host={0!r}, or create a daemon with host='0.0.0.0', nathost={0!r}, natport=0"
    return handle


def _close_all(handles: list[Publication]) -> None:
    for handle in handles:
        handle.close()


def _certificate(pyro: Family) -> Certificate | None:
    # Pyro reports a file that cannot be read.
    with contextlib.suppress(OSError, AttributeError):
        if pyro.config.SSL:
            return Certificate(pyro.config.SSL_SERVERCERT)
    return None


def _place(nodes: Nodes, host: str | None, timeout: float) -> tuple[str | None, dict[str, Any]]:
    """Returns the address that was found for this machine, if any, and the daemon's arguments for its place."""
    config = nodes.pyro.config
    if host is not None or "PYRO_HOST" in os.environ or config.HOST != "localhost":
        return None, {"host": host}
    found, certificate = own_address(nodes, nodes.search(timeout)), _certificate(nodes.pyro)
    if certificate is None or config.NATHOST:
        return found, {"host": found}
    place = certificate.place(found or "localhost")
    if place is None:
        raise nodes.pyro.errors.DaemonError(certificate.complaint(found or "localhost"))
    # As the NAT address, the name is also in the proxies that methods return.
    listened, published = place
    return found, {"host": listened, **({} if published == listened else {"nathost": published, "natport": 0})}


def _new_daemon(nodes: Nodes, port: int, place: Mapping[str, Any]) -> Any:
    module = importlib.import_module("Pyro4.core" if nodes.pyro.name == "Pyro4" else "Pyro5.server")
    daemon = module.Daemon(port=port, **place)
    if nodes.hmac_key:
        daemon._pyroHmacKey = nodes.hmac_key
    return daemon


class _Station:
    """A daemon behind its gate. ``found`` is this machine's address, unless the daemon's was given."""

    def __init__(self, pyro: Family, daemon: Any, found: str | None, ttl: float) -> None:
        self.daemon, self.gate = daemon, Gate(pyro, daemon, ttl)
        self._listener, self._found = daemon.sock, found
        self._has_address, self._looked_at = True, time.monotonic()
        self._is_closed, self._pid = threading.Event(), os.getpid()
        #: The standby's thread, its latest election, and the error that has ended it.
        self._standby: threading.Thread | None = None
        self._election: Election | None = None
        self._error: Exception | None = None
        uri, certificate = daemon.uriFor("any"), _certificate(pyro)
        self._location = uri.location
        if certificate is not None and uri.host and not certificate.covers(uri.host):
            log.warning("%s", certificate.complaint(uri.host))

    def announce(self, names: str) -> None:
        """Says that it serves. Scripts wait for this line, so the names must be registered by now."""
        log.info("serving %s at %s", names, self._location)
        if not log.hasHandlers():
            print(f"serving {names} at {self._location}", file=sys.stderr)

    def run(self, goes_on: Callable[[], bool]) -> bool:
        """Runs the request loop. Returns false if it has ended because the address is gone."""

        def condition() -> bool:
            if self._found is not None and time.monotonic() > self._looked_at + _TICK:
                self._has_address, self._looked_at = is_own(self._found), time.monotonic()
            return self._has_address and self._error is None and goes_on()

        self.daemon.requestLoop(condition)
        if self._error is not None:
            raise self._error
        return self._has_address or not goes_on()

    def stand_by(self, election: Callable[[], Election]) -> None:
        """Opens the gate for each term that it wins, in a thread."""

        def compete() -> None:
            try:
                while True:
                    self._election = election()
                    if self._is_closed.is_set():
                        return self._election.close()
                    with self._election as term:
                        self.gate.open(term.lost)
                        self.announce(term.name)
                        term.lost.wait()
                        self.gate.close()
                        if not self._is_closed.is_set():
                            log.warning("lost %s: closed all connections, and standing by", term.name)
                            # The end of the block lets the next holder start.
                            self.gate.await_calls(term._has_lease)
            except Exception as error:
                self._error = error

        self._standby = threads.start("serve", compete)

    def close(self) -> None:
        """Lets running calls finish, and only then gives up a standby's name."""
        # A child that a method has forked leaves through `serve` too, and shares the sockets with its parent.
        if os.getpid() != self._pid:
            return
        threads.drop_interrupted_waits()
        self._is_closed.set()
        with contextlib.ExitStack() as steps:
            steps.callback(self.daemon.close)
            steps.callback(self._resign)
            # Nothing accepts connections any more, so new clients must not wait.
            shut_down(self._listener)
            # Only on Linux does that suffice. Pyro needs an open Unix socket to find and remove its file.
            if self._listener.family in (socket.AF_INET, socket.AF_INET6):
                self._listener.close()
            self.gate.close()

    def _resign(self) -> None:
        election = self._election
        if self._standby is not None and election is not None:
            # Its own thread gives up a name that it holds.
            if hasattr(election, "lost"):
                election.lost.set()
                self._standby.join(_RESIGN_TIMEOUT)
            election.close()
