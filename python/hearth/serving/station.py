"""One daemon of :func:`hearth.serve` with its names, from its start to the end of its last call."""

from __future__ import annotations

import contextlib
import os
import socket
import sys
import threading
import time
from typing import Any, Callable

from ..client.addresses import is_own
from ..common import threads
from ..common.channel import shut_down
from ..common.failover import log
from ..common.pyro import Family
from ..leases.election import Election
from ..leases.publication import Publication
from .certificate import certificate_of
from .gate import Gate

#: Seconds between two looks at this machine's address.
_TICK = 0.5
#: Seconds that the end waits for a standby's thread.
_RESIGN_TIMEOUT = 10.0


class Station:
    """A daemon behind its gate. ``found`` is this machine's address, unless the daemon's was given."""

    def __init__(self, pyro: Family, daemon: Any, found: str | None) -> None:
        self.daemon, self.gate = daemon, Gate(pyro, daemon)
        self._listener, self._found = daemon.sock, found
        self._has_address, self._looked_at = True, time.monotonic()
        self._is_closed, self._pid = threading.Event(), os.getpid()
        #: The standby's thread, its latest election, and the error that has ended it.
        self._standby: threading.Thread | None = None
        self._election: Election | None = None
        self._error: Exception | None = None
        #: The names of a daemon that is no standby, and the thread that gives them up.
        self._publication: Publication | None = None
        self._withdrawal: threading.Thread | None = None
        self._lock = threading.Lock()
        uri, certificate = daemon.uriFor("any"), certificate_of(pyro)
        self._location = uri.location
        if certificate is not None and uri.host and not certificate.covers(uri.host):
            log.warning("%s", certificate.complaint(uri.host))

    def announce(self, names: str) -> None:
        """Says that it serves. Scripts wait for this line, so the names must be registered by now."""
        log.info("serving %s at %s", names, self._location)
        if not log.hasHandlers():
            print(f"serving {names} at {self._location}", file=sys.stderr)

    def run(self, goes_on: Callable[[], bool]) -> bool:
        """Runs the request loop. Returns false if it has ended because the address is gone."""

        def condition() -> bool:
            if self._found is not None and time.monotonic() > self._looked_at + _TICK:
                self._has_address, self._looked_at = is_own(self._found), time.monotonic()
            return self._has_address and self._error is None and goes_on()

        self.daemon.requestLoop(condition)
        if self._error is not None:
            raise self._error
        return self._has_address or not goes_on()

    def publish(self, publication: Publication | None) -> None:
        """Opens the gate for good, and registers the names."""
        self.gate.open(threading.Event())
        self._publication = publication
        if publication is not None:
            publication.__enter__()

    def stand_by(self, election: Callable[[], Election]) -> None:
        """Opens the gate for each term that it wins, in a thread."""

        def compete() -> None:
            try:
                while True:
                    self._election = election()
                    if self._is_closed.is_set():
                        return self._election.close()
                    with self._election as term:
                        self.gate.open(term.lost)
                        self.announce(term.name)
                        term.lost.wait()
                        self.gate.close()
                        if not self._is_closed.is_set():
                            log.warning("lost %s: closed all connections, and standing by", term.name)
                        # The end of the block lets the next holder start.
                        self.gate.await_calls(term._has_lease)
            except Exception as error:
                self._error = error

        self._standby = threads.start("serve", compete)

    def withdraw(self) -> None:
        """Sends new and idle clients elsewhere, and begins to give up the names. Any thread may call it."""
        self.gate.stop()
        with self._lock:
            # Nothing accepts connections any more, so new clients must not wait.
            shut_down(self._listener)
            publication, self._publication = self._publication, None
            if publication is not None:
                self._withdrawal = threads.in_thread("serve", publication.close)
                if self._withdrawal is None:
                    publication.close()
        self.gate.dismiss_callers()

    def close(self, deadline: Callable[[], float]) -> None:
        """Lets the work under way finish until a time, and only then gives up a standby's name."""
        # A child that a method has forked leaves through `serve` too, and shares the sockets with its parent.
        if os.getpid() != self._pid:
            return
        self.gate.stop()
        threads.drop_interrupted_waits()
        self._is_closed.set()

        def goes_on() -> bool:
            return time.monotonic() < deadline()

        with contextlib.ExitStack() as steps:
            # Pyro pauses for a moment when it closes a daemon, in which the names can go.
            steps.callback(self._await_withdrawal)
            steps.callback(self.daemon.close)
            steps.callback(self._resign, goes_on)
            steps.callback(self.gate.close)
            self.withdraw()
            # Only on Linux does a shutdown suffice. Pyro needs an open Unix socket to find and remove its file.
            if self._listener.family in (socket.AF_INET, socket.AF_INET6):
                with self._lock:
                    self._listener.close()
            self.gate.drain(goes_on)

    def _await_withdrawal(self) -> None:
        if self._withdrawal is not None:
            self._withdrawal.join()

    def _resign(self, goes_on: Callable[[], bool]) -> None:
        if self._standby is None:
            return
        self.gate.await_calls(goes_on)
        # A call that was cut off runs on in its thread. The lock lasts until that call or the process ends.
        if self.gate.is_in_use():
            threads.in_thread("serve", lambda: self._resign(lambda: True))
        elif (election := self._election) is not None:
            # Its own thread gives up a name that it holds.
            if hasattr(election, "lost"):
                election.lost.set()
                self._standby.join(_RESIGN_TIMEOUT)
            election.close()
