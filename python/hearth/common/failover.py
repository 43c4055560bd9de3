"""Decides which node a call tries next, and when it gives up. Knows neither sockets nor Pyro."""

from __future__ import annotations

import logging
import math
import threading
import time
from typing import Callable, Iterator, Protocol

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


class Denied(NodeFailure):
    """A node that was not given denies the call. A given node may allow it, so the search goes on."""


class Rejected(NodeFailure):
    """A node refused the handshake, and would do so again."""


class Full(NodeFailure):
    """A node runs, and has no room for another connection."""


def refusal(text: str) -> type[NodeFailure]:
    """Returns the kind of failure for the text with which a handshake was refused."""
    if "no free workers" in text or "too many new connections" in text:
        return Full
    return NodeFailure if any(start in text for start in TRY_ELSEWHERE) else Rejected


class Order(Protocol):
    """The nodes of a name server, in the order in which calls try them."""

    def __iter__(self) -> Iterator[Endpoint]: ...

    def failed(self, endpoint: Endpoint) -> None:
        """Lets later calls begin with another node."""


class Search:
    """Yields the nodes for one call, in rounds, until they have been failing for ``timeout`` seconds.

    It also ends at ``deadline``, a value of :func:`time.monotonic`; when all nodes reject the client; and when
    ``stop`` is set. Only ``stop`` ends it before each node was tried. ``first`` goes before the other nodes.
    """

    def __init__(
        self,
        rotation: Order,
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
        self.patience_max = _PATIENCE_GROWTH_MAX * patience
        #: False if a call that is silent for the patience is given up, even at a node that serves.
        self.allows_slow_calls = True
        #: The latest failure of each node.
        self.failures: dict[Endpoint, NodeFailure] = {}
        self._rotation = rotation
        self._timeout = timeout
        self._deadline = deadline
        self._stop = stop or threading.Event()
        self._first = first
        self._failing_since = time.monotonic()
        #: True once the current node has passed a check during a slow call.
        self.was_serving = False

    def __iter__(self) -> Iterator[Endpoint]:
        pause, has_warned = _PAUSE_MIN, False
        if self._first is not None:
            yield self._first
        while not self._stop.is_set():
            for endpoint in self._rotation:
                yield endpoint
                if self._stop.is_set() or (pause > _PAUSE_MIN and self.has_timed_out):
                    return
            if self.has_timed_out or self.is_rejected():
                return
            if not has_warned and time.monotonic() - self._failing_since > _WARNING_DELAY:
                has_warned = True
                log.warning("waiting for the name server: %s", self.reasons())
            self._stop.wait(min(pause, self.patience_max / 4, self._seconds_left()))
            pause = min(2 * pause, _PAUSE_MAX)
            self.patience = min(2 * self.patience, self.patience_max)

    @property
    def has_timed_out(self) -> bool:
        """True after the timeout or the deadline."""
        return self._seconds_left() <= 0

    def _seconds_left(self) -> float:
        return min(self._failing_since + self._timeout, self._deadline) - time.monotonic()

    def is_rejected(self) -> bool:
        """Returns true if each node that was tried has refused the handshake."""
        # A node need not listen at each address of its name.
        rejecting = {str(node) for node, failure in self.failures.items() if isinstance(failure, Rejected)}
        return bool(rejecting) and rejecting == set(map(str, self.failures))

    def hurried(self, patience_max: float | None = None) -> Search:
        """Returns this search, for a call that a living node answers at once on a living connection."""
        self.allows_slow_calls = False
        self.patience_max = patience_max or self.patience_max
        return self

    def failed(self, endpoint: Endpoint, failure: NodeFailure) -> None:
        """Records the failure of the current node."""
        # A copy, because the traceback would keep the connection open until the garbage collector runs.
        self.failures[endpoint] = type(failure)(str(failure))
        self._rotation.failed(endpoint)
        # The time that a call has waited at a working node is no time of failure.
        if self.was_serving and not isinstance(failure, Declined):
            self._failing_since = time.monotonic()
        self.was_serving = False

    def checking(self, check: Callable[[], None], grace: float = 0) -> Callable[[], None]:
        """Returns a function for ``Channel.on_silence``, which tells a slow call from a node that has failed.

        It calls ``check``, and raises its :exc:`NodeFailure` once the node has passed none for ``grace`` seconds.
        """
        passed_at = time.monotonic()

        def on_silence() -> None:
            nonlocal passed_at
            if self._stop.is_set():
                raise NodeFailure("the call was cancelled")
            if time.monotonic() > self._deadline + self.patience:
                raise NodeFailure("no response")
            if not self.allows_slow_calls:
                if time.monotonic() - passed_at >= grace:
                    raise NodeFailure("no response")
                return
            try:
                check()
            except Full:
                pass
            except NodeFailure:
                if time.monotonic() - passed_at >= grace:
                    raise
                return
            passed_at, self.was_serving = time.monotonic(), True

        return on_silence

    def reasons(self) -> str:
        """Returns the failure of each node."""
        reasons = dict.fromkeys(f"{node}: {failure}" for node, failure in self.failures.items())
        return "; ".join(reasons) or "none was found"

    def advice(self, timeout: float) -> str:
        """Returns the end of the error, which is empty unless the search has run out of the client's ``timeout``."""
        if timeout != self._timeout or time.monotonic() < self._failing_since + timeout or self.is_rejected():
            return ""
        return (
            f" (gave up after {timeout:g} s; to wait at a boot, first call hearth.wait_for('Pyro.NameServer'),"
            " or use hearth.connect(timeout=SECONDS), which serve and publish take as ns=)"
        )

    def declined(self) -> str | None:
        """Returns the error of a node that runs but cannot serve, if there is one."""
        return next((str(failure) for failure in self.failures.values() if isinstance(failure, Declined)), None)

    def denial(self) -> str | None:
        """Returns the error of a node that has denied the call, if every node that has answered has denied it."""
        failures = self.failures.values()
        if any(isinstance(it, (Declined, Full)) or f"{it}: ".startswith(TRY_ELSEWHERE) for it in failures):
            return None
        return next((str(it) for it in failures if isinstance(it, Denied)), None)
