"""The side of ``hearth-ns proxy`` that faces the nodes."""

from __future__ import annotations

import contextlib
import threading
from typing import Any, Iterator

from ..common.channel import Channel, open_socket
from ..common.endpoints import Endpoint
from ..common.failover import Declined, Denied, NodeFailure, log
from ..common.rotation import DENIED, MAJORITY_CHECKS, Rotation
from . import frames
from .frames import Frame, Header
from .session import Link

#: Bytes of all messages above the small size that the proxy holds at once.
_HELD_LEN_MAX, SMALL_LEN_MAX = 512 << 20, 64 << 10
#: Seconds that a node may take for the status of its cluster.
_STATUS_TIMEOUT = 5.0


class Disconnect(Exception):
    """The client's connection must close. The text, if there is one, is for the log."""


class Upstream:
    """What all clients of a proxy share: the nodes, and the memory for large messages."""

    def __init__(self, endpoints: list[Endpoint], timeout: float, learn: bool, own: set[tuple[str, int]]) -> None:
        self.rotation = Rotation(endpoints, self._ask if learn else None)
        #: The addresses of the proxy. A learner on another machine may report one of them.
        self._own = own
        self.timeout = timeout
        self._held_len = 0
        self._failing: set[Endpoint] = set()
        self._lock = threading.Lock()

    @contextlib.contextmanager
    def room_for(self, length: int) -> Iterator[None]:
        """Reserves memory for a message."""
        with self._lock:
            if self._held_len + length > _HELD_LEN_MAX:
                raise Disconnect(f"no room for a message of {length} bytes: all together may have {_HELD_LEN_MAX}")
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

    def served(self, endpoint: Endpoint) -> None:
        """Records that a node has served a call."""
        if self._failing:
            self.note(endpoint, None)
        self.rotation.served(endpoint)

    def failure_in(self, response: Frame, endpoint: Endpoint) -> NodeFailure | None:
        """Returns the failure if a response says that the node did nothing, and that another may serve."""
        if not response.is_error:
            return None
        declining = response.declining()
        if declining is not None:
            return Declined(declining.rstrip(": "))
        if response.declining((DENIED,)) and self.rotation.is_learned(endpoint):
            return Denied("it denies this call, and was not among the given nodes")
        return None

    def check_level(self, endpoint: Endpoint) -> int:
        """Returns the position in :data:`MAJORITY_CHECKS` of the first call that the node has not refused."""
        return self.rotation.check_levels.get(endpoint, 0)

    def check(self, handshake: Frame, level: int) -> Frame:
        """Returns the request that tests a node, or a ping if the proxy cannot write a call for this client."""
        if not handshake.takes_calls(self.rotation.run is not None):
            return handshake.ping()
        return handshake.call(*MAJORITY_CHECKS[level])

    def connect(self, endpoint: Endpoint, patience: float) -> Link:
        """Connects to a node. A learned one must first tell its cluster."""
        if self.rotation.is_learned(endpoint):
            self.rotation.verify(lambda target, method: self._ask(endpoint, target, method, patience=patience))
        return self._open(endpoint, patience)

    def _open(self, endpoint: Endpoint, patience: float) -> Link:
        if (endpoint.address, endpoint.port) in self._own:
            raise NodeFailure("that is the proxy's own address")
        with as_node_failure():
            return Link(open_socket(endpoint, patience, self.timeout))

    def greet(self) -> None:
        """Warns of each given endpoint that takes no connection, and learns the members before any client comes."""
        reached, failures = set(), {}
        for endpoint in list(self.rotation):
            try:
                self._open(endpoint, _STATUS_TIMEOUT).socket.close()
                reached.add(str(endpoint))
                self.rotation.learn_from(endpoint)
            except NodeFailure as failure:
                failures[str(endpoint)] = (endpoint, failure)
        for name in sorted(failures.keys() - reached):
            self.note(*failures[name])

    def _ask(self, endpoint: Endpoint, target: str, method: str, *args: int, patience: float = _STATUS_TIMEOUT) -> Any:
        node, handshake = self._open(endpoint, patience), Frame.handshake()
        with node.socket, contextlib.ExitStack() as room:
            try:
                for request in (handshake, handshake.call(target, method, args)):
                    node.send(request.data)
                    response = self.read_frame(node, node.receive(frames.START_LEN), room)
            except ConnectionError as error:
                raise ValueError("it needs TLS, a key or another serializer") from error
            except OSError as error:
                raise NodeFailure(str(error)) from error
            return response.result()

    def read_frame(
        self, channel: Channel, start: bytes, room: contextlib.ExitStack, len_max: int = _HELD_LEN_MAX
    ) -> Frame:
        """Reads the rest of a message, whose memory ``room`` holds. Raises :exc:`ValueError` if it is invalid."""
        header_len = frames.header_len(start)
        if header_len is None:
            raise ValueError(f"received {start!r}, which is neither Pyro4 nor Pyro5")
        data = start + channel.receive(header_len - len(start))
        header = Header.parse(data)
        length = header.annotations_len + header.payload_len
        if length > len_max:
            raise ValueError(f"message too large ({length}, max={len_max})")
        if length > SMALL_LEN_MAX:
            room.enter_context(self.room_for(length))
        return Frame(header, data + channel.receive(length))


@contextlib.contextmanager
def as_node_failure() -> Iterator[None]:
    """Blames the node for an error of its connection."""
    try:
        yield
    except (OSError, ValueError) as error:
        raise NodeFailure(str(error)) from error
