"""Decides which object a caller tries next, how long it waits for each, and when it gives up.

It knows no sockets, threads, clock or Pyro. A match is the URI of an object that has the wanted name or tags.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Container, Mapping, NamedTuple, Sequence, Union

from ..common.rotation import host_of

#: Seconds of silence after which the next match is tried as well. Whichever answers first gets the call.
HEAD_START = 0.5
#: Seconds that the name server, and by default each match, have for a first answer, even if the timeout passes.
ANSWER_TIME = 2.0
#: The share of its timeout, and the seconds at most, that a search goes on longer once it has found a registered name.
#: A standby takes over just after the holder's `ttl`, and both are 10 seconds by default.
_OVERTIME_SHARE, _OVERTIME_MAX = 0.1, 1.0
#: Seconds between two rounds.
_PAUSE_MIN, _PAUSE_MAX = 0.05, 0.25
SILENT = "no answer; it is busy, frozen or out of reach"


class Limits(NamedTuple):
    """The times of a search, in seconds."""

    #: From the start of the call. With 0, each match is tried once.
    timeout: float
    #: What each match has for its first answer.
    answer_time: float


@dataclass
class Trying:
    """The match has not answered its latest attempt yet. ``reason`` is why an earlier one has failed."""

    reason: str = SILENT


@dataclass
class Away:
    """The match is gone, full or out of reach, and may take a later connection."""

    reason: str


@dataclass
class Refused:
    """Another try would fail in the same way."""

    reason: str
    error: Exception


State = Union[Trying, Away, Refused]


@dataclass
class LookUp:
    """Ask the name server. Only a lookup that ``is_waiting`` tries its nodes more than once."""

    deadline: float
    is_waiting: bool


@dataclass
class Connect:
    """Begin an attempt. Nothing else needs attention for ``patience`` seconds."""

    match: str
    patience: float


@dataclass
class Wait:
    """Wait until an attempt ends, or until this time. ``is_pause`` is true between two rounds."""

    until: float
    is_pause: bool


@dataclass
class GiveUp:
    """The time is over, or all matches have refused."""


def location_of(match: str) -> str:
    """Returns the part of a URI that names the daemon."""
    return match.partition("@")[2]


def head_start(silent_count: int) -> float:
    """It shrinks with each silent match, so that a farm that has lost a rack is searched within the timeout."""
    return max(HEAD_START / (1 + silent_count), _PAUSE_MIN)


def common_refusal(matches: Sequence[str], states: Mapping[str, State]) -> Exception | None:
    """Returns the error of a match, if there are some and all have refused."""
    error = None
    for match in matches:
        state = states.get(match)
        if not isinstance(state, Refused):
            return None
        error = state.error
    return error


class Selection:
    """One search. Each round looks the matches up, and tries those that have neither refused nor an open attempt."""

    def __init__(self, began_at: float, limits: Limits, is_named: bool) -> None:
        """``is_named`` is false for a ``PYRO`` URI, which no standby can take over."""
        #: The result of the latest lookup that has succeeded.
        self.matches: Sequence[str] = ()
        #: The state of each match that was tried.
        self.states: dict[str, State] = {}
        self._limits = limits
        self._deadline = began_at + limits.timeout
        self._overtime = min(_OVERTIME_SHARE * limits.timeout, _OVERTIME_MAX) if is_named else 0
        #: The location of each open attempt, and the time for which it keeps the search going.
        self._open: dict[str, float] = {}
        #: The latest attempt, and the end of its head start.
        self._latest = ("", -math.inf)
        #: The matches that this round has yet to try, the most promising one last, and the time by which it must.
        self._queue: list[str] = []
        self._round_end = math.inf
        self._round_count = 0
        #: The time of the next lookup, which is ``None`` during a round.
        self._next_round_at: float | None = -math.inf

    def next_step(self, now: float) -> LookUp | Connect | Wait | GiveUp:
        """Returns what to do now."""
        if common_refusal(self.matches, self.states):
            return GiveUp()
        location, head_start_end = self._latest
        if location in self._open and now < head_start_end:
            return Wait(head_start_end, is_pause=False)
        if match := self._next_match(now):
            return self._connect(match, now)
        return self._after_round(now)

    def found(self, matches: Sequence[str], suspects: Container[str], now: float) -> list[str]:
        """Takes the matches in the order in which to try them, and the locations that were silent lately.

        Returns the matches whose open attempts are of no use any more.
        """
        self.matches = matches
        if matches:
            self._deadline, self._overtime = self._deadline + self._overtime, 0
        self._queue = [match for match in reversed(matches) if not isinstance(self.states.get(match), Refused)]
        self._queue.sort(key=lambda match: location_of(match) not in suspects)
        self._round_end = max(self._deadline, now + ANSWER_TIME) if self._limits.timeout else math.inf
        listed = set(matches)
        gone = [match for match, state in self.states.items() if isinstance(state, Trying) and match not in listed]
        for match in gone:
            self.record(match, Away(self.states[match].reason))
        return gone

    def record(self, match: str, outcome: Away | Refused) -> None:
        """Takes the end of an attempt."""
        self.states[match] = outcome
        self._open.pop(location_of(match), None)

    def _next_match(self, now: float) -> str | None:
        if self._open and self._queue:
            # The neighbours of a silent daemon may have lost power with it.
            silent_hosts = set(map(host_of, self._open))
            self._queue.sort(key=lambda match: host_of(location_of(match)) not in silent_hosts)
        while self._queue and now <= self._round_end:
            match = self._queue.pop()
            if location_of(match) not in self._open and not isinstance(self.states.get(match), Refused):
                return match
        return None

    def _connect(self, match: str, now: float) -> Connect:
        earlier, location, open_count = self.states.get(match), location_of(match), len(self._open)
        seconds = head_start(open_count) if earlier is None else _PAUSE_MIN
        self.states[match] = Trying() if earlier is None else Trying(earlier.reason)
        self._open[location] = now + self._limits.answer_time if earlier is None else now
        self._latest = location, now + min(seconds, self._limits.answer_time)
        return Connect(match, 0 if open_count else self._latest[1] - now)

    def _after_round(self, now: float) -> LookUp | Wait | GiveUp:
        end = max([self._deadline, *self._open.values()])
        if self._round_count and not self._limits.timeout:
            return Wait(end, is_pause=False) if now < end else GiveUp()
        if self._next_round_at is None:
            if now >= end:
                return GiveUp()
            self._next_round_at = now + min(_PAUSE_MIN * 2 ** min(self._round_count - 1, 8), _PAUSE_MAX)
        if self._round_count and now < min(self._next_round_at, end):
            return Wait(min(self._next_round_at, end), is_pause=True)
        is_waiting, self._next_round_at = self._round_count > 0, None
        self._round_count += 1
        return LookUp(self._deadline if is_waiting else max(self._deadline, now + ANSWER_TIME), is_waiting)
