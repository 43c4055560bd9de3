"""Unchanged programs and the loss of a node: the floating address, the proxy and the local learner.

No test judges a time; `measure_failover.py` measures those. Programs have no timeout, and nodes a long one, so a call
that nothing frees hangs until the test fails.
"""

import contextlib
import json
import os
import re
import signal
import time
from pathlib import Path
from unittest.mock import patch

import pytest
from lab.isolation import ROOT
from lab.lab import FLOATING, PROXY, VOTERS, Callers, edit
from lab.processes import PATIENCE, until
from lab.stored import extract_lab

PATIENT = "call-timeout = 600"
#: No election takes a node's majority away, however slow the machine is.
STEADY = 'election-timeout = "20000-21000"\nheartbeat-interval = 500'
#: For `BASH_ENV`: stops the next check whose command has the text in the file `stall`, and notes its exit code.
STALL = """
if [[ -s ~/stall && $BASH_EXECUTION_STRING == *"$(< ~/stall)"* ]] && mv ~/stall ~/stalling; then
    trap 'echo $? > ~/code' EXIT
    ip() { touch ~/parked; command ip "$@"; }
    echo $$ > ~/stalled
    kill -STOP $$
fi
"""
WAYS = [kind + host for kind in ("kept", "retry", "name") for host in ("", f"@{FLOATING}")]
EVERY_ANSWER = """
import socket, sys
sock = socket.socket(type=socket.SOCK_DGRAM)
sock.settimeout(5)
for host in "{}".split():
    sock.sendto(b"GET_NSURI", (host, 9091))
    try:
        print(sock.recv(100).decode().partition("@")[2])
    except TimeoutError:
        print("silence")
"""


def announces(lab, hosts, *locations):
    """Waits until these hosts answer a search with these locations."""
    code = EVERY_ANSWER.format(" ".join(hosts))
    until(f"{hosts} announce {locations}", lambda: lab.python("pc", code).split() == list(locations))


def health(lab, text, code):
    until(
        f"health says {text!r}",
        lambda: (
            text in (printed := lab.nsctl("cluster health", None)) and (printed.startswith("healthy") == (code == 0))
        ),
    )


def others(host):
    return [other for other in VOTERS if other != host]


def outlive(lab, fault, ways=WAYS, is_beside=False):
    """Lets programs on another machine, or beside the holder, make their first call after its fault. Returns errors."""
    holder = lab.settle()
    if not all("@" in way for way in ways):
        # After an earlier fault, a node may still name itself, and a program that finds it so stays with it.
        announces(lab, VOTERS, *[f"{FLOATING}:9090"] * 3)
        holder = lab.holder()
    with Callers(lab, holder if is_beside else "bench", ways) as callers, lab.fault(holder, fault):
        if fault == "stopped":
            assert lab.nodes[holder].wait(PATIENCE) == 0
        errors = callers.recover()
        lab.holder(others(holder))
    return errors


def assert_one_error_at_most(errors):
    for way, raised in errors.items():
        assert len(raised) <= (" kept" in way), errors


def watch(lab, holder):
    """Returns a function that asserts that the address has stayed since, unless a slow machine explains its move."""
    start = len(lab.log(holder, "keepalived"))

    def assert_it_has_stayed():
        holders, log = lab.holders(), lab.log(holder, "keepalived")[start:]
        # The node has not answered in time, or the others have not heard keepalived.
        is_excused = "failed (exited with status 1)" in log or "with same priority" in log
        assert holder in holders or is_excused, log

    return assert_it_has_stayed


def found_with_stalls(lab, settings):
    Path("stall.sh").write_text(STALL)
    lab.init(settings=settings)
    lab.start_keepalived(variables=f"BASH_ENV={Path('stall.sh').resolve()}")
    lab.start()


