"""Decides which object a :class:`hearth.Proxy` tries next, how long it waits for each, and when it gives up."""

from __future__ import annotations

import math
import random
import socket
import time
from typing import Any, Callable, NamedTuple, Sequence

from ..common import threads
from ..common.failover import log
from ..common.handshake import Handshake, handshake_of
from ..common.interruptions import reraise_interruption
from ..common.pyro import Family
from ..common.rotation import ANOTHER_CLUSTER, host_of
from .attempt import Attempt, may_pass, note_silence, silent_locations, take_over
from .resolver import Terms, Unresolved

#: Seconds of silence after which the next match is tried as well. Whichever answers first gets the call. It shrinks
#: with each silent match, so that a pool that has lost a rack is searched within the timeout.
_HEAD_START = 0.5
#: Seconds that the name server and each match have for their first answer, even if the timeout passes meanwhile.
_ANSWER_TIME_MIN = 2.0
#: The share of its timeout, and the seconds at most, that a proxy waits longer once it has found a registered name. A
#: standby takes over just after the holder's `ttl`, and both are 10 seconds by default.
_OVERTIME_SHARE, _OVERTIME_MAX = 0.1, 1.0
#: Seconds between two rounds.
_PAUSE_MIN, _PAUSE_MAX = 0.05, 0.25
#: The addresses that an error lists at most.
_LISTED_COUNT_MAX = 20
_SILENT = "no answer; it is busy, frozen or out of reach"

# A program that seeds `random` would send all its processes to the same worker.
_random = random.SystemRandom()


class _Try(NamedTuple):
    """A match that is being tried. An attempt that was taken over may have sent another handshake."""

    match: str
    uri: Any
    handshake: Handshake
    attempt: Attempt


