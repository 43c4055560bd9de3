""":class:`Proxy`: Pyro's proxy, which connects to a living object before it sends a call."""

from __future__ import annotations

import abc
import contextlib
import copyreg
import functools
import math
import sys
import threading
import time
from typing import TYPE_CHECKING, Any, Callable, TypeVar, cast

from ..client.client import NameServer, seconds
from ..client.records import URI
from ..common.pyro import Family, disown, family_name_of
from . import selection
from .link import DEFAULT_TIMEOUT, Link, keep_from_children, may_resend
from .probes import is_private, is_probe
from .pyro_class import (
    add_inherited_methods,
    class_for,
    is_called_by_pyro4,
    is_pickled_by_pyro,
    is_proxy_of_pyro,
    pyro_name,
    pyro_of,
)
from .resolver import Resolver, parsed_uri
from .selection import Limits

# The real base is Pyro4's or Pyro5's proxy, which each instance gets from `class_for`. The package works without both.
if TYPE_CHECKING:
    _PyroProxy = Any
else:
    _PyroProxy = object

#: The calls of Pyro's iterators, which only the daemon that has the stream can answer.
_STREAM_CALLS = {("Pyro.Daemon", "get_next_stream_item"), ("Pyro.Daemon", "close_stream")}
#: Seconds between two tries of ``_pyroReconnect``, as in Pyro.
_RECONNECT_PAUSE = 2
#: The settings that Pyro leaves out of a pickle.
_UNPICKLED = ("_pyroTimeout", "_pyroMaxRetries", "_pyroRawWireResponse")
_NO_LOCK = contextlib.nullcontext()

Method = TypeVar("Method", bound=Callable[..., Any])


def _also_for_pyros_proxy(method: Method) -> Method:
    """A program may pass Pyro's own proxy to a method of this class, as in ``Proxy._pyroRelease(returned)``."""

    @functools.wraps(method)
    def choose(proxy: Any, *args: Any, **kwargs: Any) -> Any:
        own = method if "_hearth" in vars(proxy) else getattr(pyro_of(proxy).Proxy, method.__name__)
        return own(proxy, *args, **kwargs)

    return cast(Method, choose)


