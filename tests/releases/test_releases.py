"""What each release promised holds for the programs in HEARTH_BIN_DIR and for the Python package of this checkout."""

import json
import os
import re
import tarfile
from pathlib import Path

import pytest
import surface
from installation import Installation
from lab.stored import extract_lab

import hearth

HERE = Path(__file__).resolve().parent
#: From the oldest on, with what each was the first to store.
FIRST_TO_STORE = {
    "2843856": ["single", "cluster"],
    "f65d5bb": ["events.json", "names.snapshot", "export.jsonl"],
    "c15e71a": ["leases.json", "lab"],
    "c7fc9d8": ["export.csv"],
    "08849d7c": ["keepalived.conf"],
    "7cedfdae": ["removals.json"],
    "48f8b88a": [],
    "8f41f400": [],
}
RELEASES = list(FIRST_TO_STORE)
TODAY = Installation(Path(os.environ["HEARTH_BIN_DIR"]))
URI = "PYRO:object@localhost:4001"


def releases_with(name):
    (first,) = (index for index, stored in enumerate(FIRST_TO_STORE.values()) if name in stored)
    return pytest.mark.parametrize("release", RELEASES[first:])


@pytest.fixture
def data(release, tmp_path):
    with tarfile.open(HERE / release / "data.tar.xz") as archive:
        # Python before 3.11.4 has no filters, and later versions warn without one.
        archive.extraction_filter = getattr(tarfile, "data_filter", None)
        archive.extractall(tmp_path)
    return tmp_path


def names(folder):
    found = json.loads((folder / "names.json").read_text())
    assert len(found) > 20
    return found


def test_each_release_of_the_manual_is_tried():
    page = (HERE / "../../docs/reference/stability.md").read_text()
    assert re.findall(r"\| commit `(\w+)`", page) == RELEASES


def test_options_methods_routes_metrics_and_python_names_are_all_there():
    (listing,) = HERE.glob("*/surface.txt")
    promised = listing.read_text().splitlines()
    assert len(promised) > 500
    # One of each kind that is tried and not listed, so that a check which accepts everything fails.
    never = [
        "argument Hearth.Cluster.remove gone",
        "command hearthd gone",
        "command nsctl cluster gone",
        "option hearthd --gone",
        "option hearthd -z",
        "option hearthd verify --gone",
        "option nsctl cluster remove --gone",
        "variable hearthd HEARTH_GONE",
    ]
    assert surface.missing(TODAY, hearth, [*promised, *never]) == never


@releases_with("single")
def test_the_data_directory_of_one_node_opens_and_takes_more(data):
    storage = ("-s", f"rocksdb:{data}/single")
    TODAY.run("hearthd", "verify", *storage, check=True)
    with TODAY.server(*storage) as server:
        before = server.names()
        assert sorted(before) == sorted(names(data))
        TODAY.nsctl(server, "register", "new", URI)
    with TODAY.server(*storage) as server:
        assert server.names() == [*before, ["new", URI, []]]


@releases_with("cluster")
def test_the_data_directories_of_a_cluster_open_and_take_more(data):
    with TODAY.cluster(data / "cluster") as servers:
        TODAY.nsctl(servers[0], "register", "new", URI)
        for server in servers:
            assert sorted(server.names()) == sorted([*names(data / "cluster"), ["new", URI, []]])
        TODAY.nsctl(servers[1], "cluster", "health")


@releases_with("events.json")
def test_the_history_of_changes_stays(data):
    stored = json.loads((data / "events.json").read_text())["events"]
    assert len(stored) > 40
    with TODAY.server("-s", f"rocksdb:{data}/single") as server, server.proxy("Hearth.Registry") as registry:
        assert registry.events("0.0")["events"] == stored


@releases_with("removals.json")
def test_its_removals_are_taken_back(data):
    stored = json.loads((data / "removals.json").read_text())
    removed = [[entry["name"], entry["uri"], sorted(entry["metadata"])] for taken in stored.values() for entry in taken]
    assert len(removed) == 14
    with TODAY.server("-s", f"rocksdb:{data}/single") as server:
        for revision in stored:
            TODAY.nsctl(server, "--yes", "undo", revision)
        assert sorted(server.names()) == sorted(names(data) + removed)


