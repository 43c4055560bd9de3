"""The permitted differences between a wrapper and its oracle. Two pages list them, each with its reason."""

import re

from prerequisites import ROOT

PAGES = "docs/reference/wrappers.md", "python/tests/differences.md"
ROWS = "".join((ROOT / page).read_text(encoding="utf-8") for page in PAGES)


def compare(oracle, wrapper, difference=None):
    """Asserts that two observations are equal, or else as `difference` says: a row of a page, and both of them."""
    if difference is None:
        assert wrapper == oracle
    else:
        row, *expected = difference
        assert re.search(rf"^\| {re.escape(row)} \|", ROWS, re.MULTILINE), f"no row {row!r} in {PAGES}"
        assert [oracle, wrapper] == expected and oracle != wrapper
