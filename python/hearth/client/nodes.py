"""Pyro connections to the nodes of one name server, and calls that move from node to node."""

from __future__ import annotations

import collections
import contextlib
import functools
import logging
import math
import threading
import weakref
from typing import Any, Callable, Hashable, Iterator, Mapping, Sequence, TypeVar

from ..common.channel import give_up
from ..common.connection import THROTTLED, Connection
from ..common.endpoints import Endpoint, parse_endpoints
from ..common.failover import OUTCOME_UNKNOWN, PATIENCE, Declined, Denied, NodeFailure, Search
from ..common.pyro import Family
from ..common.rotation import DENIED, MAJORITY_CHECKS, NAME_SERVER, REGISTRY, Rotation
from ..common.threads import in_thread
from .named_host import MemberSearch, named_host

__all__ = ["FIXTURES", "NAME_SERVER", "PATIENCE", "REGISTRY", "Connection", "Nodes", "sharing_key"]

#: The nodes of each running pytest fixture, by the one at which Pyro looks.
FIXTURES: dict[Endpoint, list[Endpoint]] = {}

#: The idle connections that are kept to each node.
_IDLE_COUNT_MAX = 8
#: Seconds to wait for Pyro's search for a name server, which takes 2.1 s if nobody responds to its broadcasts.
_LOCATE_TIMEOUT = 3.0
#: The same for the first search for a member of the cluster of ``NS_HOST``, which also has to tell its status.
_MEMBER_TIMEOUT = 5.0
#: Seconds that a node may take for the status of its cluster.
_STATUS_TIMEOUT = 5.0

Result = TypeVar("Result")


class Nodes:
    """The nodes of one name server, with a pool of connections. Threads share it.

    ``settings`` are attributes for each Pyro proxy. Without ``endpoints``, a node is located.
    """

    def __init__(
        self, pyro: Family, endpoints: list[Endpoint] | None, settings: Mapping[str, Any], timeout: float, learn: bool
    ) -> None:
        self.pyro = pyro
        self.timeout = timeout
        host, port = pyro.config.NS_HOST, pyro.config.NS_PORT
        endpoints = endpoints or (parse_endpoints(host, port) if "," in host else FIXTURES.get(Endpoint(host, port)))
        # Without a cycle, a client that is dropped closes its connections at once.
        weak = weakref.proxy(self)
        # A client that locates its node must know its registry, even if it learns no members.
        ask = (lambda *call: weak._ask(*call)) if learn or not endpoints else None
        #: The key with which Pyro4 signs the messages.
        self.hmac_key: str | bytes | None = settings.get("_pyroHmacKey")
        self.rotation = Rotation(endpoints, ask) if endpoints else _Located(pyro, settings, ask, learn)
        self.settings = settings
        #: False if it uses no members but the given ones.
        self.learns = learn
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

    def read_confirmed(self, search: Search, target: str, method: str, /, *args: Any) -> Any:
        """As :meth:`read`, at a node that has a majority. The result is up to date in any read mode."""

        def attempt(endpoint: Endpoint) -> Any:
            self.confirm(endpoint, search.patience)
            return self.call(search, endpoint, target, method, args)

        return self.run(search, attempt)

    def write(self, search: Search, target: str, method: str, /, *args: Any, **kwargs: Any) -> Any:
        """Calls a method that must not run twice. Raises ``outcome unknown: `` if its response is lost."""

        def attempt(endpoint: Endpoint) -> Any:
            # A node that passes just before the write rarely leaves its outcome unknown.
            self.confirm(endpoint, search.patience)
            on_silence = search.checking(lambda: self.confirm(endpoint, search.patience), search.grace)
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
                result = attempt(endpoint)
            except NodeFailure as failure:
                search.failed(endpoint, failure)
                # A node without a majority still knows the others.
                if isinstance(failure, Declined):
                    self.rotation.learn_from(endpoint)
            except self.pyro.errors.NamingError as error:
                # Rights depend on the way: the given node may know this client as `loopback`.
                if str(error).startswith(DENIED) and self.rotation.is_learned(endpoint):
                    search.failed(endpoint, Denied(str(error)))
                    continue
                if not str(error).startswith(OUTCOME_UNKNOWN):
                    self.rotation.served(endpoint)
                raise
            else:
                self.rotation.served(endpoint)
                return result
        declined, advice = search.declined(), search.advice(self.timeout)
        if declined is not None:
            raise self.pyro.errors.NamingError(declined + advice)
        if denial := search.denial():
            raise self.pyro.errors.NamingError(denial) from Denied(search.reasons())
        reasons = search.reasons() + self.rotation.remark
        raise self.pyro.errors.CommunicationError(f"cannot reach the name server: {reasons}{advice}")

    def call(
        self,
        search: Search,
        endpoint: Endpoint,
        target: str,
        method: str,
        args: Sequence[Any] = (),
        kwargs: Mapping[str, Any] | None = None,
        wait: float = 0,
    ) -> Any:
        """Calls a method that may run twice at one node, and waits for as long as the node passes checks.

        With ``wait``, the node must respond after that many seconds.
        """
        on_silence = give_up if wait else search.checking(lambda: self.check(endpoint, search.patience))
        with self._borrowed(endpoint, search.patience) as connection:
            try:
                return connection.call(target, method, args, kwargs or {}, wait + search.patience, on_silence)
            except NodeFailure as failure:
                # For a call that may run twice, the result of a check is as good as a response.
                if isinstance(failure.__cause__, Declined):
                    raise Declined(str(failure)) from None
                raise

    def check(self, endpoint: Endpoint, patience: float) -> None:
        """Raises :exc:`NodeFailure` unless the node serves a read in time, which by default needs a quorum."""
        # A client without the right to read learns that the node runs.
        with contextlib.suppress(self.pyro.errors.NamingError):
            self._probe(endpoint, patience, NAME_SERVER, "count", ())

    def confirm(self, endpoint: Endpoint, patience: float) -> None:
        """Raises :exc:`NodeFailure` unless the node shows in time that it has a majority."""
        levels = self.rotation.check_levels
        for level in range(levels.get(endpoint, 0), len(MAJORITY_CHECKS)):
            levels[endpoint] = level
            with contextlib.suppress(self.pyro.errors.NamingError, AttributeError):
                return self._probe(endpoint, patience, *MAJORITY_CHECKS[level])

    def _probe(self, endpoint: Endpoint, patience: float, target: str, method: str, args: Sequence[Any]) -> None:
        is_new = not self._idle.get(endpoint)
        with self._borrowed(endpoint, patience) as connection:
            try:
                connection.call(target, method, args, {}, patience)
            except Declined as failure:
                if not str(failure).startswith(THROTTLED):
                    raise
            except NodeFailure as failure:
                if is_new and isinstance(failure.__cause__, TimeoutError):
                    raise Declined(f"no quorum: {endpoint} accepts connections, but does not serve") from failure
                raise

    def _ask(self, endpoint: Endpoint, target: str, method: str, *args: int) -> Any:
        with self._borrowed(endpoint, _STATUS_TIMEOUT) as connection:
            return connection.call(target, method, args, {}, _STATUS_TIMEOUT)

    def take(self, endpoint: Endpoint, patience: float) -> Connection:
        """Returns an idle connection or a new one."""
        with contextlib.suppress(KeyError, IndexError):
            while True:
                connection = self._idle[endpoint].pop()
                if connection.is_open:
                    return connection
                connection.close()
        connection = Connection(self.pyro, endpoint, self.settings, patience, self.timeout)
        if self.rotation.is_learned(endpoint):
            self.rotation.verify(lambda target, method: connection.call(target, method, (), {}, patience))
        elif self.rotation.run is None and isinstance(self.rotation, _Located):
            # Before the first call, because after a failure Pyro may locate any server.
            with contextlib.suppress(self.pyro.errors.NamingError):
                self.rotation.follow(endpoint, connection.call(REGISTRY, "events", (), {}, patience))
        return connection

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


