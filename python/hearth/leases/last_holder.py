"""Makes a standby wait for the holder that it has seen, where the name server cannot.

Another registry does not know how long the lease of that holder was, and may not know that it has a predecessor. A
lease from release 0.8.0 is not tied to its name, and so does not keep the lock when the name is removed.
"""

from __future__ import annotations

import time

from ..client.client import listed_lease
from ..client.nodes import Nodes
from ..client.records import Record
from ..common.failover import Search
from .lock_lease import is_lock_lease

OTHER_REGISTRY = "another registry answers, and the last holder may run until its lease would have ended"
NAME_REMOVED = "the last holder has lost the name, but may run until its lease ends"


class LastHolder:
    """The latest holder of a name. Until its lease is known, that counts as long as the standby's own ``ttl``."""

    def __init__(self, ttl: float) -> None:
        self._ttl = ttl
        self._run: str | None = None
        #: The time by which the holders in earlier registries have stopped.
        self._stopped = time.monotonic()
        #: Its lease, if the name server does not tie that to the name.
        self._lease: str | None = None
        #: The time since which the name is known to be absent, while that lease exists.
        self._absent_since: float | None = None

    def follow(self, run: str) -> float:
        """Takes note of the registry that answers now. Returns the seconds that an earlier holder may still run."""
        if self._run not in (None, run):
            self._stopped = max(self._stopped, time.monotonic() + self._ttl)
        self._run = run
        return self._stopped - time.monotonic()

    def note(self, nodes: Nodes, search: Search, record: Record) -> None:
        """Takes note of the name's record."""
        self._absent_since = None
        if (lease := record["lease"]) is not None:
            self._ttl = _seconds_of(nodes, search, lease) or self._ttl
            self._lease = None if is_lock_lease(lease) else lease

    def keeps_lease(self, nodes: Nodes, search: Search) -> bool:
        """Returns true if it still has a lease that the name server does not tie to the name."""
        if self._lease is not None and _seconds_of(nodes, search, self._lease) is None:
            self._lease = None
        return self._lease is not None

    def outlasts_name(self) -> bool:
        """Takes note that the name is absent. Returns false after one ``ttl``: the lease is kept for other names."""
        if self._absent_since is None:
            self._absent_since = time.monotonic()
        return time.monotonic() < self._absent_since + self._ttl


def _seconds_of(nodes: Nodes, search: Search, lease: str) -> float | None:
    listed = listed_lease(nodes, search, lease)
    return None if listed is None else float(listed["seconds"])
