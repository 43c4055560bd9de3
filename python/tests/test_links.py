"""`hearth-ns link`."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest
from conftest import reserved_port
from processes import needs
from test_programs import started
from test_start_ns import answers

from hearth.links import _NAMES, main
from hearth.common.platform import SUFFIX
from hearth.programs import program


@needs("scripts with an interpreter line")
def test_the_names_of_pyro_run_hearth_also_through_the_interpreter(tmp_path: Path) -> None:
    assert main(["link", str(tmp_path)]) == 0
    assert sorted(os.listdir(str(tmp_path))) == sorted(_NAMES)
    for command in ([str(tmp_path / "pyro5-nsc")], [sys.executable, str(tmp_path / "pyro5-nsc")]):
        output = subprocess.run([*command, "--help"], stdout=subprocess.PIPE, text=True, check=True)
        # The program knows the name under which it runs.
        assert "usage: pyro5-nsc" in output.stdout.lower()


@pytest.mark.parametrize("family", ["pyro4", "pyro5"])
def test_a_start_script_finds_and_ends_the_server(family, tmp_path, monkeypatch):
    original = tmp_path / f"{family}-ns{SUFFIX}"
    original.write_text("of Pyro")
    assert main(["link", str(tmp_path)]) == 1 and original.read_text() == "of Pyro"
    assert main(["link", "--force", str(tmp_path)]) == 0 == main(["link", str(tmp_path)])
    monkeypatch.setenv("PATH", f"{tmp_path}{os.pathsep}{os.environ['PATH']}")
    port = reserved_port()
    address = ["-n", "127.0.0.1", "-p", str(port)]
    assert f"usage: {family}-ns" in subprocess.check_output([f"{family}-ns", "-h"], text=True).lower()
    with started([f"{family}-ns", *address], "URI = ") as server:
        assert "Pyro.NameServer -->" in subprocess.check_output([f"{family}-nsc", *address, "list"], text=True)
        assert subprocess.call([program("nsctl"), *address, "cluster", "status"]) == 0
        server.terminate()
        server.wait()
        assert not answers(port)


@needs("symbolic links for all users")
def test_a_file_of_another_origin_stays_without_force(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    original = tmp_path / "original"
    original.write_text("of Pyro")
    (tmp_path / "pyro4-ns").symlink_to(original)
    (tmp_path / "pyro5-ns").write_text("of Pyro")

    assert main(["link", str(tmp_path)]) == 1
    output = capsys.readouterr().out
    assert f"kept {tmp_path}/pyro4-ns, which is not from Hearth; --force replaces it" in output
    assert (tmp_path / "pyro5-ns").read_text() == "of Pyro"
    assert f"created {tmp_path}/pyro5-nsc, which runs nsctl" in output

    assert main(["link", "--force", str(tmp_path)]) == 0
    assert f"replaced {tmp_path}/pyro4-ns, which runs hearthd" in capsys.readouterr().out
    assert program("hearthd") in (tmp_path / "pyro4-ns").read_text()
    assert original.read_text() == "of Pyro"
    # Its own files it replaces without being told.
    assert main(["link", str(tmp_path)]) == 0


@needs("scripts with an interpreter line")
def test_an_interpreter_in_any_folder_can_run_the_scripts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    folder = tmp_path / "with a space"
    folder.mkdir()
    (folder / "python").symlink_to(sys.executable)
    monkeypatch.setattr(sys, "executable", str(folder / "python"))
    assert main(["link", str(tmp_path)]) == 0
    subprocess.run([str(tmp_path / "pyro4-nsc"), "--help"], stdout=subprocess.DEVNULL, check=True)


def test_a_missing_directory_is_named(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["link", str(tmp_path / "absent")]) == 1
    assert "absent is not a directory" in capsys.readouterr().err


@pytest.mark.parametrize(("text", "seconds"), [("90", 90), ("90s", 90), ("1.5 min", 90), ("250ms", 0.25), ("1h", 3600)])
def test_the_timeout_of_the_proxy_may_have_a_unit(monkeypatch, text, seconds):
    calls = []
    monkeypatch.setattr("hearth.forwarder.listener.run", lambda *arguments: calls.append(arguments))
    assert main(["proxy", "alpha", "--timeout", text]) == 0
    assert calls[0][2] == seconds
