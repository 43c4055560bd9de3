"""The same jobs under `flock` and under `nsctl lock`."""

import contextlib
import fcntl
import os
import pty
import re
import shlex
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest
from differences import compare
from faults import PATIENCE, hung, single_node, used_store
from lab.isolation import run_script
from prerequisites import ROOT
from test_lock import runs
from test_start_ns import wait_until

import hearth
from hearth.common.channel import readable

pytestmark = pytest.mark.slow

LINES = (ROOT / "jepsen-tests/programs/jobs.txt").read_text().splitlines()
JOBS = dict(line.split(": ", 1) for line in LINES if not line.startswith("#"))
#: Their program is in another process group than the wrapper.
APART = ["timeout", "job control", "own session", "daemon"]

#: Notes each signal with its sender, and goes on until it is told to end, as a program does that saves.
WORK = f"""#!{sys.executable}
import os, signal
heard = [it for it in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP) if signal.getsignal(it) != signal.SIG_IGN]
signal.pthread_sigmask(signal.SIG_BLOCK, heard)
with open("signals", "w", buffering=1) as notes:
    os.symlink(str(os.getpid()), "pid")
    while os.path.lexists("pid"):
        if info := signal.sigtimedwait(heard, 0.02):
            print(signal.Signals(info.si_signo).name, info.si_pid, file=notes)
open("saved", "w")
"""


class Place:
    """A directory with `$WORK`, and one of the two wrappers."""

    def __init__(self, tool, folder):
        self.tool, self.folder = tool, folder / tool
        self.folder.mkdir()
        self.script("work", WORK)
        self.environment = {**os.environ, "WORK": f"{self.folder}/work", "PS1": "ready> ", "LC_ALL": "C"}
        self.processes = []

    def script(self, name, text):
        (self.folder / name).write_text(text)
        (self.folder / name).chmod(0o755)

    def words(self, waits=True):
        if self.tool == "flock":
            return ["flock", *([] if waits else ["--nonblock"]), f"{self.folder}/lock"]
        return [hearth.program("nsctl"), "lock", "a", "--ttl", "600", *([] if waits else ["--no-wait"]), "--"]

    def popen(self, command, **options):
        options = {"env": self.environment, "stdin": subprocess.DEVNULL, "start_new_session": True, **options}
        self.processes.append(subprocess.Popen(command, cwd=self.folder, **options))
        return self.processes[-1]

    def start(self, job, **options):
        wrapper = self.popen([*self.words(), "bash", "-c", JOBS[job]], **options)
        self.await_work()
        return wrapper

    def await_work(self):
        wait_until((self.folder / "pid").is_symlink)
        self.pid = int(os.readlink(self.folder / "pid"))

    def is_held(self):
        return subprocess.run([*self.words(waits=False), "true"], capture_output=True).returncode != 0

    def signals(self, is_due):
        """Returns the signals that the program got. `timeout` sends two by itself, which count as one."""
        wait_until(lambda: not is_due or (self.folder / "signals").read_text())
        time.sleep(0.4)
        lines = (self.folder / "signals").read_text().splitlines()
        parent = int(Path(f"/proc/{self.pid}/stat").read_text().split()[3])
        is_timeout = proc_file(parent, "comm") == b"timeout\n"
        return [line.split()[0] for line in (dict.fromkeys(lines) if is_timeout else lines)]

    def finish(self):
        """Lets the program end. Returns true if it could."""
        (self.folder / "pid").unlink()
        wait_until(lambda: not runs(self.pid) and not self.is_held())
        return (self.folder / "saved").exists()


@pytest.fixture
def both(hearth_ns, tmp_path):
    """Returns what a scene observes under each wrapper."""
    places = [Place(tool, tmp_path) for tool in ("flock", "nsctl")]
    yield lambda scene: [scene(place) for place in places]
    for place in places:
        (place.folder / "pid").unlink(missing_ok=True)
        for process in place.processes:
            process.kill()
            process.wait()