class Proxy(_PyroProxy, metaclass=abc.ABCMeta):  # type: ignore[misc]
    """Pyro's proxy, whose calls go to a living object. Use it in place of ``Pyro5.api.Proxy`` or ``Pyro4.Proxy``.

    A call that has not begun goes to a living object of that name or those tags, and no call runs twice.

    - It keeps one connection, so its calls reach one instance, in order. Any thread may call it, and threads take
      turns. A forked child gets a connection of its own. To spread calls over workers, use :class:`hearth.Pool`.
    - Each new connection looks the URI up, at any node of the name server that works. If a match does not answer, the
      proxy tries the others. If none does, it waits, so that a restart or a standby's takeover is only a pause.
    - If the daemon has closed a kept connection, or stops without beginning a call, the proxy connects again and logs
      a warning. The call may then reach another object, or a new instance of the class.
    - A call that may have begun and loses its connection raises Pyro's error. The next call goes to a living object.

    After ``timeout``, a call raises ``NamingError`` if nothing is registered or no name server answers, and otherwise
    ``CommunicationError``. If the name server denies the lookup, or all matches refuse the key, the certificate or the
    handshake, it does not wait.

    It is an instance of the proxy class of the Pyro that the program has imported. If that is both, as under the
    pytest fixtures where both are installed, it is Pyro5's. To get Pyro4's, pass a ``Pyro4.URI``.

    Args:
        uri: A ``PYRONAME``, ``PYROMETA`` or ``PYRO`` URI. The location in the first two names the name server.
        ns: As for :func:`hearth.wait_for`, if the URI has no such location. Its HMAC key also becomes the proxy's.
        timeout: Seconds from the start of a call, for which it waits for an object that answers. With 0 it tries each
            match once, and with ``None`` there is no limit. If you give none, Pyro's settings hold: a ``_pyroTimeout``
            shortens the wait and is the time for which a daemon may be silent, and ``NS_LOOKUP_DELAY`` lengthens it.
            The call itself is only limited by ``_pyroTimeout``.
    """

    _hearth: Link
    _hearth_class: type
    _pyroUri: Any

    def __new__(cls, *args: Any, **kwargs: Any) -> Any:
        # Pyro4 makes a copy from the class of the original.
        if "_hearth_class" in vars(cls):
            return object.__new__(cls)
        name = pyro_name(cls, args[0] if args else kwargs.get("uri"), kwargs.get("ns"))
        return object.__new__(class_for(cast(type, cls), cast(type, Proxy), name))

    @classmethod
    def __subclasshook__(cls, other: type) -> Any:
        # A method that returns a proxy returns Pyro's own.
        return True if cls is Proxy and is_proxy_of_pyro(other) else NotImplemented

    def __init__(self, uri: URI, *, ns: NameServer = None, timeout: float | None = DEFAULT_TIMEOUT) -> None:
        pyro, limits = pyro_of(self), None
        parsed = parsed_uri(pyro, uri, ns)
        if timeout is not DEFAULT_TIMEOUT:
            limits = Limits(math.inf if timeout is None else seconds("timeout", timeout, 0), selection.ANSWER_TIME)
        resolver = Resolver(pyro, ns)
        self.__dict__["_hearth"] = Link(pyro, resolver, limits)
        super().__init__(parsed)
        _drop_lock_and_owner(self)
        if resolver.hmac_key and pyro.name == "Pyro4":
            self._pyroHmacKey = resolver.hmac_key

    def _Proxy__check_owner(self) -> None:
        """The turns take the place of Pyro5's owner."""

    def __getattr__(self, name: str) -> Any:
        state = self.__dict__
        if name not in state.get("_pyroMethods", ()) and "_hearth" in state:
            _learn(self, name)
        found = super().__getattr__(name) if "_hearth" in state else pyro_of(self).Proxy.__getattr__(self, name)
        if state.get("_pyroMaxRetries") and "_hearth" in state and type(found).__name__ == "_RemoteMethod":
            found.__class__ = _with_one_timeout(found.__class__)
            found._hearth_starts = self._hearth.starts
        return found

    def __setattr__(self, name: str, value: Any) -> None:
        if "_hearth" not in self.__dict__:
            pyro_of(self).Proxy.__setattr__(self, name, value)
        # Each call sets this.
        elif name == "_pyroSeq":
            self.__dict__[name] = value
        else:
            if not name.startswith("_"):
                _learn(self, name)
            super().__setattr__(name, value)

    def _pyroInvoke(self, methodname: str, vargs: Any, kwargs: Any, flags: int = 0, objectId: str | None = None) -> Any:
        link = self.__dict__.get("_hearth")
        if link is None:
            return pyro_of(self).Proxy._pyroInvoke(self, methodname, vargs, kwargs, flags, objectId)
        work = _continue_stream if objectId is not None and (objectId, methodname) in _STREAM_CALLS else _call
        return link.in_turn(self, work, methodname, vargs, kwargs, flags, objectId)

    @_also_for_pyros_proxy
    def _pyroGetMetadata(self, objectId: str | None = None, known_metadata: Any = None) -> None:
        if known_metadata:
            super()._pyroGetMetadata(objectId, known_metadata)
        # The handshake of a new connection brings the metadata, unless Pyro4's `METADATA` is off.
        elif not (self._hearth.in_turn(self, self._hearth.connect) and (self._pyroMethods or self._pyroAttrs)):
            self._hearth.in_turn(self, _fetch_metadata, objectId)

    @_also_for_pyros_proxy
    def _pyroBind(self) -> bool:
        # Pyro4 binds a copy for each asynchronous call, only to connect it.
        return self._hearth.in_turn(self, self._hearth.connect if is_called_by_pyro4() else _bind)

    @_also_for_pyros_proxy
    def _pyroReconnect(self, tries: int = 100_000_000) -> None:
        link, errors, failure = self._hearth, self._hearth.pyro.errors, None
        self._pyroRelease()
        # Each try but the last fills Pyro's pause with its search. Other threads get their turns in between.
        while tries:
            tries -= 1
            limits = link.once(self)._replace(timeout=_RECONNECT_PAUSE if tries else 0)
            end = time.monotonic() + limits.timeout
            try:
                link.in_turn(self, link.connect, limits, None, failure is not None)
                return
            except (errors.CommunicationError, errors.NamingError) as error:
                # Only a lookup that the name server has refused ends early.
                if isinstance(error, errors.NamingError) and time.monotonic() < end:
                    raise
                failure = error
            time.sleep(max(end - time.monotonic(), 0))
        raise errors.ConnectionClosedError("failed to reconnect") from failure

    @_also_for_pyros_proxy
    def _pyroRelease(self) -> None:
        self._hearth.in_turn(self, _release)

    @_also_for_pyros_proxy
    def __copy__(self) -> Any:
        link, copy = self._hearth, super().__copy__()
        vars(copy)["_hearth"] = Link(link.pyro, link.resolver, link.given_limits)
        # Pyro5 goes through the text, which loses the port beside an empty host, and would name the name server.
        copy._pyroUri, copy._hearth.target = link.pyro.URI(self._pyroUri), link.target
        return copy

    def __deepcopy__(self, memo: object) -> Any:
        return self.__copy__()

    @_also_for_pyros_proxy
    def __getstate__(self) -> tuple[Any, ...]:
        return _with_name_server(self, super().__getstate__())

    @_also_for_pyros_proxy
    def __getstate_for_dict__(self) -> tuple[Any, ...]:
        return _with_name_server(self, super().__getstate_for_dict__())

    def __setstate__(self, state: Any) -> None:
        if Proxy not in type(self).__mro__:
            pyro_of(self).Proxy.__setstate__(self, state)
            return
        if "_hearth" not in vars(self):
            self.__dict__["_hearth"] = Link(pyro_of(self), Resolver(pyro_of(self), None), None)
        super().__setstate__(state)
        _drop_lock_and_owner(self)
        for name, value in self.__dict__.pop("_hearth_unpickled", {}).items():
            setattr(self, name, value)

    def __reduce_ex__(self, protocol: object) -> Any:
        link = self._hearth
        # The receiver of a call may lack this package.
        if is_pickled_by_pyro():
            return vars(copyreg)["_reconstructor"], (link.pyro.Proxy, object, None), Proxy.__getstate__(self)
        if type(self).__reduce__ is not object.__reduce__:
            return self.__reduce__()
        settings = {name: getattr(self, name) for name in (*_UNPICKLED, "_pyroUri")}
        arguments = self._hearth_class, link.pyro.name, link.resolver, link.given_limits, settings
        return _unpickled, arguments, self.__getstate__()

    @_also_for_pyros_proxy
    def __repr__(self) -> str:
        connected = "not connected" if self._pyroConnection is None else f"connected to {self._hearth.target}"
        return f"<hearth.Proxy at {id(self):#x}; {connected}; for {self._pyroUri}>"


