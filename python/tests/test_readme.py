"""The examples of docs/guides/pytest.md do what it says."""

from __future__ import annotations

import re

import pytest
from conftest import start_python
from prerequisites import PACKAGE
from test_pytest_plugin import WITH_PLUGIN

PAGE = (PACKAGE.parent / "docs/guides/pytest.md").read_text(encoding="utf-8")
TESTS, PROGRAM = re.findall(r"```python\n(.*?)```", PAGE, re.DOTALL)


def test_the_program_runs() -> None:
    program = start_python(PROGRAM)
    assert program.communicate() == ("PYRO:camera@localhost:4001\n", "")


def test_the_tests_pass(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(TESTS)
    pytester.runpytest_subprocess(*WITH_PLUGIN).assert_outcomes(passed=2)
