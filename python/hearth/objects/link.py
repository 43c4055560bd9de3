"""What a :class:`hearth.Proxy` has beyond Pyro's proxy: its settings, its turns, and the search for a connection."""

from __future__ import annotations

import copy
import functools
import math
import os
import threading
import time
import weakref
from typing import Any, Callable, TypeVar

from ..common.failover import log
from ..common.pyro import Family
from . import selection
from .finder import Finder
from .resolver import Resolver
from .selection import Limits
from .transport import Transport
from .turns import Turns

#: The calls that stopping workers may send back after the timeout, before the caller gets the error.
_LATE_RESEND_COUNT_MAX = 8

Result = TypeVar("Result")


class _Default(int):
    """A timeout that the program has not given."""


#: It holds if the program has told Pyro nothing either.
DEFAULT_TIMEOUT = _Default(10)


class Link:
    """It is one attribute of the proxy, because Pyro takes unknown attributes for remote ones."""

    def __init__(self, pyro: Family, resolver: Resolver, limits: Limits | None) -> None:
        """Without ``limits``, they follow Pyro's settings."""
        self.pyro = pyro
        self.resolver = resolver
        self.given_limits = limits
        self.turns = Turns()
        #: The URI of the object of the latest connection, and that connection.
        self.target: str | None = None
        self.transport: Transport | None = None
        #: The start of each thread's call that Pyro's ``MAX_RETRIES`` may repeat.
        self.starts: dict[int, float] = {}
        #: The end and the error of the latest search, if it has failed.
        self._failure: tuple[float, Exception] | None = None
        self._has_named_pool = False

    def limits(self, proxy: Any) -> Limits:
        """Returns the times of a search."""
        if self.given_limits is not None:
            return self.given_limits
        delay, brief = getattr(self.pyro.config, "NS_LOOKUP_DELAY", 0), proxy._pyroTimeout
        if brief and brief > 0:
            return Limits(max(min(DEFAULT_TIMEOUT, brief), delay), brief)
        return Limits(max(DEFAULT_TIMEOUT, delay), selection.ANSWER_TIME)

    def once(self, proxy: Any) -> Limits:
        """Returns the times of a search that tries each match once, and waits for nothing to appear."""
        return Limits(0, min(self.limits(proxy).answer_time, selection.ANSWER_TIME))

    def in_turn(self, proxy: Any, work: Callable[..., Result], *arguments: Any, patience: float = math.inf) -> Result:
        """Calls ``work`` with the proxy, the present time and the arguments, once the threads before it are done."""
        line, me, began_at = self.turns.line, threading.get_ident(), time.monotonic()
        # Pyro's methods call each other, and a signal handler may use the proxy too.
        is_outermost = me not in line
        try:
            if is_outermost:
                line.append(me)
            if line[0] != me:
                self._await_turn(proxy, me, began_at, patience)
            return work(proxy, began_at, *arguments)
        finally:
            if is_outermost:
                line.remove(me)
                if line:
                    self.turns.wake()

    def _await_turn(self, proxy: Any, me: int, began_at: float, patience: float) -> None:
        uri, timeout = proxy._pyroUri, self.limits(proxy).timeout or DEFAULT_TIMEOUT
        if uri.protocol == "PYROMETA" and not self._has_named_pool:
            self._has_named_pool = True
            log.warning("threads take turns at one worker of %s; to spread their calls, use hearth.Pool", uri)
        if self.turns.wait(me, began_at + min(timeout, patience)):
            return
        if patience > timeout:
            log.warning("waiting for %s: for %g s, other threads' calls have used this proxy", uri, timeout)
        if not self.turns.wait(me, began_at + patience):
            raise self.pyro.errors.TimeoutError(f"another thread is using the proxy for {uri}")

    def connect(
        self, proxy: Any, began_at: float, limits: Limits | None = None, wanted: Any = None, is_quiet: bool = False
    ) -> bool:
        """Makes sure of a connection that the daemon has not closed. Returns true if it is a new one."""
        connection = proxy._pyroConnection
        if connection is not None:
            if not connection.has_ended():
                return False
            proxy._pyroRelease()
        began_at, limits = self.starts.get(threading.get_ident(), began_at), limits or self.limits(proxy)
        # A search has failed while this call waited for its turn, and has used up its time too.
        if self._failure is not None and began_at < self._failure[0] and time.monotonic() > began_at + limits.timeout:
            raise copy.copy(self._failure[1])

        wanted, self._failure = wanted or proxy._pyroUri, None
        look_up = functools.partial(self.resolver.matches, wanted, hmac_key_of(self.pyro, proxy))
        found = Finder(self.pyro, proxy, wanted, look_up, is_quiet).connect(began_at, limits)
        if not isinstance(found, str):
            error = found.error(self.pyro, "Proxy", limits.timeout)
            if limits == self.limits(proxy) and isinstance(error, self.pyro.errors.PyroError):
                self._failure = time.monotonic(), copy.copy(error)
            try:
                raise error
            finally:
                # They would form a cycle with the traceback, which leads to the proxy.
                del error, found
        if self.transport is not None and self.transport.is_lost and not self.transport.is_inherited():
            lost = proxy._pyroUri, self.target, found
            log.warning("the proxy for %s lost its connection to %s, and now calls %s", *lost)
        self.target, self.transport = found, proxy._pyroConnection
        return True


def hmac_key_of(pyro: Family, proxy: Any) -> str | bytes | None:
    """Returns the key with which a proxy signs. Only Pyro4 has one."""
    return proxy._pyroHmacKey if pyro.name == "Pyro4" else None


def may_resend(transport: Transport, earlier_count: int, deadline: float) -> bool:
    """Returns true if the call that has just failed on this connection goes to a living object."""
    if transport.was_declined:
        return earlier_count < _LATE_RESEND_COUNT_MAX or time.monotonic() < deadline
    # A daemon also closes the connection of a call that is too large for it, however often that is sent.
    return transport.was_cut_short and not earlier_count


class _NoProxy:
    """With this as its proxy, Pyro's iterator raises its error for a closed stream, and closes nothing itself."""

    _pyroConnection = None


_streams: weakref.WeakSet[Any] = weakref.WeakSet()


def keep_from_children(stream: Any) -> None:
    """Makes sure that a forked child neither takes the items of one of Pyro's iterators, nor closes it."""
    _streams.add(stream)


def _forget_streams() -> None:
    for stream in _streams:
        stream.proxy = stream.proxy and _NoProxy()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_forget_streams)
