"""The main uses of the package work with the oldest Pyro4 and Pyro5 that the manual names."""

import os
import re
import subprocess
import sys
import venv
from pathlib import Path

import pytest
from prerequisites import ENVIRONMENT, ROOT

REQUIREMENTS = (ROOT / "scripts/requirements/oldest-pyro.txt").read_text()
OLDEST = dict(re.findall(r"(?m)^(\w+)==(.+)$", REQUIREMENTS))
MAIN_USES = [
    "test_connect.py::test_it_has_the_methods_of_both_objects",
    "test_connect.py::test_a_read_is_repeated_and_a_write_is_not",
    "test_connect.py::test_it_moves_on_from_dead_and_hung_nodes",
    "test_leases.py::test_a_name_is_there_while_the_block_runs",
    "test_leases.py::test_holders_take_turns_with_growing_tokens",
    "test_changes.py::test_a_lost_item_comes_again_and_a_new_registry_is_a_reset",
    "test_serve.py::test_a_pool_has_a_name_for_each_worker_until_sigterm",
    "test_object_proxy.py::test_a_kept_proxy_moves_before_it_sends_and_never_after",
    "test_object_proxy.py::test_a_frozen_worker_is_left_out_and_gets_one_connection",
    "test_object_proxy_beside_pyro.py::test_calls_and_settings",
    "test_object_proxy_in_programs.py::test_threads_reach_one_instance_and_get_their_own_answers",
    "test_pool.py::test_settings_errors_and_the_end_of_a_block",
    "test_serve_stop.py::test_many_names_share_a_lease_and_cost_two_calls_for_a_renewal",
    "test_serve_stop.py::test_an_open_stream_may_finish[plain-thread-Pyro4]",
    "test_serve_stop.py::test_oneway_calls_that_were_sent_still_run[plain-thread-Pyro5]",
    "test_proxy.py::test_the_name_server_is_at_the_proxy_and_batches_pass",
    "test_start_ns.py::test_it_returns_what_pyro_returns",
]


@pytest.fixture
def old_python(tmp_path: Path) -> Path:
    """A Python that finds the oldest Pyros first. `PYTHONPATH` would not do, because the tests replace it."""
    packages = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "hearth/oldest-pyro"
    venv.create(tmp_path / "venv", symlinks=True)
    (site,) = tmp_path.glob("venv/lib/*/site-packages")
    (site / "oldest.pth").write_text("\n".join([str(packages), *sys.path]))
    python = tmp_path / "venv/bin/python"
    for name, version in OLDEST.items():
        found = subprocess.check_output([python, "-c", f"import {name}; print({name}.__version__)"], text=True)
        assert found.strip() == version, f"{packages} lacks {name} {version}; run: scripts/setup.sh full"
    return python


def test_the_manual_names_the_oldest_versions() -> None:
    page = (ROOT / "docs/reference/python.md").read_text(encoding="utf-8")
    assert dict(re.findall(r"(Pyro[45]) ([\d.]+) or newer", page)) == OLDEST


@pytest.mark.slow
def test_the_main_uses_work_with_the_oldest_versions(old_python: Path, tmp_path: Path) -> None:
    command = [old_python, "-B", "-m", "pytest", "-m", "", "-p", "no:cacheprovider", f"--basetemp={tmp_path}/tests"]
    environment = {**ENVIRONMENT, "HEARTH_BIN_DIR": os.environ["HEARTH_BIN_DIR"], "PYTEST_ADDOPTS": ""}
    subprocess.run([*command, *MAIN_USES], cwd=Path(__file__).parent, env=environment, check=True)
