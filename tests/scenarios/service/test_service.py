"""The units of `deploy/systemd` do what `docs/guides/run-as-a-service.md` says."""

import re
import shutil
import time

import pytest
from lab.isolation import ROOT
from lab.lab import FLOATING, VOTERS, edit
from lab.machines import INTERFACE
from lab.processes import until

pytestmark = [pytest.mark.slow, pytest.mark.machines("alpha")]

SETTINGS = "/etc/hearth/hearthd.toml"
LOOKUP = "nsctl -n alpha lookup lab.lamp"


def unit(lab, item, host="alpha"):
    return lab.run(host, f"systemctl show --value -p {item} hearthd").strip()


@pytest.fixture
def alpha(lab):
    """A machine whose service runs with the manual's first example, and has `lab.lamp`."""
    host = lab.hosts["alpha"]
    host.install()
    example = re.search("(?s)# hearthd.toml(.*?)```", (ROOT / "docs/guides/run-as-a-service.md").read_text())[1]
    (host.home / "first").write_text(f'{example}http = "localhost:9093"\naudit-log = "/var/log/hearth/audit.jsonl"\n')
    lab.run("alpha", f"install -m 644 first {SETTINGS} && sudo -u hearth hearthd --config {SETTINGS} --check-config")
    lab.run("", "ssh alpha sudo systemctl enable --now hearthd && nsctl -n alpha register lab.lamp PYRO:lamp@bench:1")
    return host


def test_the_service_serves_other_machines_and_reports_from_its_sandbox(lab, alpha):
    for locate in "Pyro4.locateNS({})", "Pyro5.api.locate_ns({})":
        for ns in map(locate.format, ["", "'alpha'"]):
            lab.python("", f"import Pyro4, Pyro5.api; {ns}.register('lab.desk', {ns}.lookup('lab.lamp'))")
    until("the status counts the names", lambda: re.search("[23] names", unit(lab, "StatusText")))
    assert "\nprocess_start" in lab.run("alpha", "curl -fsS localhost:9093/metrics")
    lab.retry("alpha", "grep lab.desk /var/log/hearth/audit.jsonl")


def test_a_reload_keeps_the_process_and_a_wrong_setting_is_not_retried(lab, alpha):
    process = unit(lab, "MainPID")
    lab.run("alpha", "systemctl reload hearthd")
    until("the reload ends", lambda: "Reloaded" in alpha.journal("-uhearthd") and unit(lab, "ActiveState") == "active")
    assert unit(lab, "MainPID") == process
    lab.run("alpha", f"echo 'prot = 1' >> {SETTINGS} && ! systemctl restart hearthd")
    time.sleep(3)
    assert (unit(lab, "ActiveState"), unit(lab, "NRestarts")) == ("failed", "0")


def test_a_killed_server_returns_and_the_watchdog_ends_a_frozen_one(lab, alpha):
    for count, name in ("1", "KILL"), ("2", "STOP"):
        lab.run("alpha", f"kill -{name} {unit(lab, 'MainPID')}")
        until("a restart", lambda it=count: (unit(lab, "NRestarts"), unit(lab, "ActiveState")) == (it, "active"))
        lab.run("", LOOKUP)
    assert "Watchdog timeout" in alpha.journal("-uhearthd")


def test_drop_ins_add_an_hmac_key_and_a_directory_from_which_the_server_is_restored(lab, alpha):
    key = "PYRO_HMAC_KEY=0123456789abcdef"
    (alpha.home / "a.conf").write_text("[Service]\nEnvironmentFile=/etc/hearth/hmac.env\nReadWritePaths=/srv/backups\n")
    lab.run("alpha", f"install -d -o hearth /srv/backups && umask 077 && echo {key} > /etc/hearth/hmac.env")
    lab.run("alpha", "install -D -m 644 -t /etc/systemd/system/hearthd.service.d a.conf && systemctl daemon-reload")
    lab.run("alpha", f"sed -i s,/var/lib/hearth/snapshots,/srv/backups, {SETTINGS} && systemctl restart hearthd")
    lab.run("", f"! {LOOKUP} && {key} {LOOKUP}")
    snapshot = lab.retry("alpha", "ls /srv/backups/*.snapshot").strip()
    lab.run("alpha", "systemctl stop hearthd && mv /var/lib/hearth/names{,.old}")
    lab.run("alpha", f"hearthd restore {snapshot} -s rocksdb:/var/lib/hearth/names && systemctl start hearthd")
    lab.run("", f"{key} {LOOKUP}")


def test_the_unit_works_without_the_package_and_its_user(lab):
    shutil.copytree(ROOT / "deploy", "homes/alpha/deploy")
    lab.run("alpha", f'install "$(command -v hearthd)" /opt && install -D -m 644 deploy/etc/hearthd.toml {SETTINGS}')
    lab.run("alpha", "sed s,/usr/bin/,/opt/, deploy/systemd/hearthd.service > /etc/systemd/system/hearthd.service")
    lab.run("alpha", "systemctl daemon-reload && systemctl start hearthd && nsctl -n localhost register a PYRO:a@b:1")


@pytest.mark.parametrize("place", ["mkdir hearth && mount -t tmpfs tmpfs hearth", "mkdir own && ln -s own hearth"])
def test_the_data_moves_to_a_disk_or_behind_a_link(lab, alpha, place):
    lab.run("alpha", f"systemctl stop hearthd && cd /var/lib && mv hearth old && {place} && cp -r old/* hearth")
    lab.run("alpha", "systemctl start hearthd")
    lab.run("", f"{LOOKUP} && nsctl -n alpha register a PYRO:a@b:1")
    assert lab.run("alpha", "stat -Lc '%a %U' /var/lib/hearth") == "700 hearth\n"


