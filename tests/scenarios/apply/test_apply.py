"""`nsctl cluster apply`, with the real Ansible, sshd and systemd.

`docs/guides/change-a-cluster.md` shows the ordinary changes, and its test makes them.
"""

import os
import re
import shlex
import shutil
import signal
import subprocess
from pathlib import Path

import pytest
from lab.applying import PLAN, WITH_ADDRESS, admit, append, apply, files, found, is_healthy, nsctl, start, states, stops
from lab.lab import FLOATING, HOSTS, VOTERS, Callers, edit
from lab.machines import INTERFACE
from lab.processes import LONG_PATIENCE, until

pytestmark = [pytest.mark.slow, pytest.mark.machines(*VOTERS), pytest.mark.hosts("bench", "desk", "pc")]
current, debian = pytest.mark.ansible, pytest.mark.ansible("debian")
#: The option of `apply` that installs the `hearthd` of this build.
THIS_PROGRAM = '--program "$(command -v hearthd)"'


@pytest.mark.full
@pytest.mark.parametrize("ansible", [pytest.param("current", marks=current), pytest.param("debian", marks=debian)])
def test_three_bare_hosts_become_a_cluster_that_returns_after_a_power_failure(lab, ansible):
    # Ansible would take these for a template, a variable and a list.
    out = "it's {{ 7 * 7 }}, $HOME: $(touch x) ü"
    nsctl(f"cluster init {' '.join(VOTERS)} --out {shlex.quote(out)} {WITH_ADDRESS}")
    os.symlink(out, "lab")
    append("[settings]\nlog-level = 'info'\nhttp-token-file = \"{{ 7 }} it's\"")
    edit("lab/admin/access.toml", 'who = "loopback"', 'who = "key"')
    for host in VOTERS:
        Path(out, host, "{{ 7 }} it's").write_text("0123456789abcdef0123456789abcdef\n")
    here, there = files(out), states(lab)
    assert "alpha: needs hearthd" in nsctl(f"cluster apply {shlex.quote(out)} --dry-run")
    assert (files(out), states(lab)) == (here, there)

    assert "3 of 3; 1 may fail" in nsctl(f"cluster apply {shlex.quote(out)}")
    assert not list(Path().rglob("x"))
    register = "import Pyro5.api as p; ns = p.locate_ns(); ns.register('a', 'PYRO:a@b:1'); print(ns._pyroUri.host)"
    # A node learns of the holder in its next round.
    until("broadcasts lead to the address", lambda: lab.python("bench", register) == FLOATING)
    assert lab.run("alpha", "stat -c '%a %U' /etc/hearth/cluster.key") == "600 hearth\n"

    here, there = files(out), states(lab)
    assert apply().count("needs no change") == 3
    assert (files(out), states(lab)) == (here, there)

    for host in VOTERS:
        lab.hosts[host].power_off()
    for host in VOTERS:
        lab.hosts[host].power_on()
    until("the cluster is back", lambda: is_healthy(lab))
    until("the address is back", lambda: "PYRO:a@b:1" in lab.run("bench", f"nsctl -n {FLOATING} lookup a", None))

    lab.run("desk", "ip address add 10.9.0.101/32 dev eth0")
    edit(PLAN, FLOATING, "10.9.0.101")
    assert "another machine answers at 10.9.0.101, so the cluster cannot move" in apply(code=4)
    edit(PLAN, "10.9.0.101", FLOATING)

    # As a site's own Ansible would.
    apply("-- --list-hosts")
    edit(PLAN, "'info'", "'warn'")
    lab.run("", "ansible-playbook -i lab/admin/inventory.yml lab/admin/apply.yml --check < /dev/null")
    assert stops(lab) == [0, 0, 0]