add_inherited_methods(Proxy)


def _drop_lock_and_owner(proxy: Any) -> None:
    """The turns replace Pyro5's owner, and Pyro4's lock, which another thread may hold at a fork."""
    if family_name_of(proxy) == "Pyro4":
        vars(proxy)["_Proxy__pyroConnLock"] = _NO_LOCK
    disown(proxy)


def _unpickled(cls: type, name: str, resolver: Resolver, limits: Limits | None, settings: dict[str, Any]) -> Any:
    proxy: Any = object.__new__(class_for(cls, cast(type, Proxy), name))
    vars(proxy).update(_hearth=Link(Family(name), resolver, limits), _hearth_unpickled=settings)
    return proxy


def _with_name_server(proxy: Any, state: tuple[Any, ...]) -> tuple[Any, ...]:
    """Returns the state for Pyro's own proxy, which has no ``ns``, with a URI that means the same objects."""
    uri = proxy._hearth.resolver.located(proxy._pyroUri)
    return (str(uri) if isinstance(state[0], str) else uri, *state[1:])


def _learn(proxy: Any, name: str) -> None:
    """Gets the metadata of a living object, if what is known could wrongly deny the attribute ``name``."""
    link, state = proxy._hearth, vars(proxy)
    if name in state.get("_pyroAttrs", ()) or not getattr(link.pyro.config, "METADATA", True):
        return
    if is_private(name) or "_pyroMethods" not in state:
        raise AttributeError(f"remote object '{state.get('_pyroUri')}' has no exposed attribute or method '{name}'")
    is_known = bool(proxy._pyroMethods or proxy._pyroAttrs)
    # Another thread's call has looked at the connection.
    if is_known and link.turns.line and proxy._pyroConnection is not None:
        return
    if not is_probe(name, sys._getframe(2)):
        link.in_turn(proxy, link.connect)
        return
    try:
        link.in_turn(proxy, link.connect, link.once(proxy), patience=selection.ANSWER_TIME)
    except link.pyro.errors.PyroError:
        if not (proxy._pyroMethods or proxy._pyroAttrs):
            raise


