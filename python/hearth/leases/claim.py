"""Names under one lease: the calls that register, renew and revoke them."""

from __future__ import annotations

import math
import os
import threading
import time
import weakref
from typing import Any, Callable, Iterable, Iterator, Mapping, Sequence, cast

from ..client.addresses import is_own, repaired_host
from ..client.changes import Watch
from ..client.client import explaining_uri, listed_lease, seconds, tag_list, uri_text
from ..client.nodes import REGISTRY, Nodes
from ..client.records import URI, Record, Tags
from ..common import exits, platform, threads
from ..common.connection import BATCH
from ..common.endpoints import Endpoint
from ..common.failover import OUTCOME_UNKNOWN, PATIENCE, Denied, Search, log
from ..common.interruptions import ignoring
from ..common.rotation import DENIED
from .handle import Handle
from .lock_lease import is_lock_lease, new_lock_lease

TTL_MIN, _TTL_MAX = 2, 604_800
#: The part of a lease that a holder relies on. The rest allows for clocks that run at different rates.
_TRUSTED_SHARE = 0.95
#: Seconds between two renewals at most, so that a removed name also returns soon under a long lease.
_RENEWAL_INTERVAL_MAX = 10.0
#: Seconds that the end of a block tries to revoke its lease.
_REVOKE_TIMEOUT = 5.0
#: Seconds before a step that has failed is repeated.
PAUSE = 0.2
CONFLICT = "conflict: "
#: The names from which they are registered in batches, and the most in one batch.
_BATCH_LEN_MIN, _BATCH_LEN_MAX = 8, 1000
#: The names that a message lists at most.
_LISTED_COUNT_MAX = 8

#: The claims of this process, each with its handle.
claims: dict[Claim, weakref.ref[Handle]] = {}
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=claims.clear)


def listing(names: Sequence[str]) -> str:
    """Returns names for a message."""
    if len(names) <= _LISTED_COUNT_MAX:
        return ", ".join(names)
    return f"{', '.join(names[:3])} and {len(names) - 3} more"


