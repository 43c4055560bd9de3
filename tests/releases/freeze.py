"""Records what a release promises, in a new directory beside this file.

usage: freeze.py COMMIT

It builds the commit, and writes `surface.txt`, `data.tar.xz` and `lab.tar.xz`. README.md says what they are.
"""

from __future__ import annotations

import importlib
import json
import re
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import surface
from installation import Installation, Server

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]


def fill(server: Server) -> None:
    """Makes each kind of change."""
    with server.proxy() as name_server:
        for number in range(40):
            uri = f"PYRO:o{number}@bench:{4000 + number}"
            name_server.register(f"lab.{39 - number}", uri, metadata=[f"t{number % 3}"])
        name_server.register("Labor.Größe.望遠鏡 \U0001f52d", "PYRO:dome@[::1]:4001", metadata=["é", "two words"])
        name_server.register("socket", "PYRO:object@./u:/run/a.socket")
        name_server.register("lab.7", "PYRO:again@bench:1")
        name_server.set_metadata("lab.8", ["changed"])
        name_server.remove("lab.9")
        name_server.remove(prefix="lab.1")
        name_server.remove(regex=r"lab\.2[05]")


def store(release: Installation, facts: set[str], folder: Path) -> None:
    """Lets the release store data in a folder, beside the names that it lists."""
    single = ("-s", f"rocksdb:{folder}/single")
    with release.server(*single) as server:
        fill(server)
        (folder / "names.json").write_text(json.dumps(server.names(), indent=1))
        if "command nsctl snapshot save" in facts:
            release.nsctl(server, "snapshot", "save", f"{folder}/names.snapshot")
        if "command nsctl export" in facts:
            release.nsctl(server, "export", f"{folder}/export.jsonl")
        # This option came with the export as CSV.
        if "option nsctl import --tag-separators" in facts:
            release.nsctl(server, "export", f"{folder}/export.csv")
        if release.has_http:
            with server.proxy("Hearth.Registry") as registry:
                (folder / "events.json").write_text(json.dumps(registry.events("0.0"), indent=1))
        if "command nsctl undo" in facts:
            with server.proxy("Hearth.Registry") as registry:
                revisions = [registry.history(name, 1)[0]["revision"] for name in ("lab.9", "lab.1", "lab.20")]
                removals = {revision: registry.undo(revision, dry_run=True)["restored"] for revision in revisions}
            (folder / "removals.json").write_text(json.dumps(removals, indent=1))
        # This one stops in good order. The nodes of the cluster are killed.
        server.process.terminate()
        server.process.wait()
    (folder / "cluster").mkdir()
    with release.cluster(folder / "cluster") as servers:
        fill(servers[1])
        (folder / "cluster" / "names.json").write_text(json.dumps(servers[2].names(), indent=1))


def store_leases(release: Installation, folder: Path) -> None:
    """Lets the release store leases and health marks, and kills it."""
    options = ("-s", f"rocksdb:{folder}/leases", "--health-check", "tcp")
    with release.server(*options) as server, server.proxy("Hearth.Registry") as registry:
        lease = registry.grant_lease(3600)
        for name, held_by in {"a": lease, "b": lease, "c": registry.grant_lease(600), "plain": None}.items():
            registry.register(name, "PYRO:dead@127.0.0.1:1", ["pool"], held_by)
        while registry.get("a")["health"] != "unhealthy":
            time.sleep(0.1)
        (folder / "leases.json").write_text(json.dumps(registry.find()["names"], indent=1))
        release.nsctl(server, "snapshot", "save", f"{folder}/leases.snapshot")


def pack(folder: Path, archive: Path) -> None:
    # RocksDB's own log has the paths and the name of the machine, and is not read again.
    command = ["tar", "--create", "--xz", "--sort=name", "--owner=0", "--group=0", "--exclude=LOG", "--exclude=LOG.*"]
    subprocess.run([*command, "--file", str(archive), "."], cwd=folder, check=True)


def store_labs(release: Installation, archive: Path) -> None:
    """Lets the release write the directories of three clusters on the hosts of tests/lab."""
    has_address = "--floating-address" in release.run("nsctl", "cluster", "init", "--help").stdout
    labs = {
        "founded": ["--floating-address", "10.9.0.100"] if has_address else [],
        "grown": [],
        "packaged": ["--data-dir", "/var/lib/hearth"],
    }
    with tempfile.TemporaryDirectory() as scratch:
        for name, options in labs.items():
            init = ["cluster", "init", "--out", f"{scratch}/{name}"]
            release.run("nsctl", *init, "alpha", "beta", "gamma", *options, check=True)
            if name != "founded":
                release.run("nsctl", *init, "--add", "bench", "--learner", check=True)
        pack(Path(scratch), archive)


def documented(facts: set[str], source: Path) -> list[str]:
    """Returns the facts in which each word occurs in the user docs of the release."""
    pages = [source / "README.md", source / "python/README.md", *source.glob("docs/**/*.md")]
    known = set(re.findall(r"\w+", " ".join(page.read_text(encoding="utf-8") for page in pages)))
    # The docs show these two as the call of a class, and as a `with` block.
    known |= {"__init__", "__enter__", "self"}
    return sorted(fact for fact in facts if known.issuperset(re.findall(r"\w+", fact)))


def main() -> None:
    (commit,) = sys.argv[1:]
    target = HERE / commit
    target.mkdir(exist_ok=True)
    build = [str(ROOT / "scripts/release/earlier.sh"), commit]
    release = Installation(Path(subprocess.check_output(build, text=True).strip()))
    with tempfile.TemporaryDirectory() as scratch:
        source, data = Path(scratch, "source"), Path(scratch, "data")
        source.mkdir()
        data.mkdir()
        archive = subprocess.check_output(["git", "archive", commit], cwd=ROOT)
        subprocess.run(["tar", "--extract"], input=archive, cwd=source, check=True)
        files = [file for file in source.glob("node/src/**/*.rs") if not file.name.endswith("_test.rs")]
        code = "".join(file.read_text(encoding="utf-8").split("#[cfg(test)]\nmod ")[0] for file in files)
        sys.path.insert(0, str(source / "python"))
        package = importlib.import_module("hearth") if (source / "python").exists() else None
        facts = surface.describe(release, package, set(re.findall(r'"([a-z_]+)"', code)))
        facts.update(f"variable hearthd {name}" for name in re.findall(r'"(HEARTH_[A-Z_]+)"', code))
        (target / "surface.txt").write_text("".join(f"{fact}\n" for fact in documented(facts, source)))
        store(release, facts, data)
        if "option nsctl cluster init --floating-address" in facts:
            hosts = ["192.0.2.2", "192.0.2.3", "192.0.2.4"]
            options = ["--out", f"{scratch}/lab", "--floating-address", "192.0.2.9"]
            release.run("nsctl", "cluster", "init", *hosts, *options, check=True)
            Path(scratch, "lab", hosts[0], "keepalived.conf").rename(data / "keepalived.conf")
        if "command nsctl lease grant" in facts:
            store_leases(release, data)
        pack(data, target / "data.tar.xz")
    store_labs(release, target / "lab.tar.xz")


if __name__ == "__main__":
    main()