def stall(host, text):
    """Stops a host's next check that has `text`. Returns a function that lets it go on, and returns its exit code."""
    stalled, code = (Path(f"homes/{host}/{name}") for name in ("stalled", "code"))
    for file in stalled, code:
        file.write_text("")
    Path(f"homes/{host}/stall").write_text(text)
    process = Path("/proc", until("a check starts", stalled.read_text).strip())

    def state():
        with contextlib.suppress(OSError):
            return (process / "stat").read_text().split()[2]

    def resume():
        with contextlib.suppress(ProcessLookupError):
            os.kill(int(process.name), signal.SIGCONT)
        until("the check ends", lambda: not state())
        return code.read_text().strip()

    until("the check stops", lambda: state() in ("T", None))
    return resume


def test_programs_outlive_a_holder_that_is_stopped_killed_or_frozen(lab):
    lab.found(settings=PATIENT)
    lab.run("alpha", "keepalived --config-test -f ~/alpha/keepalived.conf")
    assert_one_error_at_most(outlive(lab, "stopped"))
    outlive(lab, "killed")
    outlive(lab, "frozen")
    outlive(lab, "frozen", [f"kept@{FLOATING}"], is_beside=True)


@pytest.mark.slow
def test_programs_outlive_a_holder_that_is_cut_off_or_unplugged(lab):
    lab.found(settings=PATIENT)
    for fault in "cut off", "cut off, VRRP passes":
        outlive(lab, fault)
    assert_one_error_at_most(outlive(lab, "unplugged"))
    assert_one_error_at_most(outlive(lab, "stopped", [f"kept@{FLOATING}", f"retry@{FLOATING}"], is_beside=True))
    holder = lab.settle()
    with Callers(lab, "bench", WAYS) as callers:
        lab.stop(lab.keepers, holder)
        callers.recover()
    until("the address leaves loopback", lambda: FLOATING not in lab.run(holder, "ip address"))


@pytest.mark.slow
def test_the_address_does_not_move_back_and_stays_without_a_majority(lab):
    lab.init(settings=f"call-timeout = 1\n{STEADY}")
    lab.start_keepalived()
    lab.start()
    first = lab.settle()
    with lab.fault(first, "killed"):
        second = lab.holder(others(first))
        assert_it_has_stayed = watch(lab, second)
    lab.settle()
    # Much longer than keepalived would wait.
    time.sleep(3)
    assert_it_has_stayed()

    second = lab.settle()
    first, last = others(second)
    lab.stop(lab.nodes, first)
    with lab.fault(second, "killed"):
        until("the node that runs has the address", lambda: lab.holders() == [last])
        assert "no quorum" in lab.run("bench", f"nsctl -n {FLOATING} --timeout 100 lookup lab.lamp", 5)


@pytest.mark.slow
def test_a_check_that_stalls_does_not_move_the_address(lab):
    found_with_stalls(lab, STEADY)
    for text in "readyz", "livez", "$?":
        holder, begin = lab.settle(), time.monotonic()
        assert_it_has_stayed, start = watch(lab, holder), len(lab.log(holder, "keepalived"))
        resume = stall(holder, text)
        time.sleep(2.5)
        code = resume()
        time.sleep(1)
        # On a slow machine, the stall may last as long as the check's timeout.
        if time.monotonic() - begin < 10:
            assert code and "timed_out" not in lab.log(holder, "keepalived")[start:], text
            assert_it_has_stayed()


@pytest.mark.slow
def test_a_killed_holder_resigns_and_a_dead_cluster_refuses_clients(lab):
    found_with_stalls(lab, PATIENT)

    # On a slow machine, the checks may run so far apart that a kill only lowers the priority. That takes another round.
    def resigns():
        holder = lab.settle()
        start = len(lab.log(holder, "keepalived"))
        with lab.fault(holder, "killed"):
            lab.holder(others(holder))
            return re.findall(r"Entering (\w+) STATE", lab.log(holder, "keepalived")[start:])[:1] == ["FAULT"]

    def notices_a_kill_between_two_runs():
        holder = lab.settle()
        resume = stall(holder, "$?")
        with lab.fault(holder, "killed"):
            lab.nodes[holder].wait(PATIENCE)
            has_failed = resume() == "1"
            # The check itself lets the dying node's last packets out.
            assert not has_failed or Path(f"homes/{holder}/parked").exists()
            return has_failed

    until("keepalived resigns", resigns)
    until("the next run fails", notices_a_kill_between_two_runs)
    for node in lab.nodes.values():
        node.kill()
        node.wait(PATIENCE)
    for host in VOTERS:
        until("the check passes again", lambda host=host: stall(host, "$?")() == "0")
    until("clients are refused", lambda: "refused" in lab.run("bench", f": <> /dev/tcp/{FLOATING}/9090", 1))


