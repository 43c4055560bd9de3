"""A Pyro connection to one address of one node."""

from __future__ import annotations

import os
import weakref
from typing import Any, Callable, Mapping, Sequence

from .channel import Channel, give_up, is_readable, open_socket
from .endpoints import Endpoint
from .failover import TRY_ELSEWHERE, Declined, NodeFailure, refusal
from .handshake import handshake_of
from .interruptions import reraise_interruption
from .pyro import Family, disown
from .rotation import NAME_SERVER

#: The starts of the errors of a node that is too busy for a call.
THROTTLED = ("too many calls from ", "too many large ", "too many watches and waits ")
#: The method whose arguments are the calls of a batch, and the flag of its message in both Pyros.
BATCH, _BATCH_FLAG = "<batch>", 1 << 3
#: Parts of the errors about a handshake that one side has refused.
_REFUSALS = (" rejected: ", "hmac", "CERTIFICATE", "WRONG_VERSION_NUMBER", "cert file not found")


class Connection:
    """A connection to one node, for all of its objects. Any thread may use it, one at a time.

    Pyro makes the messages, so its settings for TLS and serializers apply. The socket is not Pyro's, which tries one
    address of a name, and closes a connection at its first timeout.
    """

    def __init__(
        self,
        pyro: Family,
        endpoint: Endpoint,
        settings: Mapping[str, Any],
        patience: float,
        timeout: float,
        tls: Callable[[], Any] | None = None,
    ) -> None:
        """Connects within ``patience`` seconds. The connection closes within ``timeout`` seconds if its packets vanish.

        ``tls`` replaces Pyro's settings for TLS. It returns a context, or ``None`` for no TLS.
        """
        self.endpoint = endpoint
        self._errors = pyro.errors
        self._proxy = pyro.Proxy(f"PYRO:{NAME_SERVER}@{endpoint}")
        for name, value in settings.items():
            setattr(self._proxy, name, value)
        transport = None
        try:
            transport = pyro.sockets.SocketConnection(open_socket(endpoint, patience, timeout), NAME_SERVER)
            if endpoint.port is not None and (context := tls() if tls else pyro.tls_context()):
                transport.sock = context.wrap_socket(transport.sock, server_hostname=endpoint.host)
            self.channel = Channel(transport.sock)
            _connections.add(self)
            transport.send, transport.recv = self.channel.send, self.channel.receive
            handshake = handshake_of(pyro, self._proxy, NAME_SERVER, asks_for_metadata=False)
            transport.send(handshake.request)
            if (reason := handshake.rejection(handshake.receive(transport))) is not None:
                raise ConnectionError(f"connection rejected: {reason}")
        except (OSError, pyro.errors.PyroError) as error:
            if transport is not None:
                transport.sock.close()
            reraise_interruption(error)
            kind = refusal(str(error)) if any(part in str(error) for part in _REFUSALS) else NodeFailure
            raise kind(str(error)) from error
        self._proxy._pyroConnection = transport
        disown(self._proxy)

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
            if method != BATCH:
                return self._proxy._pyroInvoke(method, tuple(args), dict(kwargs), objectId=target)
            results = self._proxy._pyroInvoke(method, list(args), None, _BATCH_FLAG, target)
            # An exception ends a batch.
            if hasattr(results[-1], "raiseIt"):
                results[-1].raiseIt()
            return results
        except self._errors.NamingError as error:
            if str(error).startswith(TRY_ELSEWHERE + THROTTLED):
                raise Declined(str(error)) from error
            raise
        except self._errors.DaemonError as error:
            raise self._errors.NamingError(f"{self.endpoint} has no {target}: {method} needs Hearth") from error
        # Before Python 3.11.8, serpent raises SystemError if two threads parse during a garbage collection.
        except (OSError, NodeFailure, SystemError) as error:
            self.close()
            reraise_interruption(error)
            raise NodeFailure(str(error)) from error
        except BaseException:
            # After an interruption, the response may still come.
            self.close()
            raise
        finally:
            self.channel.on_silence = give_up
            disown(self._proxy)

    @property
    def is_open(self) -> bool:
        """False once either side has closed it. Only meaningful between calls."""
        return not is_readable(self.channel.socket)

    def close(self) -> None:
        """Closes the socket of this process."""
        self.channel.socket.close()


_connections: weakref.WeakSet[Connection] = weakref.WeakSet()


def _close_all() -> None:
    for connection in list(_connections):
        connection.close()


# A child must not use the connections of its parent, nor shut them down, as Pyro does when it drops one.
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_close_all)
