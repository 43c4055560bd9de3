"""What differs between the systems: their clocks, and the running of ``hearthd`` and ``nsctl``."""

from __future__ import annotations

import _socket
import contextlib
import os
import signal
import socket
import subprocess
import sys
import time
from typing import IO, Mapping, NoReturn, cast

from .channel import readable

#: A clock that goes on during a suspend. That of :func:`time.monotonic` does so only on Windows.
_WAKEFUL_CLOCK = getattr(time, "CLOCK_MONOTONIC_RAW" if sys.platform == "darwin" else "CLOCK_BOOTTIME", None)


def now() -> float:
    """Returns the seconds of a monotonic clock that also counts the time in which this machine was suspended."""
    if sys.platform != "win32" and _WAKEFUL_CLOCK is not None:
        return time.clock_gettime(_WAKEFUL_CLOCK)
    return time.monotonic()


if sys.platform == "win32":
    import _winapi
    import ctypes
    import io
    import msvcrt

    #: The end of a program's name.
    SUFFIX = ".exe"
    #: Seconds between two looks at a pipe. Waiting in a read would block the other green threads, and Ctrl-C.
    _LOOK_INTERVAL = 0.02

    class Child:
        """Windows can neither give a child a socket as its input nor select on a pipe, so it needs both."""

        def __init__(self, command: list[str], environment: Mapping[str, str]) -> None:
            # No socket works without this variable.
            system = {"SYSTEMROOT": os.environ.get("SYSTEMROOT", r"C:\Windows")}
            # A pipe of `subprocess` would need gevent's event loop to close.
            theirs, ours = os.pipe()
            self._input = io.FileIO(ours, "w")
            try:
                self.process = subprocess.Popen(
                    command,
                    stdin=theirs,
                    stdout=subprocess.PIPE,
                    stderr=subprocess.PIPE,
                    bufsize=0,
                    env={**system, **{name.upper(): value for name, value in environment.items()}},
                    # A console of its own, without a window.
                    creationflags=subprocess.CREATE_NO_WINDOW,
                )
            except BaseException:
                self._input.close()
                raise
            finally:
                os.close(theirs)
            self.lifeline, self._other_end = socket.socketpair()

        def ask_to_stop(self) -> None:
            self._input.close()

        def note_end(self) -> None:
            self._other_end.close()

        def close(self) -> None:
            for end in (self._input, self._other_end, self.lifeline):
                end.close()

        def stop_at_last(self, timeout: float) -> None:
            self._input.close()
            handle = vars(self.process)["_handle"]
            if _winapi.WaitForSingleObject(handle, int(timeout * 1000)):
                _winapi.TerminateProcess(handle, 1)

    def is_readable(pipe: IO[bytes], timeout: float | None) -> bool:
        start = time.monotonic()
        with contextlib.suppress(BrokenPipeError):
            while not _winapi.PeekNamedPipe(msvcrt.get_osfhandle(pipe.fileno()))[0]:
                if timeout is not None and time.monotonic() - start >= timeout:
                    return False
                time.sleep(_LOOK_INTERVAL)
        return True

    def become(path: str, command: list[str]) -> NoReturn:
        """``os.execv`` would return to the shell at once. A job ends the program together with this process."""
        kernel = ctypes.WinDLL("kernel32")
        job = ctypes.c_void_p(kernel.CreateJobObjectW(None, None))
        # JOBOBJECT_EXTENDED_LIMIT_INFORMATION, whose class is 9, with JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE.
        limits = (ctypes.c_uint32 * 36)(0, 0, 0, 0, 0x2000)
        kernel.SetInformationJobObject(job, 9, limits, ctypes.sizeof(limits))
        kernel.AssignProcessToJobObject(job, ctypes.c_void_p(_winapi.GetCurrentProcess()))
        # The program gets these from the console, too.
        for key in (signal.SIGINT, signal.SIGBREAK):
            signal.signal(key, lambda *_: None)
        sys.exit(subprocess.call(command, executable=path))

else:
    import posix

    SUFFIX = ""

    class Child:
        """A process that exits at the end of its standard input, which the system closes when this program ends."""

        def __init__(self, command: list[str], environment: Mapping[str, str]) -> None:
            self.lifeline, theirs = socket.socketpair()
            """Becomes readable when the process ends."""
            # Otherwise socket.setdefaulttimeout() would count for it, too.
            theirs.setblocking(True)
            try:
                with theirs:
                    self.process = subprocess.Popen(
                        command,
                        stdin=theirs.fileno(),
                        stdout=subprocess.PIPE,
                        stderr=subprocess.PIPE,
                        bufsize=0,
                        env=environment,
                        # A Ctrl-C in the terminal is for this program, which may still need its name server.
                        start_new_session=True,
                    )
            except BaseException:
                self.lifeline.close()
                raise

        def ask_to_stop(self) -> None:
            """Lets the process stop in order."""
            self.process.terminate()
            # It ignores SIGTERM if this program does, but never the end of its standard input.
            with contextlib.suppress(OSError):
                self.lifeline.shutdown(socket.SHUT_WR)

        def note_end(self) -> None:
            """Must be called when the output of the process has ended."""

        def close(self) -> None:
            """Closes this side of the input."""
            self.lifeline.close()

        def stop_at_last(self, timeout: float) -> None:
            """Stops the process and waits for it, in a way that works while Python shuts down."""
            lifeline = _socket.socket(fileno=self.lifeline.fileno())
            try:
                lifeline.settimeout(timeout)
                lifeline.shutdown(_socket.SHUT_WR)
                lifeline.recv(1)
            except OSError as error:
                # Only a timeout has no number.
                if error.errno is not None:
                    raise
                os.kill(self.process.pid, signal.SIGKILL)
            finally:
                lifeline.detach()
            # gevent replaces the function in `os`, and its event loop has ended by then.
            posix.waitpid(self.process.pid, 0)

    def is_readable(pipe: IO[bytes], timeout: float | None) -> bool:
        """Returns true if a pipe has bytes or has ended, after waiting up to ``timeout`` seconds for that."""
        return bool(readable([cast(socket.socket, pipe)], timeout))

    def become(path: str, command: list[str]) -> NoReturn:
        """Runs a program in place of this one."""
        os.execv(path, command)
