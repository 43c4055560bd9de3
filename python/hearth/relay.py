"""One client of ``hearth-ns proxy``: its requests go to a node that serves, and move on when that node fails."""

from __future__ import annotations

import contextlib
import functools
import socket
import threading
from typing import Callable, Iterator

from . import frames
from .channel import Channel, readable
from .endpoints import Endpoint
from .failover import OUTCOME_UNKNOWN, PATIENCE, Declined, NodeFailure, Rotation, Search, log, refusal
from .frames import Frame, Header

#: Seconds that a client may take for its handshake, and may stall within a message.
_CLIENT_TIMEOUT = 30.0
#: The largest request that a node can be set to accept.
_REQUEST_LEN_MAX = 64 << 20
#: Bytes of all messages above the small size that the proxy holds at once.
_HELD_LEN_MAX, _SMALL_LEN_MAX = 512 << 20, 64 << 10
#: Seconds that a stream stays with a node which fails its checks. It outlasts an election.
_STREAM_GRACE = 3.0
_TLS_HANDSHAKE = b"\x16\x03"


class _Disconnect(Exception):
    """The client's connection must close. The text, if there is one, is for the log."""


class Upstream:
    """What all clients of a proxy share: the nodes, and the memory for large messages."""

    def __init__(self, endpoints: list[Endpoint], timeout: float) -> None:
        self.rotation = Rotation(endpoints)
        self.timeout = timeout
        self._held_len = 0
        self._failing: set[Endpoint] = set()
        self._lock = threading.Lock()

    @contextlib.contextmanager
    def room_for(self, length: int) -> Iterator[None]:
        """Reserves memory for a message."""
        with self._lock:
            if self._held_len + length > _HELD_LEN_MAX:
                raise _Disconnect(f"no room for a message of {length} bytes: all together may have {_HELD_LEN_MAX}")
            self._held_len += length
        try:
            yield
        finally:
            with self._lock:
                self._held_len -= length

    def note(self, endpoint: Endpoint, failure: NodeFailure | None) -> None:
        """Logs the outcome of a request if it differs from the node's previous one."""
        with self._lock:
            if failure is not None and endpoint not in self._failing:
                self._failing.add(endpoint)
                log.warning("%s fails: %s", endpoint, failure)
            elif failure is None and endpoint in self._failing:
                self._failing.remove(endpoint)
                log.info("%s responds again", endpoint)


class Relay:
    """Serves one client, which has connected to ``port``."""

    def __init__(self, client: socket.socket, upstream: Upstream, port: int) -> None:
        client.settimeout(_CLIENT_TIMEOUT)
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
        except _Disconnect as reason:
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
        self._handshake = self._read_request(start, _SMALL_LEN_MAX)
        if self._handshake.header.kind != frames.CONNECT:
            raise _Disconnect("its first message is no handshake")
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
            return self._read_frame(self._client, start, len_max)
        except ValueError as error:
            raise _Disconnect(str(error)) from None

    def _read_frame(self, channel: Channel, start: bytes, len_max: int = _HELD_LEN_MAX) -> Frame:
        header_len = frames.header_len(start)
        if header_len is None:
            raise ValueError(f"received {start!r}, which is neither Pyro4 nor Pyro5")
        data = start + channel.receive(header_len - len(start))
        header = Header.parse(data)
        length = header.annotations_len + header.payload_len
        if length > len_max:
            raise ValueError(f"message too large ({length}, max={len_max})")
        if length > _SMALL_LEN_MAX:
            self._room.enter_context(self._upstream.room_for(length))
        return Frame(header, data + channel.receive(length))

    def _respond(self, request: Frame, attempt: Callable[[Search, Endpoint], Frame | None]) -> Frame | None:
        """Returns the response of the first node that serves, or else an error."""
        search = Search(self._upstream.rotation, self._upstream.timeout, first=self._endpoint)
        self._refusal: Frame | None = None
        self._client_waits = not request.is_oneway
        for endpoint in search:
            try:
                response = attempt(search, endpoint)
            except NodeFailure as failure:
                self._failed(search, endpoint, failure)
            else:
                # A node without a quorum accepts handshakes, too.
                if request is not self._handshake and endpoint not in search.failures:
                    self._upstream.note(endpoint, None)
                return response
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
            raise _Disconnect(text)
        return response

    def _join(self, search: Search, endpoint: Endpoint) -> Frame:
        """Sends the client's handshake on a new connection, which later requests use, and returns the response."""
        self._leave_node()
        self._node, self._endpoint = _connect(endpoint, search.patience), endpoint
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
                self._check_on(node)
        elif not reads_stream:
            # A node that passes just before the write rarely leaves its outcome unknown.
            self._check_on(node)
        try:
            return self._call(node, request, search, endpoint, _STREAM_GRACE if reads_stream else search.grace)
        except NodeFailure as failure:
            if isinstance(failure, Declined) and not reads_stream:
                raise
            self._failed(search, endpoint, failure)
            start = "cannot answer: " if reads_stream else OUTCOME_UNKNOWN
            return self._error(request, f"{start}{endpoint} failed during the call ({failure})")

    def _call(self, node: Channel, request: Frame, search: Search, endpoint: Endpoint, grace: float) -> Frame | None:
        """Exchanges a request, and waits for as long as the node passes checks."""
        with self._checking(node, search, endpoint, grace):
            if request.is_oneway:
                with _as_node_failure():
                    node.send(request.data)
                self._follows_oneway = True
                return None
            response = self._exchange(node, request)
        self._follows_oneway = False
        declining = response.declining()
        if declining is not None:
            self._refusal = response
            raise Declined(declining.rstrip(": "))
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
                    second.append(_connect(endpoint, search.patience))
                    self._greet(second[0])
                self._check_on(second[0])
            except NodeFailure:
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

    def _check_on(self, node: Channel) -> None:
        declining = self._exchange(node, self._handshake.check()).declining()
        if declining is not None:
            raise NodeFailure(declining.rstrip(": "))

    def _exchange(self, node: Channel, request: Frame) -> Frame:
        with _as_node_failure():
            node.send(request.data)
            watched = [node.socket, self._client.socket] if self._client_waits else [node.socket]
            while True:
                ready = readable(watched, node.socket.gettimeout() or PATIENCE)
                if node.socket in ready:
                    return self._read_frame(node, node.receive(frames.START_LEN))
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
        raise _Disconnect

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
                node = self._node = _connect(endpoint, search.patience)
                with _as_node_failure():
                    node.send(record)
                    first = node.receive(1)
                break
            except NodeFailure as failure:
                self._failed(search, endpoint, failure)
        else:
            raise _Disconnect(f"no node responds to TLS: {search.reasons()}")
        self._upstream.note(endpoint, None)
        self._client.send(first)
        node.socket.settimeout(_CLIENT_TIMEOUT)
        others = {node.socket: self._client, self._client.socket: node}
        while True:
            for source in readable(list(others), _CLIENT_TIMEOUT):
                data = source.recv(_SMALL_LEN_MAX)
                if not data:
                    return
                others[source].send(data)


def _connect(endpoint: Endpoint, patience: float) -> Channel:
    with _as_node_failure():
        return Channel(socket.create_connection((endpoint.host, endpoint.port), patience))


@contextlib.contextmanager
def _as_node_failure() -> Iterator[None]:
    try:
        yield
    except (OSError, ValueError) as error:
        raise NodeFailure(str(error)) from error
