"""Turns SIGTERM and Ctrl-C into an orderly stop of :func:`hearth.serve`."""

from __future__ import annotations

import contextlib
import math
import os
import signal
import socket
import threading
import time
from typing import Any, Callable, Iterator

from ..common import threads
from ..common.failover import log

#: Seconds that an interrupted call has to end, before SIGTERM ends the process.
_EXIT_TIMEOUT = 3.0
#: Seconds between two looks at the thread of `serve` during a stop.
_TICK = 0.05
#: The looks after which a loop that neither ends nor runs a call is interrupted. A client may stall its handshake.
_IDLE_TICK_COUNT = 10

#: The handlers that this module has replaced, and the socket that gets the numbers of signals.
_replaced: dict[int, Any] = {}
_wakeup: list[socket.socket] = []
#: The signal mask of each thread that is forking.
_masks: dict[int, Any] = {}


class Stop:
    """The request to stop. Signals that the program handles or ignores stay its own, and so do all in another thread.

    An exception could hit a call, or Pyro between two steps of a request. So while the request loop runs, the first
    signal raises none. A thread wakes the loop, and interrupts a call of the multiplex server only after ``grace``.
    """

    def __init__(self, grace: float) -> None:
        self.is_requested = False
        #: The time at which work is cut off, once a signal has come.
        self.deadline = math.inf
        #: True while the request loop runs.
        self.is_looping = False
        #: Returns true while the thread of ``serve`` is in a call.
        self.is_in_call: Callable[[], bool] = lambda: False
        #: Keeps further calls from beginning. The handler calls it.
        self.refuse: Callable[[], None] = lambda: None
        #: Removes the names, sends the callers elsewhere, and on Linux wakes the loop.
        self.withdraw: Callable[[], None] = lambda: None
        self._grace = grace
        self._is_watched = False
        #: True if the next signal is the watcher's, for a loop that has not woken.
        self._is_nudged = False

    def _handle(self, _number: int, _frame: object) -> None:
        if self._is_nudged:
            self._is_nudged = False
            if self.is_looping and not self.is_in_call():
                raise KeyboardInterrupt
            return
        now, is_first, self.is_requested = time.monotonic(), not self.is_requested, True
        self.deadline = min(self.deadline, now + self._grace if is_first else now)
        self.refuse()
        if not (is_first and ((self.is_looping and self._is_watched) or self.is_in_call())):
            raise KeyboardInterrupt

    @contextlib.contextmanager
    def handling_signals(self) -> Iterator[None]:
        """Ends the block at a signal, without an exception."""
        defaults = {signal.SIGTERM: signal.SIG_DFL, signal.SIGINT: signal.default_int_handler}
        with contextlib.suppress(KeyboardInterrupt), contextlib.ExitStack() as stack:
            # Only the main thread may do this.
            with contextlib.suppress(ValueError):
                for number, default in defaults.items():
                    if signal.getsignal(number) == default:
                        _replaced[number] = signal.signal(number, self._handle)
                        stack.callback(_restore, number)
                stack.enter_context(self._watching())
            yield

    @contextlib.contextmanager
    def _watching(self) -> Iterator[None]:
        """A handler cannot run during a C call, but Python still writes the signal's number to a socket."""
        reader, writer = socket.socketpair()
        with reader, writer:
            writer.setblocking(False)
            before = signal.set_wakeup_fd(writer.fileno())
            if before != -1:
                signal.set_wakeup_fd(before)
                yield
                return
            _wakeup.append(writer)
            self._is_watched = True
            watcher, pid = threads.start("serve", lambda: self._watch(reader)), os.getpid()
            try:
                yield
            finally:
                _restore_wakeup()
                if os.getpid() == pid:
                    with contextlib.suppress(OSError):
                        writer.send(b"\0")
                    watcher.join(_EXIT_TIMEOUT)

    def _watch(self, reader: socket.socket) -> None:
        def next_signal(timeout: float | None) -> int | None:
            """Returns 0 once ``serve`` has ended, and ``None`` after the timeout."""
            try:
                reader.settimeout(timeout)
                while (number := ord(reader.recv(1) or b"\0")) and signal.getsignal(number) != self._handle:
                    pass
            except OSError as error:
                return None if isinstance(error, socket.timeout) else 0
            return number

        def is_stuck() -> bool:
            return not self.is_requested or self.is_in_call()

        number = next_signal(None)
        if not number:
            return
        self.deadline = min(self.deadline, time.monotonic() + self._grace)
        if self.is_looping:
            threads.start("serve", self.withdraw)
        # The thread of `serve` may also begin a call later, such as that for an item of a stream.
        second, idle_count = None, 0
        while not (is_stuck() and (second or time.monotonic() >= self.deadline + _TICK)):
            second = next_signal(_TICK)
            idle_count = idle_count + 1 if self.is_looping and self.is_requested and not self.is_in_call() else 0
            if idle_count == _IDLE_TICK_COUNT and second is None:
                self._is_nudged = True
                _raise(number)
                second = None if next_signal(_EXIT_TIMEOUT) != 0 else 0
            if second == 0:
                return
        if second is None:
            _raise(number)
        while last := next_signal(_EXIT_TIMEOUT):
            pass
        if last is None and is_stuck() and signal.SIGTERM in (number, second):
            log.warning("exiting after SIGTERM: a call has not returned in time, and cannot be interrupted")
            os._exit(128 + signal.SIGTERM)


def _raise(number: int) -> None:
    if os.name == "posix":
        os.kill(os.getpid(), number)
    else:
        # Unlike `_thread.interrupt_main`, this also ends `time.sleep`. On Windows, `os.kill` ends the process.
        signal.raise_signal(number)


def _restore(number: int) -> None:
    """Puts a handler back, unless the program has installed its own since."""
    before = _replaced.pop(number, None)
    if before is not None and isinstance(getattr(signal.getsignal(number), "__self__", None), Stop):
        signal.signal(number, before)


def _restore_wakeup() -> None:
    if _wakeup:
        own = _wakeup.pop().fileno()
        found = signal.set_wakeup_fd(-1)
        if found != own:
            signal.set_wakeup_fd(found)


def _before_fork() -> None:
    # A worker that a method forks must die of SIGTERM as usual, however soon that comes.
    if _replaced:
        _masks[threading.get_ident()] = signal.pthread_sigmask(signal.SIG_BLOCK, list(_replaced))


def _after_fork_in_parent() -> None:
    mask = _masks.pop(threading.get_ident(), None)
    if mask is not None:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _after_fork_in_child() -> None:
    for number in list(_replaced):
        _restore(number)
    _restore_wakeup()
    _after_fork_in_parent()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before_fork, after_in_parent=_after_fork_in_parent, after_in_child=_after_fork_in_child)
