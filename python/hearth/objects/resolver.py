"""Looks up the objects that a URI means, through the clients that the proxies of a process share."""

from __future__ import annotations

import functools
import math
import threading
import time
from typing import Any, Hashable, Mapping, NamedTuple

from ..client.client import Client, NameServer, has_uri_type, nodes_of
from ..client.nodes import NAME_SERVER, Nodes, sharing_key
from ..common.connection import THROTTLED
from ..common.endpoints import Endpoint, parse_endpoints
from ..common.failover import TRY_ELSEWHERE, Denied, NodeFailure, Search
from ..common.pyro import Family

#: The shared clients that a process keeps at most. The oldest gives way.
_SHARED_COUNT_MAX = 32
#: Seconds within which a connection of a shared client closes if its packets vanish.
_LOSS_TIMEOUT = 10.0
#: Pyro's ``NS_HOST`` and ``NS_PORT`` if the user names no name server.
_UNNAMED = ("localhost", 9090)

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
        self._learns = given.learns if given else True
        #: The key with which the given name server signs.
        self.hmac_key = given.hmac_key if given else None

    def __reduce__(self) -> tuple[Any, ...]:
        endpoints = self._client.rotation.given if self._client else self._endpoints
        setting = self._pyro.config.NS_HOST, self._pyro.config.NS_PORT
        return _unpickled, (self._pyro.name, endpoints, self._settings, self._learns, setting)

    def located(self, uri: Any) -> Any:
        """Returns ``uri`` with a location, if only ``ns`` says which registry it means. That is a node that serves."""
        if uri.protocol == "PYRO" or uri.location or not (self._client or self._endpoints):
            return uri
        rotation = (self._client or self._shared_nodes(uri, None)).rotation
        node = rotation.current or next(iter(rotation.given), None)
        # Pyro looks there first anyway, and on another machine that location would mean another server.
        if node is None or (node.host in ("localhost", "127.0.0.1", "::1") and node.port == _UNNAMED[1]):
            return uri
        return self._pyro.URI(f"{uri}@{node}")

    def matches(self, uri: Any, hmac_key: str | bytes | None, terms: Terms) -> list[str]:
        """Returns the URIs of the objects that ``uri`` means. Raises :exc:`Unresolved` or ``NamingError``."""
        if uri.protocol == "PYRO":
            return [_text_of(uri)]
        _refuse_port_alone(uri)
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
        key = sharing_key(self._pyro, endpoints, settings, self._learns)
        nodes = _shared.get(key)
        if nodes is None:
            nodes = _shared.setdefault(key, Nodes(self._pyro, endpoints or None, settings, _LOSS_TIMEOUT, self._learns))
            for oldest in list(_shared.copy())[:-_SHARED_COUNT_MAX]:
                _shared.pop(oldest, None)
        return nodes


def _unpickled(
    name: str, endpoints: list[Endpoint], settings: dict[str, Any], learns: bool, setting: tuple[str, int]
) -> Resolver:
    pyro = Family(name)
    # A program may have named its server in Pyro's configuration, which a new process does not inherit.
    if not endpoints and setting not in (_UNNAMED, (pyro.config.NS_HOST, pyro.config.NS_PORT)):
        endpoints = parse_endpoints(*setting)
    resolver = Resolver(pyro, None)
    resolver._endpoints, resolver._settings, resolver._learns = endpoints, settings, learns
    resolver.hmac_key = settings.get("_pyroHmacKey")
    return resolver


def parsed_uri(pyro: Family, uri: object, ns: NameServer) -> Any:
    """Returns the URI that a program has given, or raises the error for it."""
    if not has_uri_type(uri):
        raise TypeError(f"invalid uri {uri!r}: expected a string or a URI of Pyro")
    try:
        parsed = pyro.URI(uri) if isinstance(uri, str) else uri
    except pyro.errors.PyroError as error:
        forms = "expected PYRONAME:NAME, PYROMETA:TAG,TAG or PYRO:OBJECT_ID@HOST:PORT"
        raise pyro.errors.PyroError(f"{error}: {str(uri)!r}; {forms}") from None
    _refuse_port_alone(parsed)
    parsed = parsed if isinstance(parsed, pyro.URI) else pyro.URI(_text_of(parsed))
    if parsed.protocol != "PYRO" and parsed.location:
        if ns is not None:
            raise ValueError(f"invalid ns {ns!r}: the uri {str(uri)!r} names a name server too; give only one of them")
        endpoints_in(parsed.location, pyro.config.NS_PORT)
    return parsed


def _refuse_port_alone(uri: Any) -> None:
    """Pyro looks for this port in several places, ends at another one, and loses it in each copy."""
    if uri.protocol != "PYRO" and uri.port and not uri.host:
        raise ValueError(f"invalid uri '{uri}@:{uri.port}': the host is missing, as in {uri}@localhost:{uri.port}")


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
