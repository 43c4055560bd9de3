"""Gives each call of a pool a connection to a living worker, and follows the registry while there are calls.

Lookups and new connections run in short-lived threads. So a silent name server or worker holds a call up only briefly,
and its late answer still counts.
"""

from __future__ import annotations

import collections
import copy
import math
import os
import threading
import time
from typing import Any, Callable, Tuple

from ..common import threads
from ..common.failover import log
from . import selection
from .balancer import Balancer, Worker
from .failures import Findings
from .finder import Finder, shuffle
from .link import DEFAULT_TIMEOUT, hmac_key_of
from .resolver import Terms, Unresolved
from .selection import Limits, Refused, State, Trying, common_refusal

#: Seconds between two lookups while there are calls, and while a call waits for a worker.
_REFRESH_INTERVAL, _WAITING_INTERVAL = 0.5, 0.2
#: The age in seconds at which a call waits for a new list of workers, and the seconds for which it does at most.
_LIST_AGE_MAX, _LIST_PATIENCE = 0.9, 0.5
#: Seconds without a lookup, and so without a call, after which one connection to each daemon is kept.
_QUIET_TIME = 1.0
#: Seconds after which the pool stops waiting for one connection of a silent worker.
_CONNECT_TIMEOUT = 30.0
#: The workers that have failed, and are tried again after one lookup, at most.
_RETRIED_COUNT_MAX = 16

#: A worker, and a proxy that is connected to it. Without that, its holder has to open a connection.
Grant = Tuple[Worker[Any], Any]


class _Ticket:
    """The place of a call that waits for a connection."""

    def __init__(self) -> None:
        self.news = threads.Event()
        self.grant: Grant | None = None
        #: The worker whose new connection it waits for.
        self.awaited: Worker[Any] | None = None


