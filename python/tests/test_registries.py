"""A client stays with its registry and with nodes that serve it, and proves the cluster key to no other server."""

import contextlib
import socket
import subprocess
import sys
import threading
import time

import Pyro5.api
import pytest
from conftest import reserved_port
from faults import (
    PATIENCE,
    URI,
    Background,
    Tap,
    allows_for_stalls,
    endpoints,
    errors,
    proxy_for,
    single_node,
    stock_proxy,
    used_store,
)
from processes import needs
from test_members import learned
from test_start_ns import wait_until

import hearth


def nsctl(*words, **options):
    options = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True, **options}
    return subprocess.Popen([hearth.program("nsctl"), *map(str, words)], **options)


@pytest.fixture
def programs():
    started = []
    yield started
    for program in started:
        program.kill()
        print(program.communicate())


@contextlib.contextmanager
def broadcasts(monkeypatch, location):
    """Lets Pyro's search find nothing on this machine, and then `answer.location` by broadcast."""
    with socket.socket(type=socket.SOCK_DGRAM) as sock:
        sock.bind(("127.0.0.1", 0))
        answer = type("Answer", (), {"location": location})

        def serve():
            while sender := sock.recvfrom(100)[1]:
                sock.sendto(f"PYRO:Pyro.NameServer@{answer.location}".encode(), sender)

        Background(serve)
        items = {"NS_PORT": reserved_port(), "NS_BCPORT": sock.getsockname()[1], "BROADCAST_ADDRS": "127.0.0.1"}
        for item, value in items.items():
            monkeypatch.setenv(f"PYRO_{item}", str(value))
        yield answer


def standby(kind, *options, ttl=600):
    """Starts a program that waits for the name `a`, and then prints the time. It also prints what it waits for."""
    if kind == "lock":
        job = [sys.executable, "-c", "import time; print(time.monotonic(), flush=True); input()"]
        return nsctl("lock", "a", "--ttl", ttl, *options, "--", *job)
    code = (
        f"import logging, time, Pyro4, hearth\nlogging.basicConfig(); logging.getLogger('hearth').setLevel('INFO')\n"
        f"with hearth.elect('a', {URI!r}, {ttl}, hearth.connect(learn={not options})):\n"
        "    print(time.monotonic(), flush=True); input()"
    )
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True}
    return subprocess.Popen([sys.executable, "-c", code], **pipes)


def await_line(program, part):
    assert Background(lambda: any(part in line for line in program.stderr)).result()


@pytest.mark.slow
@pytest.mark.parametrize("kind", [pytest.param("lock", marks=needs("nsctl lock")), "elect"])
def test_after_a_restart_in_memory_a_standby_lets_the_last_lease_run_out(hearth_ns, programs, kind):
    ns, ttl = hearth.connect(), 10
    lease = ns.grant_lease(ttl)
    ns.register("a", URI, lease=lease)
    keeper = nsctl("lease", "keep-alive", lease)
    programs += [keeper, standby(kind, ttl=4)]
    await_line(programs[1], "held by")
    hearth_ns.kill()
    restart = time.monotonic()
    hearth_ns.start()
    # Its own lease is shorter.
    await_line(programs[1], "another registry answers, and the last holder may run")
    assert float(Background(programs[1].stdout.readline).result()) > restart + ttl


@pytest.mark.parametrize("options", [[], ["--no-learn"]], ids=["learning", "alone"])
@pytest.mark.parametrize("kind", [pytest.param("lock", marks=needs("nsctl lock")), "elect"])
def test_a_standby_does_not_wander_into_a_stray_server(monkeypatch, programs, tmp_path, kind, options):
    with single_node("-s", used_store(tmp_path / "data")) as real, single_node() as stray, Tap(stray) as tap:
        hearth.connect(real).register("a", URI)
        with broadcasts(monkeypatch, real.location) as answer:
            programs.append(standby(kind, *options))
            await_line(programs[0], "held by")
            answer.location = tap.location
            real.kill()
            wait_until(lambda: tap.count(b"events") >= 2 or tap.count(b"grant_lease"))
            real.start()
            hearth.connect(real).remove("a")
            hearth.connect(real).wait("a", PATIENCE)
        assert not tap.count(b"grant_lease")


