"""Runs a function in a process with its own network, mounts, host name and process ids, and cleans up after it."""

import contextlib
import ctypes
import gc
import os
import pickle
import shutil
import signal
import subprocess
import sys
import tempfile
import traceback
from pathlib import Path

import pytest

from . import fork_server

ROOT = Path(__file__).resolve().parents[2]
IS_CI = os.environ.get("CI") == "true"
LIBC = ctypes.CDLL(None, use_errno=True)
NEWNS, NEWUTS, NEWUSER, NEWPID, NEWNET = 0x20000, 0x4000000, 0x10000000, 0x20000000, 0x40000000
PR_SET_PDEATHSIG = 1

#: Why this process has no namespaces of its own, or None if it has.
_obstacle = "it is not called through `run_apart`"


def skip(reason):
    """Skips a test for which this machine lacks a right or a feature."""
    __tracebackhide__ = True
    if IS_CI:
        pytest.fail(f"with CI=true, no test may skip itself: {reason}", pytrace=False)
    pytest.skip(reason)


def needs_namespaces():
    if _obstacle:
        skip(f"the lab needs root or user namespaces: {_obstacle}")


def needs_root(what):
    """Root of a user namespace will not do, because that has no second user."""
    if Path("/proc/self/uid_map").read_text().split()[2:] == ["1"]:
        skip(f"{what} needs root")


def needs_ipv6():
    if not Path("/proc/net/if_inet6").exists():
        skip("this machine has no IPv6")


def control_group(scratch):
    """Returns the place for the control groups of a lab, below that of this process; None without cgroup2."""
    mounts = [it.split()[1] for it in Path("/proc/self/mounts").read_text().splitlines() if " cgroup2 " in it]
    own = [it[4:] for it in Path("/proc/self/cgroup").read_text().splitlines() if it.startswith("0::/")]
    return Path(mounts[0], own[0], Path(scratch).name) if mounts and own else None


def run_apart(function, programs, seconds=0):
    """Returns what `function` returns in a fork of this process, which is killed after `seconds`, unless those are 0.

    It runs in a new directory, with the directory `programs` on its path and without this process's variables.
    Without the right to make namespaces it runs all the same, so it must call `needs_namespaces` before it uses them.
    This process must have no other thread; see `fork_server`.
    """
    with tempfile.TemporaryFile() as result:

        def work():
            pickle.dump(function(), result)
            result.flush()

        supervisor = _fork(lambda: _supervise(work, programs, seconds), signal.SIGTERM)
        try:
            os.waitid(os.P_PID, supervisor, os.WEXITED | os.WNOWAIT)
        finally:
            os.kill(supervisor, signal.SIGTERM)
            os.waitpid(supervisor, 0)
        if not result.tell():
            raise ChildProcessError("the lab has ended without a result: it has failed, was killed, or took too long")
        result.seek(0)
        return pickle.load(result)


def run_script(script, folder, **variables):
    """Runs a script of bash at 10.7.0.2, with the caller's variables. It sees only its own processes."""
    folder.mkdir(exist_ok=True)
    options = {"cwd": folder, "env": os.environ | variables, "stdin": subprocess.DEVNULL, "timeout": 240}
    done = fork_server.call(_run_script, script, options, os.environ["HEARTH_BIN_DIR"])
    return skip(f"this needs root or user namespaces: {done}") if isinstance(done, str) else done


def _run_script(script, options, programs):
    """Returns the completed process, or the reason why this machine cannot run it."""

    def run():
        subprocess.run(["ip", "address", "add", "10.7.0.2/32", "dev", "lo"], check=True)
        # As process 1, bash collects the processes that have lost their parents.
        words = ["unshare", "--pid", "--kill-child", "--mount-proc", "bash", "-c", f"{script}\nexit"]
        return subprocess.run(words, capture_output=True, text=True, **options)

    return run_apart(lambda: _obstacle or run(), programs)


