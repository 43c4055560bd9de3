"""Tries the wheel, the archive or the Debian package of a release.

usage: try_files.py x86_64|aarch64|windows FILE...

The programs in each file must need no more than glibc 2.28, or Windows 10. Its server must register a name for a Pyro5
program, and still have it after a restart, when `nsctl` asks. Programs for another processor run under qemu-user, and
those for Windows need `scripts/platforms/in_wine.sh`. The wheel for any platform must have no program, and its package
must run.
"""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import Pyro5.api

GLIBC = (2, 28)
#: The parts of glibc.
LIBRARIES = re.compile(r"lib(c|m|dl|pthread|rt|util)\.so\.\d|ld-linux-.*")
#: Libraries that come with Windows 10.
WINDOWS_LIBRARIES = re.compile(
    r"(api-ms-win-.*|advapi32|bcrypt(primitives)?|crypt32|iphlpapi|kernel32|ktmw32|ncrypt|ntdll|oleaut32|rpcrt4"
    r"|secur32|shlwapi|user32|userenv|ws2_32)\.dll",
    re.IGNORECASE,
)
EMULATE = str(Path(__file__).with_name("emulate.sh"))
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith(("PYRO_", "HEARTH_", "NSCTL_"))}
ENVIRONMENT["NSCTL_CONFIG"] = ""
URI = "PYRO:object@localhost:4001"


def output(*command: str) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, env=ENVIRONMENT, timeout=120).stdout


def needs(program: Path) -> list[str]:
    """Returns what a program needs beyond glibc 2.28 or Windows 10."""
    if program.suffix == ".exe":
        names = re.findall(r"DLL Name: (.*)", output("x86_64-w64-mingw32-objdump", "--private-headers", str(program)))
        return [name for name in names if not WINDOWS_LIBRARIES.fullmatch(name)]
    text = output("readelf", "--wide", "--dynamic", "--version-info", str(program))
    libraries = [name for name in re.findall(r"\(NEEDED\).*\[(.*)\]", text) if not LIBRARIES.fullmatch(name)]
    versions = {tuple(map(int, found)) for found in re.findall(r"Name: GLIBC_(\d+)\.(\d+)", text)}
    return libraries + [f"glibc {major}.{minor}" for major, minor in sorted(versions) if (major, minor) > GLIBC]


@contextlib.contextmanager
def server(arch: str, hearthd: Path, data: Path) -> Iterator[int]:
    """Runs a server, and yields its port."""
    command = [EMULATE, arch, str(hearthd), "-n", "127.0.0.1", "-p", "0", "-x", "-s", f"rocksdb:{data}"]
    command += ["--log-level", "error", "--exit-with-stdin"]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True, env=ENVIRONMENT) as process:
        try:
            announced = next((line for line in process.stdout or () if line.startswith("URI = ")), None)
            if announced is None:
                sys.exit(f"{hearthd} does not start")
            yield int(announced.rpartition(":")[2])
        finally:
            # Under Wine, the signal would kill it.
            if arch != "windows":
                process.terminate()
            process.communicate(timeout=120)
    if process.returncode:
        sys.exit(f"{hearthd} exited with code {process.returncode}")


def try_any_wheel(file: Path, folder: Path) -> None:
    shutil.unpack_archive(file, folder, "zip")
    if any(path.stem in ("hearthd", "nsctl") for path in folder.rglob("*")):
        sys.exit(f"{file.name} is for any platform, and has a program")
    code = f"import sys; sys.path.insert(0, {str(folder)!r}); import hearth.links; hearth.links.main()"
    output(sys.executable, "-I", "-S", "-c", code, "proxy", "--help")


def try_file(arch: str, file: Path, folder: Path) -> None:
    if file.suffix == ".deb":
        output("dpkg-deb", "--extract", str(file), str(folder))
    else:
        shutil.unpack_archive(file, folder, "zip" if file.suffix == ".whl" else None)
    if file.suffix == ".whl" and arch != "windows":
        tags = re.findall(rf"manylinux_(\d+)_(\d+)_{arch}", file.name)
        if not any((int(major), int(minor)) <= GLIBC for major, minor in tags):
            sys.exit(f"{file.name}: auditwheel does not find it fit for manylinux_2_28")
    hearthd, nsctl = (
        next(folder.rglob(f"{name}.exe"))
        if arch == "windows"
        else next(path for path in folder.rglob(name) if path.parent.name in ("bin", "scripts"))
        for name in ("hearthd", "nsctl")
    )
    for program in (hearthd, nsctl):
        if beyond := needs(program):
            sys.exit(f"{file.name}: {program.name} needs {', '.join(beyond)}")
        # Python's zipfile drops the modes.
        program.chmod(0o755)
    with server(arch, hearthd, folder / "data") as port, Pyro5.api.locate_ns("127.0.0.1", port) as name_server:
        name_server.register("a.name", URI)
        found = str(name_server.lookup("a.name"))
    with server(arch, hearthd, folder / "data") as port:
        kept = output(EMULATE, arch, str(nsctl), "-n", "127.0.0.1", "-p", str(port), "lookup", "a.name")
    if found != URI or URI not in kept:
        sys.exit(f"{file.name}: the name is {found}, and after a restart {kept}")


def main() -> None:
    arch, *files = sys.argv[1:]
    for file in files:
        with tempfile.TemporaryDirectory() as folder:
            if file.endswith("-any.whl"):
                try_any_wheel(Path(file), Path(folder))
            else:
                try_file(arch, Path(file), Path(folder))
        print(f"tried: {file}")


if __name__ == "__main__":
    main()
