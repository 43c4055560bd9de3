"""Lets a Pyro daemon begin calls only while its program may serve, and knows which calls are running."""

from __future__ import annotations

import functools
import importlib
import socket
import threading
import time
import weakref
from typing import Any, Callable

from ..common.channel import shut_down
from ..common.pyro import Family

#: Seconds that a standby lets a new client wait, which may have found the name a moment before the standby knows.
_OPENING_TIMEOUT = 2.0
#: Seconds between two looks at the running calls.
_TICK = 0.01
#: The modules and functions with which each Pyro fetches a method or a property just before its use. Nothing else runs
#: between two calls of a batch.
_FETCHERS = {
    "Pyro4": ("Pyro4.util", "getAttribute", "get_exposed_property_value", "set_exposed_property_value"),
    "Pyro5": ("Pyro5.server", "_get_attribute", "_get_exposed_property_value", "_set_exposed_property_value"),
}

#: The check for the request that each thread is handling for a daemon with a gate.
_checks: dict[int, Callable[[], None]] = {}


def _checked(function: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(function)
    def checked(*args: Any, **kwargs: Any) -> Any:
        check = _checks.get(threading.get_ident())
        if check is not None:
            check()
        return function(*args, **kwargs)

    return checked


@functools.lru_cache(maxsize=None)
def _watch_calls(pyro: str) -> None:
    """Adds the check to Pyro. Other daemons of the process do not notice it."""
    module_name, *names = _FETCHERS[pyro]
    module = importlib.import_module(module_name)
    for name in names:
        # Early releases of Pyro5 have no underscore there.
        found = name if hasattr(module, name) else name.lstrip("_")
        setattr(module, found, _checked(getattr(module, found)))


class Gate:
    """The gate of one daemon, which is closed at first. The daemon's own hooks keep working."""

    def __init__(self, pyro: Family, daemon: Any, ttl: float) -> None:
        self._errors, self._ttl = pyro.errors, ttl
        self._is_open, self._lost = threading.Event(), threading.Event()
        self._lock = threading.RLock()
        #: Each connection, and the end of the term in which it was made.
        self._connections: weakref.WeakKeyDictionary[Any, threading.Event] = weakref.WeakKeyDictionary()
        #: The threads that have begun a request, and not yet answered it, with its connection.
        self.busy: dict[int, Any] = {}
        _watch_calls(pyro.name)
        daemon._handshake = functools.partial(self._admit, daemon._handshake)
        daemon.handleRequest = functools.partial(self._handle, daemon.handleRequest)
        daemon._getInstance = _checked(daemon._getInstance)

    def open(self, lost: threading.Event) -> None:
        """Takes calls until ``lost`` is set, or until :meth:`close`."""
        self._lost = lost
        self._is_open.set()

    def _admit(self, handshake: Callable[..., bool], connection: Any, *args: Any, **kwargs: Any) -> bool:
        if not self._is_open.wait(_OPENING_TIMEOUT) or self._lost.is_set():
            return False
        with self._lock:
            self._connections[connection] = self._lost
        return handshake(connection, *args, **kwargs)

    def _handle(self, handle: Callable[[Any], None], connection: Any) -> None:
        thread, lost = threading.get_ident(), self._connections.get(connection, self._lost)
        # A method may run the daemon's events itself.
        outer = _checks.get(thread)

        def check() -> None:
            # It counts before it looks, so that `close` cannot miss it. A batch that has begun may finish.
            has_begun = thread in self.busy
            self.busy.setdefault(thread, connection)
            if lost.is_set() or not (has_begun or self._is_open.is_set()):
                raise self._errors.ConnectionClosedError("this server does not hold its name")

        _checks[thread] = check
        try:
            handle(connection)
        finally:
            if outer is not None:
                _checks[thread] = outer
            else:
                _checks.pop(thread, None)
                self.busy.pop(thread, None)
                if not self._is_open.is_set():
                    shut_down(connection.sock, socket.SHUT_WR)

    def close(self) -> None:
        """Closes all connections. Unless the term is lost, running calls may finish within the ttl."""
        self._is_open.clear()
        deadline = time.monotonic() + self._ttl
        try:
            # A caller that learns of the end before its next call can send that call to another worker. Only the
            # sending side closes, because Pyro would release the resources that a running oneway call may still use.
            replying = list(self.busy.copy().values())
            for connection in self._all_connections():
                if connection not in replying:
                    shut_down(connection.sock, socket.SHUT_WR)
            while self._is_in_use() and time.monotonic() < deadline and not self._lost.wait(_TICK):
                pass
        finally:
            self._lost.set()
            for connection in self._all_connections():
                shut_down(connection.sock)

    def await_calls(self, goes_on: Callable[[], bool]) -> None:
        """Waits until no call is running, or until ``goes_on`` returns false."""
        while self._is_in_use() and goes_on():
            time.sleep(_TICK)

    def _all_connections(self) -> list[Any]:
        with self._lock:
            return list(self._connections)

    def _is_in_use(self) -> bool:
        if self.busy:
            return True
        # Pyro runs each oneway call in a thread of its own, which it starts before the request ends.
        contexts = [getattr(thread, "parent_context", {}) for thread in threading.enumerate()]
        return any(isinstance(context, dict) and context.get("client") in self._connections for context in contexts)
