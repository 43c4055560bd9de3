"""Pyro connections to the nodes of one name server, and calls that move from node to node."""

from __future__ import annotations

import collections
import contextlib
import logging
import math
import os
import threading
import weakref
from typing import Any, Callable, Iterator, Mapping, Sequence, TypeVar

from .channel import Channel, give_up, readable
from .endpoints import Endpoint, parse_endpoints
from .failover import OUTCOME_UNKNOWN, PATIENCE, TRY_ELSEWHERE, Declined, NodeFailure, Rotation, Search, refusal
from .pyro import Family

NAME_SERVER = "Pyro.NameServer"
REGISTRY = "Hearth.Registry"

#: The idle connections that are kept to each node.
_IDLE_COUNT_MAX = 8
#: Seconds to wait for Pyro's search for a name server, which takes 2.1 s if nobody responds to its broadcasts.
_LOCATE_TIMEOUT = 3.0
_THROTTLED = ("too many calls from ", "too many large ", "too many watches and waits ")
#: Parts of Pyro's errors about a handshake that one side has refused.
_REFUSALS = (" rejected: ", "hmac", "CERTIFICATE", "WRONG_VERSION_NUMBER", "cert file not found")

Result = TypeVar("Result")


class Connection:
    """A connection to one node, for all of its objects. Any thread may use it, one at a time.

    Pyro makes the handshake and the messages, so its settings for TLS and serializers apply. The bytes pass through
    a :class:`Channel`, because Pyro closes a connection at its first timeout.
    """

    def __init__(self, pyro: Family, endpoint: Endpoint, settings: Mapping[str, Any], patience: float) -> None:
        self.endpoint = endpoint
        self._errors = pyro.errors
        self._proxy = pyro.Proxy(f"PYRO:{NAME_SERVER}@{endpoint}")
        for name, value in {**settings, "_pyroTimeout": patience}.items():
            setattr(self._proxy, name, value)
        try:
            with _QUIET:
                self._proxy._pyroBind()
        except pyro.errors.CommunicationError as error:
            kind = refusal(str(error)) if any(part in str(error) for part in _REFUSALS) else NodeFailure
            raise kind(str(error.__cause__ or error)) from error
        transport = self._proxy._pyroConnection
        self.channel = Channel(transport.sock)
        transport.send, transport.recv = self.channel.send, self.channel.receive
        _connections.add(self)

    def call(
        self,
        target: str,
        method: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
        patience: float,
        on_silence: Callable[[], None] = give_up,
    ) -> Any:
        """Calls a method once, whatever Pyro's ``MAX_RETRIES`` says.

        Raises :exc:`Declined` if the node has done nothing, and :exc:`NodeFailure` if there is no response.
        """
        if hasattr(type(self._proxy), "_pyroClaimOwnership"):
            self._proxy._pyroClaimOwnership()
        self.channel.on_silence = on_silence
        try:
            self.channel.socket.settimeout(patience)
            return self._proxy._pyroInvoke(method, tuple(args), dict(kwargs), objectId=target)
        except self._errors.NamingError as error:
            if str(error).startswith(TRY_ELSEWHERE + _THROTTLED):
                raise Declined(str(error)) from error
            raise
        except self._errors.DaemonError as error:
            raise self._errors.NamingError(f"{self.endpoint} has no {target}: {method} needs Hearth") from error
        except (OSError, NodeFailure) as error:
            self.close()
            raise NodeFailure(str(error)) from error
        except BaseException:
            # After an interruption, the response may still come.
            self.close()
            raise
        finally:
            self.channel.on_silence = give_up

    @property
    def is_open(self) -> bool:
        """False once either side has closed it. Only meaningful between calls."""
        return self.channel.socket.fileno() >= 0 and not readable([self.channel.socket], 0)

    def close(self) -> None:
        """Closes the socket of this process."""
        self.channel.socket.close()


