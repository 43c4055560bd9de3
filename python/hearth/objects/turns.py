"""Lets the threads that share a proxy use it one after another, in the order in which they came."""

from __future__ import annotations

import contextlib
import os
import threading
import time
import weakref
from typing import Any

#: Seconds between two looks of a waiting thread. Ctrl-C may keep the one before it from waking it.
_TICK = 0.5


class Turns:
    """A fair lock. With a plain one, a thread that calls in a loop can starve the others.

    The line is a list of thread ids, whose operations are atomic. So no interruption can leave a lock held.
    :meth:`Link.in_turn` joins and leaves it.
    """

    def __init__(self) -> None:
        #: The thread that has its turn, and then those that wait.
        self.line: list[int] = []
        self._bells: dict[int, Any] = {}
        _all.add(self)

    def wait(self, me: int, until: float) -> bool:
        """Returns true once it is this thread's turn, or false at ``until``, a value of :func:`time.monotonic`."""
        bell = self._bells[me] = threading.Lock()
        try:
            while self.line[0] != me and (left := until - time.monotonic()) > 0:
                bell.acquire(timeout=min(left, _TICK))
        finally:
            self._bells.pop(me, None)
        return self.line[0] == me

    def wake(self) -> None:
        """Tells the first thread of the line that it is its turn."""
        # It may have left, or not have begun to wait.
        with contextlib.suppress(LookupError, RuntimeError):
            self._bells[self.line[0]].release()


_all: weakref.WeakSet[Turns] = weakref.WeakSet()


def _forget_other_threads() -> None:
    for turns in _all:
        turns.line[:] = [thread for thread in turns.line if thread == threading.get_ident()]


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_forget_other_threads)
