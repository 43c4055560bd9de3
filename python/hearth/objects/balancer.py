"""Decides which worker of a pool gets the next call, at a cost that does not grow with their number.

It knows no sockets, threads, clock or Pyro. Methods return the connections that the caller has to close.
"""

from __future__ import annotations

import collections
from typing import Generic, Iterable, TypeVar

from .selection import State, location_of

#: The idle connections that are kept to one worker, and to all workers of one daemon. Each holds one of the daemon's
#: threads, of which Pyro4 has 40 and Pyro5 has 80.
_IDLE_COUNT_MAX, _DAEMON_IDLE_COUNT_MAX = 8, 24
#: The connections to one worker that are opened at a time.
_CONNECTING_COUNT_MAX = 4
#: The workers without a call that take turns, and keep their connections. The others are the reserve.
_RESTING_COUNT_MAX = 128
#: One of this many calls goes to the reserve, so that all workers get calls in the end.
_RESERVE_PERIOD = 128
#: The index of the reserve among the levels.
_RESERVE = -1

Connection = TypeVar("Connection")


class Worker(Generic[Connection]):
    """A match of the pool's URI."""

    def __init__(self, match: str) -> None:
        self.match = match
        self.location = location_of(match)
        self.is_listed = True
        #: The calls that have chosen it and have not ended, and the open streams.
        self.load = 0
        #: Of those, the calls that have a connection.
        self.running_count = 0
        self.idle: list[Connection] = []
        #: The length of ``idle`` when it was last filed.
        self.counted_len = 0
        self.connecting_count = 0
        #: Why its latest connection could not be opened. Calls then choose it only for a connection that it has.
        self.failure: State | None = None
        #: The load under which it is filed, or ``_RESERVE``, or ``None`` if no call can choose it.
        self.level: int | None = None


class Balancer(Generic[Connection]):
    """Chooses the worker with the lowest load, and among equals the one that has waited longest."""

    def __init__(self) -> None:
        #: The listed workers, and those that have lost their tag and still have calls.
        self.workers: dict[str, Worker[Connection]] = {}
        #: The workers that a call can choose, by their load. The last item is the reserve.
        self._levels: list[collections.OrderedDict[Worker[Connection], None]] = [
            collections.OrderedDict(),
            collections.OrderedDict(),
        ]
        self._choice_count = 0
        #: The idle connections to each daemon that has some.
        self._idle_counts: dict[str, int] = {}

    def update(self, matches: Iterable[str]) -> list[Connection]:
        """Takes the result of a lookup. A new worker gets the next call."""
        listed, surplus = dict.fromkeys(matches), []
        for worker in [it for it in self.workers.values() if it.is_listed and it.match not in listed]:
            worker.is_listed = False
            surplus += self.settle(worker)
        for match in listed:
            known = self.workers.get(match)
            if known is None or not known.is_listed:
                worker = self.workers[match] = known or Worker(match)
                worker.is_listed = True
                surplus += self.settle(worker)
                if worker.level == 0:
                    self._levels[0].move_to_end(worker, last=False)
        return surplus

    def choose(self) -> tuple[Worker[Connection], Connection | None] | None:
        """Counts a call at a worker. Without a connection, the caller has to open one, and that is counted too."""
        levels = self._levels
        self._choice_count += 1
        level = levels[0]
        is_reserves_turn = self._choice_count % _RESERVE_PERIOD == 0
        if levels[_RESERVE] and (is_reserves_turn or not level):
            level = levels[_RESERVE]
        elif not level:
            level = next(filter(None, levels), level)
            if not level:
                return None
        worker, _ = level.popitem(last=False)
        worker.level, worker.load = None, worker.load + 1
        connection = worker.idle.pop() if worker.idle else None
        if connection is None:
            worker.connecting_count += 1
        else:
            worker.running_count += 1
        self.settle(worker)
        return worker, connection

    def settle(self, worker: Worker[Connection]) -> list[Connection]:
        """Files a worker anew. Call it after each change of one."""
        levels, load, idle, surplus = self._levels, worker.load, worker.idle, []
        if worker.level is not None:
            del levels[worker.level][worker]
            worker.level = None
        if not worker.is_listed:
            if not load and not worker.connecting_count:
                self.workers.pop(worker.match, None)
            return self._keep(worker, 0)
        is_crowded = self._count(worker) > _DAEMON_IDLE_COUNT_MAX
        if is_crowded or len(idle) > _IDLE_COUNT_MAX:
            surplus = self._keep(worker, len(idle) - 1)
        if worker.idle or (worker.failure is None and worker.connecting_count < _CONNECTING_COUNT_MAX):
            level = load
            if not load and is_crowded and not worker.idle:
                level = _RESERVE
            elif not load and len(levels[0]) >= _RESTING_COUNT_MAX:
                retired, _ = levels[0].popitem(last=True)
                retired.level, levels[_RESERVE][retired] = _RESERVE, None
                surplus += self._keep(retired, 0)
            while level >= len(levels) - 1:
                levels.insert(_RESERVE, collections.OrderedDict())
            worker.level, levels[level][worker] = level, None
        return surplus

    def has_spare_connections(self, worker: Worker[Connection]) -> bool:
        """Returns true if the daemon of a worker has more than one idle connection."""
        return self._idle_counts.get(worker.location, 0) > 1

    def trim(self) -> list[Connection]:
        """Keeps one idle connection to each daemon."""
        surplus = []
        for worker in list(self.workers.values()):
            if worker.idle and self.has_spare_connections(worker):
                is_last = self._idle_counts[worker.location] == len(worker.idle)
                surplus += self._keep(worker, int(is_last)) + self.settle(worker)
        return surplus

    def _keep(self, worker: Worker[Connection], count: int) -> list[Connection]:
        surplus, worker.idle = worker.idle[count:], worker.idle[:count]
        self._count(worker)
        return surplus

    def _count(self, worker: Worker[Connection]) -> int:
        """Returns the number of idle connections to the daemon of a worker, whose own may have changed."""
        count = self._idle_counts.pop(worker.location, 0) + len(worker.idle) - worker.counted_len
        worker.counted_len = len(worker.idle)
        if count:
            self._idle_counts[worker.location] = count
        return count
