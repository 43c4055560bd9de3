"""Decides which node a call tries next, and when it gives up. Knows neither sockets nor Pyro."""

from __future__ import annotations

import logging
import math
import threading
import time
from typing import Callable, Iterator

from .endpoints import Endpoint

log = logging.getLogger("hearth")

#: The starts of the errors after which nothing has changed, and another node may do better.
TRY_ELSEWHERE = ("no quorum: ", "nothing was changed: ", "cannot answer: ")
#: The start of the error after which a write may have been made.
OUTCOME_UNKNOWN = "outcome unknown: "
#: Seconds of silence after which a node is checked, and that it has to pass the check.
PATIENCE = 1.0
#: The factor by which the patience grows at most while no node passes.
_PATIENCE_GROWTH_MAX = 4
#: Seconds between two rounds over all nodes.
_PAUSE_MIN, _PAUSE_MAX = 0.05, 1.0
#: Seconds after which a search that continues is logged.
_WARNING_DELAY = 10.0


class NodeFailure(Exception):
    """A node did not serve a call. The text says why."""


class Declined(NodeFailure):
    """A node runs but cannot serve now, for lack of a quorum for example. The text starts like the node's errors."""


class Rejected(NodeFailure):
    """A node refused the handshake, and would do so again."""


class Full(NodeFailure):
    """A node runs, and has no room for another connection."""


def refusal(text: str) -> type[NodeFailure]:
    """Returns the kind of failure for the text with which a handshake was refused."""
    if "no free workers" in text or "too many new connections" in text:
        return Full
    return NodeFailure if any(start in text for start in TRY_ELSEWHERE) else Rejected


class Rotation:
    """The nodes of a name server, beginning with the one that calls try first. Threads share it."""

    def __init__(self, endpoints: list[Endpoint]) -> None:
        self._endpoints = endpoints
        self._first = 0

    def __iter__(self) -> Iterator[Endpoint]:
        first = self._first
        return iter(self._endpoints[first:] + self._endpoints[:first])

    def failed(self, endpoint: Endpoint) -> None:
        """Lets later calls begin with another node."""
        first = self._first
        if self._endpoints[first : first + 1] == [endpoint]:
            self._first = (first + 1) % len(self._endpoints)


class Search:
    """Yields the nodes for one call, in rounds, until they have been failing for ``timeout`` seconds.

    It also ends at ``deadline``, a value of :func:`time.monotonic`; when all nodes reject the client; and when
    ``stop`` is set. Only ``stop`` ends it before each node was tried. ``first`` goes before the other nodes.
    """

    def __init__(
        self,
        rotation: Rotation,
        timeout: float,
        patience: float = PATIENCE,
        deadline: float = math.inf,
        stop: threading.Event | None = None,
        first: Endpoint | None = None,
    ) -> None:
        #: Seconds that a write waits for a node that fails its checks, before its outcome counts as unknown.
        self.grace = timeout
        #: Seconds of silence to allow the current node. It grows, because the network may be slow.
        self.patience = patience
        #: The latest failure of each node.
        self.failures: dict[Endpoint, NodeFailure] = {}
        self._rotation = rotation
        self._timeout = timeout
        self._deadline = deadline
        self._stop = stop or threading.Event()
        self._first = first
        self._failing_since = time.monotonic()
        self._was_serving = False

    def __iter__(self) -> Iterator[Endpoint]:
        patience_max, pause, has_warned = _PATIENCE_GROWTH_MAX * self.patience, _PAUSE_MIN, False
        if self._first is not None:
            yield self._first
        while not self._stop.is_set():
            for endpoint in self._rotation:
                yield endpoint
                if self._stop.is_set() or (pause > _PAUSE_MIN and self.has_timed_out):
                    return
            if self.has_timed_out or self._is_rejected():
                return
            if not has_warned and time.monotonic() - self._failing_since > _WARNING_DELAY:
                has_warned = True
                log.warning("waiting for the name server: %s", self.reasons())
            self._stop.wait(min(pause, self._seconds_left()))
            pause = min(2 * pause, _PAUSE_MAX)
            self.patience = min(2 * self.patience, patience_max)

    @property
    def has_timed_out(self) -> bool:
        """True after the timeout or the deadline."""
        return self._seconds_left() <= 0

    def _seconds_left(self) -> float:
        return min(self._failing_since + self._timeout, self._deadline) - time.monotonic()

    def _is_rejected(self) -> bool:
        return bool(self.failures) and all(isinstance(failure, Rejected) for failure in self.failures.values())

    def failed(self, endpoint: Endpoint, failure: NodeFailure) -> None:
        """Records the failure of the current node."""
        # A copy, because the traceback would keep the connection open until the garbage collector runs.
        self.failures[endpoint] = type(failure)(str(failure))
        self._rotation.failed(endpoint)
        # The time that a call has waited at a working node is no time of failure.
        if self._was_serving and not isinstance(failure, Declined):
            self._failing_since = time.monotonic()
        self._was_serving = False

    def checking(self, check: Callable[[], None], grace: float = 0) -> Callable[[], None]:
        """Returns a function for ``Channel.on_silence``, which tells a slow call from a node that has failed.

        It calls ``check``, and raises its :exc:`NodeFailure` once the node has passed none for ``grace`` seconds.
        """
        passed_at = time.monotonic()

        def on_silence() -> None:
            nonlocal passed_at
            if self._stop.is_set():
                raise NodeFailure("the call was cancelled")
            try:
                check()
            except Full:
                pass
            except NodeFailure:
                if time.monotonic() - passed_at >= grace:
                    raise
                return
            passed_at, self._was_serving = time.monotonic(), True

        return on_silence

    def reasons(self) -> str:
        """Returns the failure of each node."""
        return "; ".join(f"{node}: {failure}" for node, failure in self.failures.items()) or "none was found"

    def declined(self) -> str | None:
        """Returns the error of a node that runs but cannot serve, if there is one."""
        return next((str(failure) for failure in self.failures.values() if isinstance(failure, Declined)), None)
