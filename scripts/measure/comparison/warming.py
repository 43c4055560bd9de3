"""Decides when the rate of a server has stopped rising. Starts and measures nothing."""

from __future__ import annotations

import statistics
from collections.abc import Callable, Sequence
from typing import NamedTuple

RUN_SECONDS = 5
# The runs in each of the two spans that are compared. A JVM's rate can rest for 30 s and then gain a third, so a span
# is longer than that.
SPAN_RUNS = 9
RISE_MAX = 1.03
SECONDS_MAX = 300


class WarmUp(NamedTuple):
    seconds: float
    is_steady: bool

    def __str__(self) -> str:
        if self.is_steady:
            return f"{self.seconds:.0f} s"
        if self.seconds == 0:
            return "**skipped**"
        return f"{self.seconds:.0f} s, **which is the limit, and the rate was still rising**"


def has_stopped_rising(rates: Sequence[float]) -> bool:
    """Returns true if the last span of runs is no faster than the span before it."""
    if len(rates) < 2 * SPAN_RUNS:
        return False
    earlier = rates[-2 * SPAN_RUNS : -SPAN_RUNS]
    later = rates[-SPAN_RUNS:]
    return _speed(later) <= _speed(earlier) * RISE_MAX


def _speed(rates: Sequence[float]) -> float:
    """Returns the upper quartile. Other programs only slow a run down, and one lucky run must not decide."""
    return statistics.quantiles(rates, n=4, method="inclusive")[2]


def until_steady(run: Callable[[float], float], seconds_min: float) -> WarmUp:
    """Repeats `run`, which takes its seconds and returns a rate, until the rate has stopped rising or time is up."""
    rates: list[float] = []
    while True:
        rates.append(run(RUN_SECONDS))
        seconds = len(rates) * RUN_SECONDS
        is_steady = has_stopped_rising(rates)
        if seconds >= seconds_min and (is_steady or seconds >= SECONDS_MAX):
            return WarmUp(seconds=seconds, is_steady=is_steady)
