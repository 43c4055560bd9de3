"""Puts the programs into the wheel: `hearthd` and `nsctl`, and the licences of what they are made of.

They come from the folder that HEARTH_BIN_DIR names. Without it, they are built as `make build` does it. The wheel has
only the Python code, and is for any platform, with HEARTH_NO_PROGRAMS=1, on a Mac that cannot build them, and on other
systems than Linux and macOS. If the folder has `hearthd.exe`, the wheel is for Windows.
"""

import json
import os
import platform
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any, Dict, Iterator, List, Optional

from hatchling.builders.hooks.plugin.interface import BuildHookInterface
from packaging.tags import platform_tags

PROGRAMS = ("hearthd", "nsctl")
WINDOWS = "x86_64-pc-windows-gnu"
LICENCE_NAMES = ("LICENSE", "LICENCE", "COPYING", "NOTICE", "COPYRIGHT")
#: Processors by their number in the header of a program.
PROCESSORS = {62: "x86_64", 183: "aarch64"}


class ProgramsHook(BuildHookInterface[Any]):
    """The build hook of hatchling."""

    scratch: "Optional[tempfile.TemporaryDirectory[str]]" = None

    def initialize(self, version: str, build_data: Dict[str, Any]) -> None:
        """Adds the programs and the licences to the wheel, and names the platform that it is for."""
        workspace = Path(self.root)
        source = folder_of_programs(workspace)
        if source is None:
            return
        is_for_windows = (source / "hearthd.exe").is_file()
        programs = [f"{name}.exe" if is_for_windows else name for name in PROGRAMS]
        for program in programs:
            if not (source / program).is_file():
                raise RuntimeError(f"HEARTH_BIN_DIR is {source}, which has no {program}; unset it to have one built")
        machine = processor(source / programs[0])
        strip = "strip" if machine == platform.machine() else f"{machine}-linux-gnu-strip"
        self.scratch = tempfile.TemporaryDirectory()
        scratch = Path(self.scratch.name)
        for program in programs:
            if sys.platform == "darwin" or is_for_windows:
                # A copy keeps the signature without which macOS runs no program. Those for Windows have no symbols.
                shutil.copy(source / program, scratch)
            else:
                subprocess.run([strip, "-o", str(scratch / program), str(source / program)], check=True)
            build_data["shared_scripts"][str(scratch / program)] = program
        licences = scratch / "THIRD-PARTY-LICENSES.txt"
        licences.write_text(third_party_licences(workspace, WINDOWS if is_for_windows else None), encoding="utf-8")
        build_data["extra_metadata"][str(licences)] = licences.name
        build_data["pure_python"] = False
        # For Linux the general tag, which auditwheel replaces by the oldest glibc that has all symbols.
        system = next(iter(platform_tags())) if sys.platform == "darwin" else f"linux_{machine}"
        build_data["tag"] = "py3-none-win_amd64" if is_for_windows else f"py3-none-{system}"

    def finalize(self, version: str, build_data: Dict[str, Any], artifact_path: str) -> None:
        """Removes the copies of the programs."""
        if self.scratch:
            self.scratch.cleanup()


def folder_of_programs(workspace: Path) -> Optional[Path]:
    """Returns the folder of the programs, or None if the wheel gets none."""
    if sys.platform not in ("linux", "darwin") or os.environ.get("HEARTH_NO_PROGRAMS", "") not in ("", "0"):
        return None
    folder = os.environ.get("HEARTH_BIN_DIR") or build(workspace)
    if folder:
        return Path(folder)
    # pip shows the end of the output. A traceback would push the reason out of sight.
    failure = "hearth-ns: cannot build hearthd and nsctl; the reason is above"
    if sys.platform == "linux":
        sys.exit(failure)
    print(f"{failure}. Installing only the Python package", file=sys.stderr)
    return None


def build(workspace: Path) -> Optional[Path]:
    """Builds the programs, and returns their folder, or None if that fails."""
    scripts = workspace / "scripts"
    packages = ["--package", "hearth-node", "--package", "hearth-cli"]
    for command in (["setup.sh", "build", "--no-sudo"], ["cargo.sh", "build", "--release", "--locked", *packages]):
        if subprocess.run([str(scripts / command[0]), *command[1:]], cwd=str(workspace)).returncode:
            return None
    found = subprocess.run([str(scripts / "build" / "target_dir.sh")], check=True, stdout=subprocess.PIPE, text=True)
    return Path(found.stdout.rstrip("\n")) / "release"


def processor(program: Path) -> str:
    """Returns the processor that a program is for."""
    with program.open("rb") as file:
        header = file.read(20)
    return PROCESSORS.get(int.from_bytes(header[18:], "little"), platform.machine())


def third_party_licences(workspace: Path, target: Optional[str] = None) -> str:
    """Returns the licence texts of all crates that are compiled into the programs, each text once."""
    if shutil.which("cargo") is None:
        sys.exit("hearth-ns: cargo is missing, which lists the licences; install Rust from https://rustup.rs")
    host = subprocess.run(["rustc", "-vV"], check=True, capture_output=True, text=True).stdout
    target = target or host.split("host: ")[1].split()[0]
    command = ["cargo", "metadata", "--format-version=1", "--locked", f"--filter-platform={target}"]
    output = subprocess.run(command, cwd=str(workspace), check=True, capture_output=True, text=True).stdout
    metadata = json.loads(output)
    packages = {package["id"]: package for package in metadata["packages"]}
    users: Dict[str, List[str]] = {}
    for identity in sorted(linked(metadata)):
        package = packages[identity]
        if package["source"] is None:
            continue
        name = f"{package['name']} {package['version']} ({package['license']})"
        texts = list(licence_texts(Path(package["manifest_path"]).parent))
        for text in texts or ["(The package contains no licence text.)"]:
            users.setdefault(text, []).append(name)
    rule = "\n\n" + "=" * 80 + "\n\n"
    return rule.join("\n".join(names) + "\n\n" + text.strip() for text, names in users.items()) + "\n"


def linked(metadata: Dict[str, Any]) -> "set[str]":
    """Returns the ids of the packages that `hearthd` and `nsctl` consist of: no tools, no tests."""
    nodes = {node["id"]: node for node in metadata["resolve"]["nodes"]}
    names = {package["id"]: package["name"] for package in metadata["packages"]}
    waiting = [identity for identity in nodes if names[identity] in ("hearth-node", "hearth-cli")]
    found = set(waiting)
    while waiting:
        for dependency in nodes[waiting.pop()]["deps"]:
            identity = dependency["pkg"]
            is_linked = any(kind["kind"] is None for kind in dependency["dep_kinds"])
            if is_linked and identity not in found:
                found.add(identity)
                waiting.append(identity)
    return found


def licence_texts(folder: Path) -> Iterator[str]:
    """Yields the licence files of a package, and of the C and C++ libraries that it brings along."""
    for place in [folder, *(path for path in sorted(folder.iterdir()) if path.is_dir())]:
        for path in sorted(place.iterdir()):
            if path.name.upper().startswith(LICENCE_NAMES) and path.is_file():
                yield path.read_text(encoding="utf-8", errors="replace")
