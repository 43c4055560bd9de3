"""Interrupts, stops and pauses other programs, in the way of each system."""

import ctypes
import os
import signal
import sys

import pytest

IS_WINDOWS = sys.platform == "win32"
#: The exit code of a process after `kill`.
KILLED_CODE = 1 if IS_WINDOWS else -9


def needs(what):
    """Marks a test that cannot apply on Windows, which lacks this."""
    return pytest.mark.skipif(IS_WINDOWS, reason=f"Windows has no {what}")


def press_ctrl_c(process):
    if not IS_WINDOWS:
        process.send_signal(signal.SIGINT)
    elif process.poll() is None:
        # A console starts this thread in each of its processes. The argument 0 is CTRL_C_EVENT.
        handle, routine = ctypes.c_void_p(process._handle), ctypes.windll.kernelbase.CtrlRoutine
        if not ctypes.windll.kernel32.CreateRemoteThread(handle, None, None, routine, None, 0, None):
            # Only a process that is exiting takes no thread.
            process.wait(120)


def ask_to_stop(process):
    """Sends SIGTERM. On Windows, where `terminate` kills, it presses Ctrl-C."""
    press_ctrl_c(process) if IS_WINDOWS else process.terminate()


def pause(process):
    """Takes a `subprocess.Popen` or a `hearth.Server`, and returns when it has stopped."""
    if not IS_WINDOWS:
        os.kill(process.pid, signal.SIGSTOP)
        os.waitpid(process.pid, os.WUNTRACED)
    else:
        assert ctypes.windll.ntdll.NtSuspendProcess(_handle(process)) == 0


def resume(process):
    if not IS_WINDOWS:
        os.kill(process.pid, signal.SIGCONT)
    else:
        assert ctypes.windll.ntdll.NtResumeProcess(_handle(process)) == 0


def is_gone(pid):
    """Tells whether no process has this id. Under Wine, `/proc` has other ids, those of Linux."""
    if not IS_WINDOWS:
        return not os.path.exists(f"/proc/{pid}")
    import _winapi

    try:
        handle = _winapi.OpenProcess(_winapi.SYNCHRONIZE, False, pid)
    except OSError as error:
        # ERROR_INVALID_PARAMETER
        return error.winerror == 87
    try:
        return _winapi.WaitForSingleObject(handle, 0) == _winapi.WAIT_OBJECT_0
    finally:
        _winapi.CloseHandle(handle)


def _handle(process):
    return ctypes.c_void_p(getattr(process, "_process", process)._handle)