def register_at(lab, address):
    command = f"nsctl -n {address} register lab.lamp PYRO:lamp@bench:4002; nsctl -n {address} lookup lab.lamp"
    until(f"a client is served at {address}", lambda: lab.run("bench", command, None).endswith("@bench:4002\n"))


@pytest.mark.slow
def test_the_file_may_be_merged_with_one_that_has_vrrp_strict(lab):
    lab.init(voters=["alpha"])
    edit("homes/alpha/alpha/keepalived.conf", "global_defs {", "global_defs {\n    vrrp_strict")
    lab.start_keepalived(["alpha"])
    lab.start(["alpha"])
    register_at(lab, FLOATING)
    # This fails if keepalived ignores a line.
    lab.run("alpha", "keepalived --config-test -f ~/alpha/keepalived.conf")


@pytest.mark.slow
def test_the_interface_may_appear_after_keepalived_has_started(lab):
    lab.init(f"--floating-address {FLOATING} --floating-interface br0", voters=["alpha"])
    lab.start_keepalived(["alpha"])
    lab.wait_for("alpha", "keepalived", "br0")
    until("keepalived has read its file", lambda: re.search("FAULT|Stopped", lab.log("alpha", "keepalived")))
    assert lab.keepers["alpha"].poll() is None
    bridge = "ip link add br0 up type bridge && ip address flush eth0 && ip link set eth0 master br0"
    lab.run("alpha", f"{bridge} && ip address add 10.9.0.2/24 brd + dev br0")
    lab.start(["alpha"])
    register_at(lab, FLOATING)


def outlive_without_multicast(lab, floating, own):
    """`own` gives a voter's address, with its number in place of `{}`."""
    lab.init(f"--floating-address {floating}", PATIENT)
    for number, host in enumerate(VOTERS, 2):
        entry = f'host = "{host}"\n'
        edit("lab/admin/cluster.toml", entry, f'{entry}vrrp-address = "{own.format(number)}"\n')
        lab.drop(host, "no multicast")
    lab.update()
    lab.run("alpha", "keepalived --config-test -f ~/alpha/keepalived.conf")
    lab.start_keepalived()
    lab.start()
    register_at(lab, floating)
    for fault in "killed", "stopped":
        outlive(lab, fault, [f"kept@{floating}"])


@pytest.mark.slow
def test_unicast_works_where_multicast_is_dropped(lab):
    outlive_without_multicast(lab, FLOATING, "10.9.0.{}")


@pytest.mark.slow
def test_unicast_works_with_ipv6(lab):
    add_ipv6(lab)
    outlive_without_multicast(lab, "fd09::100", "fd09::{}")


def found_with_the_files_of_0_5_0(lab, earlier, vrrp_id=None):
    extract_lab("08849d7c", "founded")
    for host in VOTERS:
        with open(f"lab/{host}/hearthd.toml", "a") as settings:
            settings.write(f"{PATIENT}\n")
        if vrrp_id:
            file = Path(f"lab/{host}/keepalived.conf")
            file.write_text(re.sub(r"virtual_router_id \d+", f"virtual_router_id {vrrp_id}", file.read_text()))
        lab.run("", f"scp -rp lab/{host} {host}:")
    with patch.dict(os.environ, PATH=f"{earlier}:{os.environ['PATH']}"):
        lab.start_keepalived()
        lab.start()
        lab.settle()
    register_at(lab, FLOATING)


def verified(lab):
    def printed():
        text = lab.run("", "nsctl cluster verify lab; echo exit $?")
        assert "out of date" not in text, text
        return text.endswith("exit 0\n") and text

    return until("verify passes", printed)