@current
@pytest.mark.machines(*HOSTS)
@pytest.mark.hosts()
def test_bad_input_changes_nothing(lab):
    nsctl(f"cluster init {' '.join(HOSTS)} --out lab {WITH_ADDRESS}")
    nsctl("cluster init pc --out other")
    subprocess.run("ip link set alpha down && sed -i /^beta/d ssh/known", shell=True, check=True)
    lab.run("gamma", "rm /etc/sudoers.d/operator")
    lab.run("bench", "mkdir -p /etc/keepalived && echo 'vrrp_instance web {}' > /etc/keepalived/keepalived.conf")
    lab.run("", "scp -rp other/pc pc: && scp -rp lab/desk desk:")
    lab.run("pc", "cp -r pc /etc/hearth")
    lab.run("desk", "cp -r desk /var/lib/")
    lab.spawn("desk", "node", "hearthd --config /var/lib/desk/hearthd.toml")
    until("the node listens", lambda: ":9092" in lab.run("desk", "ss -ltn"))
    here, there = files(), states(lab, HOSTS)
    output = apply(code=4)
    for expected in (
        "no host was changed",
        "alpha: it cannot be reached .*--limit '!alpha'",
        "beta: ssh does not know its host key",
        "gamma: sudo does not make the user root .* -K",
        "bench: /etc/keepalived/keepalived.conf is not Hearth's",
        "desk: its node was started by hand.*\n.*sudo mv -T /var/lib/desk/names /var/lib/hearth/names",
        "pc: it has a node of another cluster",
    ):
        assert re.search(expected, output), expected

    program = bytearray(Path(shutil.which("hearthd")).read_bytes()[:4096])
    program[18] = 183 if program[18] == 62 else 62
    Path("foreign").write_bytes(program)
    output = apply("--program foreign -- -u root --limit gamma", code=4)
    assert re.search("gamma: the program does not run there: it is for (aarch64|x86-64), and the host is", output)
    assert "make dist ARCH=aarch64" in output
    assert states(lab, HOSTS) == there
    assert here.items() <= files().items()

    append('\n[settings]\naudit-log = "audit.jsonl"')
    output = apply("-- -u root --limit gamma", code=4)
    assert 'gamma: hearthd.service would not start with audit-log = "audit.jsonl"' in output, output
    assert "no host was changed" in output and states(lab, HOSTS) == there

    # For Ansible, a host hides a group of the same name.
    nsctl("cluster init hearth beta gamma --out named")
    output = start("cluster apply named -- --list-hosts").communicate()[0]
    assert "hosts (3)" in output, output


@pytest.mark.full
@pytest.mark.parametrize(
    "reads",
    [pytest.param("linearizable", marks=current), *(pytest.param(it, marks=debian) for it in ("available", "stale"))],
)
def test_a_change_that_cuts_a_node_off_is_rolled_back(lab, reads):
    found(lab, f"--reads {reads}")
    before = lab.run("alpha", "sha256sum /etc/hearth/*")
    # The firewalls do not admit this port.
    edit(PLAN, "peer-port = 9092", "peer-port = 9095")
    output = apply("--timeout 45", code=4)
    assert re.search("(?s)alpha is not back in the cluster.*the end of its log.*put its earlier files back", output)
    assert "alpha is not back in the cluster: alpha cannot be reached from beta at alpha:9095" in output
    assert stops(lab) == [2, 0, 0]
    assert lab.run("alpha", "sha256sum /etc/hearth/*") == before
    until("the cluster is healthy", lambda: is_healthy(lab))
    lab.nsctl("register lab.fan PYRO:fan@bench:1")
    if reads != "available":
        return
    # The printed restarts stop there too.
    printed = nsctl("cluster verify lab", code=4).replace("nsctl cluster wait lab $host ||", "$W lab $host ||")
    script = "\n".join(re.findall("^     ((?:ssh|for) .*)", printed, re.M))
    variables = {**os.environ, "W": "nsctl --timeout 15 cluster wait"}
    done = subprocess.run(["bash", "-c", script], env=variables, stdin=subprocess.DEVNULL, capture_output=True)
    assert b"alpha is not back in the cluster" in done.stderr, done
    assert stops(lab) == [3, 0, 0]
    lab.run("bench", "nsctl -n beta register lab.fan2 PYRO:fan@bench:1")


