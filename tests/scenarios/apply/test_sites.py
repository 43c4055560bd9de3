"""`nsctl cluster apply` with the firewalls, logins and Ansible settings of an institute."""

import json
import os
import pty
import re
from pathlib import Path

import pytest
from lab.applying import PLAN, WITH_ADDRESS, append, apply, nsctl, states
from lab.lab import FLOATING, VOTERS, edit
from lab.machines import INTERFACE

pytestmark = [pytest.mark.slow, pytest.mark.full, pytest.mark.machines("alpha")]
current, debian = pytest.mark.ansible, pytest.mark.ansible("debian")
with_both = pytest.mark.parametrize("_", [pytest.param("current", marks=current), pytest.param("debian", marks=debian)])


def script(path, text):
    Path(path).write_text(f"#!/bin/sh\n{text}\n")
    Path(path).chmod(0o755)


@debian
@pytest.mark.machines(*VOTERS)
def test_closed_ports_and_unknown_names_are_found_before_any_change(lab):
    rules = ["tcp dport 9092 reject with icmpx admin-prohibited", "tcp dport 9092 reject", "tcp dport 9090 drop"]
    for host, rule in zip(VOTERS, rules):
        lab.run(host, f"nft insert rule inet firewall input {rule}")
    edit(lab.hosts["alpha"].hosts_file, "gamma", "other")
    nsctl(f"cluster init {' '.join(VOTERS)} --out lab")
    before, output = states(lab), apply("--timeout 5", code=4)
    assert states(lab) == before
    assert re.search("from beta at alpha:9092: No route.*firewall.*9090.*9092.*9093.*9091", output)
    assert "beta cannot be reached from alpha at beta:9092: a firewall rejects" in output
    assert "this machine at gamma:9090: timed out; nor from alpha at gamma:9092: the name does not resolve" in output


@debian
@pytest.mark.machines("alpha", "beta", "desk")
def test_a_learner_that_needs_no_change_holds_nobody_up(lab):
    nsctl("cluster init alpha --out lab")
    append("[[learner]]\nhost = 'desk'")
    apply()
    lab.run("desk", "mount --bind -o ro /etc/hearth /etc/hearth")
    append("autoclean = 700", "lab/alpha/hearthd.toml")
    assert "desk: needs no change" in apply()
    lab.run("desk", "nft insert rule inet firewall input ip saddr 10.9.0.3 tcp dport 9092 reject")
    append("[[voter]]\nhost = 'beta'")
    assert "warning: desk cannot be reached from beta" in apply("--dry-run")


@debian
@pytest.mark.hosts("pc")
def test_a_machine_that_answers_only_arp_keeps_its_address(lab):
    lab.run("pc", f"ip address add {FLOATING}/24 dev eth0")
    lab.run("pc", "nft 'table inet shut { chain input { type filter hook input priority 0; policy drop; }; }'")
    nsctl(f"cluster init alpha --out lab {WITH_ADDRESS}")
    output = apply(code=4)
    assert "First take the address from that machine" in output.splitlines()[-1]
    assert "start keepalived" not in output.lower() and "ssh " not in output and "alpha: up to date" in output
    assert "make sure that no other machine has it" in nsctl("cluster verify lab", code=4)
    report = json.loads(lab.run("", "nsctl -o json cluster apply lab 2> /dev/null", 4))
    assert "First take the address" in report["warnings"][-1]
    assert lab.holders(["alpha"]) == []
    lab.run("pc", f"ip address delete {FLOATING}/24 dev eth0")
    assert "keepalived has its file" in apply()


