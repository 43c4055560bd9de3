"""The helpers of these tests hide no failure."""

import ctypes

import pytest
from faults import allows_for_stalls


@pytest.mark.parametrize("first, stall, expected", [(3600, 0, [3600]), (1, 100_000, [1, 4])])
def test_a_failure_is_excused_once_and_only_by_a_stall(first, stall, expected):
    tried = []

    @allows_for_stalls
    def fails(ttl=first):
        tried.append(ttl)
        # This call holds the GIL.
        ctypes.PyDLL(None).usleep(stall)
        raise ValueError

    pytest.raises(ValueError, fails)
    assert tried == expected
