"""A script that uses this release's `undo --since`."""

import subprocess

import Pyro5.api

import hearth


def test_the_removals_of_a_loop_are_taken_back(hearth_ns):
    with Pyro5.api.locate_ns() as ns, Pyro5.api.Proxy(f"PYRO:Hearth.Registry@{ns._pyroUri.location}") as registry:
        for name in "optics.lamp", "cryo.pump", "optics.stage":
            ns.register(name, "PYRO:thing@bench:4002")
            ns.remove(name)
        listed = registry.undo_since("1h", dry_run=True, prefix="optics.")
        assert sorted(entry["name"] for entry in listed["restored"]) == ["optics.lamp", "optics.stage"]
        registry.undo_since(listed["since"], prefix="optics.", until=listed["until"])
        assert sorted(ns.list("optics.")) == ["optics.lamp", "optics.stage"]
        assert not ns.list("cryo.")
        subprocess.run([hearth.program("nsctl"), "--yes", "undo", "--since", "1h", "--prefix", "cryo."], check=True)
        assert list(ns.list("cryo.")) == ["cryo.pump"]
