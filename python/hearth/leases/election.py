""":func:`elect`: one program holds a name at a time, and the others stand by."""

from __future__ import annotations

import math
import os
import threading
import time

from ..client.changes import Watch, present
from ..client.client import ABSENT, NameServer, seconds
from ..client.records import URI, Change, Record, Tags
from ..common import platform, threads
from ..common.connection import THROTTLED
from ..common.failover import TRY_ELSEWHERE, Denied, Search, log
from .claim import CONFLICT, PAUSE, Claim, claims
from .holder import Holder
from .last_holder import NAME_REMOVED, OTHER_REGISTRY, LastHolder
from .lock_lease import is_lock_lease, new_lock_lease

#: Seconds after which a standby asks again if the name is absent, but not free.
_RIVAL_TIMEOUT = 0.5
#: Seconds between two looks at the clock while a thread waits for the end of a term. No timer counts a suspend.
_STEP = 0.25


class Term:
    """The time during which a program holds a name. :func:`hearth.elect` yields it.

    ``lost`` is set:

    - before the lease can expire: when 95 % of ``ttl`` have passed since the last successful renewal was sent,
      also in a suspend. An outage or an election of more than half of ``ttl`` can therefore end a term;
    - as soon as the program learns that the name was removed, overwritten, or lost by a name server without RocksDB.
      The next holder waits until this one has left its block, or can no longer renew its lease.

    Tokens are below 2^63, and grow within one registry whatever the clocks say. After a restore, a new cluster, or the
    restart of a single node without RocksDB, they keep growing unless the server's clock was set back.
    """

    def __init__(self, token: int, lost: threading.Event) -> None:
        self.token = token
        """The fencing token, which is greater than that of each earlier holder."""
        self.lost = lost
        """Set once this program must stop acting as the holder. It stays set."""


class Election(Holder, Term):
    """Waits for a name and holds it. :func:`hearth.elect` returns it. Once it has started, it is a :class:`Term`."""

    def __init__(
        self, name: str, uri: URI, metadata: Tags | None, ttl: float, ns: NameServer, timeout: float | None
    ) -> None:
        super().__init__(name, uri, metadata, ttl, ns)
        self._timeout = timeout

    def _take(self, claim: Claim) -> Record:
        claim.next_lease = new_lock_lease(claim.name)
        record = _win(claim, math.inf if self._timeout is None else seconds("timeout", self._timeout, 0))
        lost, changes = _Lost(claim.valid_until), claim.watch(record["revision"])
        self.token, self.lost = int(record["token"]), lost
        claim.start(lambda: _keep_elected(claim, record, lost))
        claim.start(lambda: _watch_elected(claim, record, changes, lost))
        return record

    def _has_lease(self) -> bool:
        """Returns true while its lease keeps the next holder back, which can be longer than its term."""
        return self._claim is not None and self._claim.lease is not None and platform.now() < self._claim.valid_until

    def _release(self) -> None:
        if hasattr(self, "lost"):
            self.lost.set()
        super()._release()


def elect(
    name: str,
    uri: URI,
    ttl: float = 10,
    ns: NameServer = None,
    metadata: Tags | None = None,
    timeout: float | None = None,
) -> Election:
    """Waits until a name is absent, and holds it while a ``with`` block runs, or from ``start()`` to ``close()``.

    It waits through outages of the name server, and for the removal of a name that has no lease. The wait raises a
    ``NamingError`` that starts with ``timed out: `` after ``timeout`` seconds, or with ``cancelled: `` if another
    thread calls ``close()``. ``ns`` is as for :func:`hearth.wait_for`.

    It also waits until the last holder must have stopped, if that has lost the name without giving it up. After a
    restore, or the start of a name server without RocksDB or with a new directory, that takes ``ttl`` seconds, so give
    all contenders the same.

    The program must stop acting as the holder once its :class:`Term` is lost. To compete again, it leaves the block and
    calls ``elect`` again. Leaving ``requestLoop`` closes no connection, so a server should use :func:`hearth.serve`
    with ``standby``.
    """
    return Election(name, uri, metadata, ttl, ns, timeout)


def _win(claim: Claim, timeout: float) -> Record:
    """Waits until the name is registered under a fresh lease. Returns its record."""
    nodes, deadline, reason = claim.nodes, time.monotonic() + timeout, ""
    last, hindrance = LastHolder(claim.ttl), _Hindrance(claim.name)

    def left() -> float:
        return max(deadline - time.monotonic(), 0)

    def search() -> Search:
        return nodes.search(left(), deadline, claim.is_closed).hurried()

    def stand_by(changes: Watch, why: str) -> None:
        """Takes note of the holder, and returns when the name may be free. ``why`` is the reason if it has none."""
        nonlocal reason
        while (holder := claim.look(left())) is None:
            hindrance.note(why)
            if _next_event(claim, changes, min(_RIVAL_TIMEOUT, left())) != "register":
                return
            why = ""
        hindrance.note("")
        last.note(nodes, search(), holder)
        reason = reason or _log_holder(holder)
        while _next_event(claim, changes, left()) not in ("remove", "reset", None):
            pass

    def attempt() -> Record | None:
        # From before the attempt, so that no removal after a conflict is missed.
        page = present(nodes, search())
        if (delay := last.follow(page["run"])) > 0:
            hindrance.note(OTHER_REGISTRY)
            claim.is_closed.wait(min(delay, _RIVAL_TIMEOUT, left()))
            return None
        if last.keeps_lease(nodes, search()) and claim.look(left()) is None and last.outlasts_name():
            hindrance.note(NAME_REMOVED)
            claim.is_closed.wait(min(_RIVAL_TIMEOUT, left()))
            return None
        try:
            record = claim.register(ABSENT, left())
        except claim.errors.NamingError as error:
            if not str(error).startswith(CONFLICT):
                raise
            why = "" if claim.lease else str(error)[len(CONFLICT) :]
            claim.revoke()
            with claim.watch(page["revision"]) as changes:
                stand_by(changes, why)
            return None
        if record is not None:
            # The steps so far may have led to another registry, or taken most of the lease.
            is_free = last.follow(present(nodes, search())["run"]) <= 0
            if is_free and claim.renew(left()) and platform.now() < claim.valid_until:
                return record
            claim.revoke()
        claim.is_closed.wait(PAUSE)
        return None

    while True:
        try:
            if (record := attempt()) is not None:
                return record
        except claim.errors.PyroError as error:
            is_away = isinstance(error, claim.errors.CommunicationError) or isinstance(error.__cause__, Denied)
            if left() or not (is_away or str(error).startswith(("timed out: ", *TRY_ELSEWHERE, *THROTTLED))):
                raise
            reason = reason or str(error)
        if not left():
            reason = claim.refusal or hindrance.reason or reason or "another program was faster"
            raise claim.errors.NamingError(f"timed out: waited {timeout:g} s for {claim.name}: {reason}")


