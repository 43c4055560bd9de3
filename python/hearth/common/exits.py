"""Closes the started handles when the process exits, also as a child of multiprocessing.

Signals stay the program's own. A handler in Python cannot run during a C call, so the program would survive them.
"""

from __future__ import annotations

import atexit
import os
import sys
from typing import Callable

#: Each function, and whether it runs after the others.
_closers: dict[Callable[[], None], bool] = {}
_finalized_pids: set[int] = set()


def add(close: Callable[[], None], is_last: bool = False) -> None:
    """Calls a function at the exit. With ``is_last``, it does not delay the others."""
    _closers[close] = is_last
    children = sys.modules.get("multiprocessing.util")
    if children is not None and os.getpid() not in _finalized_pids:
        _finalized_pids.add(os.getpid())
        children.Finalize(None, _close_all, exitpriority=-1)


def discard(close: Callable[[], None]) -> None:
    """Takes back :func:`add`."""
    _closers.pop(close, None)


@atexit.register
def _close_all() -> None:
    closers = _closers.copy()
    for close in sorted(closers, key=closers.__getitem__):
        close()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_closers.clear)