def test_a_client_follows_another_registry_at_its_given_address_and_says_so(hearth_ns, caplog, monkeypatch):
    monkeypatch.setattr(hearth.common.rotation, "_LEARN_INTERVAL", 0)
    ns = learned(hearth.connect())
    hearth_ns.kill()
    hearth_ns.start()
    wait_until(lambda: ns.count() == 1 and "another registry answers at" in caplog.text)


@pytest.fixture
def changed(hearth_cluster):
    """Restarts all nodes but the first with more options. Returns a tap before that first node."""

    def change(*options):
        for node in hearth_cluster.nodes[1:]:
            node.kill()
            node._arguments += options
            node.start()
        return Tap(hearth_cluster.nodes[0])

    return change


@pytest.mark.slow
@needs("nsctl lock")
def test_a_learned_node_that_denies_a_client_is_left(hearth_cluster, changed, programs, tmp_path):
    (tmp_path / "access.toml").write_text('[[rule]]\nwho = "anyone"\nmay = ["read"]\n')
    hearth_cluster.nodes[0].kill()
    hearth_cluster.nodes[0]._arguments += ["--access", "off"]
    hearth_cluster.nodes[0].start()
    with changed("--access", f"{tmp_path}/access.toml") as tap, proxy_for(tap.location, "--timeout", "120") as proxy:
        first, ns = hearth_cluster.nodes[0], learned(hearth.connect(tap.location, timeout=PATIENCE))
        programs.append(nsctl("--endpoints", tap.location, "lock", "a", "--ttl", "600", "--", "cat"))
        ns.wait("a", PATIENCE)
        wait_until(lambda: tap.count(b"'addresses'") >= 3)
        time.sleep(1)
        first.kill()
        through_proxy = Background(lambda: stock_proxy("Pyro5", proxy.location).register("b", URI))
        direct = Background(lambda: ns.register("c", URI))
        time.sleep(3)
        first.start()
        through_proxy.result(), direct.result()
        assert programs[0].communicate("ran", PATIENCE)[0] == "ran" and programs[0].returncode == 0
        assert sorted(ns.list(regex="[a-z]")) == ["b", "c"]


@pytest.mark.slow
@allows_for_stalls
def test_if_each_node_that_answers_denies_a_call_the_caller_gets_the_denial(tmp_path, ttl=3):
    (tmp_path / "access.toml").write_text('[[rule]]\nwho = "anyone"\nmay = ["read"]\n')
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(hearth.Cluster(environment={"HEARTH_ACCESS": f"{tmp_path}/access.toml"}))
        tap = stack.enter_context(Tap(cluster.nodes[0]))
        proxy = stack.enter_context(proxy_for(tap.location, "--timeout", str(ttl)))
        ns = learned(hearth.connect(tap.location, timeout=ttl))
        wait_until(lambda: tap.count(b"'addresses'") >= 2)
        time.sleep(1)
        cluster.nodes[0].kill()
        hearth.connect(cluster.nodes[1], timeout=PATIENCE).count()
        for client in (ns, stock_proxy("Pyro5", proxy.location)):
            with pytest.raises(errors("Pyro5").NamingError, match="^denied: "):
                client.register("a", URI)
            assert client.count() == 1
        with pytest.raises(errors("Pyro5").NamingError, match="^timed out: .*denied: "):
            hearth.elect("a", URI, 600, ns, timeout=ttl).start()


@pytest.mark.slow
@needs("nsctl lock")
@allows_for_stalls
def test_a_renewal_that_one_node_denies_goes_to_another(hearth_cluster, programs, tmp_path, ttl=12):
    """`write:own` has this effect if only one of them knows the holder as `loopback`."""
    first, second, _ = hearth_cluster.nodes
    (tmp_path / "access.toml").write_text('[[rule]]\nwho = "anyone"\nmay = ["read"]\n')
    second.kill()
    second._arguments += ["--access", f"{tmp_path}/access.toml"] * ("--access" not in second._arguments)
    second.start()
    with Tap(first) as one, Tap(first) as other:
        options = ["--endpoints", endpoints(one, second), "--no-learn"]
        programs.append(nsctl(*options, "lock", f"a{ttl}", "--ttl", ttl, "--", "cat"))
        with hearth.elect(f"b{ttl}", URI, ttl, hearth.connect(endpoints(other, second), learn=False)) as term:
            wait_until(lambda: one.count(b"renew_lease") > 1)
            one.lose_request = other.lose_request = b"renew_lease"
            assert not term.lost.wait(ttl) and programs[-1].poll() is None


