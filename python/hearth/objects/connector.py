"""The attempts of this process to connect to daemons, with their threads.

An attempt that gets no answer at once goes on in a thread. It ends only with the daemon's answer or with its
connection, even if nobody waits for it any more. A dropped TLS handshake ends a daemon that runs its own event loop, a
half-made handshake blocks a multiplex daemon, and each further connection takes a place in the backlog of a busy one.
"""

from __future__ import annotations

import contextlib
import os
import threading
import time

from ..common import exits
from ..common.failover import log
from ..common.threads import in_thread
from .attempt import Attempt
from .selection import HEAD_START

#: Seconds for which a daemon that was silent is tried last, and after which it gets another connection.
_SILENCE_AGE_MAX = 30.0
#: The abandoned connections to one daemon at which it gets no further ones.
_ABANDONED_COUNT_MAX = 4
#: Seconds for which the exit of the process waits for a daemon that has not finished a TLS handshake.
_EXIT_DELAY_MAX = 10.0


class Connector:
    """Runs attempts, keeps those that nobody waits for, and remembers which daemons were silent."""

    def __init__(self) -> None:
        # A finalizer that closes a stream may connect in the middle of a step.
        self._lock = threading.RLock()
        #: Each attempt that goes on in a thread, and the event of the search that waits for it, if one does.
        self._running: dict[Attempt, threading.Event | None] = {}
        #: The time at which an attempt at each location has ended after a silence.
        self._silent_at: dict[str, float] = {}

    def start(self, attempt: Attempt, patience: float, news: threading.Event) -> None:
        """Works in this thread for up to ``patience`` seconds, and then in another, which sets ``news`` at the end."""
        try:
            attempt.begin(patience)
        except BaseException:
            attempt.close()
            raise
        if attempt.is_done:
            self._note_end(attempt)
            return
        if attempt.has_tls:
            exits.add(self._await_tls_handshakes, is_last=True)
        with self._lock:
            self._running[attempt] = news
        if in_thread("connect", lambda: self._finish(attempt, is_patient=True)) is None:
            self._finish(attempt, is_patient=False)

    def _finish(self, attempt: Attempt, is_patient: bool) -> None:
        attempt.finish(is_patient)
        self._note_end(attempt)
        with self._lock:
            news = self._running.pop(attempt)
        if news is None:
            attempt.close()
        else:
            news.set()

    def _note_end(self, attempt: Attempt) -> None:
        if attempt.reply is None and time.monotonic() > attempt.began_at + HEAD_START:
            self._silent_at[attempt.location] = time.monotonic()
        else:
            self._silent_at.pop(attempt.location, None)

    def abandon(self, attempt: Attempt) -> None:
        """Lets an attempt close its connection once it is done."""
        with self._lock:
            if attempt in self._running:
                self._running[attempt] = None
                attempt.hurry_keepalive()
            else:
                attempt.close()

    def take_over(self, location: str, news: threading.Event) -> Attempt | None:
        """Returns an abandoned attempt that still waits at a daemon, for which to wait in place of a new one."""
        with self._lock:
            waiting = [it for it, owner in self._running.copy().items() if owner is None and it.location == location]
            for attempt in waiting:
                # A daemon may hang on one connection, and serve others.
                if time.monotonic() < attempt.began_at + _SILENCE_AGE_MAX or len(waiting) >= _ABANDONED_COUNT_MAX:
                    self._running[attempt] = news
                    return attempt
        return None

    def silent_locations(self) -> set[str]:
        """Returns the daemons that were silent lately, and have not answered since."""
        now = time.monotonic()
        for location, noted_at in self._silent_at.copy().items():
            if now > noted_at + _SILENCE_AGE_MAX:
                self._silent_at.pop(location, None)
        running = self._running.copy().items()
        unanswered = (it.location for it, owner in running if owner is None or now > it.began_at + HEAD_START)
        return {*self._silent_at.copy(), *unanswered}

    def _await_tls_handshakes(self) -> None:
        """Delays the exit, which would drop them."""

        def locations() -> list[str]:
            return [attempt.location for attempt in self._running.copy() if attempt.is_in_tls_handshake]

        end = time.monotonic() + _EXIT_DELAY_MAX
        if waiting := locations():
            log.info("waiting for %s to finish a TLS handshake, before the exit drops it", ", ".join(waiting))
        while locations() and time.monotonic() < end:
            time.sleep(0.02)

    def _forget_in_child(self) -> None:
        self._lock, running, self._running = threading.RLock(), self._running, {}
        for attempt in running:
            with contextlib.suppress(OSError):
                attempt.close()


connector = Connector()
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=connector._forget_in_child)
