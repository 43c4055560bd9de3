"""The life of what :func:`hearth.publish` and :func:`hearth.elect` return: not started, started, closed."""

from __future__ import annotations

import abc
import copy
import functools
import warnings
from typing import Any, Callable, TypeVar, cast

from ..common import exits, threads

Self = TypeVar("Self", bound="Handle")
Function = TypeVar("Function", bound=Callable[..., Any])


class Handle(abc.ABC):
    """Does nothing until ``with`` or :meth:`start`. As a decorator, it is started for each call."""

    def __init__(self, name: str) -> None:
        self.name = name
        """The name."""
        self._state = "not started"
        self._is_closed = threads.Event()
        self._has_block = False

    @abc.abstractmethod
    def _open(self) -> None: ...

    @abc.abstractmethod
    def _release(self) -> None: ...

    def start(self: Self) -> Self:
        """Returns this handle once the program has the name. It keeps it until :meth:`close`, or until it exits."""
        if self._state == "started" and not self._is_closed.is_set():
            return self
        if self._state != "not started":
            raise RuntimeError(f"cannot start {self!r}: create another one")
        self._state = "waiting"
        exits.add(self.close)
        try:
            self._open()
        except BaseException:
            self.close()
            raise
        self._state = "started"
        return self

    def close(self) -> None:
        """Gives up the name. Any thread may call it; a :meth:`start` that still waits raises ``cancelled: ``."""
        self._is_closed.set()
        try:
            self._release()
        finally:
            exits.discard(self.close)

    def __enter__(self: Self) -> Self:
        self._has_block = True
        return self.start()

    def __exit__(self, *_: object) -> None:
        self.close()

    def __call__(self, function: Function) -> Function:
        @functools.wraps(function)
        def inside(*args: Any, **kwargs: Any) -> Any:
            fresh = copy.copy(self)
            Handle.__init__(fresh, self.name)
            with fresh:
                return function(*args, **kwargs)

        self._state = "a decorator"
        return cast(Function, inside)

    def __repr__(self) -> str:
        state = "closed" if self._is_closed.is_set() else self._state
        advice = "; use it in a with statement, or call start()" if state == "not started" else ""
        return f"<hearth.{type(self).__name__} of {self.name!r}: {state}{advice}>"

    def __del__(self) -> None:
        if self._state == "not started" and not self._is_closed.is_set():
            warnings.warn(f"{self!r} was never started, and has registered nothing", RuntimeWarning, stacklevel=2)
