"""A client of the name server that moves to another node when one fails."""

from __future__ import annotations

import contextlib
import math
import re
import time
from typing import Any, Iterable, Iterator, List, Tuple, Union, cast, overload

from ..common.endpoints import Endpoint, parse_endpoints
from ..common.failover import Search, log
from ..common.pyro import Family, family, family_name_of
from ..embedded.cluster import Cluster
from ..embedded.server import Server
from .changes import Watch, present
from .nodes import NAME_SERVER, REGISTRY, Nodes
from .records import URI, Change, ChangePage, PyroProxy, PyroURI, Record, RecordPage, Tags

_Node = Union[str, Tuple[str, int], PyroURI, Server]
Endpoints = Union[str, PyroURI, Server, Cluster, Iterable[_Node]]

#: The value of ``if_revision`` for a name that must be absent.
ABSENT = "0.0"

_TIMEOUT = 10.0
#: Seconds that one call of ``wait`` lasts at most. A longer wait is a series of calls, between which the node must
#: show that it has a majority.
_WAIT_CALL_MAX = 2.0
#: Seconds between two looks for a name with some tags.
_POLL_INTERVAL = 0.25
#: The attributes of a stock proxy that apply to the connections which replace it.
_PROXY_SETTINGS = ("_pyroSerializer", "_pyroHandshake", "_pyroHmacKey")


