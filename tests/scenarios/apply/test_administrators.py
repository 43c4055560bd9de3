"""`nsctl cluster apply` from several copies of the directory, and beside what people have put on the hosts."""

import os
import re
import signal
from pathlib import Path

import pytest
from lab.applying import PLAN, WITH_ADDRESS, append, apply, nsctl, start, states
from lab.isolation import ROOT
from lab.lab import edit
from lab.processes import LONG_PATIENCE

pytestmark = [pytest.mark.slow, pytest.mark.machines("alpha")]
current, debian = pytest.mark.ansible, pytest.mark.ansible("debian")

WRITE = "nsctl -n alpha register --replace a PYRO:a@b:1"


def found_and_copy(lab):
    nsctl("cluster init alpha --out lab")
    apply()
    lab.run("", "cp -a lab second")


def read_until(process, text):
    assert any(print(line, end="") or text in line for line in process.stdout), text


@debian
def test_an_older_copy_gives_no_right_back_without_a_yes(lab):
    found_and_copy(lab)
    edit("lab/admin/access.toml", 'via = "pyro"\nmay = ["read", "write"]', 'via = "pyro"\nmay = "read"')
    apply()
    before = states(lab, ["alpha"])
    for _ in "without an edit", "with one":
        output = nsctl("cluster verify second", code=4)
        assert "this copy of the directory is behind" in output and "cluster apply" not in output
        append("# unrelated", "second/admin/access.toml")
    output = lab.run("", "echo n | nsctl cluster apply second", 4)
    assert re.search(r"(?s)alpha: needs a copy of access.toml.*is behind.*@neptune.*\(y/n\)", output), output
    assert "--yes" not in output
    assert "bring it up to date" in lab.run("", "ansible-playbook -i second/admin/{inventory,apply}.yml", 2)
    page = (ROOT / "docs/guides/certificates-and-keys.md").read_text()
    rotation = re.search(r"(?m)^\$ (nsctl cluster rotate-key lab .*)", page)[1]
    assert "no host was changed" in lab.run("", rotation.replace(" lab ", " second "), 4)
    assert states(lab, ["alpha"]) == before
    lab.run("", WRITE, 6)
    output = lab.run("", f"echo y | nsctl --timeout 300 cluster apply second && {WRITE}")
    assert output.count("alpha: needs a copy of access.toml") == 1, output
    assert lab.run("alpha", "cat /etc/hearth/access.toml.*~") == Path("lab/admin/access.toml").read_text()


@current
@pytest.mark.full
def test_files_that_a_person_has_put_on_the_host_are_replaced_only_after_a_yes(lab):
    lab.hosts["alpha"].install()
    lab.run("alpha", """echo 'storage = "rocksdb:/var/lib/hearth/names"' > /etc/hearth/hearthd.toml""")
    lab.run("alpha", "echo '# strict' > /etc/hearth/access.toml")
    lab.run("alpha", "chmod -R a+rX /etc/hearth && systemctl start hearthd")
    nsctl("cluster init alpha --out lab")
    assert "alpha has its own access.toml, hearthd.toml" in lab.run("", "echo n | nsctl cluster apply lab", 4)
    apply("--yes")
    lab.run("alpha", "grep strict /etc/hearth/access.toml.*~ && echo '# urgent' >> /etc/hearth/access.toml")
    assert "alpha has its own access.toml in" in apply(code=4)
    lab.run("alpha", "grep urgent /etc/hearth/access.toml")
    append("# urgent", "lab/admin/access.toml")
    assert "needs no change" in apply()


