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
    #: The fencing token, as a decimal number. Only a leased name has one.
    token: str


class Record(_Leased):
    """A name with all that Hearth knows about it. Times are as in RFC 3339."""

    name: str
    uri: str
    metadata: list[str]
    #: The latest change.
    revision: str
    #: The change that created the name.
    created: str
    changed_at: str | None
    lease: str | None
    health: Literal["healthy", "unhealthy", "unknown"]
    health_since: str | None
    health_reason: str | None


class Change(TypedDict):
    """A change of one name. The event ``reset`` means that changes are missing: list the names again."""

    revision: str
    event: Literal["register", "remove", "metadata", "reset"]
    name: str
    uri: str
    metadata: list[str]


class RecordPage(TypedDict):
    """The result of :meth:`Client.find`."""

    revision: str
    run: str
    total: int
    total_is_exact: bool
    registered: int
    #: The ``after`` of the next page, or ``None`` on the last one.
    next: str | None
    names: list[Record]


class ChangePage(TypedDict):
    """The result of :meth:`Client.events`."""

    #: The ``since`` of the next page.
    revision: str
    run: str
    reset: bool
    events: list[Change]
