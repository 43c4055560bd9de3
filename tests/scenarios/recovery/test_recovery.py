"""The commands of each procedure for a recovery run as the manual has them, after the failure that it is about."""

import re
from pathlib import Path

import pytest
from lab.lab import VOTERS
from lab.pages import PATIENT_NSCTL, Page, cases
from lab.processes import until

pytestmark = pytest.mark.machines(*VOTERS)

SECTIONS = cases("docs/guides/lost-nodes.md") | cases("docs/guides/backup-and-restore.md")
NAMES = "/var/lib/hearth/names"
BY_HAND = pytest.param("by_hand", marks=pytest.mark.slow)
#: The manual has two ways to let nodes join anew.
both_ways = pytest.mark.parametrize(
    "way", [BY_HAND, pytest.param("apply", marks=[pytest.mark.full, pytest.mark.ansible])]
)


def follow(lab, blocks, way=None):
    page = Page(lab)
    page.command(PATIENT_NSCTL, [])
    for command, shown, host in sum(blocks, []):
        if way != "by_hand" or not command.startswith("nsctl cluster apply lab"):
            # Root's shell is not in the directory of the login to which the files were copied.
            page.command(f"(cd / && {command})" if command.startswith("hearthd restore") else command, shown, host)
            continue
        if command.endswith("--dry-run"):
            continue
        if lab.run("alpha", "systemctl is-active hearthd", None) == "active\n":
            lab.nsctl("--yes cluster remove gamma")
        lab.update(options="--rejoin")
        lab.start_services()


def register(lab, numbers):
    for number in numbers:
        lab.run("", f"nsctl -n alpha register name.{number} PYRO:object@alpha:{number}")
    lab.run("", "nsctl -n alpha setmeta name.1 a b")


def found(lab):
    for host in VOTERS:
        lab.hosts[host].install()
    lab.init("--data-dir /var/lib/hearth")
    lab.start_services()
    register(lab, range(1, 6))


def crash(lab, *hosts, then="true"):
    for host in hosts:
        lab.run(host, f"systemctl kill -s KILL hearthd && systemctl stop hearthd && {then}")


def damage(lab, host):
    crash(lab, host, then=f"rm {NAMES}/rocksdb/CURRENT && ! systemctl start hearthd")


def healthy(lab, voters=3):
    members = "nsctl -n alpha -o json cluster members"
    until(f"{voters} voters", lambda: len(re.findall('"voter": *true', lab.run("", members, None))) == voters)
    lab.retry("", "nsctl --config lab/admin/nsctl.toml cluster health")


def all_there(lab, *hosts):
    for host in hosts:
        for number in range(1, 6):
            lab.run("", f"nsctl -n {host} lookup name.{number}")
        lab.run("", f"nsctl -n {host} register --replace later PYRO:object@alpha:9")


def exports(lab, hosts=VOTERS):
    return [lab.run("", f"nsctl -n {host} export 2> /dev/null") for host in hosts]


def give_to_alpha(lab, snapshot):
    lab.run("", f"scp {snapshot} alpha: && ssh alpha sudo cp {snapshot} /root/names.snap")


def change_after_a_backup(lab):
    """Saves a backup of a new cluster, and then changes its names in each way. Returns the exports of both states."""
    found(lab)
    lab.nsctl("snapshot save names.snap")
    backup = exports(lab, ["alpha"])
    for change in "register newer PYRO:o@beta:6", "setmeta name.1 c", "register --replace name.2 PYRO:o@beta:7":
        lab.run("", f"nsctl -n beta {change}")
    lab.run("", "nsctl -n beta remove name.3")
    return backup + exports(lab, ["alpha"])


def test_every_section_with_commands_is_run_here():
    assert set(re.findall(r'SECTIONS\["(.*?)"\]', Path(__file__).read_text())) == set(SECTIONS)


def test_a_restore_looks_at_the_hosts_before_it_stops_them():
    commands = [command for command, _, _ in sum(SECTIONS["Return a cluster to a backup"], [])]
    assert commands.index("nsctl cluster apply lab --rejoin --dry-run") < commands.index("systemctl stop hearthd")


@both_ways
def test_a_minority_is_lost(lab, way):
    found(lab)
    crash(lab, "gamma", then=f"rm -r {NAMES}")
    _, rejoin = SECTIONS["A node has lost its data"]
    follow(lab, [rejoin], way)
    healthy(lab)
    all_there(lab, "gamma")


@both_ways
def test_a_majority_is_lost(lab, way):
    found(lab)
    crash(lab, "alpha")
    crash(lab, "beta", "gamma", then=f"rm -r {NAMES}")
    recover, *rejoin = SECTIONS["A majority is lost"]
    follow(lab, [recover])
    if way == "apply":
        lab.run("alpha", "systemctl start hearthd")
        all_there(lab, "alpha")
    follow(lab, rejoin, way)
    healthy(lab)
    all_there(lab, "beta", "gamma")
    lab.retry("", "nsctl cluster verify lab")