def sharing_key(pyro: Family, endpoints: list[Endpoint], settings: Mapping[str, Any], learns: bool) -> Hashable:
    """Returns a value that is equal for the clients of a process that reach the same nodes in the same way."""
    config = pyro.config
    configured = Endpoint(config.NS_HOST, config.NS_PORT)
    place = endpoints or [configured, config.NS_BCPORT, *FIXTURES.get(configured, [])]
    return (pyro.name, *place, bool(config.SSL), repr(settings), learns)


class _Located(Rotation):
    """The node that ``NS_HOST`` names and its cluster, and when those fail, a node that has it as a member.

    If it names none, the node that Pyro has located and its cluster, and when those fail, the one that Pyro locates
    next. Once the registry is known, a node that was found counts as learned.
    """

    def __init__(self, pyro: Family, settings: Mapping[str, Any], ask: Callable[..., Any] | None, learn: bool) -> None:
        super().__init__([], ask, learn)
        self._pyro = pyro
        self._settings = settings
        #: ``NS_HOST`` and ``NS_PORT`` at the time when the given node was located.
        self._setting = (pyro.config.NS_HOST, pyro.config.NS_PORT)
        self._locator: threading.Thread | None = None

    def _candidates(self) -> Iterator[Endpoint]:
        named = named_host(self._pyro)
        if named is not None and self.given != [named]:
            self.given, self.found, self._setting = [named], [], (named.host, named.port)
        yield from super()._candidates()
        # Pyro waits without a limit for a name server that hangs.
        locator = self._locator
        if named is None:
            timeout = PATIENCE if self.given else _LOCATE_TIMEOUT
        else:
            timeout = _MEMBER_TIMEOUT if locator is None and self.run is None else PATIENCE
        if locator is None or not locator.is_alive():
            work = self._locate if named is None else functools.partial(self._find_member, named)
            locator = self._locator = in_thread("locate", work)
        if locator is not None:
            locator.join(timeout)
        # Pyro looks there last, and at only one of its addresses. The failure tells the user what is wrong.
        self.given = self.given or [Endpoint(self._pyro.config.NS_HOST, self._pyro.config.NS_PORT)]
        yield from super()._candidates()

    def _find_member(self, named: Endpoint) -> None:
        search = MemberSearch(self._pyro, self._settings, named)
        member = search.run()
        if member is not None and self.given == [named]:
            self.found = [member]
        reason = f"not in a cluster with {named}, which PYRO_NS_HOST names"
        self.remark = "".join(f"; {stranger}: {reason}" for stranger in search.strangers)

    def _locate(self) -> None:
        pyro, hmac_key = self._pyro, self._settings.get("_pyroHmacKey")
        with contextlib.suppress(pyro.errors.PyroError, OSError), _QUIET, pyro.locate(hmac_key) as proxy:
            setting = (pyro.config.NS_HOST, pyro.config.NS_PORT)
            found = parse_endpoints(proxy._pyroUri.location, pyro.config.NS_PORT)
            if self.run is None or (setting != self._setting and found == [Endpoint(*setting)]):
                self.given, self._setting = found, setting
            else:
                self.found = found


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