def proc_file(pid, name):
    """Returns a file of a process, or nothing if the process has gone. That can happen at any step of the reading."""
    with contextlib.suppress(OSError):
        return Path(f"/proc/{pid}/{name}").read_bytes()
    return b""


def tree(pid):
    # `Path.glob` would raise an error for a process that ends during the search.
    stats = {int(it): proc_file(it, "stat") for it in os.listdir("/proc") if it.isdigit()}
    parents = {it: int(stat.rpartition(b") ")[2].split()[1]) for it, stat in stats.items() if stat}
    found = [pid]
    for parent in found:
        found += [child for child in parents if parents[child] == parent]
    return found


def as_service_manager(place, wrapper):
    """Signals each process, as systemd does by default. The pause makes that one step, also on a busy machine."""
    processes = dict.fromkeys([*tree(wrapper.pid), place.pid])
    wrapper.send_signal(signal.SIGSTOP)
    for pid in processes:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGTERM)
    wrapper.send_signal(signal.SIGCONT)


@pytest.mark.parametrize("job", JOBS)
def test_a_job_holds_the_lock_until_it_ends(both, job):
    def scene(place):
        wrapper = place.start(job)
        return place.is_held(), place.finish(), wrapper.wait()

    assert both(scene) == [(True, True, 0)] * 2


@pytest.mark.parametrize("job", JOBS)
@pytest.mark.parametrize("target", ["wrapper", "group"])
def test_sigterm_reaches_the_program_once_and_the_lock_lasts_while_it_saves(both, job, target):
    is_direct = target == "group" and job not in APART

    def scene(place):
        wrapper = place.start(job)
        time.sleep(0.05)
        (os.kill if target == "wrapper" else os.killpg)(wrapper.pid, signal.SIGTERM)
        return place.signals(is_direct or place.tool == "nsctl"), place.is_held(), place.finish()

    once = (["SIGTERM"], True, True)
    compare(*both(scene), None if is_direct else ("a signal to the wrapper", ([], True, True), once))


@pytest.mark.parametrize("job", [job for job in JOBS if job != "timeout"])
def test_a_service_manager_signals_each_process_itself(both, job):
    def scene(place):
        as_service_manager(place, place.start(job))
        return place.signals(True), place.is_held(), place.finish()

    assert both(scene) == [(["SIGTERM"], True, True)] * 2


@pytest.mark.parametrize("job", JOBS)
@pytest.mark.parametrize("fault", ["removed", "killed", "group killed", "guard killed", "killed by its words"])
def test_no_process_outlives_a_lost_name(hearth_ns, tmp_path, job, fault):
    place = Place("nsctl", tmp_path)
    # Leaves the program 4.5 s after SIGTERM; it would not end by itself.
    wrapper = place.popen([*place.words()[:4], "30", "--", "bash", "-c", JOBS[job]], stderr=subprocess.PIPE)
    place.await_work()
    if fault == "removed":
        hearth.connect().remove("a")
    elif fault == "killed by its words":
        # As `pkill -9 -f` does.
        for pid in [it for it in tree(wrapper.pid) if JOBS[job].encode() in proc_file(it, "cmdline")]:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
    elif fault == "guard killed":
        (guard,) = [it for it in tree(wrapper.pid)[1:3] if b"guard" in proc_file(it, "cmdline")]
        os.kill(guard, signal.SIGKILL)
    else:
        (os.kill if fault == "killed" else os.killpg)(wrapper.pid, signal.SIGKILL)
    # The guard holds this pipe until it exits.
    log = wrapper.communicate(timeout=PATIENCE)[1]
    assert not runs(place.pid) and (b"and stopped the command" in log) == (wrapper.returncode == 5)
    assert wrapper.returncode == (5 if fault in ("removed", "guard killed") else -9)


