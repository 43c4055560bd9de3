"""Stops embedded servers when no code of the program can run any more.

Pyro's own server answers for as long as its process runs: also to exit handlers, to daemon threads, and to the children
that multiprocessing waits for. So an exit handler is too early. Python empties ``sys.modules`` after all of these.
Should that step never come, a server still exits with its standard input, only a moment after the program.
"""

from __future__ import annotations

import _socket
import os
import signal
import sys
from types import ModuleType
from typing import Callable, Iterable


class _LastStop:
    def __init__(self, running: Callable[[], Iterable[tuple[int, int]]], timeout: float) -> None:
        self._running, self._timeout = running, timeout
        # gevent replaces the function in `os`, and its event loop has ended by then.
        self._waitpid = sys.modules[os.name].waitpid

    def __del__(self) -> None:
        for pid, descriptor in self._running():
            try:
                self._stop(pid, _socket.socket(fileno=descriptor))
            # The program may have closed the lifeline.
            except (OSError, ValueError):
                continue

    def _stop(self, pid: int, lifeline: _socket.socket) -> None:
        try:
            lifeline.settimeout(self._timeout)
            lifeline.shutdown(_socket.SHUT_WR)
            lifeline.recv(1)
        except OSError as error:
            # Only a timeout has no number.
            if error.errno is not None:
                raise
            os.kill(pid, signal.SIGKILL)
        finally:
            lifeline.detach()
        self._waitpid(pid, 0)


def arrange(running: Callable[[], Iterable[tuple[int, int]]], timeout: float) -> None:
    """``running`` returns each server's process id and the descriptor of its lifeline. Call this once, at the exit."""
    holder = sys.modules[f"{__name__}_holder"] = ModuleType("holder")
    vars(holder)["stop"] = _LastStop(running, timeout)
