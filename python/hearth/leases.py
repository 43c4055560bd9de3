"""Names that stay registered while a block of code runs: :func:`publish` and :func:`elect`."""

from __future__ import annotations

import contextlib
import math
import os
import threading
import time
from typing import Any, Callable, Iterable, Iterator

from .changes import Watch, current_revision
from .client import ABSENT, Record, nodes_of, seconds, tag_list, uri_text
from .endpoints import Endpoint
from .failover import OUTCOME_UNKNOWN, PATIENCE, Search, log
from .nodes import REGISTRY, Nodes

_TTL_MIN, _TTL_MAX = 2, 604_800
#: The part of a lease that a holder relies on. The rest allows for clocks that run at different rates.
_TRUSTED_SHARE = 0.95
#: Seconds between two renewals at most, so that a removed name also returns soon under a long lease.
_RENEWAL_INTERVAL_MAX = 10.0
#: Seconds that the end of a block tries to revoke its lease.
_REVOKE_TIMEOUT = 5.0
#: Seconds before a step that has failed is repeated.
_PAUSE = 0.2
#: More than the commands in one log entry, whose position is the second part of a revision.
_POSITION_COUNT = 1000


class Term:
    """The time during which a program holds a name. :func:`hearth.elect` yields it."""

    def __init__(self, token: int, lost: threading.Event) -> None:
        #: The fencing token, which is greater than that of each earlier holder.
        self.token = token
        #: Set once this program must stop acting as the holder. It stays set.
        self.lost = lost


@contextlib.contextmanager
def publish(
    name: str, uri: Any, metadata: Iterable[str] | None = None, ttl: float = 10, ns: Any = None
) -> Iterator[None]:
    """Keeps a name registered while the block runs. If the program dies, the name is removed after ``ttl`` seconds.

    Entering replaces an existing registration. Later, the name is registered again whenever it is absent. ``ns`` is as
    for :func:`hearth.wait_for`.
    """
    with contextlib.closing(_Claim(nodes_of(ns, uri), name, uri, metadata, ttl)) as claim:
        deadline = time.monotonic() + claim.nodes.timeout
        while claim.register(None, claim.nodes.timeout) is None:
            if time.monotonic() > deadline:
                raise claim.errors.NamingError(f"{OUTCOME_UNKNOWN}no node has confirmed the registration of {name}")
            time.sleep(_PAUSE)
        claim.start(lambda: _keep_published(claim))
        yield


@contextlib.contextmanager
def elect(name: str, uri: Any, ttl: float = 10, ns: Any = None) -> Iterator[Term]:
    """Waits until a name is absent, registers it, and holds it while the block runs.

    It waits for the name server, too. The block must end its work once ``term.lost`` is set. ``ns`` is as for
    :func:`hearth.wait_for`.
    """
    with contextlib.closing(_Claim(nodes_of(ns, uri), name, uri, None, ttl)) as claim:
        record = _win(claim)
        lost = _Lost(claim.valid_until)
        with Watch(claim.nodes, name, record["revision"]) as changes:
            try:
                claim.start(lambda: _keep_elected(claim, record, lost))
                claim.start(lambda: _watch_elected(claim, record, changes, lost))
                yield Term(_token(record), lost)
            finally:
                lost.set()


def _token(record: Record) -> int:
    """Returns the fencing token of a registration. With a server that sends none, it follows from the revision."""
    index, position = record["revision"].split(".")
    return int(record.get("token") or int(index) * _POSITION_COUNT + int(position))


