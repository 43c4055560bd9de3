"""A ``hearthd`` that runs as a child of this program, and ends with it."""

from __future__ import annotations

import atexit
import json
import logging
import os
import socket
import subprocess
import threading
import time
from typing import IO, Callable, Mapping, Sequence

from . import last_stop
from .errors import ConfigurationError, HearthError, ServerError, server_error
from ..common.platform import Child, is_readable
from ..programs import BIN_DIR, program

__all__ = ["ConfigurationError", "HearthError", "Server", "ServerError", "inherited_environment"]

log = logging.getLogger("hearth")

#: Exit code of ``hearthd`` for an invalid configuration.
_EXIT_CONFIG = 2
_OPTIONS = ("--exit-with-stdin", "--log-format", "json")
#: Seconds that ``hearthd`` has to finish its calls and to close its storage before it is killed.
_STOP_TIMEOUT = 20.0
_LEVELS = {"ERROR": logging.ERROR, "WARN": logging.WARNING, "INFO": logging.INFO}


def inherited_environment() -> dict[str, str]:
    """Returns the environment of this program without the ``HEARTH_`` variables and those of its service manager.

    The former are settings of other servers: those of a shell that was set up for a node would give this one's data to a
    new server, or make it a member of a cluster. With the latter, the server would report this program as ready or stopping.
    """
    foreign = ("HEARTH_", "NOTIFY_SOCKET", "WATCHDOG_PID", "WATCHDOG_USEC")
    return {name: value for name, value in os.environ.items() if not name.startswith(foreign)}


class Server:
    """A ``hearthd`` process.

    It ends when this program ends, in whatever way: the system closes its standard input then.
    Its log goes to the logger ``hearth``.

    ``arguments`` are options of ``hearthd``, and ``environment`` replaces the environment of this program without its
    ``HEARTH_`` variables.
    """

    def __init__(self, arguments: Sequence[str] = (), environment: Mapping[str, str] | None = None) -> None:
        self._arguments = list(arguments)
        self._environment = inherited_environment() if environment is None else dict(environment)
        self._environment.pop(BIN_DIR, None)
        self._lock = threading.RLock()
        self._process: subprocess.Popen[bytes] | None = None
        self._child: Child | None = None
        self._log: _LogReader | None = None
        self._port_option: list[str] = []
        #: True if it stands in for a server inside this process, and so has to outlast the program's last line.
        self._is_embedded = False
        #: True from :meth:`stop` until the next start.
        self._was_stopped = False
        self.announcement: list[str] = []
        """The lines that the server printed when it began to serve, as ``pyro4-ns`` prints them."""

    def __repr__(self) -> str:
        place = f" at {self.location}" if self.location else ""
        return f"<hearth.Server{place}: {'running' if self.is_running else 'not running'}>"

    def start(self, timeout: float | None = None) -> None:
        """Starts the server and returns when it serves. After a stop, it listens on the same port again.

        Raises :exc:`ServerError` or :exc:`ConfigurationError` with the text of ``hearthd``. ``timeout`` is in
        seconds.
        """
        self.launch()
        self.wait_until_ready(timeout)

    def launch(self) -> None:
        """Starts the process without waiting for it to serve."""
        with self._lock:
            if self.is_running:
                raise RuntimeError("the server runs already")
            # What is left of a process that has ended by itself.
            self.kill()
            # The last port counts.
            command = [program("hearthd"), *_OPTIONS, *self._arguments, *self._port_option]
            self._child = Child(command, self._environment)
            self._process = self._child.process
            assert self._process.stdout is not None and self._process.stderr is not None
            self._lines = _Lines(self._process.stdout)
            self._log = _LogReader(self._process.stderr, self._child.note_end)
            self.announcement = []
            self._was_stopped = False
            _running.add(self)

    def wait_until_ready(self, timeout: float | None = None) -> None:
        """Waits until the server serves. Kills it if it does not within ``timeout`` seconds."""
        deadline = None if timeout is None else time.monotonic() + timeout
        try:
            while True:
                line = self._lines.next(deadline)
                if line is None:
                    raise self.failure()
                self.announcement.append(line)
                if line.startswith(("URI = ", "external URI = ")):
                    break
        except BaseException:
            self.kill()
            raise
        if self.port:
            self._port_option = ["-p", str(self.port)]
        assert self._log is not None
        self._log.must_go_on = True

    @property
    def is_running(self) -> bool:
        """True from the start of the process to its end."""
        process = self._process
        return process is not None and process.poll() is None

    @property
    def pid(self) -> int | None:
        """The id of the process, or ``None`` if it was stopped."""
        process = self._process
        return None if process is None else process.pid

    @property
    def lifeline(self) -> socket.socket | None:
        """The socket that becomes readable when the process ends."""
        return None if self._child is None else self._child.lifeline

    def announced(self, start: str) -> str | None:
        """Returns the rest of the announced line that begins with ``start``."""
        return next((line[len(start) :] for line in self.announcement if line.startswith(start)), None)

    @property
    def internal_uri(self) -> str:
        """The URI at the address that the server listens on."""
        return self.announced("URI = ") or self.announced("internal URI = ") or ""

    @property
    def uri(self) -> str:
        """The URI for clients: the external one behind a NAT."""
        return self.announced("external URI = ") or self.internal_uri

    @property
    def location(self) -> str:
        """``HOST:PORT``, or ``./u:PATH`` for a unix socket."""
        return self.internal_uri.partition("@")[2]

    @property
    def host(self) -> str:
        """The host that the server is bound to, without the brackets of an IPv6 address."""
        return self.location.rpartition(":")[0].strip("[]")

    @property
    def port(self) -> int:
        """The port that the server listens on, 0 for a unix socket."""
        port = self.location.rpartition(":")[2]
        return int(port) if port.isdigit() else 0

    def stop(self) -> None:
        """Stops the server: calls in progress are answered, and the storage is closed. Does nothing if it has ended."""
        with self._lock:
            if self._process is None or self._log is None:
                return
            self._log.must_go_on = False
            self._was_stopped = True
            assert self._child is not None
            self._child.ask_to_stop()
            try:
                self._process.wait(_STOP_TIMEOUT)
            except subprocess.TimeoutExpired:
                log.warning("hearthd did not stop within %g s and is killed", _STOP_TIMEOUT)
            self.kill()

    def kill(self) -> None:
        """Ends the process at once, as a crash does."""
        with self._lock:
            _running.discard(self)
            self._send_kill()
            if self._process is None or self._log is None:
                return
            self._process.wait()
            assert self._process.stdout is not None and self._child is not None
            self._log.finish()
            self._process.stdout.close()
            self._child.close()
            self._process = None

    def _send_kill(self) -> None:
        if self._process is not None and self._log is not None:
            self._log.must_go_on = False
            self._process.kill()

    def failure(self) -> HearthError:
        """Waits until the process has ended, and returns an error that gives its reason."""
        process, reader = self._process, self._log
        if process is None or reader is None:
            return ServerError("the name server was stopped")
        code = process.wait()
        reader.join()
        text = "\n".join(reader.sentences) or f"hearthd ended with exit code {code}"
        return ConfigurationError(text) if code == _EXIT_CONFIG else server_error(text)

    def _forget(self) -> None:
        """Leaves the server to the process that this one was forked from."""
        self._lock = threading.RLock()
        self._process = None
        if self._child is not None:
            self._child.close()


