"""The wheel, installed by pip into an empty environment."""

from __future__ import annotations

import os
import re
import shlex
import shutil
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest
from conftest import reserved_port, start_python
from prerequisites import PACKAGE
from prerequisites import require
from test_start_ns import wait_until

import hearth

pytestmark = pytest.mark.full


def setup_module():
    require("auditwheel", "hatchling")


def test_the_wheel_needs_nothing_but_python(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HEARTH_BIN_DIR", os.path.dirname(hearth.program("hearthd")))
    subprocess.run([str(PACKAGE.parent / "scripts" / "release" / "wheel.sh"), sys.executable, str(tmp_path)], check=True)
    (wheel,) = tmp_path.glob("*.whl")
    assert re.search(r"-py3-none-manylinux_\d+_\d+_\w+\.whl$", wheel.name)
    with zipfile.ZipFile(str(wheel)) as archive:
        names = [name.rpartition("/")[2] for name in archive.namelist()]
    assert {"py.typed", "LICENSE-MIT", "LICENSE-APACHE", "THIRD-PARTY-LICENSES.txt"} < set(names)

    venv = tmp_path / "venv"
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", str(venv)], check=True)
    monkeypatch.delenv("HEARTH_BIN_DIR")
    monkeypatch.delenv("PYTHONPATH")
    monkeypatch.setenv("PATH", f"{venv}/bin:/usr/bin:/bin")
    monkeypatch.chdir(tmp_path)

    # The commands of the README, at a port that is free.
    readme = (PACKAGE / "README.md").read_text(encoding="utf-8")
    block = re.search(r"```sh\n(.*?)```", readme, re.DOTALL)
    assert block is not None
    install, serve, ping = block[1].splitlines()
    # A pip in the new environment would take longer to install than the wheel.
    pip = f"{sys.executable} -m pip --python {venv}/bin/python"
    subprocess.run(install.replace("pip", pip, 1) + " --no-index", shell=True, check=True)
    monkeypatch.setenv("PYRO_NS_PORT", str(reserved_port()))
    program = subprocess.Popen(serve.rstrip(" &"), stdout=subprocess.PIPE)
    try:
        assert program.stdout is not None
        wait_until(lambda: b"URI = " in program.stdout.readline())  # type: ignore[union-attr]
        subprocess.run(ping, shell=True, check=True)
    finally:
        program.terminate()
        program.communicate()

    # pytest finds the fixture by itself. It comes from the environment of this test.
    monkeypatch.setenv("PYTHONPATH", os.path.dirname(os.path.dirname(pytest.__file__)))
    test = tmp_path / "test_installed.py"
    test.write_text(
        "import hearth\n"
        f"def test_it(hearth_ns):\n    assert hearth.program('hearthd') == {str(venv / 'bin' / 'hearthd')!r}\n"
    )
    subprocess.run([f"{venv}/bin/python", "-m", "pytest", "-q", str(test)], check=True)


def test_pip_installs_from_an_sdist_into_a_target(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """cargo is replaced by a script that leaves finished programs where it would build them."""
    programs = os.path.dirname(hearth.program("hearthd"))
    monkeypatch.delenv("HEARTH_BIN_DIR")
    build = [sys.executable, "-m", "hatchling", "build", "--target", "sdist", "--directory", str(tmp_path)]
    subprocess.run(build, cwd=str(PACKAGE.parent), check=True)
    (sdist,) = tmp_path.glob("*.tar.gz")
    cargo = tmp_path / "cargo"
    cargo.write_text(
        f'#!/bin/sh\n[ "$1" = build ] || exec {shlex.quote(shutil.which("cargo") or "")} "$@"\n'
        f'ls "$ROCKSDB_LIB_DIR"/librocksdb.* && mkdir -p "$CARGO_TARGET_DIR" &&\n'
        f'ln -s {shlex.quote(programs)} "$CARGO_TARGET_DIR/release"\n'
    )
    cargo.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setenv("CARGO_TARGET_DIR", str(tmp_path / "built"))
    target = tmp_path / "deep" / "down" / "target"
    pip = [sys.executable, "-m", "pip", "install", "--no-index", "--no-build-isolation", "--no-cache-dir"]
    subprocess.run([*pip, "--target", str(target), str(sdist)], check=True)

    monkeypatch.setenv("PYTHONPATH", str(target))
    monkeypatch.chdir(tmp_path)
    program = start_python(
        "import hearth; _, daemon, _ = hearth.start_ns(port=0); print(hearth.program('nsctl'), daemon.nameserver.count())"
    )
    assert program.communicate() == (f"{target}/bin/nsctl 1\n", "")


def test_other_platforms_get_the_package_without_programs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("HEARTH_BIN_DIR")
    release = PACKAGE.parent / "scripts" / "release"
    subprocess.run([str(release / "wheel.sh"), "--no-programs", sys.executable, str(tmp_path)], check=True)
    (wheel,) = tmp_path.glob("*.whl")
    assert wheel.name.endswith("-py3-none-any.whl")
    subprocess.run([sys.executable, str(release / "try_files.py"), "x86_64", str(wheel)], check=True)

    target = tmp_path / "target"
    pip = [sys.executable, "-m", "pip", "install", "--no-index", "--find-links", str(tmp_path), "--target", str(target)]
    subprocess.run([*pip, "--platform", "win_amd64", "--only-binary", ":all:", "hearth-ns"], check=True)
    monkeypatch.setenv("PYTHONPATH", str(target))
    monkeypatch.chdir(tmp_path)
    errors = start_python("import hearth; hearth.start_ns(port=0)").communicate()[1]
    assert "FileNotFoundError: hearthd is not installed: only the Linux wheels of hearth-ns contain it" in errors

    # From source, too, Windows compiles nothing: it would find no tool here.
    monkeypatch.setenv("PATH", "")
    assert build_on("win32", target) == (wheel.name, "")


def build_on(system, folder):
    """Builds the wheel as pip does on that system. Returns its name, and the errors."""
    code = "import os, sys, hatchling.build, hatchling.builders.wheel, packaging.tags\n"
    code += "packaging.tags.platform_tags = lambda: iter(['macosx_15_0_arm64', 'macosx_15_0_universal2'])\n"
    code += f"sys.platform = {system!r}; os.chdir({str(PACKAGE.parent)!r})\n"
    name, errors = start_python(f"{code}print(hatchling.build.build_wheel({str(folder)!r}))").communicate()
    return name.strip(), errors


def test_a_mac_gets_the_programs_if_it_can_build_them(tmp_path, monkeypatch):
    """cargo is replaced by a script that leaves finished programs where it would build them."""
    monkeypatch.delenv("HEARTH_BIN_DIR")
    programs = tmp_path / "built" / "release"
    programs.mkdir(parents=True)
    cargo = f'[ "$1" = build ] || exec {shlex.quote(shutil.which("cargo"))} "$@"\n'

    def put(path, text):
        path.write_text(f"#!/bin/sh\n{text}\n")
        path.chmod(0o755)

    for name in ("hearthd", "nsctl"):
        put(programs / name, f"echo {name}")
    put(tmp_path / "uname", "echo Darwin")
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setenv("CARGO_TARGET_DIR", str(programs.parent))

    for xcode, build, reason in [("exit 2", "", "xcode-select --install"), ("", "echo no link >&2; exit 1", "no link")]:
        put(tmp_path / "xcode-select", xcode)
        put(tmp_path / "cargo", cargo + build)
        name, errors = build_on("darwin", tmp_path)
        assert name.endswith("-py3-none-any.whl"), errors
        assert reason in errors and "Installing only the Python package" in errors

    put(tmp_path / "cargo", cargo)
    name, errors = build_on("darwin", tmp_path)
    assert name.endswith("-py3-none-macosx_15_0_arm64.whl"), errors
    with zipfile.ZipFile(tmp_path / name) as archive:
        found = {entry.filename.rpartition("/")[2]: entry for entry in archive.infolist()}
        for program in ("hearthd", "nsctl"):
            assert archive.read(found[program]) == (programs / program).read_bytes()
            assert found[program].external_attr >> 16 & 0o111 == 0o111
    assert "THIRD-PARTY-LICENSES.txt" in found