def reload_keepalived(lab, host):
    start = len(lab.log(host, "keepalived"))
    lab.keepers[host].send_signal(signal.SIGHUP)
    until("the new check runs", lambda: "_stays) succeeded" in lab.log(host, "keepalived")[start:])


@pytest.mark.full
def test_hosts_change_from_the_file_of_0_5_0_one_by_one(lab, earlier):
    found_with_the_files_of_0_5_0(lab, earlier)
    assert "`nsctl cluster update` writes a better one" in verified(lab)
    assert "reload-or-restart keepalived" in lab.update()
    # The holder comes first, and its node is still that of the last release. Each node comes back as today's.
    first = lab.settle()
    for host in [first, *others(first)]:
        assert_it_has_stayed = watch(lab, lab.settle())
        reload_keepalived(lab, host)
        lab.settle()
        assert_it_has_stayed()
        outlive(lab, "killed", [f"kept@{FLOATING}"])
    for host in VOTERS:
        lab.stop(lab.nodes, host)
        lab.start([host])
        lab.settle()
    assert "keepalived" not in verified(lab)


@pytest.mark.full
def test_an_id_that_was_edited_for_0_5_0_reaches_a_new_voter(lab, earlier):
    found_with_the_files_of_0_5_0(lab, earlier, vrrp_id=7)
    assert "edited virtual_router_id" in verified(lab)
    with open("lab/admin/cluster.toml", "a") as plan:
        plan.write('[[voter]]\nhost = "desk"\n')
    voters = [*VOTERS, "desk"]
    assert "vrrp-id = 7 added" in lab.update(voters)
    reload_keepalived(lab, "alpha")
    lab.start_keepalived(["desk"])
    lab.start(["desk"])
    lab.settle(voters)
    # The only voter that runs must get the address from those with either file.
    for host in VOTERS:
        lab.stop(lab.nodes, host)
    until("desk alone has the address", lambda: lab.holders(voters) == ["desk"])


@pytest.mark.slow
def test_a_node_that_can_write_beats_one_that_only_reads(lab):
    lab.found(f"--floating-address {FLOATING} --reads available")
    holder = lab.settle()
    with lab.fault(holder, "cut off, VRRP passes"):
        until("the address leaves", lambda: holder not in lab.holders())
        lab.run(holder, f"hearthd probe {holder}:9093")


@pytest.mark.slow
def test_a_stopping_node_serves_until_the_address_has_left(lab):
    lab.init(settings=f'{PATIENT}\nlog-level = "info"')
    lab.run("alpha", f"ip address add {FLOATING}/32 dev eth0")
    lab.start()

    def status(route, address=FLOATING):
        return lab.run("bench", f"curl -so /dev/null -w '%{{http_code}}' 'alpha:9093/{route}?floating={address}'")

    assert [status("livez", "10.9.0.101"), status("readyz", "10.9.0.101"), status("livez", "x")] == [
        "503",
        "503",
        "400",
    ]
    until("alpha offers the address", lambda: [status("livez"), status("readyz")] == ["200", "200"])
    # keepalived would ask all nodes. Once none is asked, something else may move the address.
    until("no node is checked", lambda: lab.nsctl("cluster health", None).count("does not check it") == 3)
    lab.nodes["alpha"].terminate()
    lab.wait_for("alpha", "node", "serving until the floating address has moved")
    assert [status("livez"), status("readyz")] == ["503", "503"]
    lab.run("bench", f"nsctl -n {FLOATING} --timeout 100 register lab.lamp PYRO:lamp@bench:4002")
    assert lab.nodes["alpha"].poll() is None
    lab.run("alpha", f"ip address del {FLOATING}/32 dev eth0")
    assert lab.nodes["alpha"].wait(PATIENCE) == 0

    # When all stop, the holder has nobody to wait for.
    lab.run("beta", f"ip address add {FLOATING}/32 dev eth0")
    lab.stop(lab.nodes, "beta", "gamma")
    assert "no other voter can take" in lab.log("beta")


