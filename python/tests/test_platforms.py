"""The clients and the proxy work without what Windows lacks."""

from __future__ import annotations

import sys

from conftest import start_python
from faults import PATIENT, URI, proxy_for

import hearth

#: `subprocess` is imported first, because it chooses its own modules by the real platform.
LIKE_WINDOWS = """
import os, select, signal, socket, sys, time
import selectors, subprocess
del select.poll, select.epoll, selectors.PollSelector, selectors.EpollSelector
selectors.DefaultSelector = selectors.SelectSelector
sys.modules.update(dict.fromkeys("fcntl grp pty pwd resource syslog termios tty".split()))
for module, names in {
    os: "fork forkpty register_at_fork getuid geteuid getpgid killpg setsid sysconf uname mkfifo O_NONBLOCK WNOHANG",
    signal: "SIGHUP SIGKILL SIGPIPE SIGCHLD SIGUSR1 SIGALRM SIGSTOP SIGQUIT alarm pause pthread_sigmask setitimer",
    socket: "AF_UNIX MSG_DONTWAIT MSG_NOSIGNAL SO_REUSEPORT TCP_KEEPIDLE TCP_KEEPINTVL TCP_KEEPCNT TCP_USER_TIMEOUT",
    time: "clock_gettime CLOCK_BOOTTIME CLOCK_MONOTONIC",
}.items():
    for name in names.split():
        delattr(module, name)

def pair_as_on_windows():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return socket.create_connection(listener.getsockname()), listener.accept()[0]

socket.socketpair = pair_as_on_windows
"""


def test_nothing_needs_more_than_windows_has(hearth_ns: hearth.Server) -> None:
    command = [sys.executable, "-c", f"{LIKE_WINDOWS}import hearth.links; sys.exit(hearth.links.main())"]
    with proxy_for(hearth_ns.location, command=command) as proxy:
        for pyro in ("Pyro4", "Pyro5"):
            program = start_python(
                f"{LIKE_WINDOWS}import hearth\n{PATIENT}"
                f"ns = hearth.connect({proxy.location!r}, pyro={pyro!r})\nchanges = hearth.watch(ns=ns)\n"
                f"with hearth.publish('a', {URI!r}, ttl=600, ns=ns), hearth.elect('b', {URI!r}, ttl=600, ns=ns):\n"
                "    print(hearth.wait_for('b', ns=ns)['name'], next(changes)['name'])"
            )
            assert program.communicate() == ("b a\n", "")
