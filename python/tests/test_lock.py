"""`nsctl lock`, which competes with `hearth.elect`."""

import json
import os
import signal
import subprocess
from pathlib import Path

import pytest
from faults import PATIENCE, URI, Tap, allows_for_stalls

import hearth

#: Prints the id of a grandchild that only SIGKILL ends.
STUBBORN = "trap '' TERM; sleep 100 & trap 'echo term' TERM; echo $!; wait; wait"


def lock(script, *options):
    command = [hearth.program("nsctl"), "lock", "a", *options, "--", "sh", "-c", script]
    return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def runs(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().split()[2] not in "ZX"
    except OSError:
        return False


def test_it_waits_runs_and_releases(hearth_ns):
    with hearth.elect("a", URI, 600) as term:
        (lease,) = json.loads(subprocess.check_output([hearth.program("nsctl"), "-o", "json", "lease", "list"]))
        assert (lease["id"], lease["name_count"]) == (hearth.wait_for("a")["lease"], 1)
        assert lock("", "--timeout", "0.2").wait() == 124
        waiting, ended = lock("echo $FENCING_TOKEN; read code; exit $code", "--ttl", "600"), lock("")
        assert URI in waiting.stderr.readline() and ended.stderr.readline()
        ended.terminate()
        assert ended.wait() == 128 + signal.SIGTERM
    assert int(waiting.communicate("7\n")[0]) > term.token and waiting.returncode == 7
    assert subprocess.call([hearth.program("nsctl"), "lock", "a", "--", "/no/program"]) == 127
    assert hearth.connect().count() == 1


def test_signals_are_passed_on_and_nothing_of_the_group_stays(hearth_ns):
    holder = lock(f"trap '' USR1; {STUBBORN}".replace("& trap", "& trap 'exit 9' USR1; trap"))
    pid = int(holder.stdout.readline())
    holder.send_signal(signal.SIGUSR1)
    assert holder.wait(PATIENCE) == 9 and not runs(pid) and hearth.connect().count() == 1


@pytest.mark.parametrize("fault, code", [("SIGKILL", -9), ("SIGSTOP", 5), ("cut", 5)])
@allows_for_stalls
def test_the_group_is_dead_before_another_gets_the_name(hearth_ns, fault, code, request, ttl=5):
    with Tap(hearth_ns) as tap:
        holder = lock(STUBBORN, "--ttl", str(ttl), "--endpoints", tap.location)
        request.addfinalizer(holder.kill)
        pid = int(holder.stdout.readline())
        tap.swallow.append(b"PYRO") if fault == "cut" else os.kill(holder.pid, getattr(signal, fault))
        with hearth.elect("a", URI):
            was_running = runs(pid)
            holder.send_signal(signal.SIGCONT)
            assert (was_running, holder.stdout.read(), holder.wait()) == (False, "term\n", code)


def test_a_removed_name_ends_the_command(hearth_ns):
    holder = lock("echo; exec sleep 100", "--ttl", "600")
    holder.stdout.readline()
    hearth.connect().remove("a")
    assert "it was removed" in holder.communicate(timeout=PATIENCE)[1] and holder.returncode == 5


@pytest.mark.parametrize("before", ["a", "a --", "a --ttl 600", "a --ttl 600 --", "--no-wait a"])
def test_all_words_from_the_command_on_are_its_own(hearth_ns, before):
    words = ["-n", "x", "--", "--ttl", "--help"]
    command = [hearth.program("nsctl"), "lock", *before.split(), "printf", "%s\\n", *words]
    assert subprocess.check_output(command, text=True).split() == words


def test_a_forgotten_name_runs_nothing(hearth_ns):
    done = subprocess.run([hearth.program("nsctl"), "lock", "--", "env", "echo", "ran"], capture_output=True, text=True)
    assert (done.returncode, done.stdout) == (2, "") and "the name is missing" in done.stderr


@pytest.mark.parametrize(
    "words",
    ["lookup absent", "lock a -- /absent", "-v -o json list", "-v export", "nonsense", "--help", "completions bash"],
)
def test_no_command_fails_for_a_message_that_it_cannot_write(hearth_ns, words):
    command = [hearth.program("nsctl"), *words.split()]
    with open("/dev/full", "w") as full:
        assert subprocess.call(command, stderr=full) == subprocess.call(command)
        assert subprocess.call(command, stdout=full, stderr=full) in (0, 1, 2, 3, 127)
