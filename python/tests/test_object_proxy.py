"""`hearth.Proxy` while workers and nodes fail.

The workers' names last for ten minutes, so a call that succeeds has not just waited for an expiry.
"""

import copy
import gc
import logging
import os
import signal
import socket
import subprocess
import sys
import threading
import time
import weakref
from pathlib import Path

import pytest
from conftest import reserved_port, start_python
from faults import PATIENCE, URI, Background, Tap, both_pyros, certificates, endpoints, errors, hung, single_node
from processes import ask_to_stop, needs
from test_handles import GREEN
from test_start_ns import wait_until
from workers import POOL, kill, workers_fixture  # noqa: F401

import hearth
from hearth.objects.connector import connector

pytestmark = both_pyros
NAMED = "PYRONAME:worker"


@pytest.fixture
def unhurried(patient, monkeypatch):
    """For tests that count attempts, or have a short timeout: a worker on a busy machine does not count as silent."""
    monkeypatch.setattr("hearth.objects.selection.HEAD_START", PATIENCE)
    monkeypatch.setattr("hearth.objects.selection.ANSWER_TIME", PATIENCE)


def moves(caplog):
    return [record.getMessage() for record in caplog.records if "lost its connection" in record.getMessage()]


def waits(caplog):
    return [record.getMessage() for record in caplog.records if record.getMessage().startswith("waiting for PYRO")]


def test_new_proxies_spread_over_the_living_workers(hearth_ns, workers):
    dead, *living = workers.pool(3)
    kill(dead)
    assert {workers.proxy(POOL).pid() for _ in range(60)} == {worker.pid for worker in living}


def test_a_frozen_worker_is_left_out_and_gets_one_connection(hearth_ns, workers, monkeypatch):
    monkeypatch.setattr("hearth.objects.connector._SILENCE_AGE_MAX", 10 * PATIENCE)
    frozen, living = workers.pool(2)
    with hung(frozen):
        assert {workers.proxy(POOL).pid() for _ in range(60)} == {living.pid}
        assert frozen.location in connector.silent_locations()
        ask_to_stop(living)
        living.wait()
        for _ in range(2):
            with pytest.raises(errors(workers.pyro.name).TimeoutError, match=f"{frozen.location}: no answer"):
                patiently_resolved(workers, lambda: workers.proxy(POOL, timeout=0).pid())
        waiting = Background(lambda: workers.proxy(POOL).handshakes())
        wait_until(lambda: None not in connector._running.values())
    assert waiting.result() == ["hello"]
    assert frozen.location not in connector.silent_locations()


def patiently_resolved(workers, call):
    """Repeats a call with a short timeout while the name server is too slow for it."""
    deadline = time.monotonic() + PATIENCE
    while True:
        try:
            return call()
        except workers.pyro.errors.NamingError as error:
            if "cannot reach the name server" not in str(error) or time.monotonic() > deadline:
                raise


def test_a_kept_proxy_moves_before_it_sends_and_never_after(hearth_ns, workers, caplog):
    pool = {worker.pid: worker for worker in workers.pool(3)}
    proxy = workers.proxy(POOL)
    kill(pool.pop(proxy.pid()))
    proxy.record("first")
    assert len(moves(caplog)) == 1 and pool[proxy.pid()].location in moves(caplog)[0].split("now calls")[1]

    dying = pool.pop(proxy.pid())
    with pytest.raises(workers.pyro.errors.ConnectionClosedError, match="^receiving: "):
        proxy.record("second", dies=True)
    dying.wait()
    assert [proxy.pid()] == list(pool)
    assert Path("calls").read_text().split() == ["first", "second"]
    proxy._pyroRelease()
    proxy.pid()
    assert len(moves(caplog)) == 2