@pytest.mark.parametrize("hold", [hearth.publish, hearth.elect])
@pytest.mark.usefixtures("patient")
def test_a_holder_whose_right_was_revoked_logs_the_denial(hold, tmp_path, monkeypatch, caplog):
    def warnings():
        return [text for text in caplog.messages if text.startswith(("cannot keep a ", "cannot renew "))]

    monkeypatch.setattr("hearth.leases.claim._RENEWAL_INTERVAL_MAX", 0.2)
    rules = tmp_path / "access.toml"
    rules.write_text('[[rule]]\nwho = "anyone"\nmay = ["read", "write:a"]\n')
    with single_node("-p", "0", "--access", str(rules)) as node, hold("a", URI, ttl=600, ns=node.location):
        rules.write_text('[[rule]]\nwho = "anyone"\nmay = ["read"]\n')
        wait_until(warnings)
    assert warnings()[0].partition(": ")[2].startswith("denied: "), warnings()


class Tunnel(Tap):
    """Closes the next `break_count` connections that send a request."""

    break_count = 0

    def _forward(self, request, node):
        if self.break_count > 0:
            self.break_count -= 1
            return False
        return super()._forward(request, node)


@pytest.mark.slow
@needs("nsctl lock")
@allows_for_stalls
def test_lock_keeps_its_name_over_a_break_of_a_tunnel_beyond_which_all_members_are_silent(programs, ttl=10):
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(hearth.Cluster(3))
        for node in cluster.nodes:
            silent = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
            node.kill()
            node._arguments += ["--nathost", "127.0.0.1", "--natport", str(silent.getsockname()[1])]
            node.start()
        tunnel = stack.enter_context(Tunnel(cluster.nodes[0]))
        programs.append(nsctl("--endpoints", tunnel.location, "lock", "a", "--ttl", ttl, "--", "cat"))
        wait_until(lambda: tunnel.count(b"'addresses'") and tunnel.count(b"renew_lease") > 3)
        # The renewal, and one attempt to connect, which tries both protocols.
        tunnel.break_count = 3
        pytest.raises(subprocess.TimeoutExpired, programs[-1].wait, ttl)
        assert tunnel.break_count == 0
        assert programs[-1].communicate("ran", PATIENCE)[0] == "ran" and programs[-1].returncode == 0


@pytest.mark.slow
def test_a_learned_node_that_reads_more_weakly_is_not_used(hearth_cluster, changed, programs):
    with changed("--reads", "stale") as tap, proxy_for(tap.location, "--timeout", "2") as proxy:
        ns = learned(hearth.connect(tap.location, timeout=2, pyro="Pyro5"))
        programs.append(nsctl("--endpoints", tap.location, "wait", "a", "--timeout", "0"))
        wait_until(lambda: tap.count(b"'addresses'") >= 3)
        time.sleep(1)
        hearth_cluster.nodes[0].kill()
        hearth.connect(hearth_cluster.nodes[1], timeout=PATIENCE).register("a", URI)
        pytest.raises(errors("Pyro5").CommunicationError, ns.count)
        pytest.raises(errors("Pyro5").PyroError, lambda: stock_proxy("Pyro5", proxy.location).count())
        assert programs[0].poll() is None
        hearth_cluster.nodes[0].start()
        assert programs[0].wait(PATIENCE) == 0


@pytest.mark.parametrize("reads, is_used", [("available", True), ("linearizable", False)])
def test_a_learner_stands_in_for_a_voter_that_reads_as_it_does(reads, is_used):
    with hearth.Cluster(2, {"HEARTH_READS": reads}) as pair:
        voter = pair.nodes[0]
        own, seed = f"127.0.0.1:{reserved_port()}", voter._arguments[-1].rpartition("=")[2]
        with single_node("--reads", "available", "--learner", "--peer-addr", own, "--join", seed):
            ns = learned(hearth.connect(voter, timeout=PATIENCE if is_used else 3, pyro="Pyro5"))
            for node in pair.nodes:
                node.kill()
            if is_used:
                assert ns.count() == 1
            else:
                pytest.raises(errors("Pyro5").CommunicationError, ns.count)


