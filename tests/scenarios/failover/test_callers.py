"""`hearth.Proxy` across a network, where machines vanish without closing their connections."""

import contextlib
import importlib
import shlex
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from lab.hosts import sh
from lab.processes import PATIENCE, Node, raised, until
from workers import POOL, PROGRAM

import hearth
from hearth.common.pyro import Family

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("pyro", ["Pyro4", "Pyro5"])]
LARGE = "x" * 20_000_000


def start_worker(lab, host, pyro, variables="", **options):
    options = {"host": lab.hosts[host].address, "ns": "alpha", **options}
    words = shlex.join(["python", str(PROGRAM), pyro, host, repr(options)])
    worker = lab.spawn(host, "worker", f"env {variables} {words}")
    lab.wait_for(host, "worker", "serving ")
    return worker


def proxy_for(pyro, uri):
    return hearth.Proxy(Family(pyro).URI(uri), ns="alpha", timeout=PATIENCE)


@pytest.mark.hosts("alpha", "bench", "desk", "pc")
def test_calls_end_when_a_machine_vanishes_and_last_while_a_daemon_is_busy(lab, pyro):
    Node("-n", "0.0.0.0", host=lab.hosts["alpha"]).ready()
    start_worker(lab, "bench", pyro)
    start_worker(lab, "desk", pyro)
    start_worker(lab, "pc", pyro, "PYRO_SERVERTYPE=multiplex", metadata={"busy"})
    desk, pc = (proxy_for(pyro, f"PYRONAME:{host}").pid() for host in ("desk", "pc"))
    idle, connected, begin = proxy_for(pyro, "PYRONAME:bench"), [], Path("begin")
    idle.pid()
    oneway = proxy_for(pyro, "PYRONAME:bench")
    oneway.pid()

    def call(host, method, *args):
        proxy = proxy_for(pyro, f"PYRONAME:{host}")
        proxy._pyroSerializer = "marshal"
        proxy._pyroGetMetadata()
        connected.append(host)
        until("the calls may begin", lambda: begin.exists() or (method == "work" and len(connected) == 6))
        return getattr(proxy, method)(*args)

    done = {host: str(Path(f"{host}-done").resolve()) for host in ("bench", "pc")}
    with ThreadPoolExecutor(6) as threads, contextlib.ExitStack() as after_a_failure:
        # Otherwise the threads would never end.
        after_a_failure.callback(sh, "ip link set bench up")
        for file in done.values():
            after_a_failure.callback(Path(file).touch)
        calls = [("bench", "work", done["bench"]), ("bench", "pid"), ("bench", "length", LARGE)]
        *lost, half_sent = [threads.submit(call, *it) for it in calls]
        calls = [("pc", "work", done["pc"]), ("pc", "pid"), ("pc", "length", LARGE)]
        slow = [threads.submit(call, *it) for it in calls]
        until("both long calls run", lambda: all(Path(f"{file}.begun").exists() for file in done.values()))
        sh("ip link set bench down")
        begin.touch()
        oneway.set_later(2)

        assert {proxy_for(pyro, POOL).pid() for _ in range(30)} == {desk}
        closed = importlib.import_module(f"{pyro}.errors").ConnectionClosedError
        assert [type(raised(it.result, PATIENCE)) for it in lost] == [closed] * 2
        until("the idle proxy has noticed", idle._pyroConnection.has_ended)
        until("the proxy that awaits no reply has noticed", oneway._pyroConnection.has_ended)
        hearth.connect("alpha").register("bench", hearth.connect("alpha").lookup("desk"))
        assert idle.pid() == oneway.pid() == desk and half_sent.result(PATIENCE) == len(LARGE)

        # By now the busy daemon has not read for longer than it took to give up the other machine.
        time.sleep(5)
        Path(done["pc"]).touch()
        assert [it.result(PATIENCE) for it in slow] == [pc, pc, len(LARGE)]


@pytest.mark.hosts("alpha", "beta", "gamma", "bench", "desk")
def test_a_caller_behind_a_firewall_survives_the_node_in_its_variable(lab, pyro):
    lab.init("")
    lab.start()
    start_worker(lab, "bench", pyro)
    no_answers = "table inet wall { chain input { type filter hook input priority 0; udp sport 9091 drop; }; }"
    lab.run("desk", f"nft -f - <<< '{no_answers}'")
    program = f"""
import sys, threading, hearth, {Family(pyro).Proxy.__module__}
for line in sys.stdin:
    pids = {{hearth.Proxy("{POOL}", timeout={PATIENCE}).pid() for _ in range(10)}}
    # On a busy machine, it may still be learning the members.
    for thread in threading.enumerate()[1:]:
        thread.join()
    print(line.strip(), len(pids), flush=True)
"""
    caller = lab.spawn("desk", "caller", f"env PYRO_NS_HOST=alpha python -c {shlex.quote(program)}")

    def call(label):
        caller.stdin.write(f"{label}\n".encode())
        caller.stdin.flush()
        caller.wait_for(f"{label} 1\n")

    call("before")
    for fault in "unplugged", "killed":
        with lab.fault("alpha", fault):
            call(fault)


@pytest.mark.hosts("alpha", "beta", "gamma", "bench")
def test_a_worker_publishes_the_address_that_reaches_the_cluster_and_not_its_default_route(lab, pyro):
    lab.init("", settings='host = "0.0.0.0"')
    lab.start()
    for number, host in enumerate(("alpha", "beta", "gamma"), 1):
        lab.run(host, f"ip address add 192.168.5.{number}/24 dev eth0")
    lab.run("bench", "ip address add 192.168.5.20/24 dev eth0")
    lab.spawn("bench", "proxy", "hearth-ns proxy 192.168.5.1 --no-learn")
    lab.wait_for("bench", "proxy", "URI = ")

    def published(ns):
        program = f"""
import hearth, {pyro.replace("5", "5.api")} as pyro
pyro.Daemon.requestLoop = lambda daemon, _: print(daemon.locationStr)
hearth.serve({{type("Thing", (), {{}}): "thing"}}, ns=hearth.connect({ns!r}, timeout={PATIENCE}))
"""
        return lab.python("bench", program).split()[-1].rpartition(":")[0]

    assert [published("alpha"), published("192.168.5.2")] == [lab.hosts["bench"].address, "192.168.5.20"]
    lab.run("bench", f"ip address del {lab.hosts['bench'].address}/24 dev eth0")
    lab.run("bench", "ip link add wifi up type bridge && ip address add 172.20.0.20/24 dev wifi")
    lab.run("bench", "ip route replace default via 172.20.0.1")
    assert [published("192.168.5.1"), published("localhost")] == ["192.168.5.20"] * 2
