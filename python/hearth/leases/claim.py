"""Names that stay registered while a block of code runs: :func:`publish` and :func:`elect`."""

from __future__ import annotations

import abc
import math
import os
import threading
import time
import weakref
from typing import Any, Callable, Iterator, Sequence, cast

from ..client.addresses import is_own, repaired_host, warn_if_unusable
from ..client.changes import Watch, present
from ..client.client import ABSENT, NameServer, explaining_uri, nodes_of, seconds, tag_list, uri_text
from ..client.nodes import REGISTRY, Nodes
from ..client.records import URI, Change, Record, Tags
from ..common import exits, platform, threads
from ..common.connection import THROTTLED
from ..common.endpoints import Endpoint
from ..common.failover import OUTCOME_UNKNOWN, PATIENCE, TRY_ELSEWHERE, Denied, Search, log
from ..common.interruptions import reraise_interruption
from ..common.rotation import DENIED
from .handle import Handle, Self
from .last_holder import NAME_REMOVED, OTHER_REGISTRY, LastHolder
from .lock_lease import is_lock_lease, new_lock_lease

_TTL_MIN, _TTL_MAX = 2, 604_800
#: The part of a lease that a holder relies on. The rest allows for clocks that run at different rates.
_TRUSTED_SHARE = 0.95
#: Seconds between two renewals at most, so that a removed name also returns soon under a long lease.
_RENEWAL_INTERVAL_MAX = 10.0
#: Seconds that the end of a block tries to revoke its lease.
_REVOKE_TIMEOUT = 5.0
#: Seconds before a step that has failed is repeated.
_PAUSE = 0.2
#: Seconds after which a standby asks again if the name is absent, but not free.
_RIVAL_TIMEOUT = 0.5
#: Seconds between two looks at the clock while a thread waits for the end of a term. No timer counts a suspend.
_STEP = 0.25
_CONFLICT = "conflict: "

#: The claims of this process, each with its handle.
_claims: dict[_Claim, weakref.ref[_Holder]] = {}
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_claims.clear)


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


class _Holder(Handle):
    """A handle of a name under a lease."""

    #: The advice for a URI that other machines cannot use.
    _cure = "use hearth.serve, or set PYRO_HOST={}"

    def __init__(self, name: str, uri: URI, metadata: Tags | None, ttl: float, ns: NameServer) -> None:
        Handle.__init__(self, name)
        self._arguments = (ns, uri, metadata, ttl)
        self._claim: _Claim | None = None

    @abc.abstractmethod
    def _take(self, claim: _Claim) -> Record:
        """Registers the name, and starts the threads that keep it."""

    def _open(self) -> None:
        ns, uri, metadata, ttl = self._arguments
        claim = self._claim = _Claim(nodes_of(ns, uri), self.name, uri, metadata, ttl, self._is_closed)
        _claims[claim] = weakref.ref(self)
        try:
            record = self._take(claim)
            claim.start(lambda: warn_if_unusable(claim.nodes, claim.name, record["uri"], self._cure)).join(_PAUSE)
        except Exception as error:
            reraise_interruption(error)
            if not self._is_closed.is_set():
                raise
        if self._is_closed.is_set():
            raise claim.errors.NamingError(f"cancelled: the wait for {self.name} was closed")

    def _release(self) -> None:
        if self._claim is not None:
            self._claim.close()


class Publication(_Holder):
    """Keeps a name registered. :func:`hearth.publish` returns it."""

    #: The earlier claims that its start has replaced.
    _replaced: Sequence[_Claim] = ()

    def __enter__(self: Self) -> Self:
        # The program has written `with publish(…).start():`, which is a block after all.
        for claim in cast(Publication, self)._replaced:
            claim.is_replaced = False
        return Handle.__enter__(self)

    def _take(self, claim: _Claim) -> Record:
        deadline = time.monotonic() + claim.nodes.timeout
        # A start that is still under way is not among these, so that two starts cannot end each other.
        earlier = [other for other in _claims.copy() if other.is_published and other.name == claim.name]
        while (record := claim.register(None, claim.nodes.timeout)) is None:
            if time.monotonic() > deadline or claim.is_closed.wait(_PAUSE):
                unknown = f"{OUTCOME_UNKNOWN}no node has confirmed the registration of {claim.name}"
                raise claim.errors.NamingError(claim.refusal or unknown)
        claim.is_published = True
        claim.start(lambda: _keep_published(claim))
        # After a block, the name is meant to return to the handle that had it before.
        if not self._has_block:
            self._replaced = list(_replace_earlier(earlier, claim))
        return record


