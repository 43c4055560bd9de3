""":func:`serve`: a Pyro daemon whose names last as long as it does."""

from __future__ import annotations

import contextlib
import functools
import importlib
import math
import os
import secrets
import threading
import time
from typing import Any, Mapping, TypeVar

from ..client.addresses import own_address
from ..client.client import Client, NameServer, nodes_of, seconds, tag_list
from ..client.nodes import Nodes
from ..client.records import Tags
from ..common.failover import log
from ..common.pyro import Family, family_name_of
from ..leases.claim import TTL_MIN, listing
from ..leases.election import Election, elect
from ..leases.publication import Publication
from .certificate import certificate_of
from .station import Station
from .stop import Stop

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
    grace: float | None = None,
    ns: NameServer = None,
    daemon: Any = None,
) -> None:
    """Serves classes or objects under their names, as Pyro's ``serve`` does, and keeps the names registered.

    It runs the daemon's request loop until Ctrl-C, SIGTERM or the daemon's ``shutdown``. It then removes the names,
    finishes the work under way, closes the daemon and returns. That work is the running calls, the oneway calls that
    have arrived, and the open streams. It begins no other call, and tells its caller so; :class:`hearth.Proxy` and
    :class:`hearth.Pool` then send that call elsewhere. If the name server is away, the names hold it up for about 5
    seconds.

    All names share one lease and one thread, and by default cost less than one call a second. Requests are served once
    the last name is registered.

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
        grace: Seconds from the signal for which the work under way may go on; by default ``ttl``. It logs what it has
            to cut off then. A second signal ends that time.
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
    grace = seconds("ttl", ttl, TTL_MIN) if grace is None else seconds("grace", grace, 0)
    nodes, stop, thread = nodes_of(ns, daemon), Stop(grace), threading.get_ident()
    pyro = nodes.pyro if daemon is None else Family(str(family_name_of(daemon)))
    client, timeout = Client(nodes), math.inf if standby else nodes.timeout
    with stop.handling_signals(), contextlib.ExitStack() as running:
        while True:
            found, place = (None, {}) if daemon is not None else _place(nodes, host, timeout)
            # After a change of address, the new registrations replace the old ones without a gap.
            with running.pop_all():
                station = Station(pyro, daemon or _new_daemon(nodes, port, place), found)
                running.callback(_close, station, stop, grace)
                uris = [(name, station.daemon.register(thing, force=True)) for thing, name in names]
                named = {name: uri for name, uri in uris if name}
                if standby:
                    station.stand_by(functools.partial(_stand_by, *named.popitem(), ttl, client, tags))
                else:
                    station.publish(_publication(named, tags, ttl, client) if named else None)
                    station.announce(listing(list(named)))
            stop.is_in_call = functools.partial(station.gate.is_handling, thread)
            stop.refuse, stop.withdraw = station.gate.stop, station.withdraw
            try:
                stop.is_looping = True
                if station.run(lambda: not stop.is_requested):
                    return
            finally:
                stop.is_looping = False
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


def _advising(handle: Holder) -> Holder:
    handle._cure = "pass host={0!r}, or create a daemon with host='0.0.0.0', nathost={0!r}, natport=0"
    return handle


def _publication(uris: Mapping[str, Any], tags: Tags | None, ttl: float, client: Client) -> Publication:
    name = next(iter(uris))
    publication = Publication(name, uris[name], tags, ttl, client)
    publication._uris.update(uris)
    return _advising(publication)


def _stand_by(name: str, uri: Any, ttl: float, client: Client, tags: Tags | None) -> Election:
    return _advising(elect(name, uri, ttl, client, tags))


def _close(station: Station, stop: Stop, grace: float) -> None:
    end = time.monotonic() + grace
    station.close(lambda: min(end, stop.deadline))


def _place(nodes: Nodes, host: str | None, timeout: float) -> tuple[str | None, dict[str, Any]]:
    """Returns the address that was found for this machine, if any, and the daemon's arguments for its place."""
    config = nodes.pyro.config
    if host is not None or "PYRO_HOST" in os.environ or config.HOST != "localhost":
        return None, {"host": host}
    found, certificate = own_address(nodes, nodes.search(timeout), may_write=True), certificate_of(nodes.pyro)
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
