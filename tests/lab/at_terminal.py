"""Runs a shell command with its output at a terminal, and prints what the terminal gets.

usage: at_terminal.py COMMAND
"""

import contextlib
import fcntl
import os
import struct
import subprocess
import sys
import termios

#: The lines and columns of the terminal.
SIZE = (40, 100)


def main(command: str) -> int:
    screen, terminal = os.openpty()
    fcntl.ioctl(terminal, termios.TIOCSWINSZ, struct.pack("4H", *SIZE, 0, 0))
    with subprocess.Popen(["bash", "--norc", "-c", command], stdout=terminal, stderr=terminal) as shell:
        os.close(terminal)
        # On Linux, reading fails once the command has closed the terminal.
        with contextlib.suppress(OSError):
            while output := os.read(screen, 4096):
                sys.stdout.buffer.write(output.replace(b"\r", b""))
    return shell.returncode


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