class Finder:
    """Connects a proxy to a living object once.

    It works in rounds. Each looks the matches up, and tries those that have neither refused nor an unanswered attempt.
    """

    def __init__(
        self,
        pyro: Family,
        proxy: Any,
        wanted: Any,
        look_up: Callable[[Terms], list[str]],
        timeout: float,
        preferred: str | None,
    ) -> None:
        self._pyro, self._errors = pyro, pyro.errors
        self._proxy = proxy
        self._wanted = wanted
        self._look_up = look_up
        self._timeout = timeout
        self._began_at = time.monotonic()
        self._deadline = self._began_at + timeout
        self._preferred = preferred
        self._matches: list[str] = []
        #: Why the latest lookup has failed.
        self._unresolved: str | None = None
        #: The unanswered try at each location.
        self._pending: dict[str, _Try] = {}
        #: What happened at each match that was tried.
        self._reasons: dict[str, str] = {}
        #: The errors that another try cannot cure.
        self._refusals: dict[str, Exception] = {}
        self._silent_count = 0
        self._first_answers_due = -math.inf
        self._found: str | None = None
        self._news = threads.Event()

    def connect(self) -> str:
        """Gives the proxy its connection, and returns the URI of the object."""
        try:
            self._search()
            if self._found is None:
                raise self._error()
            return self._found
        finally:
            for pending in self._pending.values():
                pending.attempt.abandon()
            # Their tracebacks lead to the proxy, whose connection would stay open until the garbage collector runs.
            self._refusals.clear()

    def _search(self) -> None:
        self._round(is_waiting=False)
        pause = _PAUSE_MIN
        while self._goes_on() and time.monotonic() < self._deadline:
            if pause == _PAUSE_MIN:
                log.info("waiting for %s: %s", self._wanted, self._summary())
            self._await(min(time.monotonic() + pause, self._deadline))
            pause = min(2 * pause, _PAUSE_MAX)
            if self._goes_on():
                self._round(is_waiting=True)
        if self._pending:
            self._await(self._first_answers_due, [pending.attempt for pending in self._pending.values()])

    def _goes_on(self) -> bool:
        return self._found is None and not self._is_refused()

    def _is_refused(self) -> bool:
        return bool(self._matches) and all(match in self._refusals for match in self._matches)

    def _round(self, is_waiting: bool) -> None:
        if not self._resolve(is_waiting):
            return
        # Without a timeout, it has only this round.
        end = max(self._deadline, time.monotonic() + _ANSWER_TIME_MIN) if self._timeout else math.inf
        untried = [match for match in self._matches if match not in self._refusals]
        _random.shuffle(untried)
        self._sort(untried)
        while untried and self._found is None and time.monotonic() <= end:
            match = untried.pop()
            location = _location_of(match)
            if location not in self._pending:
                self._try(match)
                if location in self._pending:
                    self._sort(untried)

    def _sort(self, matches: list[str]) -> None:
        """Puts the most promising match at the end. The neighbours of a silent daemon may have lost power with it."""
        if len(matches) < 2:
            return
        silent, silent_hosts = silent_locations(), set(map(host_of, self._pending))

        def rank(match: str) -> tuple[bool, ...]:
            location = _location_of(match)
            return location not in silent, host_of(location) not in silent_hosts, match == self._preferred

        matches.sort(key=rank)

    def _resolve(self, is_waiting: bool) -> bool:
        """Looks the matches up, and returns true if the name server has answered."""
        deadline = self._deadline if is_waiting else max(self._deadline, time.monotonic() + _ANSWER_TIME_MIN)
        try:
            self._matches = self._look_up(Terms(deadline=deadline, stop=self._news, is_waiting=is_waiting))
        except Unresolved as failure:
            # News from an attempt ends the lookup, which is no fault of the name server.
            if not self._news.is_set():
                self._unresolved = str(failure)
            return False
        self._unresolved = None
        if self._matches and self._wanted.protocol != "PYRO":
            self._deadline = self._began_at + self._timeout + min(_OVERTIME_SHARE * self._timeout, _OVERTIME_MAX)
        for location, pending in list(self._pending.items()):
            if pending.match not in self._matches:
                self._pending.pop(location).attempt.abandon()
        return True

    def _try(self, match: str) -> None:
        is_first = match not in self._reasons
        self._reasons.setdefault(match, _SILENT)
        began_at, head_start = time.monotonic(), _PAUSE_MIN
        if is_first:
            head_start = max(_HEAD_START / (1 + self._silent_count), _PAUSE_MIN)
        # While this thread works on one attempt, it cannot take the answer to another.
        attempt = self._begin(match, 0 if self._pending else head_start)
        if attempt is None:
            return
        if is_first:
            self._first_answers_due = began_at + _ANSWER_TIME_MIN
        self._await(began_at + head_start, [attempt])
        if is_first and not attempt.is_done:
            self._silent_count += 1
            note_silence(attempt.location)

    def _begin(self, match: str, patience: float) -> Attempt | None:
        location = _location_of(match)
        try:
            uri = self._pyro.URI(match)
            if uri.protocol != "PYRO":
                raise ValueError("a name must lead to a PYRO URI")
            handshake = handshake_of(self._pyro, self._proxy, uri.object)
            earlier = take_over(location, self._news)
            attempt = earlier or Attempt(self._pyro, uri, location, handshake, self._news)
        except Exception as error:
            reraise_interruption(error)
            self._refuse(match, error)
            return None
        self._pending[location] = _Try(match, uri, handshake, attempt)
        if earlier is None:
            attempt.start(patience)
        return attempt

    def _await(self, end: float, awaited: Sequence[Attempt] = ()) -> None:
        """Takes answers until one is good, or until ``end``. Also returns once all ``awaited`` attempts are done."""
        while self._found is None:
            self._news.clear()
            is_last = time.monotonic() >= end or (awaited and all(attempt.is_done for attempt in awaited))
            for location, pending in list(self._pending.items()):
                if self._found is None and pending.attempt.is_done:
                    self._take(self._pending.pop(location))
            if is_last or self._found is not None:
                return
            self._news.wait(end - time.monotonic())

    def _take(self, done: _Try) -> None:
        attempt = done.attempt
        # The traceback of its cause leads back to the attempt, and to the proxy.
        error, attempt.error = attempt.error, None
        # The end of an older connection says nothing about the daemon that is there now.
        has_failed_earlier = error is not None and attempt.handshake is not done.handshake
        if has_failed_earlier or not attempt.is_like(done.handshake):
            attempt.close()
            self._begin(done.match, 0)
        elif error is None:
            self._judge_reply(done)
        elif may_pass(self._pyro, error):
            self._reasons[done.match] = str(error)
        else:
            self._refuse(done.match, error)

    def _judge_reply(self, done: _Try) -> None:
        try:
            reason = done.handshake.rejection(done.attempt.reply)
            if reason is None:
                self._complete(done)
            elif self._rejection_may_pass(reason):
                self._reasons[done.match] = reason
            else:
                raise self._errors.CommunicationError(f"connection to {done.attempt.location} rejected: {reason}")
        # Before Python 3.11.8, serpent raises this if two threads parse during a garbage collection.
        except SystemError as error:
            self._reasons[done.match] = str(error)
        except Exception as error:
            # That includes the error of the proxy's own check of the handshake, whose class the program expects.
            reraise_interruption(error)
            self._reasons[done.match], self._refusals[done.match] = str(error), error
        finally:
            if self._found is None:
                self._proxy._pyroRelease()
                done.attempt.close()

    def _rejection_may_pass(self, rejection: str) -> bool:
        # A server that has restarted at the same port has new object ids, which it is about to register.
        is_restarted = rejection == "unknown object" and self._wanted.protocol != "PYRO"
        return is_restarted or "no free workers" in rejection

    def _complete(self, done: _Try) -> None:
        transport = done.attempt.transport
        assert transport is not None
        transport.objectId = done.uri.object
        # Without a timeout of its own, Pyro5 leaves a new socket at Python's default.
        default = socket.getdefaulttimeout() if self._pyro.name == "Pyro5" else None
        timeout = self._proxy._pyroTimeout
        transport.sock.settimeout(timeout if timeout and timeout > 0 else default)
        self._proxy._pyroConnection = transport
        done.handshake.complete(done.attempt.reply)
        self._found = done.match

    def _refuse(self, match: str, error: Exception) -> None:
        kind = type(error) if isinstance(error, self._errors.ProtocolError) else self._errors.CommunicationError
        advice = ""
        if "protocol version" in str(error):
            advice = f" (this is a proxy of {self._pyro.name}; for the other Pyro, pass one of its URI objects)"
        refusal = kind(f"cannot connect to {match}: {error}{advice}")
        refusal.__cause__ = error
        self._reasons[match], self._refusals[match] = str(error), refusal

    def _summary(self) -> str:
        """Returns what the name server has said, and what happened at each address."""
        parts = [f"{_location_of(match)}: {reason}" for match, reason in self._reasons.items()]
        if len(parts) > _LISTED_COUNT_MAX:
            parts[_LISTED_COUNT_MAX:] = [f"and {len(parts) - _LISTED_COUNT_MAX} more"]
        if self._unresolved is not None:
            parts.insert(0, self._unresolved)
        elif not self._matches and self._wanted.protocol == "PYRONAME":
            parts.insert(0, f"unknown name: {self._wanted.object}")
        elif not self._matches:
            parts.insert(0, f"no registrations available with desired metadata properties {self._wanted.object}")
        return "; ".join(parts)

    def _error(self) -> Any:
        if self._is_refused():
            return self._refusals[self._matches[0]]
        advice = f"(gave up after {self._timeout:g} s; to wait longer, give hearth.Proxy a timeout=)"
        if ANOTHER_CLUSTER in (self._unresolved or ""):
            advice = "(a process stays with its name server; if that has moved, pass ns=, or restart the program)"
        if self._unresolved is not None or not self._matches:
            return self._errors.NamingError(f"{self._summary()} {advice}")
        is_silent = all(self._reasons.get(match, _SILENT) == _SILENT for match in self._matches)
        kind = self._errors.TimeoutError if is_silent else self._errors.CommunicationError
        return kind(f"cannot connect to {self._wanted}: {self._summary()} {advice}")


def _location_of(match: str) -> str:
    return match.partition("@")[2]
