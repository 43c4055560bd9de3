"""The same start scripts with Pyro's programs, with the links of `hearth-ns link`, and with symbolic links."""

import os
import sys
from pathlib import Path

import pytest
from differences import compare
from faults import allows_for_stalls
from lab.isolation import run_script

import hearth
from hearth.links import link

pytestmark = pytest.mark.slow

PRELUDE = """
ready() { until grep -qs 'URI = ' "${1:-log}"; do kill -0 $! || return; sleep 0.02; done; }
start() { rm -f log; $NS "$@" > log & ready; }
# A server's other threads go on answering until the one that gets the signal has run.
freeze() { kill -STOP $!; until grep -q '^State:.T' /proc/$!/status; do sleep 0.02; done; }
finds() { [ "$("$@")" = $! ] && echo found || echo missed; }
stopped() { wait $!; $NSC -n 127.0.0.1 ping | grep -c ok; }
restart() {
    start "$@"; $NSC $AT register a PYRO:a@h:1 > /dev/null
    for signal in TERM TERM KILL TERM; do old=$!; kill -$signal $old; start "$@"; wait $old; done
    $NSC $AT list | grep -c PYRO:a@h:1; $NSC $AT ping
}
"""
OK = "Name server ping ok."
#: Each script, and its output.
SCRIPTS = {
    "pgrep": ("start; finds pgrep $NS; finds pgrep -x $NS; finds ps -C $NS -o pid:1=", "found found found"),
    "pidof": ("start; finds pidof -x $NS", "found"),
    "command line": ('start -p 4001; finds pgrep -f "$NS -p 4001"', "found"),
    "path": ('NS=$(command -v $NS); start; finds pgrep -f "$NS"', "found"),
    "client": (
        "start; freeze; $NSC ping & until ss -Htn | grep -q .; do sleep 0.1; done; finds pgrep $NSC",
        "found",
    ),
    "pkill": ("start; pkill $NS && stopped", "0"),
    "pkill -9 -f": ("start; pkill -9 -f $NS && stopped", "0"),
    "owner of the port": ('start; ss -Hltnp | grep -qF "\\"$NS\\",pid=$!" && echo found', "found"),
    "start-stop-daemon": (
        "run() { start-stop-daemon -q --name $NS $@; echo $?; }; start; run --start --startas /bin/true; "
        "run --stop --retry 120; run --status",
        "1 0 3",
    ),
    "Ctrl-C": ("set -m; start; $NSC ping; kill -INT $!; wait $!; echo $?; tail -1 log", f"{OK} 0 NS shut down."),
    "hang-up": ("start; kill -HUP $!; wait $!; echo $?", "129"),
    "nohup": ("nohup $NS > log & ready; kill -HUP $!; kill -INT $!; $NSC ping", OK),
    "closed input": ("$NS <&- > log & ready; $NSC ping", OK),
    "reader exits": ("grep -m1 -o 'URI =' <($NS); $NSC ping", f"URI = {OK}"),
    "second server": (
        "start; $NS 2> error; echo $?; tail -1 error; $NSC ping",
        f"1 OSError: [Errno 98] Address already in use {OK}",
    ),
    "restart": ("restart", f"0 {OK}"),
    "restart with broadcasts": ("AT='-n 10.7.0.2'; restart $AT", f"0 {OK}"),
    "restart with sql": ("restart -s sql:names", f"1 {OK}"),
    "restart with rocksdb": ("restart -s $DURABLE:names", f"1 {OK}"),
    "restart with a client": (
        "start; exec 3<> /dev/tcp/localhost/9090; printf PYRO >&3; kill $!; start; $NSC ping",
        OK,
    ),
}
PYRO4_SCRIPTS = {
    "restart with dbm": ("restart -s dbm:names", f"1 {OK}"),
    "two addresses": ("start -n 10.7.0.2 10.8.0.2; tail -1 log", "URI = PYRO:Pyro.NameServer@10.7.0.2:9090"),
}
DIFFERENT = {
    "start; kill $!; wait $!; echo $?": ("SIGTERM to the server", "143", "0"),
    'start; finds pgrep -f "python.* .*$NS"': ("the process table", "found", "missed"),
    "start -u socket; kill -9 $!; wait; start -u socket; echo $?": ("a Unix socket's file", "1", "0"),
    "start -s sql:names; start -p 0 -s sql:names; echo $?": ("a second server on one store", "0", "1"),
}


@pytest.fixture
def run(tmp_path_factory):
    def run(kind, name, script):
        tmp_path = tmp_path_factory.mktemp(kind)
        programs = Path(sys.executable).parent if kind == "pyro" else tmp_path / f"{kind}-bin"
        programs.mkdir(exist_ok=True)
        if kind == "script":
            link(programs)
        elif kind == "symbolic":
            (programs / name).symlink_to(hearth.program("hearthd"))
            (programs / f"{name}c").symlink_to(hearth.program("nsctl"))
        variables = {"NS": name, "NSC": f"{name}c", "DURABLE": "sql" if kind == "pyro" else "rocksdb"}
        path = f"{programs}:{os.environ['PATH']}:/usr/sbin:/sbin"
        done = run_script(PRELUDE + script, tmp_path / kind, PATH=path, PYTHONUNBUFFERED="1", **variables)
        print(kind, done.stderr)
        return " ".join(done.stdout.split())

    return run


@pytest.mark.parametrize(
    "name, case", [*(("pyro4-ns", it) for it in (*SCRIPTS, *PYRO4_SCRIPTS)), *(("pyro5-ns", it) for it in SCRIPTS)]
)
@allows_for_stalls
def test_a_script_sees_no_difference(run, name, case, ttl=5):
    """A restart depends on the old server closing its port within half a second."""
    script, output = {**SCRIPTS, **PYRO4_SCRIPTS}[case]
    assert [run(kind, name, script) for kind in ("pyro", "script", "symbolic")] == [output] * 3


@pytest.mark.parametrize("name", ["pyro4-ns", "pyro5-ns"])
@pytest.mark.parametrize("script", DIFFERENT)
def test_a_permitted_difference(run, name, script):
    compare(run("pyro", name, script), run("script", name, script), DIFFERENT[script])