def _fork(function, signal_if_orphaned):
    sys.stdout.flush()
    if child := os.fork():
        return child
    try:
        # A finalizer must not close or delete what the parent still uses.
        gc.freeze()
        LIBC.prctl(PR_SET_PDEATHSIG, int(signal_if_orphaned))
        function()
    except pytest.skip.Exception as skipped:
        print(skipped, file=sys.stderr)
    except BaseException:
        traceback.print_exc()
    finally:
        with contextlib.suppress(Exception):
            sys.stdout.flush()
        os._exit(0)


def _unshare(flags):
    if LIBC.unshare(flags):
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def _unshare_process_ids():
    """Gives the next child its own process ids, if need be in a user namespace. Returns why that is not possible."""
    # There is no way back from a user namespace that turns out to have no rights, so another process tries first.
    for options in [], ["--map-root-user"]:
        words = ["unshare", *options, "--net", "--uts", "--pid", "--fork", "--mount-proc", "true"]
        if (trial := subprocess.run(words, capture_output=True, text=True)).returncode == 0:
            break
    else:
        return trial.stderr.strip() or "unshare has failed"
    if options:
        maps = {"setgroups": "deny", "uid_map": f"0 {os.geteuid()} 1", "gid_map": f"0 {os.getegid()} 1"}
        _unshare(NEWUSER)
        for name, text in maps.items():
            Path("/proc/self", name).write_text(text)
    _unshare(NEWPID)
    return None


def _supervise(work, programs, seconds):
    """Runs `work` in a child. Ends all its processes and removes its files, also if the caller was killed."""
    ends = {signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT, signal.SIGALRM, signal.SIGCHLD}
    signal.pthread_sigmask(signal.SIG_BLOCK, ends)
    obstacle = _unshare_process_ids()
    scratch = os.path.realpath(tempfile.mkdtemp(prefix="hearth-lab-"))
    child = _fork(lambda: (_enter(scratch, programs, obstacle), work()), signal.SIGKILL)
    signal.alarm(seconds)
    while signal.sigwait(ends) == signal.SIGCHLD:
        if os.waitid(os.P_PID, child, os.WEXITED | os.WNOWAIT | os.WNOHANG):
            break
    os.kill(child, signal.SIGKILL)
    with contextlib.suppress(ProcessLookupError):
        os.killpg(child, signal.SIGKILL)
    os.waitpid(child, 0)
    shutil.rmtree(scratch, ignore_errors=True)
    for group, _, _ in os.walk(control_group(scratch) or "", topdown=False):
        os.rmdir(group)


def _enter(scratch, programs, obstacle):
    global _obstacle
    if obstacle:
        os.setpgrp()
    else:
        _unshare(NEWNS | NEWUTS | NEWNET)
    # Programs inherit which signals are blocked or ignored, as Ctrl-C is in the background of a script.
    signal.pthread_sigmask(signal.SIG_SETMASK, [])
    signal.signal(signal.SIGINT, signal.default_int_handler)
    folders = [f"{scratch}/programs", ROOT / "tests/lab/bin", Path(programs).resolve(), Path(sys.executable).parent]
    path = ":".join(map(str, [*folders, os.environ["PATH"], "/usr/sbin", "/sbin"]))
    # It has the library with which `scripts/test/run.sh` imitates more cores.
    preloaded = os.environ.get("LD_PRELOAD")
    os.environ.clear()
    if preloaded:
        os.environ["LD_PRELOAD"] = preloaded
    os.environ.update(PATH=path, HOME=scratch, TMPDIR=scratch, LANG="C.UTF-8", NSCTL_CONFIG="")
    os.environ.update(PYTHONPATH=str(ROOT / "python"), PYTHONUNBUFFERED="1", PYTHONDONTWRITEBYTECODE="1")
    os.environ["HEARTH_BIN_DIR"] = str(Path(programs).resolve())
    os.umask(0o022)
    os.chdir(scratch)
    tempfile.tempdir = scratch
    for line in [] if obstacle else ["mount -n --make-rprivate /", "mount -n -t proc proc /proc", "ip link set lo up"]:
        subprocess.run(line.split(), check=True)
    _obstacle = obstacle
