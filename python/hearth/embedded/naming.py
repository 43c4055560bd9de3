"""``start_ns`` and ``start_ns_loop`` as in ``Pyro5.nameserver``, ``startNS`` and ``startNSloop`` as in
``Pyro4.naming``.

The name server is a process of its own, which answers as soon as these functions return or print its URI: a request
loop only waits. What the original returns has the same attributes here, as far as a program uses them from outside.
"""

from __future__ import annotations

import contextlib
from typing import Any, Callable, Tuple

from .daemon import BroadcastServer, NameServerDaemon
from .errors import ConfigurationError
from .operations import NameServer
from ..common.pyro import family
from .server import Server, inherited_environment

__all__ = ["BroadcastServer", "NameServer", "NameServerDaemon", "startNS", "startNSloop", "start_ns", "start_ns_loop"]

_NO_TAGS = "Warning: the DbmStorage doesn't support metadata."

Started = Tuple[Any, "NameServerDaemon", "BroadcastServer | None"]


def start_ns(
    host: Any = None,
    port: int | None = None,
    enableBroadcast: bool = True,
    bchost: Any = None,
    bcport: int | None = None,
    unixsocket: str | None = None,
    nathost: Any = None,
    natport: int | None = None,
    storage: str | None = None,
    hmac: str | bytes | None = None,
) -> Started:
    """Starts a name server and returns ``(uri, daemon, broadcast_server)``.

    The parameters and their defaults are Pyro's: what is ``None`` comes from ``Pyro5.config`` or ``Pyro4.config``.
    ``storage`` also takes ``rocksdb:DIR``.

    ``uri`` is Pyro's own ``URI``, or a string in a program without Pyro. ``broadcast_server`` is ``None`` if the name
    server does not answer broadcasts: on localhost, for example.

    Raises :exc:`hearth.ServerError` if the port is in use, and :exc:`hearth.ConfigurationError` for a value that the
    server does not accept.

    Unlike Pyro's server, this one is a separate process, a :class:`hearth.Server`. It responds at once without an event
    loop, serves no other objects, and exits with your program, even if that is killed. It inherits neither ``HEARTH_*``
    variables nor systemd's, such as ``NOTIFY_SOCKET``.
    """
    return _start("Pyro5", _options(**locals()), hmac)


def startNS(
    host: Any = None,
    port: int | None = None,
    enableBroadcast: bool = True,
    bchost: Any = None,
    bcport: int | None = None,
    unixsocket: str | None = None,
    nathost: Any = None,
    natport: int | None = None,
    storage: str | None = None,
    hmac: str | bytes | None = None,
) -> Started:
    """:func:`start_ns` for programs that were written for ``Pyro4.naming``."""
    return _start("Pyro4", _options(**locals()), hmac)


def start_ns_loop(
    host: Any = None,
    port: int | None = None,
    enableBroadcast: bool = True,
    bchost: Any = None,
    bcport: int | None = None,
    unixsocket: str | None = None,
    nathost: Any = None,
    natport: int | None = None,
    storage: str | None = None,
    loopCondition: Callable[[], bool] = lambda: True,
    hmac: str | bytes | None = None,
) -> None:
    """Starts a name server, prints its URI, and returns when ``loopCondition`` is false or Ctrl-C was pressed.

    The parameters are those of :func:`start_ns`, with the function ``loopCondition`` between ``storage`` and ``hmac``.
    """
    _loop("Pyro5", _options(**locals()), hmac, loopCondition)


def startNSloop(
    host: Any = None,
    port: int | None = None,
    enableBroadcast: bool = True,
    bchost: Any = None,
    bcport: int | None = None,
    unixsocket: str | None = None,
    nathost: Any = None,
    natport: int | None = None,
    storage: str | None = None,
    hmac: str | bytes | None = None,
) -> None:
    """:func:`start_ns_loop` for programs that were written for ``Pyro4.naming``. It has no ``loopCondition``."""
    _loop("Pyro4", _options(**locals()), hmac, lambda: True)


def _options(
    enableBroadcast: bool,
    hmac: object = None,
    loopCondition: object = None,
    **values: object,
) -> list[str]:
    """Returns the options of ``hearthd`` for the parameters, whose names are those of the long options."""
    if str(values["unixsocket"]).startswith("\0"):
        raise ConfigurationError(f"invalid unixsocket {values['unixsocket']!r}: expected a path, not an abstract name")
    options = [f"--{name}={value}" for name, value in values.items() if value is not None]
    return options if enableBroadcast else [*options, "--nobc"]


def _start(preferred: str, options: list[str], hmac: str | bytes | None) -> Started:
    pyro = family(preferred)
    environment = inherited_environment()
    # The originals read it in their command line programs only.
    environment.pop("PYRO_HMAC_KEY", None)
    if pyro is not None:
        environment = {name: value for name, value in environment.items() if not pyro.has_read(name)}
        environment.update(pyro.changed_items())
    if hmac:
        environment["PYRO_HMAC_KEY"] = _key_text(hmac)
    server = Server(options, environment)
    server._is_embedded = True
    server.start()
    if _NO_TAGS in server.announcement:
        print(_NO_TAGS)
    daemon = NameServerDaemon(server, pyro, hmac)
    broadcast_location = server.announced("Broadcast server running on ")
    broadcast_server = None if broadcast_location is None else BroadcastServer(broadcast_location, daemon)
    return daemon.uriFor(), daemon, broadcast_server


def _key_text(key: str | bytes) -> str:
    with contextlib.suppress(UnicodeDecodeError):
        text = key.decode() if isinstance(key, bytes) else key
        if "\0" not in text:
            return text
    raise ValueError("invalid hmac: expected UTF-8 text without a zero byte; give the server and its clients key.hex()")


def _loop(preferred: str, options: list[str], hmac: str | bytes | None, condition: Callable[[], bool]) -> None:
    _, daemon, _ = _start(preferred, options, hmac)
    with daemon, contextlib.suppress(KeyboardInterrupt):
        for line in daemon.server.announcement:
            # The first was printed at the start. The second names options of hearthd, which these functions lack.
            if not line.startswith((_NO_TAGS, "Warning: anyone ")):
                print(line, flush=True)
            if line.startswith("NS running on ") and preferred == "Pyro4" and not hmac:
                print("Warning: HMAC key not set. Anyone can connect to this server!")
        daemon.requestLoop(condition)
    print("NS shut down.")
