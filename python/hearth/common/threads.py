"""The package's background threads, which take none of the program's signals, and whose end does not disturb a fork.

A thread runs the destructors of C libraries after :meth:`threading.Thread.join` has returned. That of greenlet, which
Pyro5 uses if it is installed, holds a lock. A child that is forked at that moment hangs when it exits. So a fork waits
until the finished threads have exited, which only Linux tells.
"""

from __future__ import annotations

import math
import os
import signal
import sys
import threading
import time
from typing import Any, Callable

#: Seconds that a fork waits at most.
_EXIT_TIMEOUT = 5.0
#: Seconds that a thread waits for an event at a time. Windows notices Ctrl-C only between two waits.
_WAIT_MAX = 0.5 if os.name == "nt" else 3600.0

#: Held during a fork, so that no thread finishes meanwhile.
_gate = threading.RLock()
#: The system's ids of the threads that have finished, and may not have exited.
_finished: list[int] = []


class Event(threading.Event):
    """An event for which the program's own thread may wait.

    If Ctrl-C interrupts the usual ``wait`` just as it times out, the event's lock stays held, and ``set`` hangs.
    """

    def __init__(self) -> None:
        super().__init__()
        self._sleepers: dict[int, Any] = {}

    def set(self) -> None:
        super().set()
        for sleeper in self._sleepers.copy().values():
            # A finalizer may call this when the module's globals are gone.
            try:
                sleeper.release()
            except RuntimeError:
                continue

    def wait(self, timeout: float | None = None) -> bool:
        end = time.monotonic() + (math.inf if timeout is None else timeout)
        sleeper = threading.Lock()
        try:
            self._sleepers[id(sleeper)] = sleeper
            while not self.is_set() and (left := end - time.monotonic()) > 0:
                sleeper.acquire(timeout=min(left, _WAIT_MAX))
        finally:
            self._sleepers.pop(id(sleeper), None)
        return self.is_set()


class _EventletThread(threading.Thread):
    """From Python 3.13 on, eventlet's ``join`` raises an exception when it times out. This one returns."""

    def join(self, timeout: float | None = None) -> None:
        with sys.modules["eventlet"].Timeout(timeout, False):
            super().join()


def start(name: str, work: Callable[[], object]) -> threading.Thread:
    """Runs a function in a daemon thread."""
    starter = _native_id()

    def run() -> None:
        # A green thread of gevent or eventlet is no thread of the system.
        if _native_id() == starter:
            work()
            return
        # Otherwise a signal that the program has blocked, for `sigwait` for example, would kill it through this thread.
        if hasattr(signal, "pthread_sigmask"):
            faults = {signal.SIGSEGV, signal.SIGBUS, signal.SIGFPE, signal.SIGILL}
            signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals() - faults)
        try:
            work()
        finally:
            with _gate:
                _finished[:] = [*filter(_exists, _finished), _native_id()]

    kind = _EventletThread if sys.version_info >= (3, 13) and _eventlet_has_patched("thread") else threading.Thread
    thread = kind(target=run, name=f"hearth-{name}", daemon=True)
    thread.start()
    return thread


def in_thread(name: str, work: Callable[[], object]) -> threading.Thread | None:
    """Starts a thread, unless the interpreter is exiting or has too many."""
    # Before Python 3.12, the start of a thread would hang now.
    if sys.is_finalizing():
        return None
    try:
        return start(name, work)
    except RuntimeError:
        return None


def drop_interrupted_waits() -> None:
    """Removes what is left of a wait of eventlet that a signal has interrupted while it was being set up.

    Otherwise eventlet raises ``IOClosed`` in a later wait of this thread, once the socket's number is used again.
    """
    if _eventlet_has_patched("socket"):
        eventlet = sys.modules["eventlet"]
        hub = eventlet.hubs.get_hub()
        for listener in [*hub.get_readers(), *hub.get_writers()]:
            if listener.greenlet is eventlet.getcurrent():
                hub.remove(listener)


def _eventlet_has_patched(module: str) -> bool:
    # Another thread may be importing eventlet just now.
    is_patched = getattr(sys.modules.get("eventlet.patcher"), "is_monkey_patched", None)
    return bool(is_patched and is_patched(module))


def _native_id() -> int:
    return threading.get_native_id() if hasattr(threading, "get_native_id") else 0


def _exists(native_id: int) -> bool:
    return os.path.exists(f"/proc/self/task/{native_id}")


def _before_fork() -> None:
    _gate.acquire()
    deadline = time.monotonic() + _EXIT_TIMEOUT
    while any(map(_exists, _finished)) and time.monotonic() < deadline:
        time.sleep(0.001)
    _finished.clear()


def _after_fork_in_parent() -> None:
    _gate.release()


def _after_fork_in_child() -> None:
    global _gate
    _gate = threading.RLock()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before_fork, after_in_parent=_after_fork_in_parent, after_in_child=_after_fork_in_child)
