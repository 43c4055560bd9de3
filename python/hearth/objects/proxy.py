""":class:`Proxy`: Pyro's proxy, which connects to a living object before it sends a call."""

from __future__ import annotations

import contextlib
import copyreg
import dataclasses
import functools
import math
import threading
import time
from typing import TYPE_CHECKING, Any, ContextManager, cast

from ..client.client import Client, NameServer, seconds
from ..client.records import URI
from ..common.failover import log
from ..common.pyro import Family, family, family_name_of, family_name_of_class
from .finder import Finder
from .resolver import Resolver, endpoints_in
from .transport import Transport

# The real base is Pyro4's or Pyro5's proxy, which each instance gets from `_class_for`. The package works without both.
if TYPE_CHECKING:
    _PyroProxy = Any
else:
    _PyroProxy = object

#: The calls of Pyro's iterators, which only the daemon that has the stream can answer.
_STREAM_CALLS = {("Pyro.Daemon", "get_next_stream_item"), ("Pyro.Daemon", "close_stream")}
#: Seconds between two tries of ``_pyroReconnect``, as in Pyro.
_RECONNECT_PAUSE = 2


@dataclasses.dataclass
class _State:
    """What a proxy has beyond Pyro's. It is one attribute, because Pyro takes unknown attributes for remote ones."""

    resolver: Resolver
    timeout: float
    #: Held from the look at the connection to the end of the call.
    lock: ContextManager[Any]
    #: The URI of the object of the latest connection, and that connection.
    target: str | None = None
    transport: Transport | None = None
    #: After ``_pyroBind``: the URI that it has put into ``_pyroUri``, and the one that was there.
    bound: Any = None
    given: Any = None


class Proxy(_PyroProxy):  # type: ignore[misc]
    """Pyro's proxy, whose calls go to a living object. Use it in place of ``Pyro5.api.Proxy`` or ``Pyro4.Proxy``.

    A call that has not been sent goes to a living object of that name or those tags, and no call is sent twice.

    - Each new connection looks the URI up, at any node of the name server that works. If a match does not answer, the
      proxy tries the others. If none does, it waits, so that a restart or a standby's takeover is only a pause.
    - If the daemon has closed a kept connection, the proxy connects again before it sends, and logs a warning. The
      call may then reach another object, or a new instance of the class.
    - A call that was sent and loses its connection raises Pyro's error, because it may have run. The next call goes to
      a living object.

    After ``timeout``, a call raises ``NamingError`` if nothing is registered or no name server answers, and otherwise
    ``CommunicationError``. If the name server denies the lookup, or all matches refuse the key, the certificate or the
    handshake, it does not wait.

    It is an instance of the proxy class of the Pyro that the program has imported. If that is both, as under the
    pytest fixtures where both are installed, it is Pyro5's. To get Pyro4's, pass a ``Pyro4.URI``.

    Args:
        uri: A ``PYRONAME``, ``PYROMETA`` or ``PYRO`` URI. The location in the first two names the name server.
        ns: As for :func:`hearth.wait_for`, if the URI has no such location. Its HMAC key also becomes the proxy's.
        timeout: Seconds that a call waits for an object that answers. With 0 it tries each match once, and with
            ``None`` there is no limit. The call itself is only limited by Pyro's ``_pyroTimeout``.
    """

    _hearth: _State
    _hearth_pyro: Family
    _pyroUri: Any

    def __new__(cls, *args: Any, **kwargs: Any) -> Any:
        # Pyro4 makes a copy from the class of the original.
        if "_hearth_pyro" in vars(cls):
            return object.__new__(cls)
        name = _pyro_name(cls, args[0] if args else kwargs.get("uri"), kwargs.get("ns"))
        return object.__new__(_class_for(cast(type, cls), name))

    def __init__(self, uri: URI, *, ns: NameServer = None, timeout: float | None = 10) -> None:
        pyro = self._hearth_pyro
        parsed = _parsed(pyro, uri, ns)
        limit = math.inf if timeout is None else seconds("timeout", timeout, 0)
        resolver = Resolver(pyro, ns)
        object.__setattr__(self, "_hearth", _State(resolver=resolver, timeout=limit, lock=_lock_for(pyro)))
        super().__init__(parsed)
        if resolver.hmac_key and pyro.name == "Pyro4":
            self._pyroHmacKey = resolver.hmac_key

    def _hearth_uri(self) -> Any:
        """Returns the URI that the program has given, in the constructor or later in ``_pyroUri``."""
        state = self._hearth
        return state.given if state.bound is not None and state.bound == self._pyroUri else self._pyroUri

    def _hearth_connect(self, is_for_stream: bool = False) -> bool:
        """Makes sure of a connection that the daemon has not closed. Returns true if it is a new one."""
        connection = self._pyroConnection
        if connection is not None and (is_for_stream or not connection.has_ended()):
            return False
        # Pyro5 checks here that this thread owns the proxy.
        self._pyroRelease()
        if connection is not None:
            connection.is_lost = True

        state, pyro, uri = self._hearth, self._hearth_pyro, self._hearth_uri()
        is_bound = uri is not self._pyroUri
        hmac_key = self._pyroHmacKey if pyro.name == "Pyro4" else None
        wanted, timeout = uri, state.timeout
        # Pyro closes a dropped stream through a copy of its proxy, which must not make the garbage collector wait.
        if is_for_stream and state.target is not None:
            wanted, timeout = pyro.URI(state.target), 0
        look_up = functools.partial(state.resolver.matches, wanted, hmac_key)
        target = Finder(pyro, self, wanted, look_up, timeout, preferred=state.target if is_bound else None).connect()

        if state.transport is not None and state.transport.is_lost:
            log.warning("the proxy for %s lost its connection to %s, and now calls %s", uri, state.target, target)
        elif is_bound and target != state.target:
            log.warning("the proxy for %s was bound to %s, and now calls %s", uri, state.target, target)
        state.target, state.transport = target, self._pyroConnection
        if is_bound:
            self._pyroUri = state.bound = pyro.URI(target)
        return True

    def _pyroInvoke(self, methodname: str, vargs: Any, kwargs: Any, flags: int = 0, objectId: str | None = None) -> Any:
        with self._hearth.lock:
            self._hearth_connect(objectId is not None and (objectId, methodname) in _STREAM_CALLS)
            return super()._pyroInvoke(methodname, vargs, kwargs, flags, objectId)

    def _pyroGetMetadata(self, objectId: str | None = None, known_metadata: Any = None) -> None:
        if known_metadata:
            super()._pyroGetMetadata(objectId, known_metadata)
            return
        with self._hearth.lock:
            # The handshake of a new connection brings the metadata, unless Pyro4's `METADATA` is off.
            if not (self._hearth_connect() and (self._pyroMethods or self._pyroAttrs)):
                super()._pyroGetMetadata(objectId or self._pyroConnection.objectId)

    def _pyroBind(self) -> bool:
        state = self._hearth
        with state.lock:
            if not self._hearth_connect():
                return False
            state.given = self._hearth_uri()
            self._pyroUri = state.bound = self._hearth_pyro.URI(state.target)
            return True

    def _pyroReconnect(self, tries: int = 100_000_000) -> None:
        errors = self._hearth_pyro.errors
        self._pyroRelease()
        while tries:
            tries -= 1
            try:
                with self._hearth.lock:
                    self._hearth_connect()
                return
            except errors.CommunicationError as error:
                if not tries:
                    raise errors.ConnectionClosedError("failed to reconnect") from error
            time.sleep(_RECONNECT_PAUSE)
        raise errors.ConnectionClosedError("failed to reconnect")

    def _pyroRelease(self) -> None:
        with self._hearth.lock:
            super()._pyroRelease()

    def __copy__(self) -> Any:
        pyro, copy = self._hearth_pyro, super().__copy__()
        object.__setattr__(copy, "_hearth", dataclasses.replace(self._hearth, lock=_lock_for(pyro), transport=None))
        copy._pyroUri = pyro.URI(self._pyroUri)
        return copy

    def __deepcopy__(self, memo: object) -> Any:
        return self.__copy__()

    def __getstate__(self) -> tuple[Any, ...]:
        return self._hearth_with_given_uri(super().__getstate__())

    def __getstate_for_dict__(self) -> tuple[Any, ...]:
        return self._hearth_with_given_uri(super().__getstate_for_dict__())

    def _hearth_with_given_uri(self, state: tuple[Any, ...]) -> tuple[Any, ...]:
        uri = self._hearth_uri()
        return (str(uri) if isinstance(state[0], str) else uri, *state[1:])

    def __reduce_ex__(self, protocol: object) -> tuple[Any, ...]:
        # The pickle is that of Pyro's own proxy, because its reader may lack this package.
        return vars(copyreg)["_reconstructor"], (self._hearth_pyro.Proxy, object, None), self.__getstate__()

    def __repr__(self) -> str:
        connected = "not connected" if self._pyroConnection is None else f"connected to {self._hearth.target}"
        return f"<hearth.Proxy at {id(self):#x}; {connected}; for {self._hearth_uri()}>"