@both_ways
def test_all_machines_were_restored(lab, way):
    found(lab)
    lab.nsctl("cluster transfer-leader 3")
    for host in "alpha", "beta":
        lab.run(host, f"systemctl stop hearthd && cp -a {NAMES} image && systemctl start hearthd")
    # These elections leave gamma with a later term than the restored nodes reach.
    for node in 1, 2, 3, 1, 2, 3:
        lab.retry("", f"nsctl --config lab/admin/nsctl.toml cluster transfer-leader {node}")
    lab.run("", "nsctl -n gamma register newest PYRO:object@gamma:1")
    crash(lab, "gamma")
    crash(lab, "alpha", "beta", then=f"rm -r {NAMES} && mv image {NAMES}")
    lab.start_services(["alpha", "beta"])
    lab.run("gamma", "systemctl start --no-block hearthd")
    lab.retry("", "nsctl -n gamma lookup newest 2>&1 | grep diverged")
    lab.run("", "! nsctl -n alpha lookup newest")
    assert re.search('"confirmed": *true', lab.nsctl("--endpoints gamma,alpha -o json snapshot save sound.snap"))
    follow(lab, SECTIONS["All machines were restored"], way)
    healthy(lab)
    all_there(lab, "gamma")
    lab.run("", "nsctl -n alpha lookup newest")


@both_ways
def test_a_running_cluster_returns_to_a_backup(lab, way):
    backup, _ = change_after_a_backup(lab)
    follow(lab, SECTIONS["Return a cluster to a backup"], way)
    healthy(lab)
    assert exports(lab) == [backup] * 3
    for host in VOTERS:
        lab.run("", f"! nsctl -n {host} lookup newer")
    all_there(lab, *VOTERS)
    lab.retry("", "nsctl cluster verify lab")


@both_ways
def test_a_return_to_the_wrong_backup_is_taken_back(lab, way):
    _, changed = change_after_a_backup(lab)
    blocks = SECTIONS["Return a cluster to a backup"]
    follow(lab, blocks, way)
    healthy(lab)
    give_to_alpha(lab, "before.snap")
    follow(lab, blocks[1:], way)
    healthy(lab)
    assert exports(lab) == [changed] * 3


@both_ways
def test_everything_is_lost(lab, way):
    found(lab)
    lab.nsctl("snapshot save names.snap")
    give_to_alpha(lab, "names.snap")
    crash(lab, *VOTERS, then=f"rm -r {NAMES}" if way == "by_hand" else "rm -r /var/lib/hearth")
    _, _, restore = SECTIONS["Return a cluster to a backup"]
    follow(lab, [restore], way)
    healthy(lab)
    all_there(lab, *VOTERS)
    assert "name.1" in lab.run("", "nsctl -n beta list")


@both_ways
def test_a_members_directory_is_damaged(lab, way):
    found(lab)
    damage(lab, "gamma")
    follow(lab, SECTIONS["A node has lost its data"], way)
    healthy(lab)
    all_there(lab, "gamma")


@pytest.mark.slow
@pytest.mark.machines("alpha")
def test_a_single_nodes_directory_is_damaged(lab):
    lab.hosts["alpha"].install()
    Path("homes/alpha/hearthd.toml").write_text(f'host = "0.0.0.0"\nstorage = "rocksdb:{NAMES}"\n')
    lab.run("alpha", "install -m 644 hearthd.toml /etc/hearth && systemctl start hearthd")
    register(lab, [1, 2, 3])
    lab.run("alpha", "nsctl -n localhost snapshot save /root/names.snap")
    register(lab, [4, 5])
    damage(lab, "alpha")
    follow(lab, SECTIONS["A single node's directory is damaged"])
    all_there(lab, "alpha")
    assert "PYRO:object@alpha:1" in lab.run("", "nsctl -n alpha lookup name.1")


@pytest.mark.slow
def test_a_member_is_permanently_gone(lab):
    found(lab)
    crash(lab, "gamma")
    follow(lab, SECTIONS["A member is permanently gone"])
    healthy(lab, 2)
    all_there(lab, "beta")


@pytest.mark.slow
def test_a_disk_is_full(lab):
    disk = "/var/lib/hearth"
    lab.run("gamma", f"mkdir {disk} && mount -t tmpfs -o size=96m,mode=700 tmpfs {disk}")
    found(lab)
    # Only what is free now: the node releases its reserve meanwhile, and that must stay free.
    lab.run("gamma", f"cd {disk} && dd if=/dev/zero of=filler bs=$(stat -f -c %S .) count=$(stat -f -c %a .)", None)
    lab.retry("", "nsctl -n alpha cluster health 2>&1 | grep 'nearly full'")
    lab.run("", "nsctl -n alpha register accepted PYRO:object@alpha:1")
    follow(lab, SECTIONS["A disk is full"])
    lab.run("gamma", f"rm {disk}/filler")
    lab.retry("", "nsctl -n gamma register --replace taken PYRO:object@alpha:1")
    all_there(lab, "gamma")
