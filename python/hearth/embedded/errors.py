"""The errors of this package."""

from __future__ import annotations

import errno
import os
import re
import socket
from typing import Any


class HearthError(Exception):
    """The base of the errors of this package. Calls to the name server raise Pyro's errors instead."""


class ServerError(HearthError, OSError):
    """``hearthd`` cannot start, because its port is in use for example, or has ended. The text is its own.

    If the system has refused something, ``errno`` and ``strerror`` say why, as in Pyro's error.
    """

    def __str__(self) -> str:
        if self.errno is None or len(self.args) != 1:
            return super().__str__()
        return f"{self.args[0]} ({super().__str__()})"

    def __reduce__(self) -> tuple[Any, ...]:
        numbered = {} if self.errno is None else {"errno": self.errno, "strerror": self.strerror}
        return type(self), self.args, {**vars(self), **numbered}


class ConfigurationError(HearthError, ValueError):
    """``hearthd`` does not accept its settings. The text is its own and names each mistake."""


class _PermissionError(ServerError, PermissionError):
    pass


class _FileNotFoundError(ServerError, FileNotFoundError):
    pass


class _ResolverError(ServerError, socket.gaierror):
    pass


_CLASSES = {errno.EACCES: _PermissionError, errno.EPERM: _PermissionError, errno.ENOENT: _FileNotFoundError}


def server_error(text: str) -> ServerError:
    """Returns the error for the last words of ``hearthd``, with the class and number that Python would give it."""
    error, numbered = ServerError(text), re.search(r"\(os error (\d+)\)", text)
    if "no address found for host" in text:
        error = _ResolverError(text)
        error.errno = socket.EAI_AGAIN if "Temporary failure" in text else socket.EAI_NONAME
        error.strerror = text.rpartition(": ")[2]
    elif numbered or re.search("is in use, perhaps by|exists and is not a socket", text):
        number = int(numbered[1]) if numbered else errno.EADDRINUSE
        error = _CLASSES.get(number, ServerError)(text)
        error.errno, error.strerror = number, os.strerror(number)
    return error
