""":class:`Pool`: independent calls, each at the worker that has the least to do."""

from __future__ import annotations

import contextlib
import copy
import functools
import os
import time
from typing import Any, Callable, Iterator, TypeVar

from ..client.client import NameServer, has_uri_type
from ..client.records import URI
from .dispatcher import Dispatcher, proxy_for
from .link import DEFAULT_TIMEOUT, keep_from_children, may_resend
from .proxy import Proxy

#: The attributes of Pyro's proxy that a pool has too.
_SETTINGS = ("_pyroTimeout", "_pyroMaxRetries", "_pyroSerializer", "_pyroHandshake", "_pyroHmacKey")

Self = TypeVar("Self", bound="Pool")


class Pool:
    """Spreads calls that are independent of each other over all workers with some tags. Any thread may call it.

    Each call goes to the living worker with the fewest of this pool's calls under way, on a kept connection. Two calls
    may reach different workers or instances, so an object with state needs :class:`hearth.Proxy`. As there, a call that
    has not begun goes to a living worker, no call runs twice, and the errors are Pyro's.

    - A new worker gets calls, and one that has lost its tag gets no more, within a second. While no name server
      answers, the pool goes on with the workers that it knows. After a second without a call, it has no thread and
      makes no lookups, and it keeps one connection to each daemon.
    - If all workers are busy and take no further connection, calls wait for a free one in order, without a limit.
    - Iterating over it yields a proxy for each registered worker. That of a dead worker fails at once.
    - An iterator that a method returns keeps its connection until it ends. Oneway calls have no order. For batches and
      remote attributes, use a proxy.
    - Set ``_pyroTimeout``, ``_pyroMaxRetries``, ``_pyroSerializer``, ``_pyroHandshake`` and ``_pyroHmacKey`` as for a
      proxy. The end of a ``with`` block, or ``_pyroRelease()``, closes the connections, and a later call opens new
      ones. All other names are those of the workers' methods.
    - A forked child, a copy and a pickle have the same settings, and connections of their own.

    Args:
        uri: A ``PYROMETA`` URI with the workers' tags. Its location names the name server.
        ns: As for :class:`hearth.Proxy`.
        timeout: As for :class:`hearth.Proxy`.
    """

    _template: Proxy
    _dispatcher: Dispatcher

    def __init__(self, uri: URI, *, ns: NameServer = None, timeout: float | None = DEFAULT_TIMEOUT) -> None:
        protocol, _, rest = str(uri).partition(":")
        tags, _, _ = rest.partition("@")
        if protocol.upper() != "PYROMETA" or not tags.strip(","):
            kind = ValueError if has_uri_type(uri) else TypeError
            raise kind(
                f"invalid uri {str(uri)!r}: a pool needs the tags of its workers, as in PYROMETA:TAG,TAG;"
                " for one object, use hearth.Proxy"
            )
        self.__setstate__({"_template": Proxy(uri, ns=ns, timeout=timeout)})

    def __getattr__(self, name: str) -> Any:
        if name in _SETTINGS:
            return object.__getattribute__(self._template, name)
        if name.startswith("_"):
            raise AttributeError(f"a pool has no attribute {name!r}; iterate over it to get a proxy for each worker")
        return functools.partial(self._call, name)

    def __setattr__(self, name: str, value: Any) -> None:
        if name in _SETTINGS:
            # Pyro5 has no keys. Its proxy would take the name for that of a remote attribute.
            if getattr(self, name) != value:
                template = copy.copy(self._template)
                setattr(template, name, value)
                self._template = template
                self._pyroRelease()
        elif name.startswith("_pyro") or (type(self) is Pool and not name.startswith("_")):
            raise AttributeError(f"cannot set {name!r} of a pool; iterate over it to get a proxy for each worker")
        else:
            super().__setattr__(name, value)

    def _call(self, name: str, /, *args: Any, **kwargs: Any) -> Any:
        began_at, template, resend_count, retry_count = time.monotonic(), self._template, 0, 0
        link = template._hearth
        pyro, dispatcher = link.pyro, self._own_dispatcher()
        annotations = pyro.context.annotations
        while True:
            grant = dispatcher.take(began_at)
            proxy, result = grant[1], None
            transport = proxy._pyroConnection
            try:
                if name not in proxy._pyroMethods:
                    _check_method(proxy, name)
                # The connection is this call's alone, so it needs none of the proxy's turns.
                result = pyro.Proxy._pyroInvoke(proxy, name, args, kwargs)
                break
            except (pyro.errors.ConnectionClosedError, pyro.errors.TimeoutError):
                if may_resend(transport, resend_count, began_at + link.limits(template).timeout):
                    resend_count += 1
                elif retry_count < template._pyroMaxRetries:
                    retry_count += 1
                else:
                    raise
                # Pyro4 forgets them when it sends.
                pyro.context.annotations = annotations
            finally:
                if type(result) is not pyro.Stream:
                    dispatcher.give_back(grant)
        return _Stream(result, dispatcher.lend_to_stream(grant)) if type(result) is pyro.Stream else result

    def _own_dispatcher(self) -> Dispatcher:
        dispatcher = self._dispatcher
        if dispatcher.pid != os.getpid():
            dispatcher = self._dispatcher = Dispatcher(self._template, dispatcher.matches)
        return dispatcher

    def _pyroRelease(self) -> None:
        """Closes the idle connections now, and the others when their calls end."""
        dispatcher = self._own_dispatcher()
        self._dispatcher = Dispatcher(self._template, dispatcher.matches)
        dispatcher.close()

    def __iter__(self) -> Iterator[Proxy]:
        return iter([proxy_for(self._template, match) for match in self._own_dispatcher().workers()])

    def __enter__(self: Self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._pyroRelease()

    def __reduce_ex__(self, protocol: object) -> tuple[Any, ...]:
        state = {name: value for name, value in vars(self).items() if name != "_dispatcher"}
        return object.__new__, (type(self),), state

    def __setstate__(self, state: dict[str, Any]) -> None:
        vars(self).update(state, _dispatcher=Dispatcher(state["_template"], []))

    def __getstate__(self) -> Any:
        # Only Pyro's serializers ask for it.
        text = f"cannot send {self!r}; send its URI, and let the receiver make a pool"
        raise self._template._hearth.pyro.errors.SerializeError(text)

    def __repr__(self) -> str:
        return f"<hearth.Pool at {id(self):#x}; for {self._template._pyroUri}>"


def _check_method(proxy: Any, name: str) -> None:
    if name in proxy._pyroAttrs:
        raise AttributeError(f"{name!r} is a remote attribute; iterate over the pool to get a proxy for each worker")
    # Without Pyro4's `METADATA`, only the worker knows.
    if proxy._pyroMethods or proxy._pyroAttrs:
        raise AttributeError(f"remote object '{proxy._pyroUri}' has no exposed attribute or method '{name}'")


class _Stream:
    """Pyro's iterator, which gives its connection back to the pool at its end."""

    def __init__(self, items: Any, on_end: Callable[[], None]) -> None:
        self._items, self._on_end = items, [on_end]
        keep_from_children(items)

    def __iter__(self) -> _Stream:
        return self

    def __next__(self) -> Any:
        try:
            return next(self._items)
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        """Ends the stream at the worker too."""
        try:
            # The worker may be gone.
            with contextlib.suppress(Exception):
                self._items.close()
        finally:
            self._items.proxy = None
            while self._on_end:
                self._on_end.pop()()

    __del__ = close