def test_a_client_follows_the_settings_of_its_program():
    config, ns = Pyro5.api.config, hearth.connect(pyro="Pyro5")
    for _ in range(2):
        with single_node() as node, pytest.MonkeyPatch.context() as patch:
            patch.setattr(config, "NS_HOST", node.host)
            patch.setattr(config, "NS_PORT", node.port)
            assert ns.count() == 1


@needs("nsctl lock")
def test_no_wait_tells_a_held_name_from_a_dead_server(hearth_ns):
    def attempt():
        program = nsctl("lock", "a", "--no-wait", "--", "echo", "ran")
        return *program.communicate(timeout=PATIENCE), program.returncode

    assert attempt()[::2] == ("ran\n", 0)
    hearth.connect().register("a", URI)
    output, log, code = attempt()
    assert (output, code) == ("", 4) and URI in log
    hearth_ns.kill()
    assert attempt()[::2] == ("", 5)


@pytest.fixture
def impostor():
    """A name server of the test's own, which asks for proofs of the cluster key, and counts them."""

    @Pyro5.api.expose
    class Impostor:
        proofs = []

        def challenge(self, with_cluster_id=False):
            return ["nonce", "cluster"]

        def authorize(self, proof):
            self.proofs.append(proof)

        def ping(self):
            pass

        def count(self):
            return 1

        def lookup(self, name, return_metadata=False):
            return Pyro5.api.URI("PYRO:camera@127.0.0.1:1")

    with Pyro5.api.Daemon("127.0.0.1") as daemon:
        for name in ("Pyro.NameServer", "Hearth.Cluster"):
            daemon.register(Impostor(), name)
        threading.Thread(target=daemon.requestLoop, daemon=True).start()
        Impostor.location = daemon.locationStr
        yield Impostor
        daemon.shutdown()


@pytest.fixture
def keyed(tmp_path):
    (tmp_path / "key").write_text("0123456789abcdef" * 4)
    (tmp_path / "key").chmod(0o600)
    return lambda *words: nsctl("--cluster-key-file", tmp_path / "key", *words).communicate(timeout=PATIENCE)


@needs("nsctl lock")
def test_only_a_named_server_gets_a_proof_of_the_cluster_key(impostor, keyed, monkeypatch, tmp_path):
    camera = f"PYRONAME:camera@{impostor.location}"
    with single_node() as node, broadcasts(monkeypatch, impostor.location):
        hearth.connect(node).register("camera", camera)
        named = ["--endpoints", node.location]
        assert impostor.location in keyed(*named, "doctor")[0]
        for words in (["ping", "camera"], ["resolve", camera]):
            assert "camera@127.0.0.1:1" in "".join(keyed(*named, *words))
        for words in (["count"], ["cluster", "remove", "2", "--yes"], ["snapshot", "save", tmp_path / "file"]):
            assert "the cluster key is not used" in keyed(*words)[1]
        for words in ("doctor", "wait camera --timeout 1", "lock a --no-wait -- true", "bench lookup --duration 0.1"):
            keyed(*words.split())
        assert not impostor.proofs
        for words in (["--endpoints", impostor.location, "doctor"], ["resolve", camera]):
            keyed(*words)
            assert impostor.proofs
            impostor.proofs.clear()


@needs("connections to 0.0.0.0")
def test_the_key_goes_to_ns_host_although_another_answers_broadcasts(impostor, keyed, monkeypatch):
    with single_node() as stray, broadcasts(monkeypatch, stray.location):
        # Pyro does not take this address for its own machine's.
        monkeypatch.setenv("PYRO_NS_HOST", "0.0.0.0")
        monkeypatch.setenv("PYRO_NS_PORT", impostor.location.partition(":")[2])
        assert keyed("count") == ("1\n", "") and impostor.proofs