class _Claim:
    """A name under a lease, and the threads that keep it."""

    def __init__(self, nodes: Nodes, name: str, uri: Any, metadata: Iterable[str] | None, ttl: float) -> None:
        if seconds("ttl", ttl, _TTL_MIN) > _TTL_MAX:
            raise ValueError(f"invalid ttl {ttl!r}: expected at most {_TTL_MAX} seconds")
        self.nodes = nodes
        self.errors = nodes.pyro.errors
        self.name = name
        self.lease: str | None = None
        #: Seconds between two renewals.
        self.interval = min(ttl / 3, _RENEWAL_INTERVAL_MAX)
        self.is_closed = threading.Event()
        self._entry = (name, uri_text(uri), tag_list(metadata))
        self._ttl = ttl
        #: The time at which the latest successful grant or renewal was sent.
        self._sent_at = -math.inf
        self._threads: list[threading.Thread] = []
        self._pid = os.getpid()

    @property
    def valid_until(self) -> float:
        """The value of :func:`time.monotonic` before which the lease does not expire."""
        return self._sent_at + _TRUSTED_SHARE * self._ttl

    def _search(self, timeout: float, stop: threading.Event | None) -> Search:
        # A node that hangs costs two times the patience, which must leave time to renew at another.
        return Search(self.nodes.rotation, timeout, min(PATIENCE, self._ttl / 8), stop=stop)

    def _write(self, search: Search, method: str, *args: Any) -> Any:
        search.grace = self.interval
        return self.nodes.write(search, REGISTRY, method, *args)

    def register(self, if_revision: str | None, timeout: float) -> Record | None:
        """Registers the name and returns its record, or ``None`` if it is worth another try."""
        try:
            if self.lease is None:
                sent_at = time.monotonic()
                self.lease = self._write(self._search(timeout, self.is_closed), "grant_lease", self._ttl)
                self._sent_at = sent_at
            # If the block ends after this test, it sees the lease and revokes it.
            if self.is_closed.is_set():
                return None
            search = self._search(timeout, self.is_closed)
            return dict(self._write(search, "register", *self._entry, self.lease, if_revision))
        except self.errors.NamingError as error:
            if not str(error).startswith((OUTCOME_UNKNOWN, "unknown lease: ")):
                raise
        if self.lease is not None:
            record = self.look(timeout)
            if record is not None and record["lease"] == self.lease:
                return record
            # The registration may still be under way. Without its lease, it fails.
            self.revoke()
        return None

    def look(self, timeout: float) -> Record | None:
        """Returns the record of the name, or ``None`` if it is absent."""
        try:
            return dict(self.nodes.read(self._search(timeout, self.is_closed), REGISTRY, "get", self.name))
        except self.errors.NamingError as error:
            if not str(error).startswith("unknown name: "):
                raise
            return None

    def has(self, record: Record, timeout: float) -> bool:
        """Returns true if the name is still this registration. A restore keeps its lease, but not its revisions."""
        now = self.look(timeout)
        return now is not None and (now["lease"], now["created"]) == (record["lease"], record["created"])

    def renew(self, timeout: float) -> bool:
        """Renews the lease. Returns false if it has ended."""
        search = self._search(timeout, self.is_closed)

        def attempt(endpoint: Endpoint) -> None:
            sent_at = time.monotonic()
            self.nodes.call(search, endpoint, REGISTRY, "renew_lease", [self.lease])
            self._sent_at = sent_at

        try:
            if self.lease is not None:
                self.nodes.run(search, attempt)
        except self.errors.NamingError as error:
            if not str(error).startswith("unknown lease: "):
                raise
            self.lease = None
        return self.lease is not None

    def revoke(self) -> None:
        """Ends the lease, which removes the name only if it is still under that lease. A failure is only logged."""
        lease, deadline = self.lease, time.monotonic() + min(self._ttl, _REVOKE_TIMEOUT)
        while lease is not None:
            left = deadline - time.monotonic()
            try:
                self._write(self._search(left, None), "revoke_lease", lease)
            except self.errors.PyroError as error:
                if str(error).startswith(OUTCOME_UNKNOWN) and left > 0:
                    continue
                if not str(error).startswith("unknown lease: "):
                    log.warning("cannot revoke the lease of %s, which expires by itself: %s", self.name, error)
            self.lease = lease = None

    def await_renewal(self) -> bool:
        """Waits until the next renewal is due. Returns false if the block has ended."""
        return not self.is_closed.wait(max(self._sent_at + self.interval - time.monotonic(), _PAUSE))

    def start(self, work: Callable[[], None]) -> None:
        """Runs a function in a thread, which :meth:`close` waits for."""
        thread = threading.Thread(target=work, name=f"hearth-{self.name}", daemon=True)
        thread.start()
        self._threads.append(thread)

    def close(self) -> None:
        """Stops the threads and revokes the lease. In a forked child, the name remains the parent's."""
        if os.getpid() != self._pid:
            return
        self.is_closed.set()
        self.revoke()
        for thread in self._threads:
            # The garbage collector may end an abandoned block in any thread.
            if thread is not threading.current_thread():
                thread.join(PATIENCE)


