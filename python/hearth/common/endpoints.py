"""The addresses of nodes, as users write them."""

from __future__ import annotations

import re
from typing import Iterable, NamedTuple

_UNIX_PREFIX = "./u:"
_URI_START = re.compile(r"^PYRO:[^@]+@", re.IGNORECASE)
_FORMS = (
    re.compile(r"(?P<host>[\w.-]+)(:(?P<port>[0-9]{1,5}))?"),
    re.compile(r"\[(?P<host>[0-9a-fA-F]*:[0-9a-fA-F]*:[0-9a-fA-F:]*)\](:(?P<port>[0-9]{1,5}))?"),
    re.compile(r"(?P<host>[0-9a-fA-F]*:[0-9a-fA-F]*:[0-9a-fA-F:]*)(?P<port>)"),
)


class Endpoint(NamedTuple):
    """A host and a port, or the path of a Unix socket and ``None``."""

    host: str
    port: int | None
    #: One IP address of the host, once that is resolved.
    address: str = ""

    def __str__(self) -> str:
        """Returns the location as it stands in a Pyro URI."""
        if self.port is None:
            return _UNIX_PREFIX + self.host
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


def parse_endpoints(endpoints: str | Iterable[object], default_port: int) -> list[Endpoint]:
    """Reads a string with commas, or a list of strings, URIs and ``(host, port)`` pairs.

    Raises :exc:`ValueError` for an invalid endpoint, and if there is none.
    """
    items = [endpoints] if isinstance(endpoints, str) else endpoints
    texts = [str(Endpoint(*item)) if isinstance(item, tuple) else str(item) for item in items]
    parsed = [_parse(part.strip(), default_port) for text in texts for part in text.split(",") if part.strip()]
    if not parsed:
        raise ValueError("no endpoints: expected one or more, such as alpha,beta,gamma")
    return list(dict.fromkeys(parsed))


def _parse(text: str, default_port: int) -> Endpoint:
    location = _URI_START.sub("", text)
    if location.startswith(_UNIX_PREFIX) and location != _UNIX_PREFIX:
        return Endpoint(location[len(_UNIX_PREFIX) :], None)
    for form in _FORMS:
        match = form.fullmatch(location)
        # A number alone is a port that has lost its host.
        if match and not match["host"].isdigit():
            port = int(match["port"] or default_port)
            if not 1 <= port <= 65535:
                raise ValueError(f"invalid port in {text!r}: expected 1 to 65535")
            return Endpoint(match["host"], port)
    raise ValueError(f"invalid endpoint {text!r}: expected HOST, HOST:PORT, [IPV6]:PORT or ./u:PATH")