@current
@pytest.mark.full
def test_a_second_run_is_refused_and_one_that_has_lost_its_lock_touches_nothing(lab):
    found_and_copy(lab)
    append('[settings]\naudit-log = "/var/lib/hearth/names"')
    append("[settings]\nautoclean = 700", "second/admin/cluster.toml")
    # Its node does not start, so it waits.
    first = start("cluster apply lab --timeout 30")
    read_until(first, "started the node")
    os.killpg(first.pid, signal.SIGSTOP)
    lab.run("alpha", "touch -c -d '1 hour' /run/hearth-apply")
    assert "another run of apply has locked them" in nsctl("cluster apply second --yes", code=4)
    lab.run("alpha", "touch /run/hearth-apply")
    nsctl("cluster apply second --yes")
    before = states(lab, ["alpha"])
    os.killpg(first.pid, signal.SIGCONT)
    assert "another run of apply has taken over" in first.communicate(timeout=LONG_PATIENCE)[0]
    assert first.returncode == 4 and states(lab, ["alpha"]) == before


@debian
@pytest.mark.full
def test_a_rollback_without_its_backup_touches_nothing(lab):
    found_and_copy(lab)
    append('[settings]\naudit-log = "/var/lib/hearth/names"')
    drop_in = "[Service]\nExecStartPre=+/bin/rm -rf /etc/hearth/.before-apply"
    lab.run("alpha", f"install -D <(echo '{drop_in}') /etc/systemd/system/hearthd.service.d/a.conf")
    lab.run("alpha", "systemctl daemon-reload")
    output = apply("--timeout 10", code=4)
    assert lab.run("alpha", "cat /etc/hearth/hearthd.toml") == Path("lab/alpha/hearthd.toml").read_text()
    assert "so all files stay" in output


@debian
@pytest.mark.full
@pytest.mark.machines("alpha", "beta", "gamma", "desk")
def test_a_new_host_serves_nobody_without_the_hmac_key_of_the_others(lab):
    def give_key(host, key, prefix=""):
        drop_in = "[Service]\nEnvironmentFile=/etc/hmac.env"
        lab.run(host, f"install -D <(echo '{drop_in}') /etc/systemd/system/hearthd.service.d/a.conf")
        lab.run(host, f"echo {prefix}PYRO_HMAC_KEY={key} > /etc/hmac.env")

    def is_off(host):
        return "MainPID=0\nUnitFileState=disabled" in lab.run(host, "systemctl show -p MainPID,UnitFileState hearthd")

    give_key("alpha", "right")
    os.environ["PYRO_HMAC_KEY"] = "right"
    found_and_copy(lab)
    # A voter that is no founder gives a new node its vote at once.
    apply("--rejoin")
    append("[[voter]]\nhost = 'beta'")
    # systemd ignores this line.
    give_key("beta", "right", "export ")
    for variables in "", "-u PYRO_HMAC_KEY":
        assert "beta: other nodes have an HMAC key" in apply("--timeout 40", code=4, variables=variables)
    lab.run("beta", "test ! -e /etc/hearth")

    # Without its second voter, this cluster would stand still.
    give_key("beta", "wrong")
    assert "is stopped and disabled. It is no longer a member" in apply("--timeout 40", code=4)
    assert is_off("beta")
    lab.retry("", WRITE)
    give_key("beta", "right")
    lab.run("beta", "rm -r /var/lib/hearth/names")
    assert "2 of 2" in apply()

    append("[[voter]]\nhost = 'gamma'", PLAN)
    give_key("gamma", "wrong")
    for _ in "new", "with data":
        assert "is stopped and disabled. It is a member" in apply("--timeout 40", code=4)
        assert is_off("gamma")
    give_key("gamma", "right")
    assert "3 of 3; 1 may fail" in apply()

    append("[[learner]]\nhost = 'desk'")
    give_key("desk", "wrong")
    # The check must not wait for its timeout, because the node serves meanwhile.
    assert "does not have the HMAC key of the others" in apply("--timeout 7200 -- --limit desk", code=4)
    assert is_off("desk")
    lab.run("desk", "rm /etc/hmac.env")
    assert "desk: other nodes have an HMAC key" in apply("-- --limit desk", code=4)