class _Lines:
    """The lines of a pipe."""

    def __init__(self, pipe: IO[bytes]) -> None:
        self._pipe = pipe
        self._rest = b""

    def next(self, deadline: float | None = None) -> str | None:
        """Returns the next line, or ``None`` at the end. Raises :exc:`TimeoutError` after the deadline, which is
        a value of :func:`time.monotonic`."""
        while b"\n" not in self._rest:
            # Also without a deadline: under gevent, the pipe does not block.
            if not is_readable(self._pipe, None if deadline is None else max(deadline - time.monotonic(), 0)):
                raise TimeoutError("hearthd does not serve yet")
            received = os.read(self._pipe.fileno(), 65536)
            if not received:
                return None
            self._rest += received
        line, _, self._rest = self._rest.partition(b"\n")
        return line.decode(errors="replace")


class _LogReader(threading.Thread):
    """Passes the log of ``hearthd`` on to the logger, and keeps the sentences that are not part of it: the reasons
    for which ``hearthd`` does not start or has ended."""

    def __init__(self, pipe: IO[bytes], at_end: Callable[[], None]) -> None:
        super().__init__(name="hearth-log", daemon=True)
        self.sentences: list[str] = []
        self.must_go_on = False
        """True while an end of the log is news: the server has started, and nobody has stopped it."""
        self._pipe, self._at_end = pipe, at_end
        self.start()

    def run(self) -> None:
        lines = _Lines(self._pipe)
        for line in iter(lines.next, None):
            try:
                record = json.loads(line)
                level = _LEVELS.get(record.pop("level"), logging.DEBUG)
                message = record.pop("message", "")
            except (ValueError, KeyError, AttributeError, TypeError):
                self.sentences.append(line)
                continue
            details = "".join(f" {key}={value}" for key, value in record.items() if key not in ("timestamp", "target"))
            log.log(level, "%s%s", message, details)
        self._at_end()
        if self.must_go_on:
            log.error("the name server has ended: %s", "; ".join(self.sentences) or "killed")

    def finish(self) -> None:
        """Waits for the last line, and closes the pipe."""
        self.join()
        self._pipe.close()


#: The servers that run, so that none ends because its program keeps no reference to it.
_running: set[Server] = set()


def _stop_all() -> None:
    for server in list(_running):
        if not server._is_embedded:
            server.stop()
    if _running:
        last_stop.arrange(lambda: [it._child for it in _running if it.pid and it._child], _STOP_TIMEOUT)


def _forget_all() -> None:
    for server in _running:
        server._forget()
    _running.clear()


atexit.register(_stop_all)
# A forked process would otherwise keep the server alive after its parent.
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_forget_all)
