"""The Pyro that this program uses: Pyro5, Pyro4, both or none."""

from __future__ import annotations

import contextlib
import importlib
import sys
from typing import Any, Iterator

_CLIENT_MODULES = {"Pyro5": "Pyro5.client", "Pyro4": "Pyro4.core"}

#: The configuration items that ``hearthd`` reads, too.
_SERVER_ITEMS = (
    "COMMTIMEOUT",
    "COMPRESSION",
    "DILL_PROTOCOL_VERSION",
    "HOST",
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
        #: The class ``Proxy``.
        self.Proxy: Any = importlib.import_module(_CLIENT_MODULES[name]).Proxy

    def locate(self, hmac_key: str | bytes | None) -> Any:
        """Returns a proxy for the name server that Pyro finds."""
        if self.name == "Pyro4":
            return importlib.import_module("Pyro4").locateNS(hmac_key=hmac_key)
        return importlib.import_module("Pyro5.core").locate_ns()

    def changed_items(self) -> dict[str, str]:
        """Returns the items that the program has changed and a name server reads, as environment variables."""
        try:
            original = type(self.config)()
        except ValueError:
            # The environment has changed since, and contains an item that this Pyro does not know.
            return {}
        changes = {}
        for item in _SERVER_ITEMS:
            value = getattr(self.config, item, None)
            if value is not None and value != getattr(original, item, None):
                changes[f"PYRO_{item}"] = _text(value)
        return changes


def _text(value: Any) -> str:
    if isinstance(value, bool):
        return "on" if value else "off"
    if isinstance(value, (set, frozenset, list, tuple)):
        return ",".join(sorted(value))
    return str(value)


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


def family_name_of(value: object) -> str | None:
    """Returns ``Pyro4`` or ``Pyro5`` for a proxy, a URI or another object of that package."""
    packages = (base.__module__.partition(".")[0] for base in type(value).__mro__)
    return next((package for package in packages if package in _CLIENT_MODULES), None)
