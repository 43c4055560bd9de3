"""Lets a Pyro daemon begin calls only while its program may serve, and finishes the work under way at its end."""

from __future__ import annotations

import contextlib
import functools
import importlib
import threading
import time
import weakref
from typing import Any, Callable

from ..common.channel import readable, shut_down
from ..common.failover import log
from ..common.pyro import Family
from .caller import Caller

#: Seconds that a standby lets a new client wait, which may have found the name a moment before the standby knows.
_OPENING_TIMEOUT = 2.0
#: Seconds after a goodbye in which a oneway call that has crossed it may still arrive.
_LINGER = 0.5
#: The flag of a oneway call in both Pyros.
_ONEWAY = 1 << 2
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

    def __init__(self, pyro: Family, daemon: Any) -> None:
        self._pyro, self._daemon = pyro, daemon
        #: True if the thread of the request loop runs the calls. Otherwise each connection has a thread.
        self._is_multiplex = "multiplex" in type(daemon.transportServer).__name__.lower()
        self._is_open, self._lost = threading.Event(), threading.Event()
        self._lost.set()
        #: The start of the stop.
        self._stopped_at: float | None = None
        #: True once the stop has closed all connections.
        self._has_ended = False
        self._callers: dict[Any, Caller] = {}
        #: Also the connections that have ended, whose oneway calls may still run.
        self._connections: weakref.WeakSet[Any] = weakref.WeakSet()
        _watch_calls(pyro.name)
        daemon._handshake = functools.partial(self._admit, daemon._handshake)
        daemon.handleRequest = functools.partial(self._handle, daemon.handleRequest)
        daemon._getInstance = _checked(daemon._getInstance)

    def open(self, lost: threading.Event) -> None:
        """Takes calls until ``lost`` is set, or until the stop."""
        self._lost = lost
        self._is_open.set()

    def stop(self) -> None:
        """From now on, only oneway calls begin, and those of a client that reads a stream. It takes no lock."""
        self._stopped_at = self._stopped_at or time.monotonic()

    @staticmethod
    def is_handling(thread: int) -> bool:
        """Returns true while a thread is in a request."""
        return thread in _checks

    def _add(self, connection: Any) -> Caller:
        self._connections.add(connection)
        caller = self._callers[connection] = Caller(connection, self._lost)
        return caller

    def _admit(self, handshake: Callable[..., bool], connection: Any, *args: Any, **kwargs: Any) -> bool:
        if self._stopped_at or not self._is_open.wait(_OPENING_TIMEOUT):
            return False
        caller = self._add(connection)
        with caller.lock:
            try:
                # It is listed before it looks, so that the end cannot miss it.
                if not self._stopped_at and not caller.lost.is_set():
                    caller.is_greeted = handshake(connection, *args, **kwargs)
                return caller.is_greeted
            finally:
                if not caller.is_greeted:
                    del self._callers[connection]

    def _handle(self, handle: Callable[[Any], None], connection: Any) -> None:
        caller = self._callers.get(connection) or self._add(connection)
        caller.is_greeted = True
        has_request = self._is_multiplex or caller.await_request()
        thread = threading.get_ident()
        # A method may run the daemon's events itself.
        outer, was_in_call = _checks.get(thread), caller.is_in_call
        with caller.lock:
            try:
                _checks[thread] = functools.partial(self._check, caller)
                if not has_request:
                    caller.say_goodbye()
                    raise self._pyro.errors.TimeoutError("receiving: timeout")
                handle(connection)
                caller.is_in_call, caller.timeout = was_in_call, connection.sock.gettimeout()
                if self._stopped_at:
                    self._dismiss(caller)
            except BaseException as error:
                caller.is_broken = True
                # Pyro closes the connection after any error, but not after an interruption.
                if isinstance(error, Exception):
                    self._callers.pop(connection, None)
                raise
            finally:
                if outer is None:
                    _checks.pop(thread, None)
                else:
                    _checks[thread] = outer

    def _check(self, caller: Caller) -> None:
        """Runs just before each method. A batch that has begun may finish, unless the term is lost."""
        has_begun = caller.is_in_call
        # It counts before it looks, so that the end cannot miss it.
        caller.is_in_call = True
        is_over = self._has_ended or caller.lost.is_set()
        if not is_over and (has_begun or not self._stopped_at or self._is_work_under_way(caller)):
            return
        caller.is_in_call = has_begun
        caller.say_goodbye()
        raise self._pyro.errors.ConnectionClosedError("this server does not hold its name")

    def _is_work_under_way(self, caller: Caller) -> bool:
        # Nobody could send a oneway call elsewhere.
        return bool(self._pyro.context.msg_flags & _ONEWAY or (caller.told_at is None and self._stream_count(caller)))

    def _stream_count(self, caller: Caller) -> int:
        return sum(stream[0] is caller.connection for stream in list(self._daemon.streaming_responses.values()))

    def _dismiss(self, caller: Caller) -> None:
        if caller.told_at is None and not caller.is_broken and not self._stream_count(caller):
            caller.read_ahead()
            caller.say_goodbye()

    def dismiss_callers(self) -> bool:
        """Says goodbye to each client that is owed nothing. Returns true while any needs the daemon."""
        is_needed, now = False, time.monotonic()
        for caller in list(self._callers.values()):
            if caller.is_broken:
                continue
            if not caller.lock.acquire(blocking=False):
                # A client may connect and say nothing.
                is_needed |= caller.is_greeted or now < (self._stopped_at or now) + _LINGER
                continue
            try:
                has_request = caller.has_request()
                # A connection's own thread would not notice what another has read ahead.
                if self._is_multiplex:
                    self._dismiss(caller)
                elif not has_request and not self._stream_count(caller):
                    caller.say_goodbye()
                is_needed |= has_request or caller.told_at is None or now < caller.told_at + _LINGER
            finally:
                caller.lock.release()
        return is_needed

    def drain(self, goes_on: Callable[[], bool]) -> None:
        """Stops, and returns once the work under way is done, or ``goes_on`` is false. Call it in the loop's thread."""
        self.stop()
        while not self._lost.is_set() and self._has_work() and goes_on():
            self._run_requests()

    def _has_work(self) -> bool:
        is_needed = self.dismiss_callers()
        # After the daemon's `shutdown`, the multiplex server reads nothing any more.
        is_deaf = self._is_multiplex and self._daemon.transportServer is None
        return (is_needed and not is_deaf) or self._oneway_count() > 0

    def _run_requests(self) -> None:
        if not self._is_multiplex or self._daemon.transportServer is None:
            time.sleep(_TICK)
            return
        callers = [caller for caller in list(self._callers.values()) if not caller.is_broken]
        callers = [caller for caller in callers if caller.connection.sock.fileno() >= 0]
        ready = [caller for caller in callers if caller.has_request()]
        for caller in ready:
            # A signal may have come between the handshake and Pyro's note of the connection.
            with contextlib.suppress(KeyError):
                self._daemon.events([caller.connection])
        if callers and not ready:
            readable([caller.connection.sock for caller in callers], _TICK)
        elif not callers:
            time.sleep(_TICK)

    def _unfinished(self) -> str:
        callers = list(self._callers.values())
        counts = {
            "running call": sum(caller.is_in_call for caller in callers) + self._oneway_count(),
            "waiting call": sum(caller.unread_count() for caller in callers),
            "open stream": sum(map(self._stream_count, callers)),
        }
        parts = [f"{count} {kind}{'s' * (count > 1)}" for kind, count in counts.items() if count]
        if sending_count := sum(caller.is_sending() for caller in callers):
            parts.append(f"the unread calls of {sending_count} client{'s' * (sending_count > 1)}")
        return ", ".join(parts)

    def close(self) -> None:
        """Closes all connections, after a lost term or the stop. A client whose call has not begun is told so."""
        if not self._lost.is_set() and (unfinished := self._unfinished()):
            log.warning("the stop cuts off %s; to give such work more time, pass grace= to serve", unfinished)
        self._is_open.clear()
        self._has_ended = self._stopped_at is not None
        end = time.monotonic() + _LINGER
        for caller in list(self._callers.values()):
            # A thread that is reading a request says the goodbye itself.
            if not caller.is_in_call and caller.lock.acquire(timeout=max(end - time.monotonic(), 0)):
                try:
                    caller.say_goodbye()
                finally:
                    caller.lock.release()
            shut_down(caller.connection.sock)

    def is_in_use(self) -> bool:
        """Returns true while a call is running."""
        callers = list(self._callers.values())
        return any(caller.is_in_call and not caller.is_broken for caller in callers) or self._oneway_count() > 0

    def await_calls(self, goes_on: Callable[[], bool]) -> None:
        """Waits until no call is running, or until ``goes_on`` returns false."""
        while self.is_in_use() and goes_on():
            time.sleep(_TICK)

    def _oneway_count(self) -> int:
        # Pyro runs each oneway call in a thread of its own, which it starts before the request ends.
        contexts = [getattr(thread, "parent_context", {}) for thread in threading.enumerate()]
        return sum(isinstance(context, dict) and context.get("client") in self._connections for context in contexts)
