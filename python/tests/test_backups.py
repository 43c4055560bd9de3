"""A node without a majority replaces no backup, unless the user asks for its own copy."""

import subprocess

import pytest
from faults import PATIENCE, URI

import hearth


@pytest.mark.slow
@pytest.mark.parametrize("command", ["snapshot save", "export --yes"])
def test_a_backup_needs_a_majority_whatever_the_read_mode(command, tmp_path):
    def save(*options):
        words = ["--config", "", "-n", pair.nodes[0].location, *command.split(), str(file), *options]
        return subprocess.run([hearth.program("nsctl"), *words], capture_output=True, text=True, timeout=PATIENCE)

    file = tmp_path / "backup"
    with hearth.Cluster(2, {"HEARTH_READS": "stale", "HEARTH_CALL_TIMEOUT": "3"}) as pair:
        hearth.connect(pair.nodes[0], timeout=PATIENCE).register("lab.lamp", URI)
        pair.nodes[1].kill()
        file.write_text("the last backup")
        refused = save()
        assert refused.returncode == 5 and "--stale" in refused.stderr, refused
        assert [path.read_text() for path in tmp_path.iterdir()] == ["the last backup"]
        assert save("--stale").returncode == 0
        assert b"the last backup" not in file.read_bytes()
