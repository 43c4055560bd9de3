"""A stream of changes that resumes on another node."""

from __future__ import annotations

import math
import time
from typing import Any, Iterator, cast

from ..common import threads
from ..common.endpoints import Endpoint
from ..common.failover import NodeFailure, Search, log
from ..common.interruptions import reraise_interruption
from .nodes import REGISTRY, Connection, Nodes
from .records import Change, ChangePage

#: Seconds without a change after which a node must show that it has a majority, and that it has to do so.
_CHECK_INTERVAL = 2.0
#: Seconds between a stream that has ended and the next one.
_PAUSE = 0.1


def present(nodes: Nodes, search: Search) -> ChangePage:
    """Returns a page without changes, which has the registry and the revision of its latest change."""

    def attempt(endpoint: Endpoint) -> ChangePage:
        # A node reports its revision even if it lags. If none has a majority, its read mode decides.
        check = nodes.check if endpoint in search.failures else nodes.confirm
        check(endpoint, search.patience)
        return cast(ChangePage, nodes.call(search, endpoint, REGISTRY, "events"))

    return nodes.run(search, attempt)


class _TimeIsUp(Exception):
    """The caller's timeout has passed, which is no failure of the node."""


class Watch(Iterator[Change]):
    """The changes of the names with a prefix, each once and in order. :func:`hearth.watch` returns it.

    It waits for the name server, too. One thread iterates; any thread may :meth:`close` it.
    """

    def __init__(self, nodes: Nodes, prefix: str, since: str, timeout: float | None = None) -> None:
        self.revision = since
        """The revision up to which all changes were returned. As ``since`` of another watch, it resumes this one."""
        self.timeout = timeout
        """Seconds without a change after which ``next`` raises ``timed out: ``. The watch can go on afterwards."""
        self._nodes = nodes
        self._prefix = prefix
        self._is_closed = threads.Event()
        self._connection: Connection | None = None
        self._stream_id = ""
        log.debug("watching the names that start with %r", prefix)

    def __next__(self) -> Change:
        deadline = math.inf if self.timeout is None else time.monotonic() + self.timeout
        try:
            while not self._is_closed.is_set():
                change = self._receive(deadline)
                if change is None:
                    self._drop()
                    self._is_closed.wait(_PAUSE)
                else:
                    self.revision = change["revision"]
                    if change["event"] != "progress":
                        return cast(Change, change)
                if time.monotonic() >= deadline:
                    raise _TimeIsUp
        except BaseException as error:
            self._drop()
            reraise_interruption(error)
            if self._is_closed.is_set() and isinstance(error, Exception):
                raise StopIteration from None
            if isinstance(error, _TimeIsUp):
                text = f"timed out: waited {self.timeout:g} s for a change of {self._prefix}*"
                raise self._nodes.pyro.errors.NamingError(text) from error.__cause__
            raise
        raise StopIteration

    def _receive(self, deadline: float) -> dict[str, Any] | None:
        """Returns the next item, or ``None`` if the stream has ended."""
        nodes, errors = self._nodes, self._nodes.pyro.errors
        search = nodes.search(math.inf, deadline, self._is_closed).hurried()
        try:
            connection = self._connection or nodes.run(search, lambda endpoint: self._open(search, endpoint))
        except errors.PyroError as error:
            if search.has_timed_out and search.failures:
                raise _TimeIsUp from error
            raise
        if self._is_closed.is_set():
            return None
        patience = min(2 * _CHECK_INTERVAL, max(deadline - time.monotonic(), _PAUSE))

        def on_silence() -> None:
            if time.monotonic() >= deadline:
                raise _TimeIsUp
            raise NodeFailure("no response")

        try:
            item = connection.call("Pyro.Daemon", "get_next_stream_item", [self._stream_id], {}, patience, on_silence)
            nodes.rotation.learn_from(connection.endpoint)
            return dict(item)
        except NodeFailure as failure:
            if not self._is_closed.is_set():
                search.failed(connection.endpoint, failure)
        except StopIteration:
            pass
        except errors.PyroError as error:
            if str(error) != "item stream terminated":
                raise
        return None

    def _open(self, search: Search, endpoint: Endpoint) -> Connection:
        # A node without a majority may open a stream, which then stays silent.
        if endpoint not in search.failures:
            self._nodes.confirm(endpoint, search.patience)
        connection = self._nodes.take(endpoint, search.patience)
        stream = connection.call(REGISTRY, "watch", [self._prefix, self.revision, _CHECK_INTERVAL], {}, search.patience)
        # Pyro's iterator would make a call when it is dropped, to a node that may hang.
        stream.proxy = None
        self._connection, self._stream_id = connection, stream.streamId
        return connection

    def _drop(self) -> None:
        connection, self._connection = self._connection, None
        if connection is not None:
            connection.channel.interrupt()

    def close(self) -> None:
        """Ends the iteration, also in a thread that is waiting."""
        self._is_closed.set()
        self._drop()

    def __enter__(self) -> Watch:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