@pytest.mark.parametrize("port", ["another", "the same"])
def test_a_restart_is_a_pause(hearth_ns, workers, unhurried, caplog, port):
    caplog.set_level(logging.INFO, "hearth")
    options = {"port": reserved_port()} if port == "the same" else {}
    first, proxy = workers.start(**options), workers.proxy(NAMED)
    proxy.pid()
    kill(first)
    second = Background(lambda: wait_until(lambda: waits(caplog)) or workers.start(**options))
    assert proxy.pid() == second.result().pid
    assert len(waits(caplog)) == 1 and first.location in waits(caplog)[0]


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["killed", "frozen"])
def test_a_takeover_is_a_pause(hearth_ns, workers, fault):
    holder = workers.start(standby=True, ttl=5)
    standby = workers.launch(standby=True)
    if fault == "killed":
        proxy = workers.proxy(NAMED)
        proxy.pid()
        kill(holder)
        assert proxy.pid() == standby.pid
    else:
        with hung(holder):
            assert workers.proxy(NAMED).pid() == standby.pid


def test_it_stays_with_a_daemon_that_answers_and_remembers_no_address(hearth_ns, workers):
    first, proxy = workers.start(), workers.proxy(NAMED)
    assert proxy.pid() == first.pid
    second = workers.start()
    assert (proxy.pid(), workers.proxy(NAMED).pid()) == (first.pid, second.pid)
    proxy._pyroRelease()
    assert proxy.pid() == second.pid


@pytest.mark.slow
def test_it_survives_the_node_that_pyro_finds(hearth_cluster, workers, monkeypatch):
    worker = workers.start(ns=endpoints(*hearth_cluster.nodes))
    # As in a program whose PYRO_NS_HOST is one node.
    monkeypatch.setattr("hearth.client.nodes.FIXTURES", {})
    assert workers.proxy(NAMED).pid() == worker.pid
    (nodes,) = hearth.objects.resolver._shared.values()
    wait_until(lambda: workers.proxy(NAMED).pid() and nodes.rotation._complete)
    hearth_cluster.nodes[0].kill()
    assert {workers.proxy(uri).pid() for uri in [NAMED, POOL] * 5} == {worker.pid}


def test_it_waits_for_the_name_server_and_the_name(hearth_ns, workers, caplog):
    caplog.set_level(logging.INFO, "hearth")
    hearth_ns.kill()
    call = Background(lambda: workers.proxy(POOL, ns=hearth_ns, timeout=None).pid())
    wait_until(lambda: waits(caplog))
    hearth_ns.start()
    assert workers.start().pid == call.result()
    assert len(waits(caplog)) == 1


def test_a_worker_that_stops_sends_its_idle_callers_elsewhere(hearth_ns, workers):
    def call_twice():
        proxy = workers.proxy(NAMED)
        first = proxy.work("short")
        wait_until(proxy._pyroConnection.has_ended)
        return first, proxy.pid()

    stopping, idle, oneway = workers.start(), workers.proxy(NAMED), workers.proxy(NAMED)
    idle.pid()
    oneway.work_later("oneway")
    long, short = Background(lambda: workers.proxy(NAMED).work("long")), Background(call_twice)
    wait_until(lambda: all(os.path.exists(f"{file}.begun") for file in ("oneway", "long", "short")))
    other = workers.start()
    ask_to_stop(stopping)
    for proxy in idle, oneway:
        wait_until(proxy._pyroConnection.has_ended)
    Path("short").touch()
    assert short.result() == (stopping.pid, other.pid)
    # Pyro releases the resources of a connection at its end.
    assert not os.path.exists("oneway.disconnected")
    assert idle.pid() == oneway.pid() == other.pid
    Path("long").touch()
    assert long.result() == stopping.pid and stopping.poll() is None


def test_after_the_timeout_it_raises_what_pyro_would(hearth_ns, workers, unhurried):
    raised, ns = workers.pyro.errors, hearth.connect()
    with pytest.raises(raised.NamingError, match=r"^unknown name: worker \(gave up after 0.2 s; .*timeout="):
        workers.proxy(NAMED, timeout=0.2).pid()
    with pytest.raises(raised.NamingError, match="^no registrations available with .*'worker'"):
        workers.proxy(POOL, timeout=0).pid()
    locations = [f"127.0.0.1:{reserved_port()}" for _ in range(3)]
    for location in locations:
        ns.register(location, f"PYRO:gone@{location}", metadata={"worker"})
    with pytest.raises(raised.CommunicationError, match="^cannot connect to PYROMETA:worker: ") as failure:
        workers.proxy(POOL, timeout=0).pid()
    assert all(f"{location}: " in str(failure.value) for location in locations)
    hearth_ns.kill()
    with pytest.raises(raised.NamingError, match=f"^cannot reach the name server: {hearth_ns.location}: "):
        workers.proxy(NAMED, ns=hearth_ns, timeout=0).pid()