class Dispatcher:
    """The state of a pool in one process. ``template`` is a :class:`hearth.Proxy` with the pool's URI and settings."""

    def __init__(self, template: Any, matches: list[str]) -> None:
        self.pid = os.getpid()
        self._template, self._link = template, template._hearth
        self._lock = threading.Lock()
        self._balancer: Balancer[Any] = Balancer()
        self._balancer.update(matches)
        #: The result of the latest lookup that has succeeded.
        self.matches = matches
        #: The calls that no worker can take now, oldest first.
        self._queue: collections.deque[_Ticket] = collections.deque()
        #: The grants of streams that have ended. A finalizer must not take the lock.
        self._ended_streams: list[Grant] = []
        #: The start and the end of the latest lookup that has ended, and its error.
        self._asked_at = self._answered_at = -math.inf
        self._lookup_error: Exception | None = None
        #: The start of the lookup that is under way, and the event of its end.
        self._lookup: tuple[float, threading.Event] | None = None
        #: The start of the latest attempt at each worker that has failed.
        self._tried_at: dict[str, float] = {}
        self._is_closed = self._will_trim = False

    def take(self, began_at: float) -> Grant:
        """Returns a connection for one call, which must then go to :meth:`give_back` or :meth:`lend_to_stream`."""
        if self._ended_streams:
            self._end_streams()
        if time.monotonic() > self._asked_at + _REFRESH_INTERVAL:
            self._follow_registry()
        while True:
            with self._lock:
                grant = self._balancer.choose()
            if grant is None or grant[1] is None:
                grant = self._wait(grant, began_at)
            proxy: Any = grant[1]
            if not proxy._pyroConnection.has_ended():
                return grant
            self.give_back(grant)

    def give_back(self, grant: Grant) -> None:
        """Ends a call."""
        with self._lock:
            grant[0].running_count -= 1
            self._release(*grant)

    def lend_to_stream(self, grant: Grant) -> Callable[[], None]:
        """Ends a call whose stream keeps the connection. Returns the function to call once at the stream's end."""
        with self._lock:
            grant[0].running_count -= 1
        ended = self._ended_streams
        return lambda: ended.append(grant)

    def workers(self) -> list[str]:
        """Returns the workers that are registered now, or else those that it knows."""
        began_at, limits = time.monotonic(), self._link.limits(self._template)
        while self._asked_at < began_at or (self._lookup_error and not self.matches):
            if self._asked_at >= began_at:
                if not isinstance(self._lookup_error, Unresolved) or time.monotonic() >= began_at + limits.timeout:
                    raise self._error(limits)
                time.sleep(_WAITING_INTERVAL)
            self._start_lookup()[1].wait()
        return sorted(self.matches)

    def close(self) -> None:
        """Closes the idle connections, and each other one when its call ends."""
        with self._lock:
            self._is_closed = True
            for worker in list(self._balancer.workers.values()):
                self._settle(worker)
        self._end_streams()

    def _end_streams(self) -> None:
        with self._lock:
            while self._ended_streams:
                self._release(*self._ended_streams.pop())

    def _release(self, worker: Worker[Any], proxy: Any) -> None:
        worker.load -= 1
        connection = proxy._pyroConnection
        if connection is not None and not connection.is_lost:
            worker.idle.append(proxy)
        else:
            # Whatever has ended this connection may have ended the idle ones.
            _close([proxy, *worker.idle])
            worker.idle = []
        self._settle(worker)

    def _settle(self, worker: Worker[Any]) -> None:
        """Takes note of a change of a worker. The caller holds the lock, as for all methods that change one."""
        if self._is_closed and not self._queue:
            _close(worker.idle)
            worker.idle = []
        if surplus := self._balancer.settle(worker):
            _close(surplus)
        if self._queue:
            self._serve_queue()
        if not self._will_trim and self._balancer.has_spare_connections(worker):
            self._will_trim = threads.in_thread("pool", self._trim_when_quiet) is not None

    def _trim_when_quiet(self) -> None:
        """Gives the daemons their threads back once no call has begun for a while."""
        while True:
            time.sleep(_QUIET_TIME / 2)
            with self._lock:
                if self._is_closed or time.monotonic() > self._asked_at + _QUIET_TIME:
                    _close(self._balancer.trim())
                    self._will_trim = False
                    return

    def _serve_queue(self) -> None:
        while self._queue and (grant := self._balancer.choose()) is not None:
            self._hand_over(self._queue.popleft(), grant)

    def _hand_over(self, ticket: _Ticket, grant: Grant) -> None:
        ticket.grant, ticket.awaited = grant, None
        ticket.news.set()

    def _wait(self, chosen: Grant | None, began_at: float) -> Grant:
        """Returns a new connection to the chosen worker, or else the first one that it can get."""
        ticket, patience = _Ticket(), _Patience(began_at, self._link.limits(self._template))
        ticket.grant = chosen
        try:
            while True:
                with self._lock:
                    ticket.news.clear()
                    if ticket.grant is None and ticket not in self._queue:
                        self._queue.append(ticket)
                        self._serve_queue()
                    grant, ticket.grant = ticket.grant, None
                    if grant is None:
                        self._judge_wait(patience)
                if grant is None:
                    if self._is_lookup_due(patience):
                        self._start_lookup()
                    ticket.news.wait(_WAITING_INTERVAL)
                    self._end_streams()
                elif grant[1] is None:
                    self._await_connection(ticket, grant[0], patience)
                else:
                    return grant
        except BaseException:
            self._cancel(ticket)
            raise

    def _is_lookup_due(self, patience: _Patience) -> bool:
        if patience.is_behind_calls:
            return self._asked_at < time.monotonic() - _REFRESH_INTERVAL
        return self._asked_at < max(patience.tries_since, time.monotonic() - _WAITING_INTERVAL)

    def _await_connection(self, ticket: _Ticket, worker: Worker[Any], patience: _Patience) -> None:
        ticket.awaited = worker
        self._start_connecting(worker, ticket)
        end = time.monotonic() + selection.head_start(patience.silent_count)
        while ticket.awaited is worker and time.monotonic() < end:
            ticket.news.wait(end - time.monotonic())
            ticket.news.clear()
        with self._lock:
            if ticket.awaited is worker:
                ticket.awaited, patience.silent_count = None, patience.silent_count + 1
                worker.load, worker.failure = worker.load - 1, Trying()
                self._settle(worker)

    def _cancel(self, ticket: _Ticket) -> None:
        with self._lock:
            if ticket in self._queue:
                self._queue.remove(ticket)
            worker, proxy = ticket.grant or (ticket.awaited, None)
            ticket.awaited = None
            if worker is not None and proxy is not None:
                worker.running_count -= 1
                self._release(worker, proxy)
            elif worker is not None:
                worker.load -= 1
                # With a grant, it has not begun to open the connection that was counted for it.
                if ticket.grant is not None:
                    worker.connecting_count -= 1
                self._settle(worker)

    def _judge_wait(self, patience: _Patience) -> None:
        """Raises the error of a call that has waited enough, and logs once what it waits for."""
        now, limits, wanted = time.monotonic(), patience.limits, self._template._pyroUri
        patience.is_behind_calls = self._is_busy()
        if patience.is_behind_calls:
            patience.tries_since = now
            if not patience.has_logged and now > patience.began_at + (limits.timeout or DEFAULT_TIMEOUT):
                patience.has_logged = True
                log.warning("waiting for %s: all workers are busy, and take no further connection", wanted)
            return
        workers = [self._balancer.workers[match] for match in self.matches]
        has_asked = self._asked_at >= patience.tries_since
        has_tried = has_asked and not any(
            it.connecting_count or self._tried_at.get(it.match, now) < patience.tries_since for it in workers
        )
        if has_tried and (self._is_denied() or common_refusal(self.matches, self._findings().states)):
            raise self._error(limits)
        has_had_time = has_tried or (has_asked and now > patience.tries_since + limits.answer_time)
        if has_had_time and now >= patience.began_at + limits.timeout:
            raise self._error(limits)
        if has_had_time and not patience.has_logged:
            patience.has_logged = True
            log.info("waiting for %s: %s", wanted, self._findings().summary())

    def _is_denied(self) -> bool:
        """Returns true if the latest lookup has failed in a way that another try would not mend."""
        return self._lookup_error is not None and not isinstance(self._lookup_error, Unresolved)

    def _is_busy(self) -> bool:
        """Returns true if a registered worker runs a call of this pool, after which its connection is free."""
        return any(worker.running_count and worker.is_listed for worker in self._balancer.workers.values())

    def _findings(self) -> Findings:
        failures = ((worker.match, worker.failure) for worker in list(self._balancer.workers.values()))
        states = {match: failure for match, failure in failures if failure is not None}
        unresolved = None if self._lookup_error is None else str(self._lookup_error)
        return Findings(self._template._pyroUri, self.matches, states, unresolved)

    def _error(self, limits: Limits) -> Any:
        # Several threads may raise it.
        if self._is_denied():
            return copy.copy(self._lookup_error)
        return copy.copy(self._findings().error(self._link.pyro, "Pool", limits.timeout))

    def _follow_registry(self) -> None:
        began_at, has_ended = self._start_lookup()
        # After a pause, the list may have a worker that has lost its tag long ago.
        if began_at > self._answered_at + _LIST_AGE_MAX:
            has_ended.wait(began_at + _LIST_PATIENCE - time.monotonic())

    def _start_lookup(self) -> tuple[float, threading.Event]:
        with self._lock:
            if self._lookup is not None:
                return self._lookup
            lookup = self._lookup = time.monotonic(), threads.Event()
        try:
            _in_background(lambda: self._look_up(*lookup))
        except BaseException:
            self._lookup = None
            raise
        return lookup

    def _look_up(self, began_at: float, has_ended: threading.Event) -> None:
        template, matches, failure = self._template, None, None
        try:
            is_waiting = not self.matches and self._asked_at > -math.inf
            terms = Terms(began_at + selection.ANSWER_TIME, threads.Event(), is_waiting)
            matches = self._link.resolver.matches(template._pyroUri, hmac_key_of(self._link.pyro, template), terms)
            shuffle(matches)
        except Exception as error:
            failure = copy.copy(error)
        with self._lock:
            if failure is not None and self._lookup_error is None and self.matches:
                log.warning("the pool for %s goes on with the workers that it knows: %s", template._pyroUri, failure)
            if matches is not None:
                self.matches = matches
                _close(self._balancer.update(matches))
                self._serve_queue()
            self._lookup, self._lookup_error = None, failure
            self._asked_at, self._answered_at = began_at, time.monotonic()
            retried = self._workers_to_retry()
            self._wake_queue()
        has_ended.set()
        for worker in retried:
            self._start_connecting(worker, None)

    def _workers_to_retry(self) -> list[Worker[Any]]:
        failed = [it for it in self._balancer.workers.values() if it.failure is not None and it.is_listed]
        self._tried_at = {worker.match: self._tried_at.get(worker.match, -math.inf) for worker in failed}
        due = [worker for worker in failed if not worker.connecting_count and not worker.idle]
        due = sorted(due, key=lambda worker: self._tried_at[worker.match])[:_RETRIED_COUNT_MAX]
        for worker in due:
            worker.connecting_count += 1
        return due

    def _wake_queue(self) -> None:
        """Lets the calls that search for a worker see whether to give up."""
        if self._queue and not self._is_busy():
            for ticket in self._queue:
                ticket.news.set()

    def _start_connecting(self, worker: Worker[Any], ticket: _Ticket | None) -> None:
        context = self._link.pyro.context
        # The handshake carries the caller's annotations, as that of a proxy does.
        annotations, correlation_id = dict(context.annotations), context.correlation_id

        def connect() -> None:
            began_at, proxy = time.monotonic(), None
            failure: State | None
            try:
                proxy = proxy_for(self._template, worker.match)
                context.annotations, context.correlation_id = annotations, correlation_id
                finder = Finder(self._link.pyro, proxy, self._template._pyroUri, lambda _: [worker.match])
                found = finder.connect(began_at, Limits(0, _CONNECT_TIMEOUT))
                failure = None if isinstance(found, str) else found.states[worker.match]
            except Exception as error:
                failure = Refused(str(error), copy.copy(error))
            with self._lock:
                self._take_connection(worker, ticket, None if failure else proxy, failure, began_at)

        _in_background(connect)

    def _take_connection(
        self, worker: Worker[Any], ticket: _Ticket | None, proxy: Any, failure: State | None, began_at: float
    ) -> None:
        worker.connecting_count, worker.failure = worker.connecting_count - 1, failure
        if failure is not None:
            self._tried_at[worker.match] = began_at
        if ticket is None or ticket.awaited is not worker:
            if proxy is not None:
                worker.idle.append(proxy)
        elif proxy is not None:
            worker.running_count += 1
            self._hand_over(ticket, (worker, proxy))
        else:
            worker.load, ticket.awaited = worker.load - 1, None
            ticket.news.set()
        self._settle(worker)
        self._wake_queue()


class _Patience:
    """The times of a call that waits."""

    def __init__(self, began_at: float, limits: Limits) -> None:
        self.began_at, self.limits = began_at, limits
        #: It does not give up before a lookup, and an attempt at each worker, that have begun since this time.
        self.tries_since = began_at
        self.silent_count = 0
        self.is_behind_calls = False
        self.has_logged = False


def proxy_for(template: Any, match: str) -> Any:
    """Returns a :class:`hearth.Proxy` of one worker, with the pool's settings. It does not wait for a dead one."""
    proxy, limits = copy.copy(template), template._hearth.limits(template)
    proxy._pyroUri, proxy._hearth.target = template._hearth.pyro.URI(match), match
    proxy._hearth.given_limits = Limits(0, max(limits))
    return proxy


def _close(proxies: list[Any]) -> None:
    for proxy in proxies:
        proxy._pyroRelease()


def _in_background(work: Callable[[], None]) -> None:
    if threads.in_thread("pool", work) is None:
        work()