class _Hindrance:
    """The reason why an absent name is not free."""

    def __init__(self, name: str) -> None:
        self._name = name
        self.reason = ""
        self._logged = ""

    def note(self, reason: str) -> None:
        """Logs a reason once. One that does not last was another contender, in the moment before it registered."""
        if reason and reason == self.reason != self._logged:
            self._logged = reason
            log.warning("waiting for %s: %s", self._name, reason)
        self.reason = reason


def _next_event(claim: Claim, changes: Watch, timeout: float) -> str | None:
    """Returns the kind of the name's next change, or ``None`` after ``timeout`` seconds."""
    deadline = time.monotonic() + timeout
    try:
        while (left := deadline - time.monotonic()) > 0:
            changes.timeout = left
            if event := _event_of(claim.name, next(changes)):
                return event
    except claim.errors.NamingError as error:
        if not str(error).startswith("timed out: "):
            raise
    return None


def _log_holder(record: Record) -> str:
    own_leases = [claim.lease for claim in claims.copy() if claim.starter is threading.current_thread()]
    remark = ""
    if record["lease"] is None:
        remark = " without a lease; remove the name if its program has exited"
    elif record["lease"] in own_leases:
        remark = " through an earlier handle of this thread; close that handle first"
    reason = f"held by {record['uri']}{remark}"
    (log.warning if remark else log.info)("waiting for %s: %s", record["name"], reason)
    return reason


def _keep_elected(claim: Claim, record: Record, lost: _Lost) -> None:
    while claim.await_renewal() and not lost.is_set():
        try:
            if not claim.renew(claim.interval):
                lost.set()
                return
            lost.postpone(claim.valid_until)
            # The watch is quicker, but a node may refuse it.
            if now := claim.still(record, claim.interval):
                claim.follow_address([now], claim.interval)
            else:
                lost.set()
        except Exception as error:
            if not claim.is_closed.is_set():
                log.warning("cannot renew the lease of %s: %s", claim.name, error)
    if not lost.is_overdue():
        _keep_lock(claim)


def _keep_lock(claim: Claim) -> None:
    """Keeps the next holder back after the name was taken away, for the program may act until it leaves its block."""
    while is_lock_lease(claim.lease or "") and platform.now() < claim.valid_until and not claim.is_closed.is_set():
        try:
            # A restore ends the term, but brings the name back under this lease. That name must expire.
            if (record := claim.look(claim.interval)) and record["lease"] == claim.lease:
                return
            claim.renew(claim.interval)
        except Exception as error:
            log.debug("cannot renew the lease of %s: %s", claim.name, error)
        claim.await_renewal()


def _watch_elected(claim: Claim, record: Record, changes: Watch, lost: _Lost) -> None:
    try:
        for change in changes:
            event = _event_of(claim.name, change)
            is_in_doubt = event == "reset" or (event == "register" and claim.has_moved)
            if not claim.still(record, math.inf) if is_in_doubt else event in ("register", "remove"):
                lost.set()
                return
    except Exception as error:
        if not claim.is_closed.is_set():
            log.warning("cannot watch %s, so its removal is noticed only at a renewal: %s", claim.name, error)


def _event_of(name: str, change: Change) -> str | None:
    """Returns the kind of a change that concerns this name, and not a longer one."""
    return str(change["event"]) if change["name"] == name or change["event"] == "reset" else None


class _Lost(threads.Event):
    """An event that is set at a time of :func:`platform.now`, and in a forked child.

    Its methods read the clock. A timer thread could run after the holder's own when a stopped process continues.
    """

    def __init__(self, deadline: float) -> None:
        super().__init__()
        self._deadline = deadline
        self._pid = os.getpid()

    def is_overdue(self) -> bool:
        """Returns true if the deadline has passed."""
        return platform.now() >= self._deadline

    def postpone(self, deadline: float) -> None:
        """Moves the deadline, unless it has passed."""
        if not self.is_set():
            self._deadline = deadline

    def is_set(self) -> bool:
        if platform.now() >= self._deadline or os.getpid() != self._pid:
            self.set()
        return super().is_set()

    def wait(self, timeout: float | None = None) -> bool:
        end = math.inf if timeout is None else time.monotonic() + timeout
        while not self.is_set() and time.monotonic() < end:
            super().wait(min(end - time.monotonic(), self._deadline - platform.now(), _STEP))
        return self.is_set()