@debian
@pytest.mark.machines(*VOTERS, "bench")
@pytest.mark.hosts("pc")
def test_with_one_voter_down_no_other_is_restarted(lab):
    found(lab)
    append("[[learner]]\nhost = 'bench'")
    apply()
    lab.hosts["bench"].power_off()
    append("[settings]\nautoclean = 600")
    output = apply(code=4)
    assert "bench: left out, because it is switched off" in output and "gamma: up to date" in output
    assert "run this command again" in output.splitlines()[-1] and "1. Check" not in output
    assert stops(lab) == [1, 1, 1]

    lab.hosts["gamma"].power_off()
    edit(PLAN, "600", "700")
    assert "gamma: it cannot be reached" in apply(code=4)
    assert re.search(
        "alpha must not be stopped: .*gamma. does not answer", apply("--timeout 10 -- --limit '!gamma'", code=4)
    )
    assert stops(lab) == [1, 1, 1]

    # It returns with a new disk.
    lab.run("", "rm -r disks/gamma/*")
    for host in "gamma", "bench":
        lab.hosts[host].power_on()
    assert re.search("gamma: it is node 3 of the cluster, and has no data.*--rejoin", apply(code=4))
    assert "3 of 3; 1 may fail" in apply("--rejoin --yes")
    assert "PYRO:lamp" in lab.run("pc", "nsctl -n gamma lookup lab.lamp")


@debian
def test_a_recovered_node_gets_the_others_back(lab):
    found(lab)
    for host in VOTERS:
        lab.run(host, "systemctl stop hearthd")
    for host in "beta", "gamma":
        lab.run(host, "rm -r /var/lib/hearth")
    lab.run("alpha", "hearthd recover --force-new-cluster --config /etc/hearth/hearthd.toml --yes")
    assert "3 of 3; 1 may fail" in apply("--rejoin")
    assert "PYRO:lamp" in lab.run("pc", "nsctl -n gamma lookup lab.lamp")

    edit(PLAN, "client-tls", f'floating-address = "{FLOATING}"\nfloating-interface = "{INTERFACE}"\nclient-tls')
    output = apply()
    assert output.rindex("keepalived has its file") < output.index("started the node")

    # Until the last restart, the nodes differ in the way in which nsctl must ask them.
    edit(PLAN, "client-tls = false", "client-tls = true")
    append("[settings]\nkey = 'a secret of the clients'")
    assert "a secret" not in apply("-- -v --diff")
    assert stops(lab) == [3, 3, 3]


@debian
@pytest.mark.full
def test_one_voter_gets_out_of_interrupted_and_wrong_changes(lab):
    nsctl("cluster init alpha --out lab")
    assert "pauses" not in apply()
    lab.nsctl("register lab.lamp PYRO:lamp@bench:4002")
    for _ in 1, 2:
        nsctl("cluster rotate-key lab")
        apply()
    assert "Step 3 of 3" in nsctl("cluster rotate-key lab")
    key = Path("lab/admin/cluster.key").read_text()
    assert "only ends that rotation" in nsctl("cluster rotate-key lab --apply --yes")
    assert Path("lab/admin/cluster.key").read_text() == key

    admit(lab, "9290-9293")
    # No node ever runs with the port in between.
    edit(PLAN, "\nport = 9090", "\nport = 9190")
    nsctl("cluster update lab")
    edit(PLAN, "\nport = 9190", "\nport = 9290")
    assert apply().count("the service pauses during each restart") == 1

    append("[[voter]]\nhost = 'beta'\nport = 9290")
    assert "voters ready: 2 of 2" in apply()

    # Rules that shut the administrator out need no restart, and still reach only one host.
    rules, before = Path("lab/admin/access.toml"), stops(lab, ["alpha", "beta"])
    good = rules.read_text()
    rules.write_text("[[rule]]\nwho = '10.9.0.99'\nmay = 'read'\n")
    assert apply("--timeout 30", code=4).count("put its earlier files back") == 1
    assert [lab.run(host, "cat /etc/hearth/access.toml") for host in ("alpha", "beta")] == [good, good]
    assert stops(lab, ["alpha", "beta"]) == before
    assert sum("Reloading " in it for it in states(lab, ["alpha", "beta"])) == 1
    until("the earlier rules apply", lambda: lab.nsctl("cluster health", None).startswith("healthy"))
    rules.write_text(good)

    # A voter moves to another host with its data.
    lab.run("beta", "systemctl disable hearthd && systemctl stop hearthd")
    lab.run("beta", "tar -cf moved.tar /var/lib/hearth/names /etc/hearth/cluster.key")
    lab.run("", "scp homes/beta/moved.tar gamma:")
    lab.run("gamma", "tar -xf moved.tar -C /")
    edit(PLAN, "'beta'", "'gamma'")
    assert "voters ready: 2 of 2" in apply("--yes")
    assert re.search(r"(?m)^2 .*gamma", lab.nsctl("cluster members"))
    assert "PYRO:lamp" in lab.run("pc", "nsctl -n gamma -p 9290 lookup lab.lamp")


