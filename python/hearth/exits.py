"""Closes the started handles when the process exits: normally, as a child of multiprocessing, or by a signal."""

from __future__ import annotations

import _thread
import atexit
import contextlib
import os
import signal
import sys
import time
from typing import Callable

#: Seconds that a signal's effect is delayed at most.
_SIGNAL_TIMEOUT = 3.0
_SIGNALS = [getattr(signal, name) for name in ("SIGTERM", "SIGHUP") if hasattr(signal, name)]

_closers: set[Callable[[], None]] = set()
_finalized_pids: set[int] = set()


def add(close: Callable[[], None]) -> None:
    """Calls a function at the exit. Only the main thread can arrange that for signals, and only without a handler."""
    _closers.add(close)
    _swap(signal.SIG_DFL, on_signal)
    children = sys.modules.get("multiprocessing.util")
    if children is not None and os.getpid() not in _finalized_pids:
        _finalized_pids.add(os.getpid())
        children.Finalize(None, _close_all, exitpriority=-1)


def discard(close: Callable[[], None]) -> None:
    """Takes back :func:`add`."""
    _closers.discard(close)
    if not _closers:
        _swap(on_signal, signal.SIG_DFL)


def on_signal(number: int, _frame: object) -> None:
    """Closes the handles, and lets the signal kill the process."""
    # The program's own handler may call its predecessor.
    if signal.getsignal(number) is not on_signal:
        return
    signal.signal(number, signal.SIG_DFL)

    def die() -> None:
        os.kill(os.getpid(), number)
        # The first process of a container ignores it.
        os._exit(128 + number)

    def close() -> None:
        try:
            _close_all()
        finally:
            die()

    # In a thread, because this one may have been interrupted while it held a lock.
    _thread.start_new_thread(close, ())
    # The main loop of gevent or eventlet cannot wait.
    with contextlib.suppress(AssertionError, RuntimeError):
        time.sleep(_SIGNAL_TIMEOUT)
        die()


def _swap(old: object, new: Callable[[int, object], None] | signal.Handlers) -> None:
    for number in _SIGNALS:
        if signal.getsignal(number) == old:
            with contextlib.suppress(ValueError):
                signal.signal(number, new)


@atexit.register
def _close_all() -> None:
    for close in list(_closers):
        close()


def _forget_all() -> None:
    _closers.clear()
    _swap(on_signal, signal.SIG_DFL)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_forget_all)
