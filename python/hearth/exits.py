"""Closes the started handles when the process exits, also as a child of multiprocessing.

Signals stay the program's own. A handler in Python cannot run during a C call, so the program would survive them.
"""

from __future__ import annotations

import atexit
import os
import sys
from typing import Callable

_closers: set[Callable[[], None]] = set()
_finalized_pids: set[int] = set()


def add(close: Callable[[], None]) -> None:
    """Calls a function at the exit."""
    _closers.add(close)
    children = sys.modules.get("multiprocessing.util")
    if children is not None and os.getpid() not in _finalized_pids:
        _finalized_pids.add(os.getpid())
        children.Finalize(None, _close_all, exitpriority=-1)


def discard(close: Callable[[], None]) -> None:
    """Takes back :func:`add`."""
    _closers.discard(close)


@atexit.register
def _close_all() -> None:
    for close in list(_closers):
        close()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_closers.clear)