def test_without_a_timeout_each_match_is_tried_once(hearth_ns, workers, unhurried):
    accepted = []

    def close_each(listener):
        while True:
            accepted.append(listener.accept()[0])
            accepted[-1].close()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        Background(lambda: close_each(listener))
        for name in "abc":
            uri = f"PYRO:{name}@127.0.0.1:{listener.getsockname()[1]}"
            hearth.connect().register(name, uri, metadata={"worker"})
        pytest.raises(workers.pyro.errors.CommunicationError, workers.proxy(POOL, timeout=0)._pyroBind)
    assert len(accepted) == 3


@pytest.mark.slow
def test_a_name_server_that_lets_lookups_wait_does_not_extend_the_timeout(workers):
    unknown = pytest.raises(workers.pyro.errors.NamingError, match="^unknown name: worker ")
    with single_node("--lookup-wait", "300") as node, unknown:
        patiently_resolved(workers, lambda: workers.proxy(NAMED, ns=node, timeout=1).pid())


def test_a_refusal_ends_the_wait_once_no_match_is_left(hearth_ns, workers):
    refusing, raised = workers.start("refusing", rejects=True), workers.pyro.errors
    with pytest.raises(raised.CommunicationError, match=f"^connection to {refusing.location} rejected: go away$"):
        workers.proxy(POOL, timeout=None).pid()
    with pytest.raises(raised.CommunicationError, match="rejected: unknown object"):
        workers.proxy(f"PYRO:typo@{(accepting := workers.start()).location}", timeout=None).pid()
    assert {workers.proxy(POOL).pid() for _ in range(20)} == {accepting.pid}
    hearth.connect().register("alias", NAMED)
    with pytest.raises(raised.CommunicationError, match="must lead to a PYRO URI"):
        workers.proxy("PYRONAME:alias", timeout=None).pid()


def test_a_daemon_of_the_other_pyro_is_explained(hearth_ns, workers):
    # Where localhost has both addresses, Pyro4 takes 127.0.0.1 and Pyro5 takes ::1.
    workers.start(host="127.0.0.1")
    other = hearth.common.pyro.Family("Pyro5" if workers.pyro.name == "Pyro4" else "Pyro4")
    with pytest.raises(other.errors.ProtocolError, match=f"this is a proxy of {other.name}; "):
        hearth.Proxy(other.URI(NAMED), timeout=PATIENCE).pid()


def test_a_bound_proxy_calls_its_object_alone_and_asks_no_name_server(hearth_ns, workers):
    first, proxy = workers.start(), workers.proxy(NAMED)
    with proxy:
        proxy._pyroBind()
    workers.start()
    with proxy:
        assert proxy.pid() == first.pid
    hearth_ns.kill()
    assert proxy.pid() == copy.copy(proxy).pid() == first.pid


def test_a_denied_lookup_is_raised_at_once(workers, tmp_path):
    (tmp_path / "access.toml").write_text('[[rule]]\nwho = "10.1.2.3"\nmay = "read"\n')
    denied = pytest.raises(workers.pyro.errors.NamingError, match="^denied: ")
    with single_node("--access", str(tmp_path / "access.toml")) as node, denied:
        workers.proxy(NAMED, ns=node, timeout=None).pid()


def test_a_full_thread_pool_is_a_pause(hearth_ns, workers, caplog):
    caplog.set_level(logging.INFO, "hearth")
    worker = workers.start(environment={"PYRO_THREADPOOL_SIZE": "1", "PYRO_THREADPOOL_SIZE_MIN": "1"})
    with workers.proxy(NAMED) as first:
        first.pid()
        second = Background(lambda: workers.proxy(NAMED).pid())
        wait_until(lambda: waits(caplog))
    assert second.result() == worker.pid


