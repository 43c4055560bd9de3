"""One client of ``hearth-ns proxy``: its requests go to a node that serves, and move on when that node fails."""

from __future__ import annotations

import contextlib
import functools
import socket
import time
from typing import Callable, Iterator

from ..common.channel import readable
from ..common.endpoints import Endpoint
from ..common.failover import OUTCOME_UNKNOWN, PATIENCE, Declined, Denied, NodeFailure, Search, log, refusal
from ..common.rotation import MAJORITY_CHECKS
from . import frames
from .frames import Frame
from .session import Link, Sent, Session
from .upstream import SMALL_LEN_MAX, Disconnect, Upstream, as_node_failure

#: Seconds that a client may take for its handshake, and may stall within a message.
_CLIENT_TIMEOUT = 30.0
#: The largest request that a node can be set to accept.
_REQUEST_LEN_MAX = 64 << 20
#: Seconds that a stream stays with a node which fails its checks. It outlasts an election.
_STREAM_GRACE = 3.0
_TLS_HANDSHAKE = b"\x16\x03"


class Relay:
    """Serves one client in a thread, from wherever :mod:`.shortcut` has left it. It has connected to ``port``."""

    def __init__(self, session: Session, upstream: Upstream, port: int) -> None:
        self._session = session
        self._client = session.client
        self._upstream = upstream
        self._port = port
        #: The memory of the current request and its response.
        self._room = contextlib.ExitStack()
        #: False during a oneway call, which is passed on even if its client has gone.
        self._client_waits = True
        #: True from a oneway call until the node responds behind it. The next call waits for the node as a write does,
        #: because on another connection it could overtake that call.
        self._follows_oneway = False

    def run(self, may_return: Callable[[], bool]) -> bool:
        """Returns true between two requests, if ``may_return`` agrees. Returns false when the session must close."""
        try:
            self._client.socket.settimeout(_CLIENT_TIMEOUT)
            self._client.flush()
            if self._session.handshake is None:
                self._begin()
            else:
                self._handshake = self._session.handshake
            while self._client.unread or self._follows_oneway or not may_return():
                self._serve_request()
        except Disconnect as reason:
            if str(reason):
                log.warning("closed the connection of a client: %s", reason)
            return False
        except OSError:
            # The client has gone, or stalls.
            return False
        finally:
            self._room.close()
        self._session.waits_since = None
        return True

    def _begin(self) -> None:
        start = self._client.receive(frames.START_LEN)
        if start.startswith(_TLS_HANDSHAKE):
            self._pass_tls(start)
            raise Disconnect
        self._handshake = self._session.handshake = self._read_request(start, SMALL_LEN_MAX)
        if self._handshake.header.kind != frames.CONNECT:
            raise Disconnect("its first message is no handshake")
        self._send(self._respond(self._handshake, self._join))

    def _serve_request(self) -> None:
        # An idle client holds no memory.
        self._room.close()
        while not self._client.unread and not readable([self._client.socket], _CLIENT_TIMEOUT):
            pass
        request = self._read_request(self._client.receive(frames.START_LEN), _REQUEST_LEN_MAX)
        attempt = self._read if request.is_repeatable else self._send_once
        self._send(self._respond(request, functools.partial(attempt, request)))

    def _send(self, response: Frame | None) -> None:
        if response is not None:
            self._client.send(response.data)
            if response.header.kind == frames.CONNECT_FAIL:
                raise Disconnect

    def _read_request(self, start: bytes, len_max: int) -> Frame:
        try:
            return self._upstream.read_frame(self._client, start, self._room, len_max)
        except ValueError as error:
            raise Disconnect(str(error)) from None

    def _respond(self, request: Frame, attempt: Callable[[Search, Endpoint], Frame | None]) -> Frame | None:
        """Returns the response of the first node that serves, or else an error."""
        search = Search(self._upstream.rotation, self._upstream.timeout, first=self._session.endpoint)
        if request.is_urgent and not self._follows_oneway:
            # Sooner than Hearth's own client gives up the proxy.
            search.hurried().patience /= 2
        self._needs_majority = request.needs_majority
        self._refusal: Frame | None = None
        self._denial: Frame | None = None
        self._client_waits = not request.is_oneway
        for endpoint in search:
            try:
                response = attempt(search, endpoint)
            except NodeFailure as failure:
                self._failed(search, endpoint, failure)
            except Disconnect:
                # The client has given up, and its next connection must not come to the same node.
                if request.is_urgent:
                    self._upstream.rotation.failed(endpoint)
                raise
            else:
                # A node without a quorum accepts handshakes, too.
                if request is not self._handshake and endpoint not in search.failures:
                    self._upstream.served(endpoint)
                return response
        if search.denial():
            return self._denial
        if self._refusal and (self._refusal.header.kind == frames.RESULT or request is self._handshake):
            return self._refusal
        return self._error(request, f"cannot answer: the proxy finds no node that serves: {search.reasons()}")

    def _failed(self, search: Search, endpoint: Endpoint, failure: NodeFailure) -> None:
        search.failed(endpoint, failure)
        self._upstream.note(endpoint, failure)
        self._leave_node()
        if self._client_waits and readable([self._client.socket], 0):
            self._expect_client()

    def _error(self, request: Frame, text: str) -> Frame | None:
        if request.is_oneway:
            log.warning("a oneway call has failed: %s", text)
            return None
        response = request.error(text)
        if response is None:
            raise Disconnect(text)
        return response

    def _join(self, search: Search, endpoint: Endpoint) -> Frame:
        """Sends the client's handshake on a new connection, which later requests use, and returns the response."""
        session = self._session
        if session.node is None or session.sent is None:
            self._leave_node()
            session.node, session.endpoint = self._upstream.connect(endpoint, search.patience), endpoint
        session.node.socket.settimeout(search.patience)
        return self._greet(session.node)

    def _greet(self, node: Link) -> Frame:
        try:
            response = self._exchange(node, self._handshake)
        except NodeFailure as failure:
            if isinstance(failure.__cause__, TimeoutError):
                raise
            raise NodeFailure(f"{failure} during the handshake; perhaps the node requires TLS") from failure
        if response.header.kind != frames.CONNECT_OK:
            self._refusal = response
            raise refusal(response.data.decode("latin-1"))("it refuses a handshake; its log says why")
        return response

    def _joined(self, search: Search, endpoint: Endpoint) -> Link:
        session = self._session
        # An idle connection is readable only if the node has closed it.
        is_closed = session.node is None or (session.sent is None and readable([session.node.socket], 0))
        if is_closed or session.endpoint != endpoint:
            self._join(search, endpoint)
        assert session.node is not None
        session.node.socket.settimeout(search.patience)
        return session.node

    def _read(self, request: Frame, search: Search, endpoint: Endpoint) -> Frame:
        node = self._joined(search, endpoint)
        response = self._call(node, request, search, endpoint, search.grace if self._follows_oneway else 0)
        assert response is not None
        return response.redirected(request, self._port)

    def _send_once(self, request: Frame, search: Search, endpoint: Endpoint) -> Frame | None:
        """Sends a request that goes to a further node only if this one has not got it, or has declined it."""
        node, reads_stream = self._joined(search, endpoint), request.reads_stream
        if self._follows_oneway:
            with self._checking(node, search, endpoint, search.grace):
                self._check_on(node, endpoint)
        elif not reads_stream and self._session.sent is not Sent.REQUEST:
            # A node that passes just before the write rarely leaves its outcome unknown.
            self._check_on(node, endpoint)
        try:
            return self._call(node, request, search, endpoint, _STREAM_GRACE if reads_stream else search.grace)
        except NodeFailure as failure:
            if isinstance(failure, (Declined, Denied)) and not reads_stream:
                raise
            self._failed(search, endpoint, failure)
            start = "cannot answer: " if reads_stream else OUTCOME_UNKNOWN
            return self._error(request, f"{start}{endpoint} failed during the call ({failure})")

    def _call(self, node: Link, request: Frame, search: Search, endpoint: Endpoint, grace: float) -> Frame | None:
        """Exchanges a request, and waits for as long as the node passes checks."""
        with self._checking(node, search, endpoint, grace):
            if request.is_oneway:
                with as_node_failure():
                    node.send(request.data)
                self._follows_oneway = True
                return None
            response = self._exchange(node, request)
        self._follows_oneway = False
        failure = self._upstream.failure_in(response, endpoint)
        if failure is None:
            return response
        if isinstance(failure, Denied):
            self._denial = response
        else:
            self._refusal = response
        raise failure

    @contextlib.contextmanager
    def _checking(self, node: Link, search: Search, endpoint: Endpoint, grace: float) -> Iterator[None]:
        """Checks the node on a second connection whenever it is silent within the block."""
        second: list[Link] = []

        def check() -> None:
            try:
                # A node may close it for being idle.
                if second and readable([second[0].socket], 0):
                    second.pop().socket.close()
                if not second:
                    second.append(self._upstream.connect(endpoint, search.patience))
                    self._greet(second[0])
                self._check_on(second[0], endpoint)
            except NodeFailure:
                self._upstream.rotation.failed(endpoint)
                if second:
                    second.pop().socket.close()
                raise

        before, node.on_silence = node.on_silence, search.checking(check, grace)
        try:
            yield
        finally:
            node.on_silence = before
            if second:
                second.pop().socket.close()

    def _check_on(self, node: Link, endpoint: Endpoint) -> None:
        """Tests a node for what the current request needs, as far as the proxy can write a call for this client."""
        upstream, last = self._upstream, len(MAJORITY_CHECKS) - 1
        for level in range(upstream.check_level(endpoint) if self._needs_majority else last, last + 1):
            response = self._exchange(node, upstream.check(self._handshake, level))
            declining = response.declining()
            if declining is not None:
                raise NodeFailure(declining.rstrip(": "))
            if level == last or not response.refuses_check:
                return
            upstream.rotation.check_levels[endpoint] = level + 1

    def _exchange(self, node: Link, request: Frame) -> Frame:
        session, silence = self._session, 0.0
        with as_node_failure():
            if session.sent is None:
                node.send(request.data)
            else:
                session.sent, silence = None, time.monotonic() - (session.waits_since or 0)
                node.flush()
            watched = [node.socket, self._client.socket] if self._client_waits else [node.socket]
            while not node.unread:
                ready = readable(watched, max((node.socket.gettimeout() or PATIENCE) - silence, 0))
                if node.socket in ready:
                    break
                if ready:
                    self._expect_client()
                    watched.pop()
                else:
                    silence = 0
                    node.on_silence()
            return self._upstream.read_frame(node, node.receive(frames.START_LEN), self._room)

    def _expect_client(self) -> None:
        """Tells a readable client that has gone, and whose wait must end, from one that has sent its next request."""
        with contextlib.suppress(OSError):
            if self._client.unread or self._client.socket.recv(1, socket.MSG_PEEK):
                return
        raise Disconnect

    def _leave_node(self) -> None:
        self._session.leave_node()
        self._session.endpoint = None
        self._follows_oneway = False

    def _pass_tls(self, start: bytes) -> None:
        """Copies an encrypted connection to and from the first node that responds to the client's first record."""
        record = start + self._client.receive(max(int.from_bytes(start[3:5], "big") + 5 - len(start), 0))
        search = Search(self._upstream.rotation, self._upstream.timeout)
        for endpoint in search:
            try:
                node = self._session.node = self._upstream.connect(endpoint, search.patience)
                with as_node_failure():
                    node.send(record)
                    first = node.receive(1)
                break
            except NodeFailure as failure:
                self._failed(search, endpoint, failure)
        else:
            raise Disconnect(f"no node responds to TLS: {search.reasons()}")
        self._upstream.served(endpoint)
        self._client.send(first)
        node.socket.settimeout(_CLIENT_TIMEOUT)
        node.send(self._client.receive(len(self._client.unread)))
        others = {node.socket: self._client, self._client.socket: node}
        while True:
            for source in readable(list(others), _CLIENT_TIMEOUT):
                data = source.recv(SMALL_LEN_MAX)
                if not data:
                    return
                # Nothing answers the end of a handshake, and Pyro holds its first message back until that has its ACK.
                if hasattr(socket, "TCP_QUICKACK"):
                    with contextlib.suppress(OSError):
                        source.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)
                others[source].send(data)