@pytest.mark.slow
def test_without_keepalived_broadcasts_lead_to_the_nodes(lab):
    lab.found()
    lab.add_learner("desk")
    members, floating = [*VOTERS, "desk"], f"{FLOATING}:9090"
    announces(lab, members, *[floating] * 4)
    assert lab.python("alpha", EVERY_ANSWER.format("0.0.0.0")) == floating
    lab.run("alpha", "ip address add 10.8.0.2/24 dev eth0")
    lab.run("pc", "ip address add 10.8.0.7/24 dev eth0")
    announces(lab, ["10.8.0.2"], "alpha:9090")
    own = "import Pyro4; ns = Pyro4.locateNS({!r}); print(ns.lookup(n := 'Pyro.NameServer').location, ns.list()[n])"
    for host in FLOATING, "beta":
        assert lab.python("bench", own.format(host)) == f"{host}:9090 PYRO:Pyro.NameServer@{host}:9090"

    def all_name_the_holder():
        holder = lab.holder()
        page = json.loads(lab.run("bench", "curl -s desk:9093/api/v1/cluster"))
        metrics = lab.run("bench", "curl -s alpha:9093/metrics beta:9093/metrics gamma:9093/metrics").splitlines()
        held = [line[-1] == "1" for line in metrics if f'hearth_floating_address_held{{address="{FLOATING}"}}' in line]
        return (
            f"{FLOATING} is held by node {VOTERS.index(holder) + 1} ({holder})\n" in lab.nsctl("cluster status")
            and [it["floating"] and it["floating"]["held"] for it in page["members"]] == [*held, None]
            and held == [host == holder for host in VOTERS]
        )

    until("status, page and metrics name the holder", all_name_the_holder)
    lab.stop(lab.keepers, *VOTERS)
    announces(lab, members, *(f"{host}:9090" for host in members))
    health(lab, f"no member has held the floating address {FLOATING} for 10 s", 5)
    assert f"{FLOATING} has no holder" in lab.nsctl("cluster status")
    assert 'hearth_alarms{source="floating"} 1' in lab.run("bench", "curl -s alpha:9093/metrics")

    lab.start_keepalived(["beta"])
    announces(lab, members, *[floating] * 4)
    health(lab, "cannot move to node 3 (gamma): keepalived does not check it", 0)


@pytest.mark.slow
def test_a_firewall_that_drops_vrrp_raises_an_alarm(lab):
    lab.found()
    for host in VOTERS:
        lab.drop(host, "no VRRP")
    health(lab, "has several holders: node 1 (alpha), node 2 (beta), node 3 (gamma). Let the firewalls pass VRRP", 5)
    assert "is held by node 1 (alpha) and node 2 (beta) and node 3 (gamma)" in lab.nsctl("cluster status")
    lab.run("bench", f"nsctl -n {FLOATING} lookup lab.lamp")
    for host in VOTERS:
        lab.drop(host, None)
    lab.settle()
    lab.run("bench", f"nsctl -n {FLOATING} lookup lab.lamp")


@pytest.mark.slow
def test_an_unusable_address_is_refused_with_the_way_out(lab):
    printed = lab.run("", "nsctl cluster init alpha beta gamma --out lab --floating-address 10.9.0.3", 2)
    assert "is the address of the node beta" in printed and not Path("lab").exists()
    lab.init(voters=["alpha"])
    hearthd = "hearthd --config alpha/hearthd.toml"
    for options, expected in [
        ("--floating-address 10.9.0.100/24", "without a port or a prefix length"),
        ("--floating-address 10.9.0.2", "10.9.0.2 is this machine's own address"),
        ("--floating-address 10.9.0.3 --initial-cluster alpha,beta,gamma", "is the address of the node beta"),
        ("--floating-address 10.9.0.255", "the whole subnet 10.9.0.0/24"),
        ("--floating-address 10.9.1.100", "in no subnet of this machine, which has 10.9.0.0/24 on eth0"),
        ("--floating-interface enp3s0", 'not on enp3s0; set interface = "eth0"'),
    ]:
        assert expected in (printed := lab.run("alpha", f"{hearthd} {options}", 2)), printed
    assert "needs a cluster" in lab.run("alpha", f"hearthd --floating-address {FLOATING}", 2)
    assert "no effect without" in lab.run("alpha", "hearthd --floating-interface eth0", 2)

    # A member starts although the subnet is missing, and its alarm ends when that comes.
    lab.start(["alpha"])
    lab.stop(lab.nodes, "alpha")
    edit("homes/alpha/alpha/hearthd.toml", FLOATING, "10.9.1.100")
    assert "in no subnet" in lab.run("alpha", f"{hearthd} --check-config", 2)
    lab.start(["alpha"])
    health(lab, "floating-address: 10.9.1.100 is in no subnet", 5)
    lab.run("alpha", "ip address add 10.9.1.2/24 dev eth0 && ip address add 10.9.1.100/32 dev eth0")
    health(lab, "healthy", 0)