@functools.lru_cache(maxsize=None)
def _with_one_timeout(remote_method: Any) -> type:
    """Returns a subclass of Pyro's class of methods. The tries of its ``MAX_RETRIES`` share the proxy's timeout."""

    def call(method: Any, /, *args: Any, **kwargs: Any) -> Any:
        me = threading.get_ident()
        try:
            method._hearth_starts[me] = time.monotonic()
            return remote_method.__call__(method, *args, **kwargs)
        finally:
            method._hearth_starts.pop(me, None)

    return type("_RemoteMethod", (remote_method,), {"__call__": call})


# `Link.in_turn` calls the following functions.


def _call(proxy: Any, began_at: float, *call: Any) -> Any:
    link, resend_count = proxy._hearth, 0
    context = link.pyro.context
    annotations = context.annotations
    while True:
        transport = proxy._pyroConnection
        if transport is None or transport.has_ended():
            link.connect(proxy, began_at)
            transport = proxy._pyroConnection
        try:
            result = super(Proxy, proxy)._pyroInvoke(*call)
        except link.pyro.errors.ConnectionClosedError:
            if not may_resend(transport, resend_count, began_at + link.limits(proxy).timeout):
                raise
            # Pyro4 forgets them when it sends.
            context.annotations, resend_count = annotations, resend_count + 1
        else:
            if type(result) is link.pyro.Stream:
                keep_from_children(result)
            return result


def _continue_stream(proxy: Any, began_at: float, *call: Any) -> Any:
    link = proxy._hearth
    # Pyro closes a dropped stream through a copy of its proxy, which must not make the garbage collector wait.
    if proxy._pyroConnection is None:
        link.connect(proxy, began_at, link.once(proxy), link.target and link.pyro.URI(link.target))
    return super(Proxy, proxy)._pyroInvoke(*call)


def _release(proxy: Any, began_at: float) -> None:
    super(Proxy, proxy)._pyroRelease()


def _fetch_metadata(proxy: Any, began_at: float, object_id: str | None) -> None:
    proxy._hearth.connect(proxy, began_at)
    super(Proxy, proxy)._pyroGetMetadata(object_id or proxy._pyroConnection.objectId)


def _bind(proxy: Any, began_at: float) -> bool:
    link: Link = proxy._hearth
    if not link.connect(proxy, began_at):
        return False
    proxy._pyroUri = link.pyro.URI(link.target)
    return True