@debian
@pytest.mark.hosts("pc")
def test_keepalived_is_installed_while_the_old_server_has_the_address(lab):
    lab.run("pc", f"ip address add {FLOATING}/24 dev eth0")
    # A package with the host's own keepalived, and with an example as on RHEL. The second source is dead.
    lab.run(
        "alpha",
        r"""set -e; umask 022; mkdir -p /srv/apt/it/{DEBIAN,etc/keepalived}
        mkdir -p /var/{lib/apt/lists,cache/apt/archives,log/apt}/partial
        cd /srv/apt; cp --parents /usr/sbin/keepalived /usr/lib/systemd/system/keepalived.service it
        echo 'vrrp_instance VI_1 {}' > it/etc/keepalived/keepalived.conf
        printf '%s\n' 'Package: keepalived' 'Version: 9' 'Architecture: all' 'Description: it' > it/DEBIAN/control
        dpkg-deb --build it; cp it/DEBIAN/control Packages; sum=$(sha256sum it.deb)
        printf '%s\n' 'Filename: it.deb' "Size: $(stat -c %s it.deb)" "SHA256: ${sum%% *}" >> Packages
        dpkg --purge keepalived; systemctl daemon-reload""",
    )
    nsctl(f"cluster init alpha --out lab {WITH_ADDRESS}")
    assert "Install keepalived there yourself" in apply(code=4)
    lab.run("alpha", "test ! -e /usr/bin/hearthd")
    lab.run("alpha", r"printf 'deb [trusted=yes] file:/srv/%s ./\n' apt dead > /etc/apt/sources.list")
    output = apply(code=4)
    assert output.index("installed keepalived") < output.index("started the node")
    assert lab.holders(["alpha"]) == []
    lab.run("pc", f"ip address delete {FLOATING}/24 dev eth0")
    assert "installed keepalived" not in apply()


@with_both
def test_where_plain_ansible_gets_in_apply_does(lab, _):
    lab.run("alpha", "nft insert rule inet firewall input tcp dport 2222 accept")
    lab.run("alpha", "echo Port 2222 >> /etc/ssh/sshd_config && systemctl restart ssh")
    lab.run("alpha", "printf '%s\n' 'Defaults requiretty' 'operator ALL=ALL' > /etc/sudoers.d/operator")
    lab.run("alpha", "echo operator:secret | chpasswd && cp /usr/bin/python3 /usr/bin/own && rm /usr/bin/python3*")
    append("ssh_extra_args = -p 2222\ntransfer_method = piped\n[defaults]\ninventory = site", ".ansible.cfg")
    append("[inventory]\nenable_plugins = ini", ".ansible.cfg")
    Path("site").write_text("alpha ansible_become_password=secret\nalpha.example.org ansible_host=alpha\n")
    script("programs/sudo", "echo no sudo on this machine >&2; exit 1")
    nsctl(f"cluster init alpha --out lab --floating-address {FLOATING}")
    Path("lab/admin/group_vars").mkdir()
    append("ansible_become: true\nansible_python_interpreter: /usr/bin/own", "lab/admin/group_vars/all.yml")
    lab.run("", "ansible alpha -b -m ping -e @lab/admin/group_vars/all.yml")
    apply("--dry-run -- -e @lab/admin/group_vars/all.yml")
    assert "--limit names no host of this cluster" in apply("-- --limit alpha.example.org", code=1)
    edit(".ansible.cfg", "[defaults]", "[defaults]\nno_log = true")
    edit("lab/admin/group_vars/all.yml", "become: true", "become: false")
    assert "alpha: needs hearthd" in apply("--dry-run")
    edit("lab/admin/group_vars/all.yml", "become: false", "become: true")
    assert "healthy" in apply()
    assert f'floating-interface = "{INTERFACE}"' in Path(PLAN).read_text()


@current
def test_nothing_passes_through_the_home_directory(lab):
    nsctl("cluster init alpha --out lab")
    apply("--dry-run")
    assert not Path("homes/alpha/.ansible").exists()
    append("[defaults]\nremote_tmp = ~/own", ".ansible.cfg")
    apply("--dry-run")
    assert Path("homes/alpha/own").exists()


@debian
def test_a_rotation_asks_once_for_the_password_of_sudo(lab):
    nsctl("cluster init alpha --out lab")
    apply()
    lab.run("alpha", "echo 'operator ALL=ALL' > /etc/sudoers.d/operator && echo 'operator: a\\{{ b' | chpasswd")
    pid, terminal = pty.fork()
    if pid == 0:
        command = "nsctl --timeout 300 cluster rotate-key lab --apply --yes -- -K; echo end $?; read"
        os.execlp("bash", "bash", "-c", command)
    output = ""
    while not re.search(r"end \d", output):
        output += os.read(terminal, 4096).decode()
        if output.endswith("password: "):
            os.write(terminal, b" a\\{{ b\n")
    assert "end 0" in output and output.count("password: ") == 1 and "{{ b" not in output, output
