"""The state of one client of ``hearth-ns proxy``, which passes between the loop and a thread."""

from __future__ import annotations

import contextlib
import enum
import socket

from ..common.channel import Channel
from ..common.endpoints import Endpoint
from .frames import Frame


class Link(Channel):
    """A connection on which the loop may have begun a message that a thread finishes."""

    def __init__(self, sock: socket.socket) -> None:
        super().__init__(sock)
        #: The bytes that the loop has received, and has not passed on.
        self.unread = b""
        #: The bytes for which the socket had no room.
        self.unsent = b""

    def receive(self, length: int) -> bytes:
        """Returns exactly ``length`` bytes, beginning with the unread ones."""
        start, self.unread = self.unread[:length], self.unread[length:]
        return start + super().receive(length - len(start))

    def flush(self) -> None:
        """Sends the unsent bytes."""
        rest, self.unsent = self.unsent, b""
        self.send(rest)


class Sent(enum.Enum):
    """The message whose response the node owes."""

    #: The check that comes before a write.
    CHECK = enum.auto()
    #: The client's handshake or request.
    REQUEST = enum.auto()


class Session:
    """A client's connection, and the connection to a node that carries its calls."""

    def __init__(self, client: socket.socket) -> None:
        with contextlib.suppress(OSError):
            client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.client = Link(client)
        #: The client's first message, once a node has accepted it.
        self.handshake: Frame | None = None
        self.endpoint: Endpoint | None = None
        self.node: Link | None = None
        #: What the loop has sent to the node for the client's unread request. A thread must not send that again.
        self.sent: Sent | None = None
        #: The value of :func:`time.monotonic` at which the loop began to wait. ``None`` between two requests.
        self.waits_since: float | None = None

    def leave_node(self) -> None:
        """Closes the connection to the node, if there is one."""
        if self.node is not None:
            self.node.socket.close()
        self.node = self.sent = None

    def close(self) -> None:
        """Closes both connections."""
        self.leave_node()
        self.client.socket.close()