@pytest.mark.slow
def test_a_running_cluster_gets_an_address_and_loses_it(lab):
    lab.init("--client-tls")
    lab.start()
    lab.nsctl("register lab.lamp PYRO:lamp@bench:4002")

    def restart_in_turn():
        for host in VOTERS:
            lab.stop(lab.nodes, host)
            lab.start([host])
            health(lab, "3 of 3", 0)

    line = f'floating-address = "{FLOATING}"\n'
    edit("lab/admin/cluster.toml", "client-tls", line + "client-tls")
    printed = lab.update()
    assert printed.index("reload-or-restart keepalived") < printed.index("Restart one node at a time"), printed
    lab.start_keepalived()
    restart_in_turn()
    lab.settle()
    tls = f"PYRO_SSL=1 PYRO_SSL_CACERTS={Path('lab/admin/ca.pem').resolve()}"
    find = "import Pyro5.api; ns = Pyro5.api.locate_ns(); print(ns._pyroUri.host, ns.lookup('lab.lamp').port)"
    assert lab.python("bench", find, tls) == f"{FLOATING} 4002"

    edit("lab/admin/cluster.toml", line, "")
    assert "ssh -t gamma sudo systemctl disable --now keepalived" in lab.update()
    restart_in_turn()
    announces(lab, VOTERS, *(f"{host}:9090" for host in VOTERS))
    assert "floating" not in lab.nsctl("cluster status")


@pytest.mark.slow
def test_two_clusters_share_a_subnet(lab):
    second = ["bench", "desk"]
    lab.found(settings=PATIENT)
    lab.init("--floating-address 10.9.0.101", "nobc = true", second, "other")
    lab.start_keepalived(second)
    lab.start(second)
    lab.settle(second, "other")
    holder = lab.settle()
    with lab.fault(holder, "killed"):
        lab.holder(others(holder))
        until("the first cluster answers", lambda: "lamp@" in lab.run("pc", f"nsctl -n {FLOATING} list", None))
        assert "unknown name" in lab.run("pc", "nsctl -n 10.9.0.101 lookup lab.lamp", 3)
    assert "not present in MASTER advert" not in lab.log("bench", "keepalived")


def add_ipv6(lab):
    for number, host in enumerate([*VOTERS, "bench"], 2):
        lab.run(host, f"ip address add fd09::{number}/64 dev eth0 nodad")


@pytest.mark.slow
def test_the_address_may_be_ipv6(lab):
    add_ipv6(lab)
    # At an address of its own, alpha needs a second socket.
    edit("homes/alpha.hosts", "127.0.1.1", "10.9.0.2")
    lab.found("--floating-address fd09::100", PATIENT)
    for fault in "frozen", "stopped", "killed":
        outlive(lab, fault, ["kept@fd09::100"])
    outlive(lab, "frozen", ["kept@fd09::100"], is_beside=True)
    announces(lab, ["beta"], "beta:9090")


WORKER = """
import sys, Pyro4, hearth

@Pyro4.expose
class Lamp:
    def shine(self):
        return "bright"

hearth.serve({Lamp: sys.argv[1]}, metadata={"lamp"}, ttl=100)
"""


