"""The directories that `nsctl cluster init` of each release has written. tests/releases/freeze.py records them."""

from __future__ import annotations

import lzma
import shutil
import subprocess
from pathlib import Path

RELEASES = Path(__file__).resolve().parents[1] / "releases"


def extract_lab(commit: str, name: str) -> None:
    """Creates `lab` here. It signs the certificates again, because the stored ones expire."""
    # A fresh machine has no xz for tar to call.
    archive = lzma.decompress((RELEASES / commit / "lab.tar.xz").read_bytes())
    Path("lab").mkdir()
    subprocess.run(["tar", "--extract", "-C", "lab", "--strip-components=2", f"./{name}"], input=archive, check=True)

    def rewrite(file: Path, options: str) -> None:
        command = ["openssl", "x509", *options.split()]
        file.write_bytes(subprocess.run(command, input=file.read_bytes(), capture_output=True, check=True).stdout)

    authority, key = Path("lab/admin/ca.pem"), "lab/admin/ca-key.pem"
    rewrite(authority, f"-signkey {key} -days 3650")
    for file in Path("lab").glob("*/node.pem"):
        rewrite(file, f"-x509toreq -copy_extensions copy -signkey {file.with_name('node-key.pem')}")
        rewrite(file, f"-req -copy_extensions copy -CA {authority} -CAkey {key} -days 800")
        shutil.copyfile(authority, file.with_name("ca.pem"))
