"""A script that uses this release's `undo`."""

import subprocess

import Pyro5.api

import hearth


def test_a_removal_is_found_in_the_history_and_taken_back(hearth_ns):
    with Pyro5.api.locate_ns() as ns, Pyro5.api.Proxy(f"PYRO:Hearth.Registry@{ns._pyroUri.location}") as registry:
        ns.register("lab.lamp", "PYRO:lamp@bench:4002", metadata={"light"})
        ns.remove(prefix="lab.")
        revision = registry.history("lab.lamp", 1, times=True)[0]["revision"]
        assert [entry["name"] for entry in registry.undo(revision, dry_run=True)["restored"]] == ["lab.lamp"]
        assert not ns.list("lab.")
        subprocess.run([hearth.program("nsctl"), "undo", revision, "--yes"], check=True)
        assert registry.get("lab.lamp")["metadata"] == ["light"]