@current
@pytest.mark.full
def test_killed_at_each_step_it_ends_verified(lab):
    plugins = f"ANSIBLE_CALLBACK_PLUGINS={shlex.quote(str(Path(__file__).parent))}/killer"

    def run_in_pieces():
        """Returns the first word of each step after which it was killed."""
        Path("killed").write_text("")
        while True:
            process = start("cluster apply lab", f"{plugins} KILLED={os.getcwd()}/killed")
            code = process.wait()
            if code != -signal.SIGKILL:
                assert code == 0, process.stdout.read()
                return set(Path("killed").read_text().split())

    nsctl(f"cluster init {' '.join(VOTERS)} --out lab {WITH_ADDRESS}")
    assert run_in_pieces() >= {"copied", "installed", "enabled", "started", "keepalived"}
    lab.run("", f"for n in $(seq 20); do nsctl -n {FLOATING} register n$n PYRO:a@b:$n; done")
    append("[settings]\nautoclean = 600")
    assert run_in_pieces() == {"copied", "started", "serves"}
    assert lab.nsctl("list n").count("PYRO:a@b:") == 20
    assert not any(".before-apply" in it for it in states(lab))


@current
@pytest.mark.full
def test_a_cluster_of_the_last_release_that_was_started_by_hand_is_upgraded_while_a_program_calls(lab, earlier):
    lab.run("", f"{earlier}/nsctl cluster init {' '.join(VOTERS)} --out lab {WITH_ADDRESS}")
    for host in VOTERS:
        lab.run("", f"scp -rp lab/{host} {earlier}/hearthd {host}:")
    keepalived = "sudo install -D {0}/keepalived.conf /etc/keepalived/keepalived.conf -m 644"
    for host in VOTERS:
        lab.run("", f"ssh {host} '{keepalived.format(host)} && sudo systemctl enable keepalived'")
        lab.run(host, f"systemctl start keepalived && chown -R root /home/operator/{host}")
        lab.nodes[host] = lab.spawn(host, "node", f"./hearthd --config /home/operator/{host}/hearthd.toml")
    until("the cluster is healthy", lambda: lab.nsctl("cluster health", None).startswith("healthy"))
    lab.nsctl("register lab.lamp PYRO:lamp@bench:4002")

    # Its nodes were started by hand, so they first move as the refusal says.
    moves = re.findall("^    (sudo .*)", apply(code=4), re.M)
    for host in VOTERS:
        lab.run(host, "pkill -x hearthd")
        assert lab.nodes[host].wait(LONG_PATIENCE) == 0
        lab.run("", f"ssh {host} {shlex.quote(next(it for it in moves if f'/{host}/' in it))}")
        process = start(f"cluster apply lab --program {earlier}/hearthd -- --limit {host}")
        assert f"{host}: serves in the cluster" in (output := process.communicate()[0]), output
    assert apply().count("needs no change") == 3
    version = lab.run("", f"{earlier}/hearthd --version").split()[-1]
    assert lab.nsctl("-o json cluster status").count(f'"{version}"') == 3

    with Callers(lab, "bench", ["retry"]) as callers:
        callers.go()
        assert apply(THIS_PROGRAM).count(f"in place of hearthd {version}") == 3
        calls = callers.calls()
    assert all(len(it) > 10 and not any(call["error"] for call in it) for it in calls.values()), calls
    assert f'"{version}"' not in lab.nsctl("-o json cluster status")


