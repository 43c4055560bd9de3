"""The Pyro that this program uses: Pyro5, Pyro4, both or none."""

from __future__ import annotations

import contextlib
import functools
import importlib
import os
import sys
from typing import Any, Iterator, cast

_CLIENT_MODULES = {"Pyro5": "Pyro5.client", "Pyro4": "Pyro4.core"}

#: The configuration items that ``hearthd`` reads, too. It warns of those that it cannot honour.
_SERVER_ITEMS = (
    "COMMTIMEOUT",
    "COMPRESSION",
    "DETAILED_TRACEBACK",
    "DILL_PROTOCOL_VERSION",
    "HOST",
    "LOGWIRE",
    "MAX_MESSAGE_SIZE",
    "NATHOST",
    "NATPORT",
    "NS_AUTOCLEAN",
    "NS_BCHOST",
    "NS_BCPORT",
    "NS_PORT",
    "PICKLE_PROTOCOL_VERSION",
    "PREFER_IP_VERSION",
    "SERIALIZERS_ACCEPTED",
    "SERVERTYPE",
    "SOCK_REUSE",
    "SSL",
    "SSL_CACERTS",
    "SSL_REQUIRECLIENTCERT",
    "SSL_SERVERCERT",
    "SSL_SERVERKEY",
    "SSL_SERVERKEYPASSWD",
    "THREADPOOL_SIZE",
)


class Family:
    """Pyro4 or Pyro5."""

    def __init__(self, name: str) -> None:
        package = importlib.import_module(name)
        #: ``Pyro4`` or ``Pyro5``.
        self.name = name
        #: The module ``errors``.
        self.errors: Any = importlib.import_module(f"{name}.errors")
        #: The configuration of the running program.
        self.config: Any = package.config
        #: The class ``URI``.
        self.URI: Any = importlib.import_module(f"{name}.core").URI
        client = importlib.import_module(_CLIENT_MODULES[name])
        #: The class ``Proxy``.
        self.Proxy: Any = client.Proxy
        #: The class of the iterators that calls return.
        self.Stream: type = client._StreamResultIterator
        #: ``current_context``, which has the annotations of each thread's calls.
        self.context: Any = getattr(client, "current_context", None) or package.core.current_context
        #: The module ``socketutil``.
        self.sockets: Any = client.socketutil

    def tls_context(self) -> Any:
        """Returns Pyro's context for the connections of clients, or ``None`` without TLS."""
        config = self.config
        if not config.SSL:
            return None
        create = self.sockets.getSSLcontext if self.name == "Pyro4" else self.sockets.get_ssl_context
        files = {"clientcert": config.SSL_CLIENTCERT, "clientkey": config.SSL_CLIENTKEY, "cacerts": config.SSL_CACERTS}
        return create(**files, keypassword=config.SSL_CLIENTKEYPASSWD)

    def locate(self, hmac_key: str | bytes | None) -> Any:
        """Returns a proxy for the name server that Pyro finds."""
        if self.name == "Pyro4":
            return importlib.import_module("Pyro4").locateNS(hmac_key=hmac_key)
        return importlib.import_module("Pyro5.core").locate_ns()

    def changed_items(self) -> dict[str, str]:
        """Returns the items that the program or its user has set and that a name server reads, as variables."""
        # The constructor would read the environment, which may have changed since the import.
        original = object.__new__(type(self.config))
        original.reset(False)
        changes = {}
        for item in _SERVER_ITEMS:
            value, default = getattr(self.config, item, None), getattr(original, item, None)
            if isinstance(default, bool):
                value = bool(value)
            elif isinstance(default, int) and isinstance(value, float) and value.is_integer():
                value = int(value)
            if value is not None and (value != default or f"PYRO_{item}" in os.environ):
                changes[f"PYRO_{item}"] = _text(value)
        return changes

    def has_read(self, variable: str) -> bool:
        """Returns true for an environment variable whose place the configuration has taken."""
        prefix, _, item = variable.partition("_")
        return prefix == "PYRO" and item not in ("LOGLEVEL", "LOGFILE") and hasattr(self.config, item)


def _text(value: Any) -> str:
    if isinstance(value, bool):
        return "on" if value else "off"
    if isinstance(value, (set, frozenset, list, tuple)):
        return ",".join(sorted(value))
    return os.fsdecode(value) if isinstance(value, bytes) else str(value)


def families() -> Iterator[Family]:
    """Yields each Pyro that can be imported."""
    for name in _CLIENT_MODULES:
        # Pyro5 raises ValueError for an environment with items that only Pyro4 knows.
        with contextlib.suppress(ImportError, ValueError):
            yield Family(name)


def family(preferred: str) -> Family | None:
    """Returns the Pyro that the program uses, or else can import. If it has both, that is the preferred one."""
    names = sorted(_CLIENT_MODULES, key=lambda name: (name not in sys.modules, name != preferred))
    for name in names:
        with contextlib.suppress(ImportError, ValueError):
            return Family(name)
    return None


def disown(proxy: object) -> None:
    """Makes a proxy of Pyro5 forget its owner. If that is a greenlet whose thread ends, greenlet searches the heap."""
    vars(proxy)["_Proxy__pyroOwnerThread"] = None


def family_name_of(value: object) -> str | None:
    """Returns ``Pyro4`` or ``Pyro5`` for a proxy, a URI or another object of that package."""
    return family_name_of_class(cast(type, type(value)))


@functools.lru_cache(maxsize=256)
def family_name_of_class(cls: type) -> str | None:
    """Returns ``Pyro4`` or ``Pyro5`` for a class of that package, or a subclass."""
    packages = (base.__module__.partition(".")[0] for base in cls.__mro__)
    return next((package for package in packages if package in _CLIENT_MODULES), None)