@pytest.mark.slow
def test_the_address_works_with_tls_a_key_rules_checks_and_leases(lab):
    os.environ["PYRO_HMAC_KEY"] = "secret"
    lab.init(f"--floating-address {FLOATING} --client-tls --health-check tcp", f"{PATIENT}\nhealth-interval = 1")
    edit("lab/admin/access.toml", 'via = "pyro"\n', 'via = "pyro"\nmay_not = "write:dome."\n')
    lab.update()
    lab.start_keepalived()
    lab.start()
    holder = lab.settle()
    os.environ |= {"PYRO_SSL": "1", "PYRO_SSL_CACERTS": str(Path("lab/admin/ca.pem").resolve())}
    program = f"""
import sys, Pyro4, hearth
ns = Pyro4.locateNS(hmac_key=b"secret")
ns._pyroMaxRetries = 1
assert ns._pyroUri.host == "{FLOATING}"
ns.register("lab.dead", "PYRO:dead@bench:1", metadata=["dead"])
with hearth.publish("lab.lamp", "PYRO:lamp@bench:4002", ttl=100, ns=hearth.connect("{FLOATING}", hmac_key=b"secret")):
    print("ready")
    sys.stdin.readline()
    assert ns.lookup("lab.lamp").port == 4002
    try:
        ns.register("dome.shutter", "PYRO:o@bench:1")
    except Pyro4.errors.NamingError as error:
        print(error)
print(sorted(ns.list(prefix="lab.")))
"""
    Path("homes/bench/program.py").write_text(program)
    running = lab.spawn("bench", "program", "python program.py")
    lab.wait_for("bench", "program", "ready")
    lab.stop(lab.nodes, holder)
    running.communicate(b"\n", PATIENCE)
    printed = lab.log("bench", "program")
    assert running.returncode == 0 and "denied: " in printed and printed.endswith("['lab.dead']\n"), printed
    unhealthy = f"nsctl -n {FLOATING} list --health unhealthy"
    until("the dead name is unhealthy", lambda: "lab.dead" in lab.run("bench", unhealthy, None))


@pytest.mark.slow
def test_programs_on_the_holder_use_the_address_of_their_machine(lab):
    lab.init(settings="repair-addresses = true")
    # A client that may not read cannot ask for the voters.
    rule = '[[rule]]\nwho = "10.9.0.2"\nmay = "write:own"\nmay_not = "read"\n\n[[rule]]  # Pyro clients'
    edit("lab/admin/access.toml", "[[rule]]  # Pyro clients", rule)
    lab.update()
    # At an address of its own, beta needs a second socket.
    edit("homes/beta.hosts", "127.0.1.1", "10.9.0.3")
    lab.start()
    for host, own in ("alpha", "10.9.0.2"), ("beta", "10.9.0.3"):
        lab.run(host, f"ip address add {FLOATING}/32 dev eth0")
        Path(f"homes/{host}/worker.py").write_text(WORKER)
        lab.spawn(host, "worker", f"env PYRO_NS_HOST={FLOATING} PYRO_NS_BCPORT=1 python worker.py lamp.{host}")
        lab.run(host, f"nsctl -n {FLOATING} register repaired.{host} PYRO:o@0.0.0.0:7")
        assert lab.nsctl(f"lookup repaired.{host}") == f"PYRO:o@{own}:7\n"
        assert f"@{own}:" in lab.nsctl(f"wait lamp.{host} --timeout 100")
        may_read = "denied" not in lab.run(host, f"nsctl -n {FLOATING} list", None)
        assert may_read == (host == "beta")
        lab.run(host, f"ip address del {FLOATING}/32 dev eth0")
        assert (
            lab.python("bench", f"import Pyro4; print(Pyro4.Proxy('PYRONAME:lamp.{host}@gamma').shine())") == "bright"
        )