FORKING = """import os, signal, sys, time
signal.signal(signal.SIGTERM, signal.SIG_IGN)
end = time.monotonic() + 60
exec(sys.argv[1])
while time.monotonic() < end:
    if os.fork():
        os._exit(0)
    exec(sys.argv[2])
print("escaped")
"""
#: The ids have started again from the lowest, so /proc lists many processes after the newest.
AFTER_THE_HIGHEST_ID = """
echo $(($(cat /proc/sys/kernel/pid_max) - 400)) > /proc/sys/kernel/ns_last_pid || exit
for _ in {1..300}; do sleep 1000 & done
echo 1000 > /proc/sys/kernel/ns_last_pid
"""


def with_own_processes(script, folder, **variables):
    path = os.pathsep.join([os.path.dirname(hearth.program("nsctl")), os.environ["PATH"]])
    start = f"hearthd -s {used_store(folder / 'data')} &> log & until nsctl ping &> /dev/null; do sleep 0.1; done"
    done = run_script(f"{start}\n{script}", folder, PATH=path, PYTHON=sys.executable, **variables)
    assert "still running" not in done.stderr
    return done.stdout


@pytest.mark.skipif(not os.path.exists("/proc/sys/kernel/ns_last_pid"), reason="the next process id cannot be chosen")
@pytest.mark.parametrize(
    "first, each, fault, code",
    [
        ("os.setsid()", "", "true", 0),
        ("", "", "true", 0),
        ("", "os.setsid()", "nsctl remove a > /dev/null; sleep 300", 5),
        ("", "", "kill -9 $PPID", 5),
    ],
)
def test_a_process_that_keeps_forking_does_not_escape(tmp_path, first, each, fault, code):
    job = f'"$PYTHON" -c "$FORKING" "{first}" "{each}"; {fault}'
    # `cat` ends with the last process of the job.
    script = f"{AFTER_THE_HIGHEST_ID}nsctl lock a --ttl 30 -- sh -c '{job}' | cat; echo ${{PIPESTATUS[0]}}"
    assert with_own_processes(script, tmp_path, FORKING=FORKING) == f"{code}\n"


def test_an_earlier_child_that_starts_threads_is_not_taken_for_the_job(tmp_path):
    threads = "import threading, time\nopen('ready', 'w')\nwhile True:\n"
    threads += "    threading.Thread(target=time.sleep, args=[0.02]).start(); time.sleep(0.0001)"
    script = """
    (
        "$PYTHON" -c "$THREADS" & echo $! > pid
        until test -e ready; do sleep 0.1; done
        exec nsctl lock a --ttl 600 -- sh -c 'kill -9 $PPID'
    )
    echo $?; sleep 0.2; grep -c '^State:.[RSD]' /proc/$(cat pid)/status
    """
    assert with_own_processes(script, tmp_path, THREADS=threads) == "5\n1\n"


def test_what_the_command_leaves_behind(both):
    def scene(place):
        wrapper = place.popen([*place.words(), "sh", "-c", "setsid sleep 300 & echo $!"], stdout=subprocess.PIPE)
        pid, code = int(wrapper.stdout.readline()), wrapper.wait()
        is_left = runs(pid), place.is_held()
        if is_left[0]:
            os.kill(pid, signal.SIGKILL)
        return code, *is_left

    compare(*both(scene), ("the command exits, and leaves processes behind", (0, True, True), (0, False, False)))