class Client:
    """A client with the methods below, which call ``Pyro.NameServer`` and ``Hearth.Registry``.

    :func:`hearth.connect` returns it. For the registry's other methods and arguments, such as ``undo``, ``leases`` or
    ``times=``, use a Pyro proxy of ``Hearth.Registry``.

    Threads may share it. It raises the errors of its Pyro: ``NamingError`` as the name server does, and
    ``CommunicationError`` if it reaches no node. A read is repeated at other nodes. A write is repeated only if it has
    changed nothing; otherwise it raises a ``NamingError`` that starts with ``outcome unknown: ``.
    """

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes

    def __repr__(self) -> str:
        given = ",".join(map(str, self._nodes.rotation.given)) or "the name server that Pyro locates"
        return f"<hearth.Client of {given}>"

    def _read(self, target: str, method: str, /, *args: Any, **kwargs: Any) -> Any:
        return self._nodes.read(self._nodes.search(), target, method, *args, **kwargs)

    def _write(self, target: str, method: str, /, *args: Any) -> Any:
        return self._nodes.write(self._nodes.search(), target, method, *args)

    def lookup(self, name: str, return_metadata: bool = False) -> Any:
        """Returns the URI of a name, or the URI and the tags."""
        return self._read(NAME_SERVER, "lookup", name, return_metadata)

    def list(
        self,
        prefix: str | None = None,
        regex: str | None = None,
        *more: Tags | bool | None,
        metadata_all: Tags | None = None,
        metadata_any: Tags | None = None,
        return_metadata: bool = False,
    ) -> dict[str, Any]:
        """Returns names with their URIs. The order of ``more`` is that of the Pyro in use; only Pyro4 takes tags."""
        tags = {"metadata_all": tag_list(metadata_all), "metadata_any": tag_list(metadata_any)}
        given = {name: value for name, value in {**tags, "return_metadata": return_metadata}.items() if value}
        return dict(self._read(NAME_SERVER, "list", prefix, regex, *more, **given))

    def yplookup(
        self, meta_all: Tags | None = None, meta_any: Tags | None = None, return_metadata: bool = True
    ) -> dict[str, Any]:
        """Returns the names that have all or any of some tags, also with Pyro4."""
        arguments = (tag_list(meta_all), tag_list(meta_any), return_metadata)
        if self._nodes.pyro.name == "Pyro5":
            return dict(self._read(NAME_SERVER, "yplookup", *arguments))
        return self.list(None, None, *arguments) if arguments[0] or arguments[1] else {}

    def count(self) -> int:
        """Returns the number of names."""
        return int(self._read(NAME_SERVER, "count"))

    def ping(self) -> None:
        """Returns as soon as a node responds."""
        self._read(NAME_SERVER, "ping")

    @overload
    def register(
        self,
        name: str,
        uri: URI,
        safe: bool = ...,
        metadata: Tags | None = ...,
        *,
        lease: str,
        if_revision: str | None = ...,
    ) -> Record: ...

    @overload
    def register(
        self,
        name: str,
        uri: URI,
        safe: bool = ...,
        metadata: Tags | None = ...,
        *,
        lease: str | None = ...,
        if_revision: str,
    ) -> Record: ...

    @overload
    def register(
        self,
        name: str,
        uri: URI,
        safe: bool = ...,
        metadata: Tags | None = ...,
        *,
        lease: str | None = ...,
        if_revision: str | None = ...,
    ) -> Record | None: ...

    def register(
        self,
        name: str,
        uri: URI,
        safe: bool = False,
        metadata: Tags | None = None,
        *,
        lease: str | None = None,
        if_revision: str | None = None,
    ) -> Record | None:
        """Registers a name as the name server does. With ``lease`` or ``if_revision``, returns its record."""
        if not isinstance(safe, int) and safe is not None:
            raise TypeError(f"invalid safe {safe!r}: expected a bool; pass tags as metadata=")
        if lease is None and if_revision is None:
            with explaining_uri(self._nodes, name, uri):
                self._write(NAME_SERVER, "register", name, uri_text(uri), safe, tag_list(metadata))
            return None
        if safe and if_revision not in (None, ABSENT):
            raise ValueError(f"safe=True needs an absent name, and if_revision={if_revision!r} a registered one")
        condition = ABSENT if safe else if_revision
        args = (name, uri_text(uri), tag_list(metadata), lease, condition)
        with explaining_uri(self._nodes, name, uri):
            return cast(Record, self._write(REGISTRY, "register", *args))

    def register_unique(self, prefix: str, uri: URI, metadata: Tags | None = None, lease: str | None = None) -> Record:
        """Registers a new name that starts with ``prefix``, and returns its record."""
        args = (prefix, uri_text(uri), tag_list(metadata), lease)
        with explaining_uri(self._nodes, prefix, uri):
            return cast(Record, self._write(REGISTRY, "register_unique", *args))

    def set_metadata(self, name: str, metadata: Tags | None) -> None:
        """Replaces the tags of a name."""
        self._write(NAME_SERVER, "set_metadata", name, tag_list(metadata))

    def remove(
        self,
        name: str | None = None,
        prefix: str | None = None,
        regex: str | None = None,
        *,
        if_revision: str | None = None,
    ) -> int:
        """Removes names, and returns their number."""
        if if_revision is None:
            return int(self._write(NAME_SERVER, "remove", name, prefix, regex))
        if prefix is not None or regex is not None:
            raise ValueError("if_revision applies to one name, not to a prefix or a regex")
        return int(self._write(REGISTRY, "remove", name, if_revision))

    def get(self, name: str) -> Record:
        """Returns the record of a name."""
        return cast(Record, self._read(REGISTRY, "get", name))

    def find(
        self, query: dict[str, Any] | None = None, after: str | None = None, limit: int | None = None
    ) -> RecordPage:
        """Returns one page of records."""
        return cast(RecordPage, self._read(REGISTRY, "find", query, after, limit))

    def events(self, since: str | None = None, limit: int | None = None) -> ChangePage:
        """Returns one page of changes, without waiting for new ones."""
        return cast(ChangePage, self._read(REGISTRY, "events", since, limit))

    def history(self, name: str, count: int = 20) -> List[Change]:  # noqa: UP006 (`list` is a method here)
        """Returns the latest changes of a name, newest first."""
        return cast(List[Change], self._read(REGISTRY, "history", name, count))

    def wait(self, name: str, timeout: float | None = 30) -> Record:
        """Returns the record of a name as soon as it is registered. Also waits for the name server.

        ``name`` may also be a URI: ``PYRONAME:name``, or ``PYROMETA:a,b`` for any name that has these tags.
        Raises a ``NamingError`` that starts with ``timed out: `` after ``timeout`` seconds; ``None`` is no limit.
        """
        nodes, errors = self._nodes, self._nodes.pyro.errors
        deadline = math.inf if timeout is None else time.monotonic() + seconds("timeout", timeout, 0)

        def attempt(endpoint: Endpoint) -> Record:
            if is_waiting and endpoint not in search.failures:
                nodes.confirm(endpoint, search.patience)
            # The first call only looks, so that the members are learned before the wait.
            left = min(max(deadline - time.monotonic(), 0), _WAIT_CALL_MAX) if is_waiting else 0
            if not isinstance(wanted, dict):
                return cast(Record, nodes.call(search, endpoint, REGISTRY, "wait", [wanted, left], wait=left))
            time.sleep(min(left, _POLL_INTERVAL))
            page = {"next": ""}
            while page["next"] is not None:
                page = nodes.call(search, endpoint, REGISTRY, "find", [wanted, page["next"] or None])
                for record in cast(RecordPage, page)["names"]:
                    if record["health"] != "unhealthy":
                        return record
            raise errors.NamingError("timed out: ")

        wanted, is_waiting = _wanted(name), False
        while True:
            search = nodes.search(math.inf, deadline)
            try:
                return nodes.run(search, attempt)
            except errors.PyroError as error:
                is_absent = str(error).startswith("timed out: ")
                is_away = isinstance(error, errors.CommunicationError) or str(error) in (
                    search.declined(),
                    search.denial(),
                )
                if not is_absent and not (is_away and search.has_timed_out):
                    raise
                if time.monotonic() >= deadline:
                    reason = "it is not registered" if is_absent else error
                    raise errors.NamingError(f"timed out: waited {timeout:g} s for {name}: {reason}") from None
            if not is_waiting:
                is_waiting = True
                log.info("waiting for %s to be registered", name)

    def watch(self, prefix: str = "", since: str | None = None, timeout: float | None = None) -> Watch:
        """Returns an iterator of the changes after the revision ``since``, or after this call."""
        timeout = None if timeout is None else seconds("timeout", timeout, 0)
        if since is None:
            since = present(self._nodes, self._nodes.search())["revision"]
        return Watch(self._nodes, prefix, since, timeout)

    def grant_lease(self, seconds: float) -> str:
        """Returns the id of a new lease."""
        return str(self._write(REGISTRY, "grant_lease", seconds))

    def renew_lease(self, id: str) -> float:
        """Gives a lease its full time again, and returns the seconds left."""
        return float(self._nodes.read(self._nodes.search().hurried(), REGISTRY, "renew_lease", id))

    def revoke_lease(self, id: str) -> int:
        """Ends a lease, and returns the number of names that were removed with it."""
        return int(self._write(REGISTRY, "revoke_lease", id))

    def close(self) -> None:
        """Closes the idle connections. A later call connects again."""
        self._nodes.close()

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


