"""A stream of changes that resumes on another node."""

from __future__ import annotations

import math
import threading
from typing import Any, Dict, Iterator

from .endpoints import Endpoint
from .failover import NodeFailure, Search
from .nodes import REGISTRY, Connection, Nodes

#: Seconds without a change after which the node of a stream is checked.
_CHECK_INTERVAL = 2.0
#: Seconds between a stream that has ended and the next one.
_PAUSE = 0.1


def current_revision(nodes: Nodes, search: Search) -> str:
    """Returns the revision of the latest change."""

    def attempt(endpoint: Endpoint) -> str:
        # A node reports its revision even if it lags, but has caught up once it passes a check.
        nodes.check(endpoint, search.patience)
        return str(nodes.call(search, endpoint, REGISTRY, "events")["revision"])

    return nodes.run(search, attempt)


class Watch(Iterator[Dict[str, Any]]):
    """The changes of the names with a prefix, each once and in order. :func:`hearth.watch` returns it.

    It waits for the name server without a limit. One thread iterates; any thread may :meth:`close` it.
    """

    def __init__(self, nodes: Nodes, prefix: str, since: str) -> None:
        #: The revision of the latest item. As ``since`` of another watch, it resumes this one.
        self.revision = since
        self._nodes = nodes
        self._prefix = prefix
        self._is_closed = threading.Event()
        self._connection: Connection | None = None
        self._stream_id = ""

    def __next__(self) -> dict[str, Any]:
        try:
            while not self._is_closed.is_set():
                change = self._receive()
                if change is not None:
                    self.revision = change["revision"]
                    return change
                self._drop()
                self._is_closed.wait(_PAUSE)
        except BaseException as error:
            self._drop()
            if not (self._is_closed.is_set() and isinstance(error, Exception)):
                raise
        raise StopIteration

    def _receive(self) -> dict[str, Any] | None:
        """Returns the next change, or ``None`` if the stream has ended."""
        nodes, errors = self._nodes, self._nodes.pyro.errors
        search = nodes.search(math.inf, stop=self._is_closed)
        connection = self._connection or nodes.run(search, lambda endpoint: self._open(search, endpoint))
        on_silence = search.checking(lambda: nodes.check(connection.endpoint, _CHECK_INTERVAL))
        if self._is_closed.is_set():
            return None
        call = ("Pyro.Daemon", "get_next_stream_item", [self._stream_id])
        try:
            return dict(connection.call(*call, {}, _CHECK_INTERVAL, on_silence))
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
        connection = self._nodes.take(endpoint, search.patience)
        on_silence = search.checking(lambda: self._nodes.check(endpoint, search.patience))
        stream = connection.call(REGISTRY, "watch", [self._prefix, self.revision], {}, search.patience, on_silence)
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
