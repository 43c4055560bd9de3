"""Runs one Linux program for a test under Wine, which can start this script but can neither wait for it nor signal it.

usage: wine_child.py PORT

It makes four connections to that port of loopback. The first brings the command as a line of JSON, and then names of
signals; it takes back the process id, `stopped` after each SIGSTOP, and the exit code. The program is killed when that
connection closes. The others are its standard input, output and error. The other side is python/tests/wine.py.
"""

import contextlib
import json
import os
import signal
import socket
import subprocess
import sys
import threading


def main(port: int) -> None:
    # A signal to the group of the tests must not end this script before the program.
    with contextlib.suppress(PermissionError):
        os.setsid()
    control, *streams = (socket.create_connection(("127.0.0.1", port)) for _ in range(4))
    orders, reports = control.makefile("r"), control.makefile("w")
    command = json.loads(orders.readline())
    stdin, stdout, stderr = (stream.fileno() for stream in streams)
    environment = {**command["env"], "PATH": os.environ["PATH"]}
    child = subprocess.Popen(
        command["args"], stdin=stdin, stdout=stdout, stderr=stderr, cwd=command["cwd"], env=environment
    )
    for stream in streams:
        stream.close()

    def pass_signals() -> None:
        with contextlib.suppress(OSError):
            for name in orders:
                os.kill(child.pid, signal.Signals[name.strip()])
        child.kill()

    print(child.pid, file=reports, flush=True)
    threading.Thread(target=pass_signals, daemon=True).start()
    with contextlib.suppress(OSError):
        while os.WIFSTOPPED(status := os.waitpid(child.pid, os.WUNTRACED)[1]):
            print("stopped", file=reports, flush=True)
        print(os.waitstatus_to_exitcode(status), file=reports, flush=True)


if __name__ == "__main__":
    main(int(sys.argv[1]))