#: The name server as the functions take it.
NameServer = Union[Client, Endpoints, PyroProxy, None]


def connect(
    endpoints: Endpoints | None = None,
    *,
    timeout: float = _TIMEOUT,
    pyro: str | None = None,
    hmac_key: str | bytes | None = None,
    learn: bool = True,
) -> Client:
    """Returns a client of the nodes at ``endpoints``, such as ``"alpha,beta,gamma"``. Its first call connects.

    The client uses its Pyro's settings for TLS and serializers. It moves to another node when its node is dead, hangs,
    or has no quorum. To tell a slow call from a failed node, it calls ``count`` on a second connection after a second
    of silence; that grows to 4 seconds while no node responds. Writes, renewals, waits and watches go to a node that
    has a majority, whatever its ``--reads`` says.

    Args:
        endpoints: A string with commas, or a list, of ``HOST``, ``HOST:PORT``, ``[IPV6]:PORT``, ``./u:PATH`` or name
            server URIs; or a fixture. The default port is Pyro's ``NS_PORT``. With ``None``, the server or the list
            in ``PYRO_NS_HOST``. Without that variable, Pyro locates a node.
        timeout: Seconds that a call keeps trying while no node serves it. A slow call at a working node has no limit.
        pyro: ``"Pyro4"`` or ``"Pyro5"``. By default the one that the program has imported; Pyro5 if both or neither.
        hmac_key: The HMAC key. It selects Pyro4.
        learn: Also uses the other members of the cluster, once a given node has answered. Turn it off behind a tunnel
            or NAT.
    """
    if pyro not in (None, "Pyro4", "Pyro5"):
        raise ValueError(f"invalid pyro {pyro!r}: expected 'Pyro4' or 'Pyro5'")
    if hmac_key and pyro == "Pyro5":
        raise ValueError("Pyro5 cannot sign with an hmac_key: use Pyro4, or a client certificate")
    name = "Pyro4" if hmac_key else pyro
    chosen = Family(name) if name else family("Pyro5")
    if chosen is None:
        raise ImportError("a client of the name server needs Pyro5 or Pyro4: pip install Pyro5")
    parsed = None if endpoints is None else parse_endpoints(_listed(endpoints), chosen.config.NS_PORT)
    settings = {"_pyroHmacKey": hmac_key} if hmac_key else {}
    return Client(Nodes(chosen, parsed, settings, seconds("timeout", timeout, 0), learn))


def _listed(endpoints: Any) -> list[object]:
    if isinstance(endpoints, (str, Server)) or family_name_of(endpoints):
        endpoints = [endpoints]
    items = endpoints.nodes if isinstance(endpoints, Cluster) else endpoints
    return [item.location if isinstance(item, Server) else item for item in items]


def _wanted(name: str) -> str | dict[str, list[str]]:
    """Returns the name that a wait is for, or the query for its tags."""
    protocol, _, rest = str(name).partition(":")
    if protocol not in ("PYRONAME", "PYROMETA") or not rest:
        return name
    if "@" in rest:
        raise ValueError(f"invalid name {name!r}: leave out the location, and pass the name server as ns")
    return rest if protocol == "PYRONAME" else {"metadata_all": [tag.strip() for tag in rest.split(",")]}


