"""What a standby remembers of the holder, in case another registry answers that knows nothing of it."""

from __future__ import annotations

import contextlib
import time

from .failover import Search, log
from .nodes import REGISTRY, Nodes
from .records import Record


class LastHolder:
    """The latest holder of a name. Until its lease is known, that counts as long as the standby's own ``ttl``."""

    def __init__(self, name: str, ttl: float) -> None:
        self._name = name
        self._ttl = ttl
        self._run: str | None = None
        #: The time by which the holders in earlier registries have stopped.
        self._stopped = time.monotonic()

    def follow(self, run: str) -> float:
        """Takes note of the registry that answers now. Returns the seconds that an earlier holder may still run."""
        if self._run not in (None, run):
            self._stopped = max(self._stopped, time.monotonic() + self._ttl)
            log.warning(
                "another registry answers, after a restore or a restart without RocksDB; waiting %g s for the last "
                "holder of %s to stop",
                *(self._ttl, self._name),
            )
        self._run = run
        return self._stopped - time.monotonic()

    def note(self, nodes: Nodes, search: Search, record: Record | None) -> None:
        """Takes note of the name's record."""
        if record is None or record["lease"] is None:
            return
        # Leases are listed in the order of their ids. Release 0.3.0 lists none.
        before = f"{max(int(record['lease'], 16) - 1, 0):032x}"
        with contextlib.suppress(AttributeError, nodes.pyro.errors.NamingError):
            for lease in nodes.read(search, REGISTRY, "leases", before, 1)["leases"]:
                if lease["id"] == record["lease"]:
                    self._ttl = lease["seconds"]
