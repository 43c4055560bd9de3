"""Tells the exceptions of the program's signal handlers from those of the network.

A handler that raises ``TimeoutError`` does so in whatever call is waiting, and its type says nothing of its origin.
"""

from __future__ import annotations

import contextlib
import inspect
from typing import Iterator


def reraise_interruption(error: BaseException) -> None:
    """Raises ``error`` again if a signal handler has raised it."""
    step = error.__traceback__
    while step is not None and step.tb_next is not None:
        below, step = step.tb_frame, step.tb_next
        if str(step.tb_frame.f_globals.get("__name__")).startswith("hearth."):
            continue
        # Only a handler gets the frame below its own as an argument.
        names, rest, _, values = inspect.getargvalues(step.tb_frame)
        more = values.get(rest or "")
        if any(value is below for value in (*map(values.get, names), *(more if isinstance(more, tuple) else ()))):
            raise error


@contextlib.contextmanager
def ignoring(*kinds: type[BaseException]) -> Iterator[None]:
    """As ``contextlib.suppress``, for a block that waits."""
    try:
        yield
    except kinds as error:
        reraise_interruption(error)
