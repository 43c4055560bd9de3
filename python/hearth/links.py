"""The command ``hearth-ns``: its command line, and ``link``, which gives the programs the names of Pyro's own."""

from __future__ import annotations

import argparse
import os
import re
import sys
import tempfile
from pathlib import Path

from .forwarder import listener
from .common.platform import SUFFIX
from .programs import program
from .version import __version__

#: The seconds in each unit of a duration.
_UNITS = {"ms": 0.001, "": 1, "s": 1, "m": 60, "min": 60, "h": 3600, "d": 86400}

#: The names of Pyro's programs, each with the program that takes its place and behaves as its name says.
_NAMES = {
    "pyro4-ns": "hearthd",
    "pyro5-ns": "hearthd",
    "pyro4-nsc": "nsctl",
    "pyro5-nsc": "nsctl",
    "pyro4-check-config": "hearthd",
    "pyro5-check-config": "hearthd",
}

#: The line by which a script is known as one of ours.
_MARK = "# Created by `hearth-ns link`, which may replace this file."

#: What a copy of one of our programs contains, and no launcher that pip writes.
_PROGRAM_MARK = b"Hearth.Cluster"

#: A Python script and not a symbolic link, because programs also start `pyro5-ns` through the interpreter.
_SCRIPT = """\
{shebang}
{mark}
import os
import sys

os.execv({path!r}, [os.path.join(os.path.dirname(sys.argv[0]), {name!r})] + sys.argv[1:])
"""


def main(arguments: list[str] | None = None) -> int:
    """Runs the command and returns its exit code."""
    parser = argparse.ArgumentParser(prog="hearth-ns", description="Sets up Hearth in place of Pyro's name servers.")
    parser.add_argument("--version", action="version", version=f"hearth-ns {__version__}")
    commands = parser.add_subparsers(metavar="COMMAND", dest="command", required=True)
    names = ", ".join(_NAMES)
    command = commands.add_parser(
        "link",
        help="create the commands pyro4-ns, pyro5-ns and so on, which run Hearth",
        description=f"Creates commands that run Hearth under the names of Pyro's programs: {names}.",
    )
    command.add_argument("directory", metavar="DIR", type=Path, help="where to create them: a directory in the PATH")
    command.add_argument("--force", action="store_true", help="also replace files that are not from this command")
    command = commands.add_parser(
        "proxy",
        help="serve Pyro programs at localhost from a cluster",
        description="Listens on localhost, where Pyro programs look for a name server, and forwards their connections "
        "to a node that responds. When that node fails, they continue at another.",
    )
    command.add_argument("endpoints", metavar="ENDPOINTS", help="the nodes, such as alpha,beta,gamma:9190")
    command.add_argument("--port", type=int, default=listener.PORT, help="the port to listen on (default: %(default)s)")
    command.add_argument(
        "--timeout",
        metavar="SECONDS",
        type=_seconds,
        default=listener.TIMEOUT,
        help="how long a call waits while no node serves (default: %(default)g)",
    )
    command.add_argument("--no-learn", action="store_true", help="use no other members, as behind a tunnel or NAT")
    options = parser.parse_args(arguments)
    try:
        if options.command == "link":
            return link(options.directory, options.force)
        try:
            listener.run(options.endpoints, options.port, options.timeout, not options.no_learn)
        except ValueError as error:
            command.error(str(error))
        return 0
    except OSError as error:
        print(f"hearth-ns: {error}", file=sys.stderr)
        return 1


def _seconds(text: str) -> float:
    """Parses a number of seconds, or a duration with one of the units that ``nsctl`` takes most often."""
    found = re.fullmatch(r"\s*(.*?)\s*(ms|s|min|m|h|d|)\s*", text)
    try:
        return float(found[1]) * _UNITS[found[2]] if found else float(text)
    except ValueError:
        raise argparse.ArgumentTypeError(f"invalid duration {text!r}: expected one such as 30, 90s or 10m") from None


def link(directory: Path, force: bool = False) -> int:
    """Creates all scripts and prints what became of each. Returns 1 if a file of another origin was kept, else 0."""
    if not directory.is_dir():
        raise NotADirectoryError(f"{directory} is not a directory")
    kept = 0
    for name, target in _NAMES.items():
        path = directory / (name + SUFFIX)
        exists = os.path.lexists(path)
        if exists and not force and not _is_ours(path):
            print(f"kept {path}, which is not from Hearth; --force replaces it")
            kept = 1
            continue
        _write(path, _content(name, program(target)))
        print(f"{'replaced' if exists else 'created'} {path}, which runs {target}")
    return kept


def _content(name: str, target: str) -> bytes:
    # Windows starts only such files by their bare name, and no process can replace itself there.
    if SUFFIX:
        return Path(target).read_bytes()
    return _SCRIPT.format(shebang=_shebang(sys.executable), mark=_MARK, path=target, name=name).encode()


def _is_ours(path: Path) -> bool:
    # A link is not ours, whatever it leads to.
    if path.is_symlink() or not path.is_file():
        return False
    return _PROGRAM_MARK in path.read_bytes() if SUFFIX else _MARK.encode() in path.read_bytes()[:4096]


def _write(path: Path, content: bytes) -> None:
    """Writes a program that is complete when it appears, and replaces a link instead of the file behind it."""
    descriptor, scratch = tempfile.mkstemp(dir=str(path.parent), prefix=f".{path.name}.")
    try:
        with open(descriptor, "wb") as file:
            file.write(content)
        os.chmod(scratch, 0o755)
        os.replace(scratch, str(path))
    except BaseException:
        os.unlink(scratch)
        raise


def _shebang(python: str) -> str:
    """Returns the first lines of a script for this interpreter."""
    if " " not in python and len(python) < 120:
        return f"#!{python}"
    # The kernel takes no such path. A shell does, and these lines are a string to Python.
    return f"#!/bin/sh\n'''exec' \"{python}\" \"$0\" \"$@\"\n' '''"