@pytest.fixture
def tls(workers, tmp_path, monkeypatch):
    """A node that requires TLS, and the settings for workers and for this process."""
    with single_node("-p", "0", *certificates(tmp_path)) as node:
        files = {"SSL_SERVERCERT": "neptune.pem", "SSL_SERVERKEY": "neptune-key.pem", "SSL_CACERTS": "ca.pem"}
        for name, value in {"SSL": "true", **files, "NS_HOST": f"localhost:{node.port},"}.items():
            monkeypatch.setenv(f"PYRO_{name}", value)
        for name, value in {"SSL": True, "SSL_CACERTS": "ca.pem", "NS_HOST": f"localhost:{node.port},"}.items():
            monkeypatch.setattr(workers.pyro.config, name, value)
        monkeypatch.setitem(vars(workers.pyro.sockets), "__ssl_client_context", None)
        yield node


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["thread", "multiplex"])
def test_giving_up_on_a_tls_daemon_with_its_own_loop_does_not_harm_it(workers, tls, kind, monkeypatch):
    monkeypatch.setattr("hearth.objects.connector._SILENCE_AGE_MAX", 10 * PATIENCE)
    frozen, living = workers.start("frozen", own_loop=True, environment={"PYRO_SERVERTYPE": kind}), workers.start()
    with hung(frozen):
        assert {workers.proxy(POOL).pid() for _ in range(30)} == {living.pid}
    wait_until(lambda: frozen.location not in connector.silent_locations())
    assert workers.proxy("PYRONAME:frozen").handshakes() == ["hello"] * 2


@pytest.mark.slow
def test_an_exit_does_not_drop_a_tls_handshake(workers, tls):
    busy, living = workers.start("busy", own_loop=True), workers.start()
    with hung(busy):
        program = start_python(
            f"import logging, hearth, {workers.pyro.Proxy.__module__}\n"
            f"logging.basicConfig(level=logging.INFO); hearth.objects.connector._EXIT_DELAY_MAX = {PATIENCE}\n"
            f"print(*{{hearth.Proxy({POOL!r}, timeout=None).pid() for _ in range(30)}})"
        )
        assert any(f"waiting for {busy.location} to finish a TLS handshake" in line for line in program.stderr)
    assert program.communicate()[0] == f"{living.pid}\n"
    assert workers.proxy("PYRONAME:busy").pid() == busy.pid


@pytest.mark.slow
def test_a_refused_certificate_is_raised_at_once(workers, tls, tmp_path):
    (tmp_path / "other").mkdir()
    certificates(tmp_path / "other")
    others = {"PYRO_SSL_SERVERCERT": "other/neptune.pem", "PYRO_SSL_SERVERKEY": "other/neptune-key.pem"}
    for environment, text in (others, "CERTIFICATE_VERIFY_FAILED"), ({"PYRO_SSL_REQUIRECLIENTCERT": "1"}, "required"):
        workers.start(environment=environment)
        with pytest.raises(workers.pyro.errors.CommunicationError, match=text):
            workers.proxy(NAMED, timeout=None).pid()


def test_proxies_share_a_connection_to_the_name_server(hearth_ns, workers, unhurried, monkeypatch):
    # The client keeps its connections once it has learned that the server is Hearth.
    monkeypatch.setattr("hearth.common.rotation._MOMENT", PATIENCE)
    workers.start()
    with Tap(hearth_ns) as tap:
        for _ in range(10):
            workers.proxy(f"{NAMED}@{tap.location}").pid()
            workers.proxy(NAMED, ns=tap.location).pid()
        # The second is for learning the members.
        assert tap.count(b"'lookup'") == 20 and tap.count(b"handshake") <= 2


@pytest.mark.slow
def test_it_works_with_the_name_server_of_pyro_and_holds_none_of_its_threads(workers, hearth_ns):
    worker, name, port = workers.start(), workers.pyro.name, reserved_port()
    command = [sys.executable, "-m", f"{name}.{'naming' if name == 'Pyro4' else 'nameserver'}", "-x", "-p", str(port)]
    with subprocess.Popen([*command, "-n", "127.0.0.1"]) as server:
        try:
            ns = f"127.0.0.1:{port}"
            call = Background(lambda: workers.proxy(POOL, ns=ns).pid())
            with hearth.connect(ns, pyro=name, timeout=PATIENCE) as client:
                client.register("worker", hearth.connect().lookup("worker"), metadata={"worker"})
            assert call.result() == workers.proxy(NAMED, ns=ns).pid() == worker.pid
            (nodes,) = hearth.objects.resolver._shared.values()
            wait_until(lambda: workers.proxy(NAMED, ns=ns).pid() and not nodes._idle)
        finally:
            server.kill()