class Nodes:
    """The nodes of one name server, with a pool of connections. Threads share it.

    ``settings`` are attributes for each Pyro proxy. Without ``endpoints``, Pyro locates a node.
    """

    def __init__(
        self, pyro: Family, endpoints: list[Endpoint] | None, settings: Mapping[str, Any], timeout: float
    ) -> None:
        self.pyro = pyro
        self.timeout = timeout
        self.rotation = Rotation(endpoints) if endpoints else _Located(pyro, settings.get("_pyroHmacKey"))
        self._settings = settings
        # The operations of a deque are atomic. A lock could be held at the moment of a fork.
        self._idle: dict[Endpoint, collections.deque[Connection]] = {}

    def search(
        self, timeout: float | None = None, deadline: float = math.inf, stop: threading.Event | None = None
    ) -> Search:
        """Returns a search with the usual patience, and by default the timeout of the client."""
        return Search(self.rotation, self.timeout if timeout is None else timeout, PATIENCE, deadline, stop)

    def read(self, search: Search, target: str, method: str, /, *args: Any, **kwargs: Any) -> Any:
        """Calls a method that may run twice, at one node after another."""
        return self.run(search, lambda endpoint: self.call(search, endpoint, target, method, args, kwargs))

    def write(self, search: Search, target: str, method: str, /, *args: Any, **kwargs: Any) -> Any:
        """Calls a method that must not run twice. Raises ``outcome unknown: `` if its response is lost."""

        def attempt(endpoint: Endpoint) -> Any:
            # A node that passes just before the write rarely leaves its outcome unknown.
            self.check(endpoint, search.patience)
            on_silence = search.checking(lambda: self.check(endpoint, search.patience), search.grace)
            with self._borrowed(endpoint, search.patience) as connection:
                try:
                    return connection.call(target, method, args, kwargs, search.patience, on_silence)
                except Declined:
                    raise
                except NodeFailure as failure:
                    search.failed(endpoint, failure)
                    text = f"{OUTCOME_UNKNOWN}{endpoint} failed during {method} ({failure}); check before you repeat it"
                    raise self.pyro.errors.NamingError(text) from failure

        return self.run(search, attempt)

    def run(self, search: Search, attempt: Callable[[Endpoint], Result]) -> Result:
        """Returns the result of the first attempt that raises no :exc:`NodeFailure`."""
        for endpoint in search:
            try:
                return attempt(endpoint)
            except NodeFailure as failure:
                search.failed(endpoint, failure)
        declined = search.declined()
        if declined is not None:
            raise self.pyro.errors.NamingError(declined)
        raise self.pyro.errors.CommunicationError(f"cannot reach the name server: {search.reasons()}")

    def call(
        self,
        search: Search,
        endpoint: Endpoint,
        target: str,
        method: str,
        args: Sequence[Any] = (),
        kwargs: Mapping[str, Any] | None = None,
    ) -> Any:
        """Calls a method that may run twice at one node, and waits for as long as the node passes checks."""
        on_silence = search.checking(lambda: self.check(endpoint, search.patience))
        with self._borrowed(endpoint, search.patience) as connection:
            try:
                return connection.call(target, method, args, kwargs or {}, search.patience, on_silence)
            except NodeFailure as failure:
                # For a call that may run twice, the result of a check is as good as a response.
                if isinstance(failure.__cause__, Declined):
                    raise Declined(str(failure)) from None
                raise

    def check(self, endpoint: Endpoint, patience: float) -> None:
        """Raises :exc:`NodeFailure` unless the node serves a read in time, which by default needs a quorum."""
        is_new = not self._idle.get(endpoint)
        with self._borrowed(endpoint, patience) as connection:
            try:
                connection.call(NAME_SERVER, "count", (), {}, patience)
            except Declined as failure:
                if not str(failure).startswith(_THROTTLED):
                    raise
            except NodeFailure as failure:
                if is_new and isinstance(failure.__cause__, TimeoutError):
                    raise Declined(f"no quorum: {endpoint} accepts connections, but serves no read") from failure
                raise
            except self.pyro.errors.NamingError:
                # A client without the right to read learns that the node runs.
                pass

    def take(self, endpoint: Endpoint, patience: float) -> Connection:
        """Returns an idle connection or a new one."""
        with contextlib.suppress(KeyError, IndexError):
            while True:
                connection = self._idle[endpoint].pop()
                if connection.is_open:
                    return connection
                connection.close()
        return Connection(self.pyro, endpoint, self._settings, patience)

    @contextlib.contextmanager
    def _borrowed(self, endpoint: Endpoint, patience: float) -> Iterator[Connection]:
        connection = self.take(endpoint, patience)
        try:
            yield connection
        except NodeFailure:
            # Whatever broke this connection may have broken the idle ones.
            self._idle.pop(endpoint, None)
            connection.close()
            raise
        finally:
            if connection.channel.socket.fileno() >= 0:
                self._idle.setdefault(endpoint, collections.deque(maxlen=_IDLE_COUNT_MAX)).append(connection)

    def close(self) -> None:
        """Closes the idle connections, which Pyro does when their last reference is dropped."""
        self._idle.clear()


class _Located(Rotation):
    """The node that Pyro has located last, and when that fails, the one that Pyro locates next."""

    def __init__(self, pyro: Family, hmac_key: str | bytes | None) -> None:
        super().__init__([])
        self._pyro = pyro
        self._hmac_key = hmac_key
        self._locator: threading.Thread | None = None

    def __iter__(self) -> Iterator[Endpoint]:
        known = self._endpoints
        yield from known
        # Pyro waits without a limit for a name server that hangs.
        locator = self._locator
        if locator is None or not locator.is_alive():
            locator = threading.Thread(target=self._locate, name="hearth-locate", daemon=True)
            locator.start()
            self._locator = locator
        locator.join(_LOCATE_TIMEOUT if not known else PATIENCE)
        if not self._endpoints:
            # Where Pyro looks last. The failure there tells the user what is wrong.
            yield Endpoint(self._pyro.config.NS_HOST, self._pyro.config.NS_PORT)
        elif self._endpoints != known:
            yield from self._endpoints

    def _locate(self) -> None:
        pyro = self._pyro
        with contextlib.suppress(pyro.errors.PyroError, OSError), _QUIET, pyro.locate(self._hmac_key) as proxy:
            self._endpoints = parse_endpoints(proxy._pyroUri.location, pyro.config.NS_PORT)


class _Quiet(threading.local):
    """Drops Pyro's error for each failed connection, in the threads that are inside it. A search logs a summary."""

    is_on = False

    def __enter__(self) -> None:
        self.is_on = True

    def __exit__(self, *_: object) -> None:
        self.is_on = False

    def filter(self, record: logging.LogRecord) -> bool:
        return not self.is_on or record.levelno < logging.ERROR


_QUIET = _Quiet()
logging.getLogger("Pyro4.core").addFilter(_QUIET)
logging.getLogger("Pyro5.client").addFilter(_QUIET)


_connections: weakref.WeakSet[Connection] = weakref.WeakSet()


def _close_all() -> None:
    for connection in list(_connections):
        connection.close()


# A child must not use the connections of its parent, nor shut them down, as Pyro does when it drops one.
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_close_all)