def doctor(lab, host, expected, variables=""):
    """Waits until the causes of all that `doctor` says about failover are these. Returns their texts."""

    def texts():
        report = json.loads(lab.run(host, f"{variables} nsctl -o json doctor 2> /dev/null", None))
        found = [it for it in report["findings"] if it["severity"] != "note" or it["cause"] == "failover"]
        Path("doctor.log").write_text(json.dumps(report["findings"], indent=1))
        is_right = report["healthy"] and [it["cause"] for it in found] == expected
        return is_right and " ".join(f"{it['text']} {it['fix']}" for it in found)

    return until(f"doctor on {host} finds {expected}", texts)


@pytest.mark.slow
def test_doctor_says_whether_programs_survive(lab):
    lab.init("")
    lab.start()
    assert "Give the cluster a floating address" in doctor(lab, "bench", ["one_node"])
    lab.run("bench", "echo 1 > /proc/sys/net/ipv4/ip_nonlocal_bind")
    doctor(lab, "bench", ["one_node"])
    assert "warning: Programs here do not survive" in lab.run("bench", "nsctl doctor")
    doctor(lab, "bench", ["ns_host_list", "one_node"], "PYRO_NS_HOST=alpha,beta,gamma")
    # The service unit waits until the proxy listens, or has exited.
    unit = (ROOT / "deploy/systemd/hearth-proxy.service").read_text()
    wait = unit.partition("ExecStartPost=")[2].partition("\n")[0]
    lab.run("pc", f"true & wait; MAINPID=$! {wait}", 1)
    lab.run("pc", f"MAINPID={lab.spawn('pc', 'proxy', f'{PROXY} alpha,beta,gamma').pid} {wait}")
    lab.add_learner("desk", "--local")
    for host, helper in ("pc", "proxy"), ("desk", "learner"):
        assert f"use the {helper} at localhost:9090" in doctor(lab, host, ["failover"])
        assert f"bypass the {helper}" in doctor(lab, host, ["bypass", "one_node"], "PYRO_NS_HOST=alpha")
    blocked = "PYRO_NS_BCPORT=1"
    assert "Set PYRO_NS_HOST=" not in lab.run("pc", f"{blocked} nsctl -n alpha doctor")
    assert "hearth-ns proxy alpha" in lab.run("bench", f"{blocked} nsctl -n alpha doctor", 1)

    edit("lab/admin/cluster.toml", "client-tls", f'floating-address = "{FLOATING}"\nclient-tls')
    lab.update()
    lab.stop(lab.nodes, *VOTERS)
    lab.start_keepalived()
    lab.start()
    holder = lab.settle()
    assert f"use the floating address at {FLOATING}:9090" in doctor(lab, "bench", ["failover"])
    assert f"Set PYRO_NS_HOST={FLOATING}" in lab.run("bench", f"{blocked} nsctl -n alpha doctor", 1)
    assert f"Set PYRO_NS_HOST={FLOATING}" in doctor(lab, "bench", ["one_node"], f"{blocked} PYRO_NS_HOST=alpha")
    # Programs beside a voter find it at localhost.
    assert "found localhost:9090" in doctor(lab, "alpha", ["one_node"])
    doctor(lab, "alpha", ["failover"], f"PYRO_NS_HOST={FLOATING}")
    lab.stop(lab.keepers, *others(holder))
    assert "no other node can take" in doctor(lab, "bench", ["one_node"])


@pytest.mark.slow
def test_a_local_learner_needs_no_disk_and_attracts_nobody(lab):
    lab.init("", PATIENT)
    lab.start()
    lab.add_learner("desk", "--local")
    lab.nsctl("register lab.lamp PYRO:lamp@bench:4002")
    files = sorted(os.listdir("lab/desk"))
    listening = lab.run("desk", "ss -Hltun").splitlines()
    open_ports = {
        line.split()[4].rpartition(":")[2]
        for line in listening
        if not any(local in line for local in (" 127.0.0.1:", " [::1]:"))
    }
    assert open_ports == {"9092"}, listening
    for host in VOTERS:
        with Callers(lab, "desk", ["kept", "name"]) as callers, lab.fault(host, "killed"):
            assert not any(callers.recover().values())
        health(lab, "3 of 3", 0)
    assert sorted(os.listdir("homes/desk/desk")) == files
