"""What dpkg does to the settings in /etc/hearth. `make test-deploy` tries the real package under systemd.

These packages have the settings and the scripts of the real one, and no programs. dpkg installs them into a directory
that has little more than a shell, and cannot ask anybody.
"""

import re
import shutil
import subprocess
from pathlib import Path

import pytest
from prerequisites import ROOT

NAMES = ["hearthd.toml", "learner.toml"]
AS_ROOT = ["unshare", "--map-root-user", "env", "PATH=/usr/sbin:/usr/bin:/sbin:/bin"]


def run(*command):
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


class Machine:
    def __init__(self, folder):
        self.folder, self.root, self.etc = folder, folder / "root", folder / "root/etc/hearth"
        for path in "var/lib/dpkg", "dev", "bin":
            (self.root / path).mkdir(parents=True)
        for name in "sh", "cat", "chgrp", "chmod", "install", "readlink", "rm", "rmdir", "stat":
            program = shutil.which(name)
            shutil.copy(program, self.root / "bin")
            for library in re.findall(r"(/\S+) \(", run("ldd", program)):
                (self.root / library[1:]).parent.mkdir(parents=True, exist_ok=True)
                shutil.copy(library, self.root / library[1:])
        for name in "getent", "update-alternatives", "deb-systemd-helper":
            (self.root / "bin" / name).write_text("#!/bin/sh\n")
            (self.root / "bin" / name).chmod(0o755)
        # A user namespace has only the group 0.
        (self.root / "bin/id").write_text('#!/bin/sh\n[ "$1" = -g ] && echo 0 || echo 104\n')
        (self.root / "bin/id").chmod(0o755)

    def dpkg(self, *arguments):
        return run(*AS_ROOT, "dpkg", f"--root={self.root}", "--log=/dev/null", "--force-unsafe-io", *arguments)

    def install(self, version, checkout=ROOT):
        """Installs a package whose examples end with its version, so that each release has other ones."""
        tree = self.folder / "package"
        shutil.rmtree(tree, ignore_errors=True)
        place = re.search(r'"\.\./deploy/etc/\*\.toml", "(.*?)"', (checkout / "node/Cargo.toml").read_text())[1]
        (tree / place).mkdir(parents=True)
        for name in NAMES:
            (tree / place / name).write_text(f"{(checkout / 'deploy/etc' / name).read_text()}# {version}\n")
        shutil.copytree(checkout / "deploy/debian", tree / "DEBIAN")
        run("chmod", "-R", "755", tree / "DEBIAN")
        control = f"Package: hearth\nVersion: {version}\nArchitecture: all\nMaintainer: -\nDescription: -\n"
        (tree / "DEBIAN/control").write_text(control)
        # cargo-deb makes a conffile of everything in /etc.
        if place.startswith("etc/"):
            (tree / "DEBIAN/conffiles").write_text("".join(f"/{place}{name}\n" for name in NAMES))
        run("dpkg-deb", "-Znone", "--root-owner-group", "--build", tree, self.folder / "hearth.deb")
        self.dpkg("--install", self.folder / "hearth.deb")

    def settings(self):
        return {file.name: (file.read_text(), file.stat().st_mode) for file in self.etc.glob("*")}


@pytest.fixture
def machine(tmp_path):
    if not shutil.which("dpkg") or subprocess.run([*AS_ROOT, "true"]).returncode:
        pytest.skip("this needs dpkg and a user namespace")
    return Machine(tmp_path)


@pytest.fixture(params=["today", pytest.param("c7fc9d8", marks=pytest.mark.slow)])
def first(request, tmp_path):
    """The files of the first package on a machine."""
    if request.param == "today":
        return ROOT
    run("git", "-C", ROOT, "archive", "-o", tmp_path / "old.tar", request.param, "deploy", "node/Cargo.toml")
    run("tar", "-xf", tmp_path / "old.tar", "-C", tmp_path)
    return tmp_path


def edit(file):
    file.write_text('host = "alpha"\n')
    file.chmod(0o600)


@pytest.mark.parametrize("change", [edit, Path.touch, Path.unlink])
def test_the_settings_stay_as_they_are_until_the_purge_and_keys_beyond_it(machine, first, change):
    machine.install(1, first)
    assert sorted(machine.settings()) == NAMES
    change(machine.etc / "hearthd.toml")
    (machine.etc / "cluster.key").write_text("a key")
    texts = {name: text for name, (text, _) in machine.settings().items()}
    machine.install(2)
    before = machine.settings()
    assert {name: text for name, (text, _) in before.items()} == texts
    machine.dpkg("--remove", "hearth")
    assert machine.settings() == before
    machine.install(3)
    assert machine.settings() == before
    assert "the files in /etc/hearth are kept" in machine.dpkg("--purge", "hearth")
    assert machine.settings() == {"cluster.key": before["cluster.key"]}


def test_a_purge_leaves_nothing_and_the_next_install_is_a_first_one(machine, first):
    machine.install(1, first)
    machine.install(2)
    machine.dpkg("--purge", "hearth")
    assert not machine.etc.exists()
    machine.install(3)
    for name in NAMES:
        assert machine.settings()[name] == ((ROOT / "deploy/etc" / name).read_text() + "# 3\n", 0o100640)


@pytest.mark.parametrize("before, after", [(0o644, 0o640), (0o666, 0o640), (0o640, 0o640), (0o600, 0o600)])
def test_an_upgrade_closes_the_settings_to_other_users(machine, before, after):
    machine.install(1)
    for name in NAMES:
        (machine.etc / name).chmod(before)
    machine.install(2)
    assert [mode & 0o777 for _, mode in machine.settings().values()] == [after, after]


def test_the_first_install_keeps_the_settings_of_a_server_without_the_package(machine):
    machine.etc.mkdir(parents=True)
    edit(machine.etc / "hearthd.toml")
    (machine.etc / "learner.toml").symlink_to("/not/mounted/yet")
    machine.install(1)
    assert (machine.etc / "hearthd.toml").read_text() == 'host = "alpha"\n'
    assert (machine.etc / "learner.toml").is_symlink()