@pytest.mark.parametrize("release", ["08849d7c"])
def test_a_removal_without_a_record_says_why_it_stays(data):
    with TODAY.server("-s", f"rocksdb:{data}/single") as server, server.proxy("Hearth.Registry") as registry:
        revision = registry.history("lab.9", 1)[0]["revision"]
        done = TODAY.run("nsctl", "-n", "127.0.0.1", "-p", str(server.port), "--yes", "undo", revision)
        assert done.returncode == 4 and "before 0.6.0" in done.stderr, done


@releases_with("lab")
@pytest.mark.parametrize("name", ["grown", "packaged"])
def test_a_lab_directory_is_updated_and_keeps_its_settings_and_keys(release, name, tmp_path, monkeypatch):
    def settings(host):
        done = TODAY.run("hearthd", "--config", f"lab/{host}/hearthd.toml", "--check-config", check=True)
        return set(re.findall(r"^\w.*? = .*?(?= +#|$)", done.stdout, re.MULTILINE))

    monkeypatch.chdir(tmp_path)
    extract_lab(release, name)
    hosts = ["alpha", "beta", "gamma", "bench"]
    before = {host: settings(host) for host in hosts}
    secrets = {file: file.read_bytes() for kind in ("key", "pem") for file in tmp_path.glob(f"lab/*/*.{kind}")}
    assert len(secrets) == 3 + 4 * len(hosts) and all(len(it) > 10 for it in before.values())
    TODAY.run("nsctl", "cluster", "update", "lab", check=True)
    assert {host: settings(host) for host in hosts} == before
    assert all(file.read_bytes() == content for file, content in secrets.items())


@releases_with("names.snapshot")
def test_a_snapshot_is_restored(data):
    storage = ("-s", f"rocksdb:{data}/restored")
    TODAY.run("nsctl", "snapshot", "status", f"{data}/names.snapshot", check=True)
    TODAY.run("hearthd", "restore", f"{data}/names.snapshot", *storage, check=True)
    with TODAY.server(*storage) as server:
        assert server.names() == names(data)


@releases_with("names.snapshot")
def test_a_snapshot_is_imported(data):
    with TODAY.server() as server:
        TODAY.nsctl(server, "import", f"{data}/names.snapshot")
        assert server.names() == names(data)


@releases_with("export.jsonl")
def test_an_export_is_imported(data):
    with TODAY.server() as server:
        TODAY.nsctl(server, "import", f"{data}/export.jsonl")
        assert sorted(server.names()) == sorted(names(data))


@releases_with("export.csv")
def test_an_export_as_csv_is_imported(data):
    with TODAY.server() as server:
        TODAY.nsctl(server, "import", f"{data}/export.csv")
        assert sorted(server.names()) == sorted(names(data))


@releases_with("leases.json")
@pytest.mark.parametrize("directory", ["leases", "restored"])
def test_leases_and_health_marks_stay_and_tokens_grow(data, directory):
    stored = json.loads((data / "leases.json").read_text())
    storage = ("-s", f"rocksdb:{data}/{directory}")
    if directory == "restored":
        TODAY.run("hearthd", "restore", f"{data}/leases.snapshot", *storage, check=True)
    with TODAY.server(*storage, "--health-check", "tcp") as server, server.proxy("Hearth.Registry") as registry:
        # A restore drops the marks.
        for key in ("name", "uri", "lease", *(("health", "health_since") if directory == "leases" else ())):
            assert [it[key] for it in registry.find()["names"]] == [it[key] for it in stored]
        lease = stored[0]["lease"]
        assert registry.renew_lease(lease) == 3600
        index, position = map(int, stored[2]["revision"].split("."))
        latest = max(index * 1000 + position, *(int(it.get("token") or 0) for it in stored))
        assert int(registry.register("new", "PYRONAME:a", None, lease)["token"]) > latest
        assert registry.revoke_lease(lease) == 3
    TODAY.run("hearthd", "verify", *storage, check=True)