def _pyro_name(cls: type, uri: object, ns: object) -> str:
    """Returns the Pyro for a new proxy. A subclass may choose it with a second base."""
    if name := family_name_of_class(cls) or family_name_of(ns):
        return name
    if isinstance(ns, Client):
        return ns._nodes.pyro.name
    pyro = family_name_of(uri) or getattr(family("Pyro5"), "name", None)
    if pyro is None:
        raise ImportError("a proxy needs Pyro5 or Pyro4: pip install Pyro5")
    return pyro


@functools.lru_cache(maxsize=256)
def _class_for(cls: type, pyro_name: str) -> type:
    pyro = Family(pyro_name)
    bases = (cls,) if issubclass(cls, pyro.Proxy) else (cls, pyro.Proxy)
    # Pyro's serializers send the name and the module of the class, and its readers know only their own.
    return type("Proxy", bases, {"__module__": pyro.Proxy.__module__, "__doc__": cls.__doc__, "_hearth_pyro": pyro})


def _lock_for(pyro: Family) -> ContextManager[Any]:
    """Threads may share a proxy of Pyro4. Pyro5 refuses another thread at once, so that must not wait for a lock."""
    return threading.RLock() if pyro.name == "Pyro4" else contextlib.nullcontext()


def _parsed(pyro: Family, uri: object, ns: NameServer) -> Any:
    if not (isinstance(uri, str) or (family_name_of(uri) and hasattr(type(uri), "location"))):
        raise TypeError(f"invalid uri {uri!r}: expected a string or a URI of Pyro")
    try:
        parsed = uri if isinstance(uri, pyro.URI) else pyro.URI(str(uri))
    except pyro.errors.PyroError as error:
        forms = "expected PYRONAME:NAME, PYROMETA:TAG,TAG or PYRO:OBJECT_ID@HOST:PORT"
        raise pyro.errors.PyroError(f"{error}: {str(uri)!r}; {forms}") from None
    if parsed.protocol != "PYRO" and parsed.location:
        if ns is not None:
            raise ValueError(f"invalid ns {ns!r}: the uri {str(uri)!r} names a name server too; give only one of them")
        endpoints_in(parsed.location, pyro.config.NS_PORT)
    return parsed