INHERITED = {
    "exit code": "LOCK sh -c 'exit 7'; echo $?",
    "killed command": "LOCK sh -c 'kill -SEGV $$'; echo $?",
    "arguments": """LOCK printf '[%s]' '' 'a b' '$x' --ttl $'\\xff' | od -c""",
    "many arguments": "LOCK echo $(seq 100000) '' | cksum",
    "streams": "echo in | LOCK sh -c 'cat; echo error >&2' 2> error; cat error",
    "further files": "LOCK sh -c 'echo three >&3' 3> three; cat three",
    "reader exits": "LOCK yes | head -1; echo ${PIPESTATUS[0]}",
    "umask and limits": "umask 27; ulimit -n 99; LOCK sh -c 'umask; ulimit -n; nice; ls work'",
    "ignored signals": "trap '' HUP INT QUIT USR1; LOCK grep -o '^Sig[IB].*' /proc/self/status | cut -c 1-7,20-",
    "script without #!": "echo 'echo $1' > plain; chmod +x plain; LOCK ./plain word",
    "cron": "env -i PATH=/usr/bin:/bin PYRO_NS_HOST=$PYRO_NS_HOST PYRO_NS_PORT=$PYRO_NS_PORT LOCK echo ran <&-",
    "log of the caller": "(exec > >(sleep 1; cat > log; touch done); exec LOCK echo line); "
    "until test -e done; do sleep 0.1; done; cat log",
}
DIFFERENT = {
    "LOCK ./absent; echo $?": ("exit codes of the wrapper", "69\n", "127\n"),
    "LOCK TRY true; echo $?": ("exit codes of the wrapper", "1\n", "4\n"),
    "LOCK sh -c 'echo ${FENCING_TOKEN:+token}'": ("environment", "\n", "token\n"),
}


@pytest.mark.parametrize("line", [*INHERITED, *DIFFERENT])
def test_a_command_gets_what_its_caller_has(both, line):
    def scene(place):
        text = INHERITED.get(line, line).replace("LOCK", shlex.join(place.words()))
        text = text.replace("TRY", shlex.join(place.words(waits=False)))
        return place.popen(["bash", "-c", text], stdout=subprocess.PIPE).communicate(timeout=PATIENCE)[0].decode()

    oracle, wrapper = both(scene)
    compare(oracle, wrapper, DIFFERENT.get(line))
    assert oracle


class Terminal:
    """An interactive bash."""

    def __init__(self, place):
        self.place, self.unread = place, ""
        self.master, slave = pty.openpty()
        command = ["setsid", "--ctty", "bash", "--norc", "--noediting", "+o", "history", "-b", "-i"]
        self.shell = place.popen(command, stdin=slave, stdout=slave, stderr=slave, start_new_session=False)
        os.close(slave)
        self.expect("ready> ")

    def type(self, text):
        os.write(self.master, text.replace("LOCK", shlex.join(self.place.words())).encode())

    def expect(self, pattern):
        while not (found := re.search(pattern, self.unread)):
            assert readable([self.master], PATIENCE), f"no {pattern!r} in {self.unread!r}"
            self.unread += os.read(self.master, 4096).decode()
        self.unread = self.unread[found.end() :]
        if pattern == "Stopped":
            # The shell knows only of the wrapper. Until the command has stopped too, it could read what is typed.
            wait_until(lambda: any(b" (sh) T " in proc_file(pid, "stat") for pid in tree(self.shell.pid)))
        if pattern == INTERRUPTED and self.place.tool == "flock":
            # Unlike nsctl, flock dies before its command, which could still read what is typed.
            wait_until(lambda: not self.place.is_held())
        return found[0]

    def converse(self, *steps):
        """Types the first of each two texts, and returns the matches of the second."""
        return [self.type(text) or self.expect(pattern) for text, pattern in zip(steps[::2], steps[1::2])]


ASKS = "sh -c 'echo ask$?; read x < /dev/tty; echo got$?$x'"
SAYS = r"got\d+\w*\r"
INTERRUPTED = "ready> |again"
DIALOGUES = {
    "password prompt": [f"LOCK {ASKS} < /dev/null\n", "ask0", "word\n", SAYS],
    "Ctrl-Z, bg and fg": [f"LOCK {ASKS}\n", "ask0", "\x1a", "Stopped", "bg\n", "Stopped", "fg\nword\n", SAYS],
    "background": [f"LOCK {ASKS} &\n", "Stopped", "echo shell$?\n", r"shell\d", "fg\nword\n", SAYS],
    "pager": [f"LOCK yes | (read x; {ASKS})\n", "ask0", "word\n", SAYS],
    "shell": ["LOCK bash --norc -i\n", "ready> ", f"{ASKS}\n", "ask0", "\x1a", "Stopped", "fg\nword\n", SAYS,
              "exit 3\n", "exit\r\nready> ", "echo code$?\n", r"code\d+"],
    "Ctrl-C ends a loop": ["bash loop\n", "ask0", "\x03", INTERRUPTED, "echo code$?\n", r"code\d+"],
}  # fmt: skip