@needs("SIGALRM")
def test_a_signal_ends_the_wait(hearth_ns, workers):
    def ring(number, frame):
        raise TimeoutError("the alarm")

    worker, proxy, before = workers.start(), workers.proxy(NAMED, timeout=None), signal.signal(signal.SIGALRM, ring)
    try:
        for seconds in 0.2, 1:
            with hung(worker), pytest.raises(TimeoutError, match="the alarm"):
                # It rings again, because on a slow machine it may first hit a finalizer, which drops exceptions.
                signal.setitimer(signal.ITIMER_REAL, seconds, 30)
                proxy.pid()
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, before)
    assert proxy.pid() == worker.pid


@pytest.mark.slow
@pytest.mark.parametrize("first", [*GREEN, "import atexit"])
def test_it_works_among_green_threads_and_at_the_exit(hearth_ns, workers, first):
    frozen, living = workers.pool(2, host=socket.gethostname() if "atexit" in first else "localhost")
    call = f"lambda: print(*{{hearth.Proxy({POOL!r}, timeout=None).pid() for _ in range(20)}})"
    ending = f"atexit.register({call})" if "atexit" in first else f"({call})()"
    with hung(frozen):
        output = start_python(f"{first}\nimport hearth, {workers.pyro.Proxy.__module__}\n{ending}").communicate()
    assert output[0] == f"{living.pid}\n", output[1]


@pytest.mark.slow
@needs("/proc")
def test_ten_thousand_proxies_leave_nothing_behind(hearth_ns, workers, monkeypatch):
    workers.start()
    hearth.connect().register("dead", f"PYRO:gone@127.0.0.1:{reserved_port()}", metadata={"worker"})

    def use(count):
        for _ in range(count):
            proxy = workers.proxy(POOL)
            proxy.pid()
            reference = weakref.ref(proxy)
            del proxy
            # The garbage collector is off.
            assert reference() is None

    def held():
        gc.collect()
        return len(os.listdir("/proc/self/fd")), threading.active_count(), sys.getallocatedblocks()

    use(500)
    before = held()
    use(10_000)
    # The client may have a second connection for learning, and one more for each check of a slow node.
    wait_until(lambda: all(now <= then + spare for now, then, spare in zip(held(), before, (3, 0, 2000), strict=True)))


def test_a_mistake_is_named(pyro):
    uri, client = hearth.common.pyro.Family(pyro).URI, hearth.connect(pyro=pyro)
    mistakes = [
        (TypeError, "invalid uri 7: ", [7], {}),
        (errors(pyro).PyroError, "invalid uri: 'lamp'; expected PYRONAME:", ["lamp"], {"ns": client}),
        (ValueError, "invalid ns 'beta': the uri .* too", [uri("PYRONAME:a@alpha")], {"ns": "beta"}),
        (ValueError, "invalid port in 'alpha:70000'", [uri("PYRONAME:a@alpha:70000")], {}),
        (ValueError, "the host is missing, as in PYRONAME:a@localhost:9999", [uri("PYRONAME:a@:9999")], {}),
        (ValueError, "invalid endpoint 'a b'", [uri(NAMED)], {"ns": "a b"}),
        (TypeError, "invalid ns 7: ", [uri(NAMED)], {"ns": 7}),
        (ValueError, "invalid timeout -1: ", [uri(URI)], {"timeout": -1}),
        (TypeError, "invalid timeout '3': ", [uri(URI)], {"timeout": "3"}),
    ]
    for kind, text, args, kwargs in mistakes:
        with pytest.raises(kind, match=text):
            hearth.Proxy(*args, **kwargs)


def test_it_is_a_proxy_of_the_pyro_that_the_program_has_imported(pyro):
    module = hearth.common.pyro.Family(pyro).Proxy.__module__
    code = f"import hearth, {module}\nproxy = hearth.Proxy({URI!r})\nprint(isinstance(proxy, {module}.Proxy), proxy)"
    output, log = start_python(code).communicate()
    assert output.startswith("True <hearth.Proxy at ") and output.endswith(f"not connected; for {URI}>\n") and not log
