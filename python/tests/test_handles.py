"""The handles of `publish` and `elect`, in the processes that people have."""

import asyncio
import contextlib
import itertools
import signal
import threading

import pytest
from conftest import start_python
from faults import (
    OTHER_URI,
    PATIENCE,
    PATIENT,
    URI,
    Background,
    both_pyros,
    endpoints,
    errors,
    single_node,
    stock_proxy,
)
from processes import IS_WINDOWS, needs
from test_start_ns import wait_until

import hearth

NamingError = errors("Pyro5").NamingError


def test_a_handle_works_without_with_and_tells_if_it_was_never_started(hearth_ns):
    ns = hearth.connect()
    with pytest.warns(RuntimeWarning, match="never started"):
        assert "not started" in repr(hearth.publish("a", URI))
    term = hearth.elect("a", URI, metadata={"x"}).start()
    assert isinstance(term, hearth.Term) and hearth.wait_for("PYROMETA:x")["token"] == str(term.token)
    term.close()
    assert term.lost.is_set() and ns.count() == 1 and signal.getsignal(signal.SIGTERM) == signal.SIG_DFL
    count = hearth.publish("a", URI)(ns.count)
    assert [count(), count(), ns.count()] == [2, 2, 1]
    with pytest.raises(TypeError, match="daemon.register"):
        hearth.publish("a", object()).start()
    with pytest.raises(ValueError, match="expected UTF-8"):
        hearth.startNS(hmac=b"\xff")


@pytest.mark.parametrize("is_up", [True, False])
def test_a_wait_can_be_ended(hearth_ns, caplog, is_up):
    ns = hearth.connect(pyro="Pyro5")
    ns.register("a", URI) if is_up else hearth_ns.kill()
    with pytest.raises(NamingError, match="^timed out: waited 1 s for a: "):
        hearth.elect("a", URI, ns=ns, timeout=1).start()
    assert caplog.text.count("without a lease") == is_up

    async def stand_by():
        handle = hearth.elect("a", URI, ns=ns)
        asyncio.get_running_loop().call_later(0.5, handle.close)
        await asyncio.get_running_loop().run_in_executor(None, handle.start)

    with pytest.raises(NamingError, match="^cancelled: "):
        Background(lambda: asyncio.run(stand_by())).result()


@pytest.mark.slow
def test_full_tables_only_delay_a_standby(caplog):
    options = ["-p", "0", "--max-leases", "1"]
    with single_node(*options) as node, stock_proxy("Pyro5", node.location, "Hearth.Registry") as registry:
        ns, name = hearth.connect(node), "a" * 1024
        streams = [registry.watch("p" * 1024_000) for _ in range(10)]
        ns.register(name, URI)
        lease = ns.grant_lease(600)
        standby = Background(hearth.elect(name, URI, ns=ns).start)
        wait_until(lambda: "too many watches" in caplog.text)
        ns.remove(name)
        for stream in streams:
            stream.close()
        wait_until(lambda: "too many leases" in caplog.text)
        ns.revoke_lease(lease)
        standby.result().close()


GREEN = ["from gevent import monkey; monkey.patch_all()", "import eventlet; eventlet.monkey_patch()"]
FORK = "multiprocessing.get_context('fork').Process(target=hold).start()"
KILL = (
    "signal.signal(signal.SIGTERM, lambda *_: sys.exit(7)); "
    "hold(); os.kill(os.getpid(), signal.SIGTERM); time.sleep(60)"
)


@pytest.mark.parametrize(
    "first, ending, code",
    [
        ("", "hold()", 0),
        ("", "hold(); 1 / 0", 1),
        pytest.param("import multiprocessing", FORK, 0, marks=needs("fork")),
        *[pytest.param(it, KILL, 7, marks=needs("SIGTERM")) for it in ["", *GREEN]],
    ],
)
def test_each_ordinary_exit_gives_up_the_name(hearth_ns, first, ending, code):
    program = start_python(
        f"{first}\nimport os, signal, sys, time, hearth\n{PATIENT}"
        f"hold = lambda: hearth.elect('a', {URI!r}, ttl=600).start()\n{ending}"
    )
    log = program.communicate(timeout=PATIENCE)[1]
    events = [change["event"] for change in hearth.connect().history("a")]
    assert (program.returncode, events) == (code, ["remove", "register"]), log


@needs("SIGTERM")
@pytest.mark.parametrize("patch", GREEN)
def test_a_wait_for_a_green_thread_times_out_quietly_and_lets_the_programs_timeout_pass(patch):
    program = start_python(
        f"{patch}\nfrom {'gevent' if 'gevent' in patch else 'eventlet'} import Timeout\n"
        "from hearth.common import threads\n"
        "done = threads.Event(); thread = threads.start('a', done.wait)\n"
        "thread.join(0); thread.join(0.01); print(thread.is_alive())\n"
        "with Timeout(0.01, False): thread.join(600); print('swallowed')\n"
        "done.set(); thread.join(600); print(thread.is_alive())"
    )
    output, log = program.communicate(timeout=PATIENCE)
    assert output.split() == ["True", "False"], log


@pytest.mark.slow
@pytest.mark.parametrize("patch", GREEN)
def test_a_standby_takes_over_among_green_threads(hearth_ns, patch):
    program = start_python(
        f"{patch}\nimport threading, hearth\nfirst = hearth.elect('a', {URI!r}).start()\n"
        f"threading.Timer(1, first.close).start()\nwith hearth.watch('a') as changes, hearth.elect('a', {URI!r}):\n"
        "    print(next(changes)['event'])"
    )
    output, log = program.communicate(timeout=PATIENCE)
    assert (output, program.returncode) == ("remove\n", 0) and "Traceback" not in log, log