class Claim:
    """Names under a lease, and the threads that keep them."""

    def __init__(
        self, nodes: Nodes, uris: Mapping[str, URI], metadata: Tags | None, ttl: float, is_closed: threading.Event
    ) -> None:
        if seconds("ttl", ttl, TTL_MIN) > _TTL_MAX:
            raise ValueError(f"invalid ttl {ttl!r}: expected at most {_TTL_MAX} seconds")
        self.nodes = nodes
        self.errors = nodes.pyro.errors
        self.names = list(uris)
        self.name = self.names[0]
        """The first name. A lock has no other."""
        self.lease: str | None = None
        self.interval = min(ttl / 3, _RENEWAL_INTERVAL_MAX)
        """Seconds between two renewals."""
        self.is_closed = is_closed
        self.refusal: str | None = None
        """The error of the latest registration, if the table of leases was full."""
        self.has_moved = False
        """True from the time at which it registers its name again for a new address."""
        self.next_lease: str | None = None
        """For a lock, the id of its next lease."""
        self.is_published = False
        """True once its handle, a :class:`Publication`, has registered the name."""
        self.is_replaced = False
        """True from the time at which a later handle of this process has taken the name, until it has it back."""
        self.starter = threading.current_thread()
        """The thread that has started its handle."""
        #: The address of this machine that ``--repair-addresses`` has put into the URI.
        self._address: str | None = None
        #: True if the next lease may exist, because a request for it has had no response.
        self._is_in_doubt = False
        #: The names that other programs had at the latest look.
        self._overwritten: list[str] = []
        self._changes: Watch | None = None
        tags = tag_list(metadata)
        self._entries = {name: (name, uri_text(uri), tags) for name, uri in uris.items()}
        self.ttl = ttl
        #: The time at which the latest successful grant or renewal was sent.
        self._sent_at = -math.inf
        self._threads: list[threading.Thread] = []
        self._pid = os.getpid()

    @property
    def valid_until(self) -> float:
        """The value of :func:`platform.now` before which the lease does not expire."""
        return self._sent_at + _TRUSTED_SHARE * self.ttl

    def _search(self, timeout: float, stop: threading.Event | None) -> Search:
        # A silent node or connection must leave time for at least two more tries.
        search = Search(self.nodes.rotation, timeout, min(PATIENCE, self.ttl / 8), stop=stop)
        return search.hurried(min(search.patience_max, max(self.ttl / 6, TTL_MIN / 5)))

    def watch(self, since: str) -> Watch:
        """Returns the changes of the name and of longer ones, until :meth:`close`."""
        changes = self._changes = Watch(self.nodes, self.name, since)
        if self.is_closed.is_set():
            changes.close()
        return changes

    def _write(self, search: Search, method: str, *args: Any) -> Any:
        search.grace = max(self.interval, TTL_MIN)
        return self.nodes.write(search, REGISTRY, method, *args)

    def register(self, if_revision: str | None, timeout: float, names: Sequence[str] = ()) -> Record | None:
        """Registers some names, by default all. Returns the record of the first, or ``None`` to be tried again."""
        names = names or self.names
        name, uri, _ = self._entries[names[0]]
        with explaining_uri(self.nodes, name, uri):
            record = self._register(names, if_revision, timeout)
        if record is not None:
            self._address = repaired_host(self.nodes, uri, record["uri"])
        return record

    def follow_address(self, records: Iterable[Record], timeout: float) -> None:
        """Registers these names again under its lease, if this machine has lost the address in their URIs."""
        if self._address is None or is_own(self._address):
            return
        moved = None
        for record in records:
            self.has_moved, entry = True, self._entries[record["name"]]
            moved = entry, self._put([record["name"]], record["revision"], timeout)["uri"]
        if moved is not None:
            (name, sent, _), uri = moved
            log.warning("this machine no longer has the address %s, so %s is now %s", self._address, name, uri)
            self._address = repaired_host(self.nodes, sent, uri)

    def _grant(self, timeout: float) -> str:
        """Returns a new lease. For a lock, it raises ``conflict: `` unless the name is free."""

        def grant(*arguments: str) -> Any:
            return self._write(self._search(timeout, self.is_closed), "grant_lease", self.ttl, *arguments)

        wanted, was_in_doubt = self.next_lease, self._is_in_doubt
        if wanted is None:
            return str(grant())
        self._is_in_doubt = True
        try:
            try:
                lease = grant(self.name, wanted)
            except TypeError:
                # A node of 0.8.0 takes no id. After a lost response, the name would make us give way to ourselves.
                lease = grant() if was_in_doubt else grant(self.name)
        except self.errors.PyroError as error:
            self._is_in_doubt = was_in_doubt or str(error).startswith(OUTCOME_UNKNOWN)
            raise
        self._is_in_doubt = was_in_doubt and lease != wanted
        if lease is None:
            raise self.errors.NamingError(CONFLICT)
        if lease == wanted:
            self.next_lease = new_lock_lease(self.name)
        return str(lease)

    def _register(self, names: Sequence[str], if_revision: str | None, timeout: float) -> Record | None:
        refusal, self.refusal = self.refusal, None
        try:
            if self.lease is None:
                sent_at = platform.now()
                self.lease = self._grant(timeout)
                self._sent_at = sent_at
            # If the block ends after this test, it sees the lease and revokes it.
            if self.is_closed.is_set():
                return None
            return self._put(names, if_revision, timeout)
        except self.errors.NamingError as error:
            if str(error).startswith("refused: too many lease"):
                self.refusal = str(error)
                if refusal is None:
                    log.warning("waiting to register %s: %s", self.name, error)
                self.is_closed.wait(5 * PAUSE)
                return None
            if not str(error).startswith((OUTCOME_UNKNOWN, "unknown lease: ")):
                raise
        if self.lease is not None:
            if not self.strays(timeout).keys() & names and (record := self.look(timeout, names[0])) is not None:
                return record
            # The registration may still be under way. Without its lease, it fails. That of some names only takes absent
            # ones, so it may go on.
            if len(names) == len(self.names):
                self.revoke()
        return None

    def _put(self, names: Sequence[str], if_revision: str | None, timeout: float) -> Record:
        """Registers names under its lease, and returns the record of the first."""
        records: dict[str, Record] = {}
        for start in range(0, len(names) - _BATCH_LEN_MIN + 1, _BATCH_LEN_MAX):
            some = names[start : start + _BATCH_LEN_MAX]
            batch: list[Any] = [("register", (*self._entries[name], self.lease, if_revision), {}) for name in some]
            with ignoring(Exception):
                records.update(zip(some, self._write(self._search(0, self.is_closed), BATCH, *batch)))
        # The limits of a node may refuse a batch. A single call also raises the error that a name has caused.
        for name in names:
            if name not in records:
                if records and platform.now() > self._sent_at + self.interval and not self.renew(timeout):
                    raise self.errors.NamingError("unknown lease: it has expired during the registrations")
                search = self._search(timeout, self.is_closed)
                records[name] = self._write(search, "register", *self._entries[name], self.lease, if_revision)
        return records[names[0]]

    def strays(self, timeout: float) -> dict[str, Record | None]:
        """Returns the names that are not under its lease, each with its record unless it is absent."""
        names, search = self.names, self._search(timeout, self.is_closed)
        listed = None if self.lease is None else listed_lease(self.nodes, search, self.lease)
        # The count tells that no further name has left the lease.
        if listed is not None and listed["name_count"] == len(names) - len(self._overwritten):
            names = self._overwritten
        records = ((name, self.look(timeout, name)) for name in names)
        found = {name: it for name, it in records if it is None or self.lease is None or it["lease"] != self.lease}
        self._overwritten = [name for name, record in found.items() if record is not None]
        return found

    def own_records(self, timeout: float) -> Iterator[Record]:
        """Yields the records of the names that are under its lease."""
        for name in self.names:
            if (record := self.look(timeout, name)) and self.lease is not None and record["lease"] == self.lease:
                yield record

    def look(self, timeout: float, name: str | None = None) -> Record | None:
        """Returns the record of a name, by default the first, or ``None`` if it is absent."""
        try:
            search = self._search(timeout, self.is_closed)
            return cast(Record, self.nodes.read_confirmed(search, REGISTRY, "get", name or self.name))
        except self.errors.NamingError as error:
            if not str(error).startswith("unknown name: "):
                raise
            return None

    def still(self, record: Record, timeout: float) -> Record | None:
        """Returns the name's record if it is still this registration. A restore keeps its lease, but no revisions."""
        now = self.look(timeout)
        return now if now and (now["lease"], now["created"]) == (record["lease"], record["created"]) else None

    def renew(self, timeout: float) -> bool:
        """Renews the lease. Returns false if it has ended."""
        search, lease = self._search(timeout, self.is_closed), self.lease

        def attempt(endpoint: Endpoint) -> None:
            sent_at = platform.now()
            try:
                self.nodes.call(search, endpoint, REGISTRY, "renew_lease", [lease])
            except self.errors.NamingError as error:
                # A lease from a learned node belongs to this machine's address, and not to `loopback` at the given one.
                if str(error).startswith(DENIED):
                    raise Denied(str(error)) from None
                raise
            self._sent_at = sent_at

        try:
            if lease is not None:
                self.nodes.run(search, attempt)
        except self.errors.NamingError as error:
            if not str(error).startswith("unknown lease: "):
                raise
            self.lease = None
        return self.lease is not None

    def revoke(self) -> None:
        """Ends the lease, which removes the name only if it is still under that lease. A failure is only logged."""
        deadline = time.monotonic() + min(self.ttl, _REVOKE_TIMEOUT)
        if (lease := self.lease) is not None:
            self._end(lease, deadline)
            self.lease = None
        if self._is_in_doubt and (lease := self.next_lease) is not None:
            self._is_in_doubt, self.next_lease = False, new_lock_lease(self.name)
            self._end(lease, deadline)

    def _end(self, lease: str, deadline: float) -> None:
        force = [True] if is_lock_lease(lease) else []
        while True:
            left = deadline - time.monotonic()
            try:
                self._write(self._search(left, None), "revoke_lease", lease, *force)
            except TypeError:
                # A node of 0.8.0 needs no force.
                if force:
                    force = []
                    continue
                raise
            except self.errors.PyroError as error:
                if str(error).startswith(OUTCOME_UNKNOWN) and left > 0:
                    continue
                if not str(error).startswith("unknown lease: "):
                    names = listing(self.names)
                    log.warning("cannot revoke the lease of %s, which expires by itself: %s", names, error)
            return

    def await_renewal(self) -> bool:
        """Waits until the next renewal is due. Returns false if the block has ended."""
        due = max(self._sent_at + self.interval, platform.now() + PAUSE)
        if self.is_closed.wait(due - platform.now()):
            return False
        if due < self.valid_until - self.interval / 2 and platform.now() > self.valid_until:
            log.warning(
                "the lease of %s (ttl %g s) was not renewed for %.0f s: the process was paused, or a call held the GIL "
                "or blocked the event loop; use a longer ttl, or make that call in another process",
                *(self.name, self.ttl, platform.now() - self._sent_at),
            )
        return True

    def start(self, work: Callable[[], None]) -> threading.Thread:
        """Runs a function in a thread, which :meth:`close` waits for."""
        thread = threads.start(self.name, work)
        self._threads.append(thread)
        return thread

    def close(self) -> None:
        """Stops the threads and revokes the lease. In a forked child, the name remains the parent's."""
        if os.getpid() != self._pid:
            return
        self.is_closed.set()
        claims.pop(self, None)
        if self._changes is not None:
            self._changes.close()
        self.revoke()
        exits.discard(self.close)
        for thread in self._threads:
            if thread is not threading.current_thread():
                thread.join(PATIENCE)
