"""The programs that the package brings along: ``hearthd`` and ``nsctl``."""

from __future__ import annotations

import importlib.metadata
import os
import sys

from .common.platform import SUFFIX

#: The environment variable with the folder of other programs than the installed ones, for their developers.
BIN_DIR = "HEARTH_BIN_DIR"

#: Why a system has no programs, and what its user can do.
_ADVICE = {
    "linux": f"only the Linux wheels of hearth-ns contain it. Install one of those, set {BIN_DIR} to its directory, or "
    "run the name server on another machine",
    "darwin": "on macOS, pip builds it only if it finds Xcode's command line tools and Rust. Install both and repeat "
    "the installation with `pip install --force-reinstall --no-cache-dir`, or run the name server on another machine",
    "win32": "on Windows, only the wheel of hearth-ns for win_amd64 contains it. Install that one, or run the name "
    "server in WSL 2 or on a Linux machine",
}


def program(name: str) -> str:
    """Returns the path of ``hearthd`` or ``nsctl``.

    Raises :exc:`FileNotFoundError` if this package was not installed from a wheel with the programs.
    """
    file_name = name + SUFFIX
    folder = os.environ.get(BIN_DIR)
    if folder:
        return os.path.abspath(os.path.join(folder, file_name))
    # `pip install --target` moves the programs beside the package, and leaves their old place in its record.
    beside = os.path.join(os.path.dirname(os.path.dirname(os.path.abspath(__file__))), "bin", file_name)
    if os.path.isfile(beside):
        return beside
    try:
        files = importlib.metadata.files("hearth-ns") or []
    except importlib.metadata.PackageNotFoundError:
        files = []
    for file in files:
        path = os.path.abspath(str(file.locate()))
        if file.name == file_name and os.path.isfile(path):
            return path
    advice = _ADVICE.get(sys.platform, _ADVICE["linux"])
    raise FileNotFoundError(f"{name} is not installed: {advice} and use hearth.connect or `hearth-ns proxy`")