@current
@pytest.mark.full
@pytest.mark.machines("alpha", "beta", "gamma")
def test_of_two_new_voters_the_one_that_fails_stays_a_member(lab):
    found_and_copy(lab)
    append("[[voter]]\nhost = 'beta'\n[[voter]]\nhost = 'gamma'")
    lab.run("gamma", "nft insert rule inet firewall input tcp dport 9090 reject with tcp reset")
    assert "gamma: the new node is stopped and disabled. It is a member" in apply("--timeout 60", code=4)
    lab.run("gamma", "nft insert rule inet firewall input tcp dport 9090 accept")
    assert "3 of 3; 1 may fail" in apply()

    # What runs leave behind if they are interrupted before a check that would have passed.
    lab.run("beta", "cd /etc/hearth && touch .unchecked && mkdir .before-apply && cp -a * .before-apply")
    lab.run("beta", "echo '# revoked since' >> /etc/hearth/.before-apply/access.toml")
    append('[settings]\naudit-log = "/var/lib/hearth/names"')
    assert "beta: serves in the cluster again" in apply("--timeout 45 -- --limit beta", code=4)
    lab.run("beta", "! grep revoked /etc/hearth/access.toml")

    # Another run is at work on a host that this one leaves out.
    lab.run("gamma", "umask 022 && echo elsewhere > /run/hearth-apply && touch -d '1 hour' /run/hearth-apply")
    assert "another run of apply has locked them" in apply("--yes -- --limit beta", code=4)
    lab.run("gamma", "rm /run/hearth-apply")

    # Another run begins there.
    first = start("cluster apply lab -- --limit beta")
    read_until(first, "beta: needs")
    os.killpg(first.pid, signal.SIGSTOP)
    lab.run("gamma", "echo 2027-01-01T00:00:00Z root@desk 0123456789abcdef > /etc/hearth/.applied")
    os.killpg(first.pid, signal.SIGCONT)
    assert "must not be stopped: another run of apply has begun" in first.communicate(timeout=LONG_PATIENCE)[0]
    # The node can read the lock that this run has left.
    lab.run("beta", "touch -c -d '1 hour' /run/hearth-apply")
    assert '"locked"' in lab.nsctl("-o json cluster status")


@debian
@pytest.mark.full
@pytest.mark.machines("alpha", "desk")
def test_a_key_in_the_file_of_one_host_counts_also_if_that_host_is_left_out(lab):
    nsctl("cluster init alpha --out lab")
    append('key = "sesame"', "lab/alpha/hearthd.toml")
    os.environ["PYRO_HMAC_KEY"] = "sesame"
    apply()
    append("[[learner]]\nhost = 'desk'")
    assert "desk: other nodes have an HMAC key" in apply("-- --limit desk", code=4)
    lab.update(["desk"])
    lab.hosts["desk"].install()
    lab.start_services(["desk"])
    lab.retry("", "nsctl cluster verify lab | grep '^desk: does not have the HMAC key of the others'")
    nsctl("cluster verify lab", code=4)


@debian
@pytest.mark.full
def test_a_founder_that_fails_its_check_is_said_to_stay_on(lab):
    nsctl("cluster init alpha --out lab")
    lab.run("alpha", "nft insert rule inet firewall input iif != lo tcp dport 9090 reject with tcp reset")
    assert "Its service was left on, so it may serve clients" in apply("--timeout 5", code=4)


@debian
@pytest.mark.full
def test_an_edit_for_keepalived_is_asked_about_and_the_record_of_an_emptied_host_is_not(lab):
    nsctl(f"cluster init alpha --out lab {WITH_ADDRESS}")
    assert "warning" not in apply()
    edit(PLAN, "client-tls", "vrrp-id = 7\nclient-tls")
    nsctl("cluster update lab")
    apply()
    lab.run("alpha", "echo '# urgent' >> /etc/keepalived/keepalived.conf")
    assert "alpha has its own keepalived.conf" in apply(code=4)

    lab.run("alpha", "systemctl disable --now hearthd keepalived")
    lab.run("alpha", "rm -r /{etc,var/lib}/hearth/* /etc/keepalived/keepalived.conf*")
    lab.run("", "rm -r lab && nsctl cluster init alpha --out lab")
    assert "behind" not in apply()