@debian
@pytest.mark.parametrize("has_record", [True, pytest.param(False, marks=pytest.mark.full)])
def test_hosts_that_the_last_release_has_set_up_are_upgraded(lab, earlier, has_record):
    path = f'PATH={shlex.quote(earlier)}:"$PATH"'
    nsctl(f"cluster init {' '.join(VOTERS)} --out lab {WITH_ADDRESS}", variables=path)
    apply(variables=path)
    if not has_record:
        # As release 0.6.0 has left them.
        Path("lab/admin/applied.txt").unlink()
        for host in VOTERS:
            lab.run(host, "rm /etc/hearth/.applied")
    lab.nsctl("register lab.lamp PYRO:lamp@bench:4002")
    version = f'"{nsctl("--version", variables=path).split()[-1]}"'
    assert lab.nsctl("-o json cluster status").count(version) == 3
    assert "3 of 3; 1 may fail" in apply(THIS_PROGRAM)
    assert version not in lab.nsctl("-o json cluster status")
    assert stops(lab) == [1, 1, 1]
    runs = Path("lab/admin/applied.txt").read_text().splitlines(keepends=True)
    assert len(runs) == 1 + has_record
    for host in VOTERS:
        assert lab.run(host, "cat /etc/hearth/.applied") == runs[-1]
        assert Path("lab/admin/apply/hearthd.service").read_text() in lab.run(host, "systemctl cat hearthd")
        assert lab.run(host, "systemctl show --value -p StateDirectory hearthd") == "\n"
    assert "PYRO:lamp" in lab.run("pc", f"nsctl -n {FLOATING} lookup lab.lamp")


@debian
@pytest.mark.full
@pytest.mark.machines("alpha")
def test_a_site_can_still_run_the_playbook_that_the_last_release_has_written(lab, earlier):
    path = f'PATH={shlex.quote(earlier)}:"$PATH"'
    nsctl("cluster init alpha --out lab", variables=path)
    apply(variables=path)
    append("[settings]\nautoclean = 700")
    variables = "-e hearth_nsctl=$(command -v nsctl) -e hearth_timeout=300"
    lab.run("", f"LC_ALL=C.UTF-8 ansible-playbook -i lab/admin/{{inventory,apply}}.yml {variables}")
    assert "alpha: up to date" in nsctl("cluster verify lab")


@debian
@pytest.mark.full
def test_a_setting_with_which_a_node_does_not_start_is_put_back_and_several_changes_go_at_once(lab):
    found(lab, WITH_ADDRESS)
    plan = Path(PLAN).read_text()
    lab.run("alpha", "mkdir /var/log/hearth/audit.jsonl")
    append('[settings]\naudit-log = "/var/log/hearth/audit.jsonl"')
    output = apply("--timeout 45", code=4)
    assert re.search("(?s)its log is:.*audit.jsonl.*put its earlier files back.*serves in the cluster again", output)
    until("the cluster is healthy", lambda: is_healthy(lab))

    Path(PLAN).write_text(re.sub("(?m)^floating-.*", "", plan))
    rules = 'who = "cluster-key"\nmay = ["read", "write", "admin"]', 'who = "anyone"\nmay = "read"'
    Path("lab/admin/access.toml").write_text("".join(f"[[rule]]\n{it}\n" for it in rules))
    apply("--renew-certificates")
    for host in VOTERS:
        assert lab.run(host, "systemctl is-active keepalived", 3) == "inactive\n"
        assert "denied" in lab.run("pc", f"nsctl -n {host} register b PYRO:a@b:1", 6)