@pytest.mark.parametrize("name", DIALOGUES)
def test_the_terminal_stays_the_command_s(both, name):
    def scene(place):
        place.script("loop", f"for _ in 1 2; do {shlex.join(place.words())} {ASKS}; echo again; done")
        terminal = Terminal(place)
        seen = terminal.converse(*DIALOGUES[name])
        wait_until(lambda: not place.is_held())
        os.close(terminal.master)
        return seen

    compare(*both(scene))


def test_ctrl_c_ends_a_loop_also_if_the_end_of_the_command_is_seen_first(tmp_path):
    place = Place("nsctl", tmp_path)
    with single_node("-p", "0") as node:
        program, *words = place.words()
        lock = [program, "--endpoints", node.location, *words, "sh", "-c", "echo $PPID asks; read x; kill -INT $$"]
        place.script("loop", f"for _ in 1 2; do {shlex.join(lock)}; echo again; done")
        terminal = Terminal(place)
        try:
            terminal.type("bash loop\n")
            guard = terminal.expect(r"\d+(?= asks)")
            # nsctl cannot exit meanwhile: it waits for the node, and after that Ctrl-S blocks its warning.
            with hung(node):
                terminal.type("\x13\n")
                wait_until(lambda: not proc_file(guard, "stat"))
                terminal.type("\x03")
                terminal.expect(r"\^C")
            assert terminal.expect(INTERRUPTED) == "ready> "
        finally:
            os.close(terminal.master)
            terminal.shell.wait(PATIENCE)


@pytest.mark.parametrize("job", ["exec", "start script", "pipeline", "timeout", "own session"])
@pytest.mark.parametrize("event, name", [("Ctrl-C", "SIGINT"), ("kill %1", "SIGTERM"), ("hang-up", "SIGHUP")])
def test_a_signal_of_the_terminal_or_the_shell_arrives_once(both, job, event, name):
    # Such a helper is shielded from the terminal. It is a leftover once bash has died, which Ctrl-C does not cause.
    shielded = {"Ctrl-C": [], "kill %1": ["SIGTERM"], "hang-up": ["SIGTERM"]}[event]
    expected = shielded if job == "own session" else [name]

    def scene(place):
        terminal = Terminal(place)
        terminal.type(f"LOCK bash -c {shlex.quote(JOBS[job])} {'' if event == 'Ctrl-C' else '&'}\n")
        place.await_work()
        time.sleep(0.05)
        terminal.type({"Ctrl-C": "\x03", "kill %1": "kill %1\n", "hang-up": "kill -HUP $$\n"}[event])
        seen = place.signals(job not in APART or place.tool == "nsctl" and expected), place.is_held(), place.finish()
        os.close(terminal.master)
        return seen

    is_equal = job not in APART or not expected
    difference = None if is_equal else ("a signal to the wrapper", ([], True, True), (expected, True, True))
    compare(*both(scene), difference)


def test_a_stop_that_was_asked_for_has_no_time_limit(hearth_ns, tmp_path):
    place = Place("nsctl", tmp_path)
    wrapper = place.start("start script", stderr=subprocess.PIPE)
    wrapper.terminate()
    # It comes when a leftover would be killed.
    assert any(f"Waiting for process {place.pid} " in line.decode() for line in wrapper.stderr)
    assert (place.signals(True), place.is_held(), place.finish(), wrapper.wait()) == (["SIGTERM"], True, True, 143)


@pytest.fixture(params=["full disk", "closed pipe", "full pipe"])
def unwritable(request):
    reader, writer = os.pipe()
    with open(reader, "rb") as source, open(writer, "wb") as pipe, open("/dev/full", "wb") as full:
        os.write(writer, bytes(fcntl.fcntl(writer, fcntl.F_GETPIPE_SZ)))
        if request.param == "closed pipe":
            source.close()
        yield full if request.param == "full disk" else pipe


