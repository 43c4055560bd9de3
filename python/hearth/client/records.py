"""The types of arguments and results. Results are plain dicts."""

from __future__ import annotations

from typing import AbstractSet, Any, Iterator, List, Literal, Protocol, Tuple, TypedDict, Union

#: Tags. Any iterable of strings works, but that type would also admit a single string.
Tags = Union[AbstractSet[str], List[str], Tuple[str, ...], Iterator[str]]


class PyroURI(Protocol):
    """A URI object of Pyro4 or Pyro5."""

    protocol: str


class PyroProxy(Protocol):
    """A proxy of Pyro4 or Pyro5."""

    _pyroUri: Any


URI = Union[str, PyroURI]


class _Leased(TypedDict, total=False):
    token: str
    """The fencing token, as a decimal number. Only a leased name has one."""


class Record(_Leased):
    """A name with all that Hearth knows about it. Times are as in RFC 3339."""

    name: str
    """The registered name."""
    uri: str
    """Its URI."""
    metadata: list[str]
    """Its tags."""
    revision: str
    """The latest change."""
    created: str
    """The change that created the name."""
    changed_at: str | None
    """When the node applied the latest change, if it knows."""
    lease: str | None
    """The id of its lease, if it has one."""
    health: Literal["healthy", "unhealthy", "unknown"]
    """The result of the health checks."""
    health_since: str | None
    """When it entered that state."""
    health_reason: str | None
    """Why it is unhealthy."""


class Change(TypedDict):
    """A change of one name. The event ``reset`` means that changes are missing: list the names again."""

    revision: str
    """The ``since`` from which a watch yields all later changes."""
    event: Literal["register", "remove", "metadata", "reset"]
    """What happened. After ``remove``, the URI and the tags are the last ones."""
    name: str
    """The registered name."""
    uri: str
    """Its URI."""
    metadata: list[str]
    """Its tags."""


class RecordPage(TypedDict):
    """The result of :meth:`Client.find`."""

    revision: str
    """The ``since`` from which a watch yields all later changes."""
    run: str
    """Identifies the registry; a restore or a recovery changes it."""
    total: int
    """The number of matches on all pages."""
    total_is_exact: bool
    """False if there may be more matches than ``total``."""
    registered: int
    """The number of all names."""
    next: str | None
    """The ``after`` of the next page, or ``None`` on the last one."""
    names: list[Record]
    """The records, sorted by name."""


class ChangePage(TypedDict):
    """The result of :meth:`Client.events`."""

    revision: str
    """The ``since`` of the next page."""
    run: str
    """Identifies the registry; a restore or a recovery changes it."""
    reads: str
    """The ``--reads`` of the node that has answered."""
    reset: bool
    """True if changes are missing: list the names again."""
    events: list[Change]
    """The changes, oldest first."""
