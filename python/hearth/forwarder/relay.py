"""One client of ``hearth-ns proxy``: its requests go to a node that serves, and move on when that node fails."""

from __future__ import annotations

import contextlib
import functools
import socket
from typing import Callable, Iterator

from ..common.channel import Channel, readable
from ..common.endpoints import Endpoint
from ..common.failover import OUTCOME_UNKNOWN, PATIENCE, Declined, Denied, NodeFailure, Search, log, refusal
from ..common.rotation import DENIED, MAJORITY_CHECKS
from . import frames
from .frames import Frame
from .upstream import SMALL_LEN_MAX, Disconnect, Upstream, as_node_failure

#: Seconds that a client may take for its handshake, and may stall within a message.
_CLIENT_TIMEOUT = 30.0
#: The largest request that a node can be set to accept.
_REQUEST_LEN_MAX = 64 << 20
#: Seconds that a stream stays with a node which fails its checks. It outlasts an election.
_STREAM_GRACE = 3.0
_TLS_HANDSHAKE = b"\x16\x03"


class Relay:
    """Serves one client, which has connected to ``port``."""

    def __init__(self, client: socket.socket, upstream: Upstream, port: int) -> None:
        client.settimeout(_CLIENT_TIMEOUT)
        with contextlib.suppress(OSError):
            client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._client = Channel(client)
        self._upstream = upstream
        self._port = port
        #: The node that has the client's handshake, and the connection to it.
        self._endpoint: Endpoint | None = None
        self._node: Channel | None = None
        #: The memory of the current request and its response.
        self._room = contextlib.ExitStack()
        #: False during a oneway call, which is passed on even if its client has gone.
        self._client_waits = True
        #: True from a oneway call until the node responds behind it. The next call waits for the node as a write does,
        #: because on another connection it could overtake that call.
        self._follows_oneway = False

    def run(self) -> None:
        """Returns when the client has gone, or has been disconnected."""
        try:
            start = self._client.receive(frames.START_LEN)
            if start.startswith(_TLS_HANDSHAKE):
                self._pass_tls(start)
            else:
                self._follow_frames(start)
        except Disconnect as reason:
            if str(reason):
                log.warning("closed the connection of a client: %s", reason)
        except OSError:
            # The client has gone, or stalls.
            pass
        finally:
            self._room.close()
            self._leave_node()
            self._client.socket.close()

    def _follow_frames(self, start: bytes) -> None:
        self._handshake = self._read_request(start, SMALL_LEN_MAX)
        if self._handshake.header.kind != frames.CONNECT:
            raise Disconnect("its first message is no handshake")
        response = self._respond(self._handshake, self._join)
        while response is None or response.header.kind != frames.CONNECT_FAIL:
            if response is not None:
                self._client.send(response.data)
            # An idle client holds no memory.
            request = response = None
            self._room.close()
            while not readable([self._client.socket], _CLIENT_TIMEOUT):
                pass
            request = self._read_request(self._client.receive(frames.START_LEN), _REQUEST_LEN_MAX)
            attempt = self._read if request.is_repeatable else self._send_once
            response = self._respond(request, functools.partial(attempt, request))
        self._client.send(response.data)

    def _read_request(self, start: bytes, len_max: int) -> Frame:
        try:
            return self._upstream.read_frame(self._client, start, self._room, len_max)
        except ValueError as error:
            raise Disconnect(str(error)) from None

    def _respond(self, request: Frame, attempt: Callable[[Search, Endpoint], Frame | None]) -> Frame | None:
        """Returns the response of the first node that serves, or else an error."""
        search = Search(self._upstream.rotation, self._upstream.timeout, first=self._endpoint)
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
                    self._upstream.note(endpoint, None)
                    self._upstream.rotation.served(endpoint)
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
        self._leave_node()
        self._node, self._endpoint = self._upstream.connect(endpoint, search.patience), endpoint
        return self._greet(self._node)

    def _greet(self, node: Channel) -> Frame:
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

    def _joined(self, search: Search, endpoint: Endpoint) -> Channel:
        # An idle connection is readable only if the node has closed it.
        if self._node is None or self._endpoint != endpoint or readable([self._node.socket], 0):
            self._join(search, endpoint)
        assert self._node is not None
        self._node.socket.settimeout(search.patience)
        return self._node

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
        elif not reads_stream:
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

    def _call(self, node: Channel, request: Frame, search: Search, endpoint: Endpoint, grace: float) -> Frame | None:
        """Exchanges a request, and waits for as long as the node passes checks."""
        with self._checking(node, search, endpoint, grace):
            if request.is_oneway:
                with as_node_failure():
                    node.send(request.data)
                self._follows_oneway = True
                return None
            response = self._exchange(node, request)
        self._follows_oneway = False
        declining = response.declining()
        if declining is not None:
            self._refusal = response
            raise Declined(declining.rstrip(": "))
        if response.declining((DENIED,)) and self._upstream.rotation.is_learned(endpoint):
            self._denial = response
            raise Denied("it denies this call, and was not among the given nodes")
        return response

    @contextlib.contextmanager
    def _checking(self, node: Channel, search: Search, endpoint: Endpoint, grace: float) -> Iterator[None]:
        """Checks the node on a second connection whenever it is silent within the block."""
        second: list[Channel] = []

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

    def _check_on(self, node: Channel, endpoint: Endpoint) -> None:
        """Tests a node for what the current request needs, as far as the proxy can write a call for this client."""
        rotation, last = self._upstream.rotation, len(MAJORITY_CHECKS) - 1
        if not self._handshake.takes_calls(rotation.run is not None):
            self._exchange(node, self._handshake.ping())
            return
        for level in range(rotation.check_levels.get(endpoint, 0) if self._needs_majority else last, last + 1):
            response = self._exchange(node, self._handshake.call(*MAJORITY_CHECKS[level]))
            declining = response.declining()
            if declining is not None:
                raise NodeFailure(declining.rstrip(": "))
            if level == last or not response.refuses_check:
                return
            rotation.check_levels[endpoint] = level + 1

    def _exchange(self, node: Channel, request: Frame) -> Frame:
        with as_node_failure():
            node.send(request.data)
            watched = [node.socket, self._client.socket] if self._client_waits else [node.socket]
            while True:
                ready = readable(watched, node.socket.gettimeout() or PATIENCE)
                if node.socket in ready:
                    return self._upstream.read_frame(node, node.receive(frames.START_LEN), self._room)
                if ready:
                    self._expect_client()
                    watched.pop()
                else:
                    node.on_silence()

    def _expect_client(self) -> None:
        """Tells a readable client that has gone, and whose wait must end, from one that has sent its next request."""
        with contextlib.suppress(OSError):
            if self._client.socket.recv(1, socket.MSG_PEEK):
                return
        raise Disconnect

    def _leave_node(self) -> None:
        if self._node is not None:
            self._node.socket.close()
        self._node = self._endpoint = None
        self._follows_oneway = False

    def _pass_tls(self, start: bytes) -> None:
        """Copies an encrypted connection to and from the first node that responds to the client's first record."""
        record = start + self._client.receive(max(int.from_bytes(start[3:5], "big") + 5 - len(start), 0))
        search = Search(self._upstream.rotation, self._upstream.timeout)
        for endpoint in search:
            try:
                node = self._node = self._upstream.connect(endpoint, search.patience)
                with as_node_failure():
                    node.send(record)
                    first = node.receive(1)
                break
            except NodeFailure as failure:
                self._failed(search, endpoint, failure)
        else:
            raise Disconnect(f"no node responds to TLS: {search.reasons()}")
        self._upstream.note(endpoint, None)
        self._upstream.rotation.served(endpoint)
        self._client.send(first)
        node.socket.settimeout(_CLIENT_TIMEOUT)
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
