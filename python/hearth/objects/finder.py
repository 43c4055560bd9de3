"""Connects a proxy to a living object: it carries out the steps of a selection, and judges what the daemons answer."""

from __future__ import annotations

import random
import socket
import time
from typing import Any, Callable, NamedTuple

from ..common import threads
from ..common.failover import log
from ..common.handshake import Handshake, handshake_of
from ..common.interruptions import reraise_interruption
from ..common.pyro import Family
from .attempt import Attempt
from .connector import connector
from .failures import Findings
from .resolver import Terms, Unresolved
from .selection import Away, Connect, GiveUp, Limits, LookUp, Refused, Selection, location_of

# A program that seeds `random` would send all its processes to the same worker.
shuffle = random.SystemRandom().shuffle


class _Try(NamedTuple):
    """A match that is being tried. An attempt that was taken over may have sent another handshake."""

    uri: Any
    handshake: Handshake
    attempt: Attempt


class Finder:
    """One search for the URI ``wanted``, whose matches ``look_up`` returns."""

    def __init__(
        self, pyro: Family, proxy: Any, wanted: Any, look_up: Callable[[Terms], list[str]], is_quiet: bool = False
    ) -> None:
        self._pyro = pyro
        self._proxy = proxy
        self._wanted = wanted
        self._look_up = look_up
        self._is_quiet = is_quiet
        #: Why the latest lookup has failed.
        self._unresolved: str | None = None
        self._tries: dict[str, _Try] = {}
        self._news = threads.Event()

    def connect(self, began_at: float, limits: Limits) -> str | Findings:
        """Gives the proxy its connection and returns the URI of the object, or else returns what it has found."""
        selection = Selection(began_at, limits, is_named=self._wanted.protocol != "PYRO")
        try:
            while True:
                self._news.clear()
                if found := self._take_answers(selection):
                    return found
                step = selection.next_step(time.monotonic())
                if isinstance(step, GiveUp):
                    return self._findings(selection)
                if isinstance(step, LookUp):
                    self._resolve(selection, step)
                elif isinstance(step, Connect):
                    self._begin(selection, step.match, step.patience)
                else:
                    if step.is_pause and not self._is_quiet:
                        self._is_quiet = True
                        log.info("waiting for %s: %s", self._wanted, self._findings(selection).summary())
                    self._news.wait(step.until - time.monotonic())
        finally:
            for pending in self._tries.values():
                connector.abandon(pending.attempt)
            # The traceback of a refusal leads to the proxy, whose connection would last until a garbage collection.
            selection.states.clear()

    def _findings(self, selection: Selection) -> Findings:
        return Findings(self._wanted, selection.matches, dict(selection.states), self._unresolved)

    def _resolve(self, selection: Selection, step: LookUp) -> None:
        try:
            matches = self._look_up(Terms(step.deadline, self._news, step.is_waiting))
        except Unresolved as failure:
            # News from an attempt ends the lookup, which is no fault of the name server.
            if not self._news.is_set():
                self._unresolved = str(failure)
            return
        self._unresolved = None
        shuffle(matches)
        for match in selection.found(matches, connector.silent_locations(), time.monotonic()):
            connector.abandon(self._tries.pop(match).attempt)

    def _begin(self, selection: Selection, match: str, patience: float) -> None:
        try:
            uri = self._pyro.URI(match)
            if uri.protocol != "PYRO":
                raise ValueError("a name must lead to a PYRO URI")
            handshake = handshake_of(self._pyro, self._proxy, uri.object)
            earlier = connector.take_over(location_of(match), self._news)
            attempt = earlier or Attempt(self._pyro, uri, location_of(match), handshake)
        except Exception as error:
            reraise_interruption(error)
            selection.record(match, self._refusal(match, error))
            return
        self._tries[match] = _Try(uri, handshake, attempt)
        if earlier is None:
            connector.start(attempt, patience, self._news)

    def _take_answers(self, selection: Selection) -> str | None:
        """Returns the match that has taken the connection, if one has."""
        for match in [match for match, pending in self._tries.items() if pending.attempt.is_done]:
            done = self._tries.pop(match)
            # The traceback of its cause leads back to the attempt, and to the proxy.
            error, done.attempt.error = done.attempt.error, None
            # The end of an older connection says nothing about the daemon that is there now.
            has_failed_earlier = error is not None and done.attempt.handshake is not done.handshake
            if has_failed_earlier or not done.attempt.is_like(done.handshake):
                done.attempt.close()
                self._begin(selection, match, 0)
            elif error is not None:
                selection.record(match, Away(str(error)) if self._may_pass(error) else self._refusal(match, error))
            elif failure := self._judge_reply(done):
                selection.record(match, failure)
            else:
                return match
        return None

    def _may_pass(self, error: Exception) -> bool:
        """Returns true for an error of the network or of a daemon that is away, and false for a refusal."""
        # Pyro keeps only the text of an error of TLS.
        if "[SSL" in str(error):
            return "UNEXPECTED_EOF" in str(error)
        return isinstance(error, (OSError, self._pyro.errors.ConnectionClosedError, self._pyro.errors.TimeoutError))

    def _judge_reply(self, done: _Try) -> Away | Refused | None:
        """Gives the proxy the connection, or returns why not."""
        is_accepted = False
        try:
            reason = done.handshake.rejection(done.attempt.reply)
            if reason is None:
                self._complete(done)
                is_accepted = True
                return None
            # A server that has restarted at the same port has new object ids, which it is about to register.
            if "no free workers" in reason or (reason == "unknown object" and self._wanted.protocol != "PYRO"):
                return Away(reason)
            text = f"connection to {done.attempt.location} rejected: {reason}"
            return Refused(text, self._pyro.errors.CommunicationError(text))
        # Before Python 3.11.8, serpent raises this if two threads parse during a garbage collection.
        except SystemError as error:
            return Away(str(error))
        except Exception as error:
            # That includes the error of the proxy's own check of the handshake, whose class the program expects.
            reraise_interruption(error)
            return Refused(str(error), error)
        finally:
            if not is_accepted:
                self._proxy._pyroRelease()
                done.attempt.close()

    def _complete(self, done: _Try) -> None:
        transport = done.attempt.transport
        assert transport is not None
        transport.objectId = done.uri.object
        # Without a timeout of its own, Pyro5 leaves a new socket at Python's default.
        default = socket.getdefaulttimeout() if self._pyro.name == "Pyro5" else None
        timeout = self._proxy._pyroTimeout
        transport.sock.settimeout(timeout if timeout and timeout > 0 else default)
        self._proxy._pyroConnection = transport
        done.handshake.complete(done.attempt.reply)

    def _refusal(self, match: str, error: Exception) -> Refused:
        errors, advice = self._pyro.errors, ""
        kind = type(error) if isinstance(error, errors.ProtocolError) else errors.CommunicationError
        if "protocol version" in str(error):
            advice = f" (this is a proxy of {self._pyro.name}; for the other Pyro, pass one of its URI objects)"
        refusal = kind(f"cannot connect to {match}: {error}{advice}")
        refusal.__cause__ = error
        return Refused(str(error), refusal)
