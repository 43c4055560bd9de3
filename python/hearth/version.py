"""The version of the package, whose only source is the workspace's ``Cargo.toml``."""

import contextlib
import re
from pathlib import Path


def _find() -> str:
    folder = Path(__file__).resolve().parent.parent
    # Another copy may be installed elsewhere, so only the metadata beside this one counts.
    for installed in folder.glob("hearth_ns-*.dist-info"):
        return installed.stem.partition("-")[2]
    with contextlib.suppress(OSError, IndexError):
        manifest = (folder.parent / "Cargo.toml").read_text(encoding="utf-8")
        return str(re.findall(r'^version = "(.+)"', manifest, re.MULTILINE)[0])
    return "unknown"


__version__ = _find()
"""The version of this package and of its programs."""
