"""Stops embedded servers when no code of the program can run any more.

Pyro's own server answers for as long as its process runs: also to exit handlers, to daemon threads, and to the children
that multiprocessing waits for. So an exit handler is too early. Python empties ``sys.modules`` after all of these.
Should that step never come, a server still exits with its standard input, only a moment after the program.
"""

from __future__ import annotations

import sys
from types import ModuleType
from typing import Callable, Iterable

from ..common.platform import Child


class _LastStop:
    def __init__(self, running: Callable[[], Iterable[Child]], timeout: float) -> None:
        self._running, self._timeout = running, timeout

    def __del__(self) -> None:
        for child in self._running():
            try:
                child.stop_at_last(self._timeout)
            # The program may have closed the lifeline.
            except (OSError, ValueError):
                continue


def arrange(running: Callable[[], Iterable[Child]], timeout: float) -> None:
    """``running`` returns the process of each server. Call this once, at the exit."""
    holder = sys.modules[f"{__name__}_holder"] = ModuleType("holder")
    vars(holder)["stop"] = _LastStop(running, timeout)