@pytest.mark.parametrize("disk", ["/srv", "/var/lib/private", "/var/lib/private/hearth"])
def test_the_data_of_an_earlier_unit_stays_where_it_is(lab, disk):
    lab.hosts["alpha"].install()
    lab.run("alpha", f"mkdir -p {disk} && mount -t tmpfs -o mode=700 tmpfs {disk}")
    lab.run("alpha", f"printf '%s\\n' 'host=\"0.0.0.0\"' 'storage=\"rocksdb:/var/lib/hearth/names\"' > {SETTINGS}")
    earlier, restart = "/etc/systemd/system/hearthd.service", "systemctl daemon-reload && systemctl restart hearthd"
    shutil.copy(ROOT / "tests/scenarios/service/hearthd-0.6.0.service", "homes/alpha/earlier")
    lab.run("alpha", f"chmod -R a+rX /etc/hearth && cp earlier {earlier} && {restart}")
    lab.run("", "nsctl -n alpha register lab.lamp PYRO:lamp@bench:1")
    for change in f"rm {earlier}", "rm /var/lib/hearth", f"cp earlier {earlier}", f"rm {earlier}":
        lab.run("alpha", f"systemctl stop hearthd && {change} && {restart} && ls /var/lib/private/hearth/names")
        lab.run("", f"{LOOKUP} && nsctl -n alpha register --replace a PYRO:a@b:1")
    # Whoever deletes the data leaves the link.
    lab.run("alpha", f"systemctl stop hearthd && umount {disk} && rm -rf /var/lib/private/hearth && {restart}")


def test_the_service_does_not_start_while_the_disk_behind_the_link_is_missing(lab, alpha):
    lab.run("alpha", "systemctl stop hearthd && rm -r /var/lib/hearth && ln -s /srv/hearth /var/lib")
    lab.run("alpha", "! systemctl start hearthd && test ! -e /srv/hearth && test -L /var/lib/hearth")


def test_the_guides_read_the_files_of_the_service_through_sudo(lab, alpha):
    lab.retry("alpha", "ls /var/lib/hearth/snapshots/*.snapshot && echo 7.1 > /var/lib/hearth/audit.jsonl.1")
    given = f"REVISION=7.1 SNAPSHOT={lab.run('alpha', 'ls /var/lib/hearth/snapshots/*.snapshot').split()[0]}; "
    for page in "undo-a-removal", "backup-and-restore":
        lab.run("", given + re.search("(?m)^ssh -t .*", (ROOT / f"docs/guides/{page}.md").read_text())[0])
    lab.run("", "nsctl snapshot status names.snap")


def test_no_start_is_refused_after_many_failures(lab, alpha):
    lab.run("alpha", f"echo 'prot = 1' >> {SETTINGS}; for it in 1 2 3 4 5 6; do systemctl restart hearthd; done", 1)
    lab.run("alpha", f"sed -i /^prot/d {SETTINGS} && systemctl start hearthd")


@pytest.mark.machines(*VOTERS)
def test_a_boot_does_not_wait_for_the_majority_and_a_removed_node_is_not_restarted(lab):
    lab.init(f"--data-dir /var/lib/hearth --floating-address {FLOATING} --floating-interface {INTERFACE}")
    for host in VOTERS:
        lab.hosts[host].install()
        lab.run(host, f"install -D -m 644 -t /etc/keepalived {host}/keepalived.conf && systemctl enable keepalived")
    lab.start_services()
    lab.nsctl("register lab.lamp PYRO:lamp@bench:1")
    for host in lab.hosts.values():
        host.power_off()
    lab.hosts["alpha"].power_on()
    time.sleep(10)
    assert unit(lab, "ActiveState") == "activating"
    lab.run("", f"! {LOOKUP} --timeout 2")
    for host in "beta", "gamma":
        lab.hosts[host].power_on()
    until("alpha serves", lambda: unit(lab, "ActiveState") == "active")
    assert unit(lab, "NRestarts") == "0"
    until("the cluster is healthy", lambda: re.match("(?s)healthy.*3 of 3", lab.nsctl("cluster health", None)))
    lab.retry("", f"nsctl -n {FLOATING} lookup lab.lamp")

    lab.nsctl("--yes cluster remove alpha")
    until("alpha stays down", lambda: (unit(lab, "ActiveState"), unit(lab, "ExecMainStatus")) == ("failed", "3"))


@pytest.mark.machines("alpha", "desk")
def test_the_learners_unit_obeys_the_rules_of_the_cluster(lab):
    lab.init("--data-dir /var/lib/hearth", voters=["alpha"])
    lab.run("", "nsctl cluster init --add desk --learner --local --out lab")
    edit("lab/admin/access.toml", 'via = "pyro"\n', 'via = "pyro"\nmay_not = "write:dome."\n')
    lab.update(lab.hosts)
    for host in lab.hosts.values():
        host.install()
    lab.start_services(["alpha"])
    lab.nsctl("register lab.lamp PYRO:lamp@bench:1")
    shutil.copy(ROOT / "deploy/etc/learner.toml", "homes/desk/desk")
    lab.run("desk", r"""sed -i -E 's/^#(join|cluster-key|peer-tls)/\1/; s/,beta.*"/"/' desk/learner.toml""")
    lab.run("desk", "install -m 600 -o hearth desk/* /etc/hearth && systemctl enable --now hearthd-learner")
    lab.run("desk", "nsctl -n localhost lookup lab.lamp")
    for command in "register dome.shutter PYRO:a@b:1", "--yes cluster remove 1":
        assert "denied" in lab.run("desk", f"nsctl -n localhost {command}", 6)
    lab.retry("", "nsctl --config lab/admin/nsctl.toml cluster health")
