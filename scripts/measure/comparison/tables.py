"""Medians, verdicts and Markdown tables. Starts and measures nothing."""

from __future__ import annotations

import statistics
from collections.abc import Iterable, Mapping, Sequence

# The result of one run of the load generator, or the medians of several.
Figures = Mapping[str, float]


def medians(rounds: Sequence[Figures]) -> Figures:
    return {key: statistics.median(figures[key] for figures in rounds) for key in rounds[0]}


def turns(names: Sequence[str], round_count: int) -> list[str]:
    """Returns the order of the runs. Each round begins with the next name, so that none always goes first."""
    return [names[(start + step) % len(names)] for start in range(round_count) for step in range(len(names))]


def number(value: float) -> str:
    """Formats a value with three significant digits, but keeps all digits before the point."""
    decimals = 0 if abs(value) >= 99.95 else 1 if abs(value) >= 9.995 else 2 if abs(value) >= 0.9995 else 3
    return f"{value:,.{decimals}f}"


def table(header: Sequence[str], rows: Iterable[Sequence[str]], text_columns: int = 1) -> str:
    """Returns a Markdown table. All columns after the first `text_columns` are aligned to the right."""
    rule = "|" + "---|" * text_columns + "---:|" * (len(header) - text_columns)
    lines = ["| " + " | ".join(cells) + " |" for cells in [header, *rows]]
    return "\n".join([lines[0], rule, *lines[1:]])


def rate_target(work: str, rate: float, peers: Mapping[str, float], ratio_min: float) -> list[str]:
    """Returns a row that compares a rate with that of the fastest peer."""
    ranking = sorted(peers, key=lambda name: -peers[name])
    ratio = rate / peers[ranking[0]]
    beside = "; ".join(f"{name}: {peers[name]:,.0f}" for name in ranking)
    # Rounded down, so that a missed target never looks met.
    shown = f"{int(ratio * 100 + 1e-9) / 100:.2f}"
    return [work, f"{rate:,.0f}/s", beside, shown, f"{ratio_min}", _verdict(ratio >= ratio_min)]


def pause_target(work: str, pause_ms: float, peers: Mapping[str, float], pause_ms_max: int) -> list[str]:
    """Returns a row that compares a pause with its limit, and shows those of the peers, the shortest first."""
    beside = "; ".join(f"{name}: {peers[name]:,.0f}" for name in sorted(peers, key=lambda name: peers[name]))
    return [work, f"{pause_ms:,.0f} ms", beside, "", f"{pause_ms_max} ms", _verdict(pause_ms <= pause_ms_max)]


def ageing_cells(costs: Figures) -> list[str]:
    """Returns the costs of a call, and the aged server's ratios. A server that lacks the call has empty cells."""
    cells = [number(costs[name]) if name in costs else "" for name in ("aged", "new", "pyro5")]
    return cells + [f"{costs['aged'] / costs[name]:.2f}" if name in costs else "" for name in ("new", "pyro5")]


def _verdict(is_met: bool) -> str:
    return "yes" if is_met else "**no**"
