"""The one thread of ``hearth-ns proxy`` that serves all clients, and lends a thread to each that must wait or move.

Python's threads would spend most of their time taking the interpreter from each other.
"""

from __future__ import annotations

import contextlib
import functools
import math
import queue
import selectors
import socket
import threading
import time

from ..common.failover import log
from .relay import Relay
from .session import Link, Session
from .shortcut import Shortcut, Steps
from .upstream import Disconnect, Upstream

#: Seconds after which a thread takes over a wait, and between two looks for such waits. Together they are shorter than
#: the silence that any call allows its node.
_WAIT_MAX, _LOOK_INTERVAL = 0.3, 0.1
#: Seconds between two lines about refused clients.
_WARNING_INTERVAL = 10.0
#: Windows has only ``select``, which takes 512 sockets. Further clients keep their threads.
_SESSION_COUNT_MAX = 250 if issubclass(selectors.DefaultSelector, selectors.SelectSelector) else math.inf


class Loop:
    """Serves up to ``client_count_max`` clients, which connect to ``port``."""

    def __init__(self, upstream: Upstream, port: int, client_count_max: int) -> None:
        self._upstream = upstream
        self._port = port
        self._client_count_max = client_count_max
        self._places = threading.Semaphore(client_count_max)
        self._selector = selectors.DefaultSelector()
        #: The sessions that no thread has: the steps of each, and the connection for which they wait.
        self._sessions: dict[Session, tuple[Steps[None], Link]] = {}
        #: The sessions that threads have given back. A byte at the bell announces each.
        self._returned: queue.SimpleQueue[Session] = queue.SimpleQueue()
        self._bell, self._ringer = socket.socketpair()
        self._warned_at = -math.inf

    def run(self, listeners: list[socket.socket]) -> None:
        """Never returns."""
        for listener in listeners:
            self._selector.register(listener, selectors.EVENT_READ, functools.partial(self._accept, listener))
        self._selector.register(self._bell, selectors.EVENT_READ, self._take_back)
        look_due = 0.0
        while True:
            # Windows notices Ctrl-C only between two waits.
            for key, _ in self._selector.select(_LOOK_INTERVAL if self._sessions else 0.5):
                key.data()
            now = time.monotonic()
            if now >= look_due:
                look_due = now + _LOOK_INTERVAL
                for session in [it for it in self._sessions if now - (it.waits_since or now) > _WAIT_MAX]:
                    self._lend_thread(session)

    def _accept(self, listener: socket.socket) -> None:
        try:
            client, _ = listener.accept()
        except (BlockingIOError, ConnectionAbortedError):
            return
        except OSError as error:
            self._warn(error)
            time.sleep(0.01)
            return
        if self._places.acquire(blocking=False):
            self._begin(Session(client))
        else:
            client.close()
            self._warn(f"{self._client_count_max} are connected, which is the limit; release unused Pyro proxies")

    def _warn(self, reason: object) -> None:
        if time.monotonic() - self._warned_at > _WARNING_INTERVAL:
            self._warned_at = time.monotonic()
            log.warning("cannot accept further clients: %s", reason)

    def _take_back(self) -> None:
        for _ in self._bell.recv(4096):
            self._begin(self._returned.get())

    def _begin(self, session: Session) -> None:
        if len(self._sessions) >= _SESSION_COUNT_MAX:
            self._lend_thread(session)
            return
        for link in filter(None, (session.client, session.node)):
            link.socket.setblocking(False)
            self._watch(session, link, selectors.EVENT_READ)
        steps = Shortcut(session, self._upstream, self._port, functools.partial(self._watch, session)).run()
        self._sessions[session] = steps, next(steps)

    def _watch(self, session: Session, link: Link, events: int) -> None:
        watch = self._selector.modify if link.socket.fileno() in self._selector.get_map() else self._selector.register
        watch(link.socket, events, functools.partial(self._go_on, session, link))

    def _go_on(self, session: Session, ready: Link) -> None:
        # An earlier event of the same round may have taken the session away.
        if session not in self._sessions:
            return
        steps, awaited = self._sessions[session]
        if ready is awaited:
            try:
                self._sessions[session] = steps, next(steps)
            except StopIteration:
                self._lend_thread(session)
            except Disconnect:
                self._release(session)
                self._close(session)
        elif session.waits_since is not None:
            self._lend_thread(session)
        elif ready is session.node:
            # The node has closed an idle connection.
            self._selector.unregister(ready.socket)
            session.leave_node()

    def _release(self, session: Session) -> None:
        self._sessions.pop(session, None)
        for link in filter(None, (session.client, session.node)):
            with contextlib.suppress(KeyError):
                self._selector.unregister(link.socket.fileno())

    def _close(self, session: Session) -> None:
        session.close()
        self._places.release()

    def _lend_thread(self, session: Session) -> None:
        self._release(session)
        try:
            threading.Thread(target=self._relay, args=[session], daemon=True).start()
        except RuntimeError as error:
            self._close(session)
            self._warn(error)

    def _relay(self, session: Session) -> None:
        stays = False
        try:
            stays = Relay(session, self._upstream, self._port).run(lambda: len(self._sessions) < _SESSION_COUNT_MAX)
        finally:
            if stays:
                self._returned.put(session)
                self._ringer.send(b".")
            else:
                self._close(session)
