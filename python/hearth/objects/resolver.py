"""Looks up the objects that a URI means, through the clients that the proxies of a process share."""

from __future__ import annotations

import functools
import math
import threading
import time
from typing import Any, Hashable, Mapping, NamedTuple

from ..client.client import Client, NameServer, nodes_of
from ..client.nodes import FIXTURES, NAME_SERVER, Nodes
from ..common.connection import THROTTLED
from ..common.endpoints import Endpoint, parse_endpoints
from ..common.failover import TRY_ELSEWHERE, Denied, NodeFailure, Search
from ..common.pyro import Family

#: The shared clients that a process keeps at most. The oldest gives way.
_SHARED_COUNT_MAX = 32
#: Seconds within which a connection of a shared client closes if its packets vanish.
_LOSS_TIMEOUT = 10.0

_shared: dict[Hashable, Nodes] = {}


class Unresolved(Exception):
    """The name server cannot answer now, and may do so later."""


class Terms(NamedTuple):
    """How long a lookup may take."""

    deadline: float
    #: Ends the lookup when it is set.
    stop: threading.Event
    #: False for a first lookup, which tries each node once. A later one keeps trying. It also prefers a node with a
    #: majority, because another may never learn of the object that the caller waits for.
    is_waiting: bool


class Resolver:
    """The name server of a proxy. It holds no connection of its own, and so copies of the proxy share it."""

    def __init__(self, pyro: Family, ns: NameServer) -> None:
        self._pyro = pyro
        # The URI only tells `nodes_of` which Pyro to use.
        given = None if ns is None else nodes_of(ns, pyro.URI("PYRONAME:any"))
        self._client = given if isinstance(ns, Client) else None
        self._endpoints = given.rotation.given if given else []
        self._settings = given.settings if given else {}
        #: The key with which the given name server signs.
        self.hmac_key = given.hmac_key if given else None

    def matches(self, uri: Any, hmac_key: str | bytes | None, terms: Terms) -> list[str]:
        """Returns the URIs of the objects that ``uri`` means. Raises :exc:`Unresolved` or ``NamingError``."""
        if uri.protocol == "PYRO":
            return [_text_of(uri)]
        nodes = self._client or self._shared_nodes(uri, hmac_key)
        context = nodes.pyro.context
        # They are meant for the object, and Pyro4 forgets them after each call.
        annotations, context.annotations = context.annotations, {}
        search = nodes.search(math.inf if terms.is_waiting else 0, terms.deadline, terms.stop)
        try:
            return nodes.run(search, lambda endpoint: _ask(nodes, search, endpoint, uri, terms))
        except nodes.pyro.errors.PyroError as error:
            is_away = isinstance(error, nodes.pyro.errors.CommunicationError) and not search.is_rejected()
            if is_away or str(error).startswith(TRY_ELSEWHERE + THROTTLED) or isinstance(error.__cause__, Denied):
                raise Unresolved(str(error)) from None
            raise self._pyro.errors.NamingError(str(error)) from None
        finally:
            context.annotations = annotations
            # At Pyro's own name server, each idle connection would hold one of a few dozen threads.
            if self._client is None and nodes.rotation.run is None:
                nodes.close()

    def _shared_nodes(self, uri: Any, hmac_key: str | bytes | None) -> Nodes:
        config = self._pyro.config
        endpoints = endpoints_in(uri.location, config.NS_PORT) if uri.location else self._endpoints
        settings: Mapping[str, Any] = self._settings
        # Pyro4 signs its lookup with the key of the proxy.
        if hmac_key and not self.hmac_key:
            settings = {**settings, "_pyroHmacKey": hmac_key}
        configured = Endpoint(config.NS_HOST, config.NS_PORT)
        place = endpoints or [configured, config.NS_BCPORT, *FIXTURES.get(configured, [])]
        key = (self._pyro.name, *place, bool(config.SSL), repr(settings))
        nodes = _shared.get(key)
        if nodes is None:
            nodes = _shared.setdefault(key, Nodes(self._pyro, endpoints or None, settings, _LOSS_TIMEOUT, True))
            for oldest in list(_shared.copy())[:-_SHARED_COUNT_MAX]:
                _shared.pop(oldest, None)
        return nodes


@functools.lru_cache(maxsize=_SHARED_COUNT_MAX)
def endpoints_in(location: str, default_port: int) -> list[Endpoint]:
    """Returns the nodes that the location of a URI names, or raises :exc:`ValueError`."""
    return parse_endpoints(location, default_port)


def _ask(nodes: Nodes, search: Search, endpoint: Endpoint, uri: Any, terms: Terms) -> list[str]:
    if terms.is_waiting and endpoint not in search.failures:
        nodes.confirm(endpoint, search.patience)
    if uri.protocol == "PYROMETA":
        tags = list(uri.object)
        if nodes.pyro.name == "Pyro4":
            found = nodes.call(search, endpoint, NAME_SERVER, "list", [None, None, tags])
        else:
            found = nodes.call(search, endpoint, NAME_SERVER, "yplookup", [tags, None, False])
        return list(set(found.values()))
    try:
        return [_text_of(nodes.call(search, endpoint, NAME_SERVER, "lookup", [uri.object]))]
    except nodes.pyro.errors.NamingError as error:
        if not str(error).startswith("unknown name: "):
            raise
    except NodeFailure:
        # A node that passes its checks, and does not answer, waits for the name itself: it has `--lookup-wait`.
        if not search.was_serving or time.monotonic() < terms.deadline:
            raise
    return []


def _text_of(uri: Any) -> str:
    """Pyro takes an empty host for this machine, but then leaves the port out of the URI's text."""
    return f"PYRO:{uri.object}@:{uri.port}" if uri.host == "" else str(uri)
