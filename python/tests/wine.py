"""A plugin of pytest with which tests under Wine start Linux's `hearthd` and `nsctl`. See scripts/platforms/wine.sh.

It changes only how those two programs are started. The client, the proxy and `serve` run as they are.
"""

import _winapi
import contextlib
import io
import json
import os
import re
import socket
import subprocess
import sys
import tempfile
import threading
from pathlib import Path
from types import SimpleNamespace

import hearth.server

_CHILD = Path(__file__).resolve().parents[2] / "scripts/platforms/wine_child.py"
_LINUX_PYTHON = os.environ["TEST_LINUX_PYTHON"]
_PATIENCE = 120.0


def _for_linux(text):
    """Translates a path at the end of a text. Wine's drive Z is the root directory."""
    return re.sub(r"\bZ:(\\.*)", lambda match: match[1].replace("\\", "/"), str(text))


class LinuxProcess:
    """As much of `subprocess.Popen` as the tests use. Its pipes are sockets."""

    def __init__(self, args, stdin=None, stdout=None, stderr=None, cwd=None, env=None, text=False, bufsize=-1, **_):
        self.args, self.returncode = args, None
        with socket.create_server(("127.0.0.1", 0)) as listener:
            line = subprocess.list2cmdline(["python", "-I", _for_linux(_CHILD), str(listener.getsockname()[1])])
            _winapi.CreateProcess(_LINUX_PYTHON, line, None, None, False, 0, None, None, subprocess.STARTUPINFO())
            listener.settimeout(_PATIENCE)
            self._control, *streams = (listener.accept()[0] for _ in range(4))
        command = {
            "args": [_for_linux(argument) for argument in args],
            "cwd": _for_linux(cwd or os.getcwd()),
            "env": {name: _for_linux(value) for name, value in (os.environ if env is None else env).items()},
        }
        self._control.sendall(json.dumps(command).encode() + b"\n")
        reports = self._control.makefile("r")
        self.pid = int(reports.readline())
        self._has_stopped, self._has_ended = threading.Event(), threading.Event()
        # `hearth.Server` passes a socket, whose end stops the node.
        self._lifeline = socket.socket(fileno=socket.dup(stdin)) if stdin is not None and stdin >= 0 else None
        if self._lifeline:
            _in_thread(_pass_end, self._lifeline, streams[0].dup())
        files = []
        for wanted, stream, mode in zip((stdin, stdout, stderr), streams, ("wb", "rb", "rb")):
            with stream:
                file = stream.makefile(mode, bufsize)
            if wanted == subprocess.PIPE:
                files.append(io.TextIOWrapper(file, "utf-8", newline="\n") if text else file)
            else:
                files.append(None)
                _in_thread(_drain, file, wanted is None) if mode == "rb" else file.close()
        self.stdin, self.stdout, self.stderr = files
        _in_thread(self._follow, reports)

    def _follow(self, reports):
        with self._control, reports, self._lifeline or contextlib.nullcontext():
            while (report := reports.readline()) == "stopped\n":
                self._has_stopped.set()
            self.returncode = int(report)
        self._has_ended.set()

    def _send(self, name):
        with contextlib.suppress(OSError):
            self._control.sendall(f"{name}\n".encode())

    def terminate(self):
        self._send("SIGTERM")

    def kill(self):
        self._send("SIGKILL")

    def pause(self):
        self._has_stopped.clear()
        self._send("SIGSTOP")
        assert self._has_stopped.wait(_PATIENCE)

    def resume(self):
        self._send("SIGCONT")

    def poll(self):
        return self.returncode

    def wait(self, timeout=None):
        if not self._has_ended.wait(timeout):
            raise subprocess.TimeoutExpired(self.args, timeout)
        return self.returncode

    def communicate(self, input=None, timeout=None):
        outputs = {}
        files = [file for file in (self.stdout, self.stderr) if file]
        readers = [_in_thread(lambda file: outputs.update({file: file.read()}), file) for file in files]
        if self.stdin:
            with contextlib.suppress(OSError, ValueError), self.stdin:
                self.stdin.write(input) if input else None
        self.wait(timeout)
        for reader in readers:
            reader.join()
        return outputs.get(self.stdout), outputs.get(self.stderr)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.communicate()


def _in_thread(work, *arguments):
    thread = threading.Thread(target=work, args=arguments, daemon=True)
    thread.start()
    return thread


def _pass_end(source, target):
    with contextlib.suppress(OSError), target:
        source.recv(1)


def _drain(file, is_shown):
    with file:
        for line in file:
            if is_shown:
                os.write(2, line)


class _Popen(subprocess.Popen):
    def __new__(cls, args, *rest, **options):
        if isinstance(args, list) and os.path.basename(args[0]) in ("hearthd", "nsctl"):
            return LinuxProcess(args, *rest, **options)
        return super().__new__(cls)


def _read(descriptor, length):
    sock = socket.socket(fileno=descriptor)
    try:
        return sock.recv(length)
    finally:
        sock.detach()


def pytest_sessionstart():
    subprocess.Popen = _Popen
    # Linux must find these files, too.
    tempfile.tempdir = os.environ["TEST_TMPDIR"]
    hearth.server.os = SimpleNamespace(environ=os.environ, read=_read)
    # The nodes bind by the rules of Linux, so their ports can stay reserved while they are down.
    for name in ("hearth.cluster", "hearth.pytest_plugin"):
        sys.modules[name].sys = SimpleNamespace(platform="linux")
