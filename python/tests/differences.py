"""The permitted differences between a wrapper and its oracle. The manual lists them, each with its reason."""

import re

from prerequisites import ROOT

PAGE = (ROOT / "docs/reference/wrappers.md").read_text(encoding="utf-8")


def compare(oracle, wrapper, difference=None):
    """Asserts that two observations are equal, or else as `difference` says: a row of the manual, and both of them."""
    if difference is None:
        assert wrapper == oracle
    else:
        row, *expected = difference
        assert re.search(rf"^\| {re.escape(row)} \|", PAGE, re.MULTILINE), f"the manual has no row {row!r}"
        assert [oracle, wrapper] == expected and oracle != wrapper