def wait_for(name: str, timeout: float | None = None, ns: NameServer = None) -> Record:
    """Returns the record of a name as soon as it is registered; see :meth:`Client.wait`.

    ``ns`` is a :class:`Client`, endpoints as for :func:`connect`, or a Pyro proxy of the name server, whose address,
    serializer and HMAC key are copied. The default is that of :func:`connect`. Outages are logged to the logger
    ``hearth``.

    At a boot, ``wait_for("Pyro.NameServer")`` waits for the name server itself. That needs the right to read. Without
    that right, pass a client with a longer timeout to :func:`serve` or :func:`publish`, as in
    ``ns=hearth.connect(timeout=600)``. Use that client for nothing else, because its own writes would wait as long at a
    node that hangs.
    """
    return Client(nodes_of(ns)).wait(name, timeout)


def watch(prefix: str = "", since: str | None = None, ns: NameServer = None, timeout: float | None = None) -> Watch:
    """Returns an iterator of the changes after the revision ``since``, or after this call. ``ns`` is as for
    :func:`wait_for`, and ``timeout`` is :attr:`Watch.timeout`."""
    return Client(nodes_of(ns)).watch(prefix, since, timeout)


def nodes_of(ns: Any, uri: object = None) -> Nodes:
    """Returns the nodes that an argument ``ns`` means. Unless that decides it, the Pyro is that of ``uri``."""
    if isinstance(ns, Client):
        return ns._nodes
    name = family_name_of(ns)
    if name and hasattr(ns, "_pyroUri"):
        # The proxy itself belongs to the caller's thread, so only its address and settings are used.
        pyro, location = Family(name), ns._pyroUri.location
        names = _PROXY_SETTINGS if name == "Pyro4" else _PROXY_SETTINGS[:-1]
        endpoints = parse_endpoints(location, pyro.config.NS_PORT) if location else None
        return Nodes(pyro, endpoints, {setting: getattr(ns, setting) for setting in names}, _TIMEOUT, True)
    if not (name or ns is None or isinstance(ns, (str, list, tuple, set, Server, Cluster))):
        raise TypeError(f"invalid ns {ns!r}: expected endpoints, the result of hearth.connect, or a Pyro proxy")
    return connect(ns, pyro=name or family_name_of(uri))._nodes


def listed_lease(nodes: Nodes, search: Search, lease: str) -> dict[str, Any] | None:
    """Returns the entry of a lease in the list of leases, or ``None`` if it is not listed."""
    # Leases are listed in the order of their ids. The rules may deny this client the list.
    before = f"{max(int(lease, 16) - 1, 0):032x}"
    with contextlib.suppress(nodes.pyro.errors.NamingError):
        for listed in nodes.read(search, REGISTRY, "leases", before, 1)["leases"]:
            if listed["id"] == lease:
                return dict(listed)
    return None


def has_uri_type(value: object) -> bool:
    """Returns true for a string, and for a URI of either Pyro."""
    return isinstance(value, str) or (family_name_of(value) is not None and hasattr(type(value), "location"))


def uri_text(uri: object) -> str:
    """Returns a URI as a string, which either Pyro can send."""
    if not has_uri_type(uri):
        raise TypeError(f"invalid uri {uri!r}: expected a URI or a string, such as the result of daemon.register()")
    return str(uri)


@contextlib.contextmanager
def explaining_uri(nodes: Nodes, name: object, uri: object) -> Iterator[None]:
    """Adds the value and the way out to the name server's error for an invalid URI, which has neither."""
    try:
        yield
    except nodes.pyro.errors.PyroError as error:
        if not str(error).startswith(("invalid uri", "invalid port in uri", "invalid ipv6 address")):
            raise
        hint = "a URI has the form PYRO:OBJECT_ID@HOST:PORT"
        if address := re.fullmatch(r"(?:\w+://|PYRO:)?([^\s@]+@)?([^\s@]+:\d+)", str(uri)):
            hint += f", here PYRO:{address[1] or 'OBJECT_ID@'}{address[2]}"
        hint += "; the object's daemon.register() returns it"
        if str(name).startswith("PYRO:"):
            hint = "the name comes first, and then the URI"
        raise type(error)(f"{error}: {str(uri)!r}; {hint}") from None


def tag_list(tags: Tags | None) -> list[str] | None:
    """Returns tags in a form that every serializer can send."""
    if tags is None:
        return None
    is_iterable = hasattr(type(tags), "__iter__") or hasattr(type(tags), "__getitem__")
    if isinstance(tags, (str, bytes)) or not is_iterable:
        raise TypeError(f"invalid metadata {tags!r}: expected a list or a set of strings")
    return list(tags)


def seconds(what: str, value: object, minimum: float) -> float:
    """Returns a duration that the user has given, or raises the error for it."""
    if isinstance(value, bool) or not isinstance(value, (int, float)):
        raise TypeError(f"invalid {what} {value!r}: expected a number of seconds")
    if not value >= minimum:
        raise ValueError(f"invalid {what} {value!r}: expected {minimum:g} seconds or more")
    return value
