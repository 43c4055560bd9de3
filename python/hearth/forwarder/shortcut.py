"""Passes a client's messages for as long as nothing is unusual: they are small, and its node answers them at once.

This never blocks, and decides nothing about a failure. It ends instead, and :mod:`.relay` goes on from that point.
"""

from __future__ import annotations

import contextlib
import selectors
import socket
import time
from typing import Callable, Generator, TypeVar

from ..common.channel import set_options
from . import frames
from .frames import Frame
from .session import Link, Sent, Session
from .upstream import SMALL_LEN_MAX, Disconnect, Upstream

Result = TypeVar("Result")
#: A piece of work that yields each connection for which it waits.
Steps = Generator[Link, None, Result]


class Shortcut:
    """The steps of one session. ``watch`` sets the events of a connection that end a wait for it."""

    def __init__(self, session: Session, upstream: Upstream, port: int, watch: Callable[[Link, int], None]) -> None:
        self._session = session
        self._upstream = upstream
        self._port = port
        self._watch = watch

    def run(self) -> Steps[None]:
        """Returns when a thread must take over. Raises :exc:`Disconnect` when the client has gone."""
        session, upstream = self._session, self._upstream
        handshake = session.handshake or (yield from self._join())
        if handshake is None:
            return
        while True:
            request = yield from self._receive(session.client)
            node, endpoint = session.node, session.endpoint
            if request is None or request.is_oneway or node is None or endpoint is None:
                return
            if not request.is_repeatable and not request.reads_stream:
                check = upstream.check(handshake, upstream.check_level(endpoint))
                response = yield from self._exchange(node, check, Sent.CHECK)
                if response is None or response.is_error:
                    return
                node.unread = b""
            response = yield from self._exchange(node, request, Sent.REQUEST)
            if response is None or upstream.failure_in(response, endpoint) is not None:
                return
            upstream.served(endpoint)
            if not self._respond(node, response.redirected(request, self._port) if request.is_repeatable else response):
                return

    def _join(self) -> Steps[Frame | None]:
        """Passes the client's handshake to the node that has served last. Returns it if that node has accepted it."""
        session, rotation = self._session, self._upstream.rotation
        session.waits_since = time.monotonic()
        handshake = yield from self._receive(session.client)
        endpoint = rotation.current
        if handshake is None or handshake.header.kind != frames.CONNECT:
            return None
        if endpoint is None or rotation.is_learned(endpoint):
            return None
        try:
            sock = socket.socket(socket.AF_INET6 if ":" in endpoint.address else socket.AF_INET)
            node = session.node = Link(sock)
            sock.setblocking(False)
            set_options(sock, self._upstream.timeout)
            with contextlib.suppress(BlockingIOError):
                sock.connect((endpoint.address, endpoint.port))
            self._watch(node, selectors.EVENT_WRITE)
            yield node
            if sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
                return None
        except OSError:
            return None
        self._watch(node, selectors.EVENT_READ)
        session.endpoint = endpoint
        response = yield from self._exchange(node, handshake, Sent.REQUEST)
        if response is None or response.header.kind != frames.CONNECT_OK:
            return None
        session.handshake = handshake
        return handshake if self._respond(node, response) else None

    def _receive(self, link: Link) -> Steps[Frame | None]:
        """Returns the next message, which also stays unread. Returns ``None`` unless it is small, and comes alone."""
        session = self._session
        while True:
            yield link
            try:
                data = link.socket.recv(SMALL_LEN_MAX)
            except BlockingIOError:
                continue
            except OSError:
                data = b""
            if not data:
                if link is session.client:
                    raise Disconnect
                return None
            link.unread += data
            header = frames.Header.at_start_of(link.unread)
            if header is None or not len(link.unread) <= header.frame_len <= SMALL_LEN_MAX:
                return None
            if len(link.unread) == header.frame_len:
                return Frame(header, link.unread)
            session.waits_since = time.monotonic()

    def _exchange(self, node: Link, request: Frame, sent: Sent) -> Steps[Frame | None]:
        self._session.sent, self._session.waits_since = sent, time.monotonic()
        return (yield from self._receive(node)) if _send(node, request.data) else None

    def _respond(self, node: Link, response: Frame) -> bool:
        session = self._session
        session.client.unread = node.unread = b""
        session.sent = session.waits_since = None
        return _send(session.client, response.data)


def _send(link: Link, data: bytes) -> bool:
    """Returns false if a part of ``data`` stays unsent. If an error is the cause, the thread will meet it again."""
    try:
        link.unsent = data[link.socket.send(data) :]
    except OSError:
        link.unsent = data
    return not link.unsent