def _keep_published(claim: _Claim) -> None:
    reported = None
    while claim.await_renewal():
        problem = None
        try:
            claim.renew(claim.interval)
            record = claim.look(claim.interval)
            if record is None:
                if claim.register(ABSENT, claim.interval) is not None:
                    log.warning("%s was absent and is registered again", claim.name)
            elif claim.lease is None or record["lease"] != claim.lease:
                problem = f"it is now registered as {record['uri']} outside of this block"
        except Exception as error:
            problem = str(error)
        if problem and not reported and not claim.is_closed.is_set():
            log.warning("cannot keep %s registered, and will try again: %s", claim.name, problem)
        reported = problem
        if claim.lease is None:
            claim.is_closed.wait(claim.interval)


def _win(claim: _Claim) -> Record:
    """Waits until the name is registered under a fresh lease. Returns its record."""
    nodes = claim.nodes
    while True:
        # From before the attempt, so that no removal after a conflict is missed.
        since = current_revision(nodes, nodes.search(math.inf))
        try:
            record = claim.register(ABSENT, math.inf)
        except claim.errors.NamingError as error:
            if not str(error).startswith("conflict: "):
                raise
            claim.revoke()
            with Watch(nodes, claim.name, since) as changes:
                next(change for change in changes if _event_of(claim.name, change) in ("remove", "reset"))
            continue
        if record is not None:
            # The steps so far may have taken most of the lease.
            if claim.renew(math.inf) and time.monotonic() < claim.valid_until:
                return record
            claim.revoke()
        time.sleep(_PAUSE)


def _keep_elected(claim: _Claim, record: Record, lost: _Lost) -> None:
    while claim.await_renewal() and not lost.is_set():
        try:
            if not claim.renew(claim.interval):
                lost.set()
                return
            lost.postpone(claim.valid_until)
            # The watch is quicker, but a node may refuse it.
            if not claim.has(record, claim.interval):
                lost.set()
        except Exception as error:
            if not claim.is_closed.is_set():
                log.warning("cannot renew the lease of %s: %s", claim.name, error)


def _watch_elected(claim: _Claim, record: Record, changes: Watch, lost: _Lost) -> None:
    try:
        for change in changes:
            event = _event_of(claim.name, change)
            if event in ("register", "remove") or (event == "reset" and not claim.has(record, math.inf)):
                lost.set()
                return
    except Exception as error:
        if not claim.is_closed.is_set():
            log.warning("cannot watch %s, so its removal is noticed only at a renewal: %s", claim.name, error)


def _event_of(name: str, change: Record) -> str | None:
    """Returns the kind of a change that concerns this name, and not a longer one."""
    return str(change["event"]) if change["name"] == name or change["event"] == "reset" else None


class _Lost(threading.Event):
    """An event that is set at a deadline, and in a forked child.

    Its methods read the clock. A timer thread could run after the holder's own when a stopped process continues.
    """

    def __init__(self, deadline: float) -> None:
        super().__init__()
        self._deadline = deadline
        self._pid = os.getpid()

    def postpone(self, deadline: float) -> None:
        """Moves the deadline, unless it has passed."""
        if not self.is_set():
            self._deadline = deadline

    def is_set(self) -> bool:
        if time.monotonic() >= self._deadline or os.getpid() != self._pid:
            self.set()
        return super().is_set()

    def wait(self, timeout: float | None = None) -> bool:
        end = math.inf if timeout is None else time.monotonic() + timeout
        while not self.is_set() and time.monotonic() < end:
            super().wait(min(end, self._deadline) - time.monotonic())
        return self.is_set()