class Election(_Holder, Term):
    """Waits for a name and holds it. :func:`hearth.elect` returns it. Once it has started, it is a :class:`Term`."""

    def __init__(
        self, name: str, uri: URI, metadata: Tags | None, ttl: float, ns: NameServer, timeout: float | None
    ) -> None:
        super().__init__(name, uri, metadata, ttl, ns)
        self._timeout = timeout

    def _take(self, claim: _Claim) -> Record:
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


def publish(name: str, uri: URI, metadata: Tags | None = None, ttl: float = 10, ns: NameServer = None) -> Publication:
    """Keeps a name registered while a ``with`` block runs, or from ``start()`` to ``close()``.

    If the program dies, the name expires after ``ttl`` seconds (2 or more). ``ns`` is as for :func:`hearth.wait_for`.

    - The start replaces an existing registration. It fails if no node serves within the client's ``timeout``.
    - A thread renews the lease every third of ``ttl``, and at least every 10 seconds. It registers the name again
      whenever it is absent.
    - If another program has overwritten the name, that registration stays, also when the block ends.
    - If you call ``start()`` for a name again, as when a notebook's cell runs twice, the earlier handle ends once no
      variable refers to it.
    - Leaving the block revokes the lease. If that fails, or a signal kills the program, the name expires.
    - After a fork, the name remains the parent's. A daemon must fork before it enters the block.

    The start raises ``ValueError`` for a ``ttl`` below 2 seconds or above a week, ``TypeError`` for a name or tags of
    the wrong type, and Pyro's ``PyroError`` for an invalid URI. It raises ``CommunicationError`` if it reaches no node,
    and a ``NamingError`` that starts with ``denied: `` if the access rules forbid the name.
    """
    return Publication(name, uri, metadata, ttl, ns)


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


class _Claim:
    """A name under a lease, and the threads that keep it."""

    def __init__(
        self, nodes: Nodes, name: str, uri: URI, metadata: Tags | None, ttl: float, is_closed: threading.Event
    ) -> None:
        if seconds("ttl", ttl, _TTL_MIN) > _TTL_MAX:
            raise ValueError(f"invalid ttl {ttl!r}: expected at most {_TTL_MAX} seconds")
        self.nodes = nodes
        self.errors = nodes.pyro.errors
        self.name = name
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
        self._changes: Watch | None = None
        self._entry = (name, uri_text(uri), tag_list(metadata))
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
        return search.hurried(min(search.patience_max, max(self.ttl / 6, _TTL_MIN / 5)))

    def watch(self, since: str) -> Watch:
        """Returns the changes of the name and of longer ones, until :meth:`close`."""
        changes = self._changes = Watch(self.nodes, self.name, since)
        if self.is_closed.is_set():
            changes.close()
        return changes

    def _write(self, search: Search, method: str, *args: Any) -> Any:
        search.grace = max(self.interval, _TTL_MIN)
        return self.nodes.write(search, REGISTRY, method, *args)

    def register(self, if_revision: str | None, timeout: float) -> Record | None:
        """Registers the name and returns its record, or ``None`` if it is worth another try."""
        with explaining_uri(self.nodes, self.name, self._entry[1]):
            record = self._register(if_revision, timeout)
        if record is not None:
            self._address = repaired_host(self.nodes, self._entry[1], record["uri"])
        return record

    def follow_address(self, record: Record, timeout: float) -> None:
        """Registers the name again under its lease, if this machine has lost the address in its URI."""
        if self._address is not None and not is_own(self._address):
            self.has_moved, search = True, self._search(timeout, self.is_closed)
            uri = self._write(search, "register", *self._entry, self.lease, record["revision"])["uri"]
            log.warning("this machine no longer has the address %s, so %s is now %s", self._address, self.name, uri)
            self._address = repaired_host(self.nodes, self._entry[1], uri)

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
            raise self.errors.NamingError(_CONFLICT)
        if lease == wanted:
            self.next_lease = new_lock_lease(self.name)
        return str(lease)

    def _register(self, if_revision: str | None, timeout: float) -> Record | None:
        refusal, self.refusal = self.refusal, None
        try:
            if self.lease is None:
                sent_at = platform.now()
                self.lease = self._grant(timeout)
                self._sent_at = sent_at
            # If the block ends after this test, it sees the lease and revokes it.
            if self.is_closed.is_set():
                return None
            search = self._search(timeout, self.is_closed)
            return cast(Record, self._write(search, "register", *self._entry, self.lease, if_revision))
        except self.errors.NamingError as error:
            if str(error).startswith("refused: too many lease"):
                self.refusal = str(error)
                if refusal is None:
                    log.warning("waiting to register %s: %s", self.name, error)
                self.is_closed.wait(5 * _PAUSE)
                return None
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
            search = self._search(timeout, self.is_closed)
            return cast(Record, self.nodes.read_confirmed(search, REGISTRY, "get", self.name))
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
                    log.warning("cannot revoke the lease of %s, which expires by itself: %s", self.name, error)
            return

    def await_renewal(self) -> bool:
        """Waits until the next renewal is due. Returns false if the block has ended."""
        due = max(self._sent_at + self.interval, platform.now() + _PAUSE)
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
        _claims.pop(self, None)
        if self._changes is not None:
            self._changes.close()
        self.revoke()
        exits.discard(self.close)
        for thread in self._threads:
            if thread is not threading.current_thread():
                thread.join(PATIENCE)


