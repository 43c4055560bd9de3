"""Tells a tool that looks whether a proxy has an attribute from a program that is about to use one.

Both arrive in ``__getattr__``, before any call. A mistake is mild either way: a probe waits, or a program gets its
error at once, as with Pyro's proxy.
"""

from __future__ import annotations

import dis
from types import FrameType

#: Pyro5's proxy fetches these itself, for ``len(proxy)`` and the like.
_CALLED_BY_SYNTAX = {"__len__", "__getitem__", "__setitem__", "__delitem__", "__iter__"}
#: The functions that test for an attribute, with the number of arguments with which they do.
_TESTS = {"hasattr": 2, "getattr": 3}


def is_private(name: str) -> bool:
    """Returns true for a name that no Pyro object can expose, such as those with which notebooks look for a display."""
    return name.startswith("_") and not (name.startswith("__") and name.endswith("__"))


def is_probe(name: str, frame: FrameType | None) -> bool:
    """Returns true if ``frame``, which has led to ``__getattr__``, only asks whether the attribute exists."""
    while frame is not None and frame.f_code.co_name in ("__getattr__", "__getattribute__"):
        frame = frame.f_back
    if frame is None:
        return False
    names = frame.f_code.co_names
    # Libraries look for special methods, also from C.
    if name.startswith("__") and name not in names and name not in _CALLED_BY_SYNTAX:
        return True
    if _TESTS.keys().isdisjoint(names):
        return False
    function, is_test = None, False
    for instruction in dis.get_instructions(frame.f_code):
        if instruction.offset > frame.f_lasti:
            break
        if instruction.opname in ("LOAD_GLOBAL", "LOAD_NAME") and instruction.argval in _TESTS:
            function = instruction.argval
        is_test = function is not None and "CALL" in instruction.opname and instruction.arg == _TESTS[function]
    return is_test