def test_a_lost_message_neither_ends_a_job_that_saves_nor_keeps_it_alive(hearth_ns, tmp_path, unwritable):
    place = Place("nsctl", tmp_path)
    wrapper = place.popen([*place.words()[:4], "30", "--", "bash", "-c", JOBS["start script"]], stderr=unwritable)
    place.await_work()
    os.killpg(wrapper.pid, signal.SIGTERM)
    # The guard says after 4.5 s that it waits.
    time.sleep(6)
    assert runs(place.pid) and place.is_held()
    wrapper.kill(), wrapper.wait()
    wait_until(lambda: not runs(place.pid))


def test_a_lost_message_about_an_outage_does_not_end_the_job(tmp_path, unwritable):
    place = Place("nsctl", tmp_path)
    with single_node("-s", used_store(tmp_path / "names")) as node:
        program, *words = place.words()
        wrapper = place.popen([program, "-v", "--endpoints", node.location, *words, "./work"], stderr=unwritable)
        place.await_work()
        node.kill()
        time.sleep(2)
        node.start()
        (place.folder / "pid").unlink()
        assert (wrapper.wait(PATIENCE), (place.folder / "signals").read_text()) == (0, "")


@pytest.mark.parametrize("how", ["$PPID", "pidof"])
def test_a_signal_to_the_guard_is_passed_on_once(hearth_ns, tmp_path, how):
    place = Place("nsctl", tmp_path)
    wrapper = place.start("exec")
    guard = int(Path(f"/proc/{place.pid}/stat").read_text().split()[3])
    wrapper.send_signal(signal.SIGSTOP)
    for pid in [guard] if how == "$PPID" else [wrapper.pid, guard]:
        os.kill(pid, signal.SIGTERM)
    wrapper.send_signal(signal.SIGCONT)
    assert (place.signals(True), place.finish(), wrapper.wait()) == (["SIGTERM"], True, 0)


def test_a_helper_that_ignores_ctrl_c_is_terminated_after_its_script(hearth_ns, tmp_path):
    place = Place("nsctl", tmp_path)
    wrapper = place.start("background")
    os.killpg(wrapper.pid, signal.SIGINT)
    assert (place.signals(True), place.finish(), wrapper.wait()) == (["SIGTERM"], True, 130)


@pytest.mark.skipif(os.getuid() != 0, reason="only root can use su without a password")
def test_a_child_of_su_gets_sigterm_and_keeps_the_lock_until_it_ends(hearth_ns, tmp_path):
    """`su` starts a new session, and passes a signal on to its shell only."""
    place = Place("nsctl", tmp_path)
    wrapper = place.popen([*place.words(), "su", "-s", "/bin/sh", "-c", '"$WORK"; :'])
    place.await_work()
    try:
        wrapper.terminate()
        observed = place.signals(True), place.is_held()
    finally:
        has_saved = place.finish()
        wrapper.wait(PATIENCE)
    assert (*observed, has_saved) == (["SIGTERM"], True, True)


@pytest.mark.skipif(os.getuid() != 0, reason="only root can start another user's process")
def test_a_process_that_may_not_be_signalled_is_reported(hearth_ns, tmp_path):
    place = Place("nsctl", tmp_path)
    job = ["setpriv", "--reuid", "65534", "sh", "-c", "echo $$; exec sleep 300 >&- 2>&-"]
    command = ["setpriv", "--bounding-set", "-kill", *place.words(), *job]
    wrapper = place.popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
    pid = int(wrapper.stdout.readline())
    try:
        hearth.connect().remove("a")
        log = wrapper.communicate(timeout=PATIENCE)[1]
        assert f"still running: process {pid} " in log and "stopped the command" not in log and wrapper.returncode == 5
    finally:
        os.kill(pid, signal.SIGKILL)