def _replace_earlier(earlier: list[_Claim], later: _Claim) -> Iterator[_Claim]:
    """Lets the earlier publications of a name end when the program drops their handles, and yields their claims."""
    for claim in earlier:
        reference = _claims.get(claim)
        handle = None if reference is None else reference()
        if handle is None or claim.lease is None:
            continue
        try:
            # The same name may be published at another name server, which does not know this lease.
            later.nodes.read(later.nodes.search(), REGISTRY, "renew_lease", claim.lease)
        except later.errors.PyroError:
            continue
        claim.is_replaced = True
        # The list for the exit would keep the handle alive.
        exits.add(claim.close)
        exits.discard(handle.close)
        yield claim


def _is_forgotten(claim: _Claim) -> bool:
    """Returns true if a later handle has replaced the claim, and the program can no longer close it."""
    reference = _claims.get(claim)
    return claim.is_replaced and reference is not None and reference() is None


def _keep_published(claim: _Claim) -> None:
    reported = None
    while claim.await_renewal():
        problem = None
        try:
            claim.renew(claim.interval)
            record = claim.look(claim.interval)
            if _is_forgotten(claim):
                claim.close()
            elif record is None:
                if claim.register(ABSENT, claim.interval) is not None:
                    claim.is_replaced = False
                    log.warning("%s was absent and is registered again", claim.name)
            elif claim.is_replaced:
                problem = "a later handle of this process has replaced it; close the earlier one if it is done"
            elif claim.lease is None or record["lease"] != claim.lease:
                problem = f"it is now registered as {record['uri']} outside of this block"
            else:
                claim.follow_address(record, claim.interval)
        except Exception as error:
            problem = str(error)
        if problem and not reported and not claim.is_closed.is_set():
            log.warning("cannot keep %s registered, and will try again: %s", claim.name, problem)
        reported = problem
        if claim.lease is None:
            claim.is_closed.wait(claim.interval)


def _win(claim: _Claim, timeout: float) -> Record:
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
            if not str(error).startswith(_CONFLICT):
                raise
            why = "" if claim.lease else str(error)[len(_CONFLICT) :]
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
        claim.is_closed.wait(_PAUSE)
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


def _next_event(claim: _Claim, changes: Watch, timeout: float) -> str | None:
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
    own_leases = [claim.lease for claim in _claims.copy() if claim.starter is threading.current_thread()]
    remark = ""
    if record["lease"] is None:
        remark = " without a lease; remove the name if its program has exited"
    elif record["lease"] in own_leases:
        remark = " through an earlier handle of this thread; close that handle first"
    reason = f"held by {record['uri']}{remark}"
    (log.warning if remark else log.info)("waiting for %s: %s", record["name"], reason)
    return reason


def _keep_elected(claim: _Claim, record: Record, lost: _Lost) -> None:
    while claim.await_renewal() and not lost.is_set():
        try:
            if not claim.renew(claim.interval):
                lost.set()
                return
            lost.postpone(claim.valid_until)
            # The watch is quicker, but a node may refuse it.
            if now := claim.still(record, claim.interval):
                claim.follow_address(now, claim.interval)
            else:
                lost.set()
        except Exception as error:
            if not claim.is_closed.is_set():
                log.warning("cannot renew the lease of %s: %s", claim.name, error)
    if not lost.is_overdue():
        _keep_lock(claim)


def _keep_lock(claim: _Claim) -> None:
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


def _watch_elected(claim: _Claim, record: Record, changes: Watch, lost: _Lost) -> None:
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