@pytest.mark.slow
def test_a_call_that_holds_the_gil_is_logged(hearth_ns):
    sleep = "ctypes.PyDLL('kernel32').Sleep(5000)" if IS_WINDOWS else "ctypes.PyDLL(None).sleep(5)"
    program = start_python(
        f"import ctypes, time, hearth\nwith hearth.publish('a', {URI!r}, ttl=4):\n"
        f"    {sleep}\n    time.sleep(1)\n    hearth.wait_for('a')"
    )
    assert "held the GIL" in program.communicate(timeout=PATIENCE)[1]


def keepers(name):
    return [thread for thread in threading.enumerate() if thread.name == f"hearth-{name}"]


def test_a_cell_that_runs_again_leaves_no_handle_behind(hearth_ns, patient, monkeypatch):
    monkeypatch.setattr("hearth.leases.claim._RENEWAL_INTERVAL_MAX", 0.5)
    ns = hearth.connect()
    for uri in URI, URI, OTHER_URI:
        handle = hearth.publish("lamp", uri, ttl=600).start()
    handle.close()
    wait_until(lambda: not keepers("lamp"))
    assert ns.list("lamp") == {}


def test_starts_that_overlap_do_not_end_each_other(hearth_ns, patient, monkeypatch):
    monkeypatch.setattr("hearth.leases.claim._RENEWAL_INTERVAL_MAX", 0.5)
    both_have_registered = threading.Barrier(2, timeout=PATIENCE)
    register = hearth.leases.claim.Claim.register

    def register_and_wait(claim, if_revision, *more):
        record = register(claim, if_revision, *more)
        # A registration that the other one overwrites at once has an unknown outcome, and is tried again.
        if if_revision is None and record is not None:
            both_have_registered.wait()
        return record

    def publish():
        return hearth.publish("lamp", URI, ttl=600).start()._claim

    monkeypatch.setattr("hearth.leases.claim.Claim.register", register_and_wait)
    ns = hearth.connect()
    with contextlib.ExitStack() as stack:
        for start in [Background(publish), Background(publish)]:
            stack.callback(start.result().close)
        ns.remove("lamp")
        assert ns.wait("lamp", PATIENCE)["uri"] == URI


@pytest.mark.parametrize(
    "earlier", ["block", "kept", "dropped before a block", "dropped before a started block", "at another server"]
)
def test_other_earlier_handles_get_their_name_back(hearth_ns, patient, earlier):
    with single_node() as other, contextlib.ExitStack() as stack:
        ns = hearth.connect(other if "another" in earlier else None)
        handle = hearth.publish("lamp", URI, ttl=2, ns=ns)
        stack.enter_context(handle) if earlier == "block" else handle.start()
        stack.callback(handle._claim.close)
        if earlier != "kept" and "started" not in earlier:
            handle = None
        later = hearth.publish("lamp", OTHER_URI)
        if "before" in earlier:
            with later.start() if "started" in earlier else later:
                handle = None
        else:
            later.start().close()
        ns.remove("lamp")
        assert ns.wait("lamp", PATIENCE)["uri"] == URI


def test_a_standby_says_that_it_waits_for_its_own_thread(hearth_ns, patient, caplog):
    def close_after_the_warning():
        wait_until(lambda: "through an earlier handle of this thread" in caplog.text)
        second.close()

    second = hearth.elect("a", URI, timeout=PATIENCE)
    closer = Background(close_after_the_warning)
    with hearth.elect("a", URI, ttl=600), pytest.raises(NamingError, match="^cancelled: "):
        second.start()
    closer.result()


@both_pyros
def test_mistaken_arguments_are_named(hearth_ns, patient, pyro):
    ns = hearth.connect(pyro=pyro)
    registrations = [ns.register, ns.register_unique, lambda *given: hearth.publish(*given, ns=ns).start()]
    hints = {
        ("a", "localhost:1"): "invalid uri: 'localhost:1'; .*, here PYRO:OBJECT_ID@localhost:1; ",
        ("a", "lamp@bench:1"): "invalid uri: 'lamp@bench:1'; .*, here PYRO:lamp@bench:1; ",
        ("a", "PYRO:lamp@bench"): "invalid port in uri.*'PYRO:lamp@bench'; a URI has the form",
        (URI, "a"): "invalid uri: 'a'; the name comes first",
    }
    for register, (arguments, hint) in itertools.product(registrations, hints.items()):
        with pytest.raises(errors(pyro).PyroError, match=hint):
            register(*arguments)
    with pytest.raises(TypeError, match="invalid metadata 30"):
        hearth.publish("a", URI, 30).start()


def test_clients_and_servers_show_their_addresses(hearth_ns, cluster):
    assert repr(hearth.connect("alpha,beta:1")) == f"<hearth.Client of alpha:{hearth_ns.port},beta:1>"
    assert repr(hearth_ns) == f"<hearth.Server at {hearth_ns.location}: running>"
    assert repr(hearth.Server()) == "<hearth.Server: not running>"
    assert repr(cluster) == f"<hearth.Cluster at {endpoints(*cluster.nodes)}: 3 running>"
