"""The output of Ansible for `nsctl cluster apply`: one line for each host and step, and the cause of a failure.

A task has such a line in its variable `hearth_says`, and may have the next step after its failure in `hearth_hint`.
With `hearth_is_quiet`, its failure is not shown.
"""

from __future__ import annotations

import os
import sys
from typing import Any

from ansible.plugins.callback import CallbackBase

DOCUMENTATION = """
name: hearth_steps
type: stdout
short_description: One line for each host and step
description: The output of nsctl cluster apply.
"""


def part(result: Any, name: str) -> Any:
    """Returns the host, the task or the result. Before ansible-core 2.19, their names began with an underscore."""
    return getattr(result, name) if hasattr(type(result), name) else getattr(result, f"_{name}")


def say(text: str, is_error: bool = False) -> None:
    # A host's log may hold a client's text, which must not steer the terminal.
    shown = "".join(it if it.isprintable() or it == "\n" else ascii(it)[1:-1] for it in text)
    print(shown, file=sys.stderr if is_error else sys.stdout, flush=True)


class CallbackModule(CallbackBase):  # type: ignore[misc]
    CALLBACK_VERSION = 2.0
    CALLBACK_TYPE = "stdout"
    CALLBACK_NAME = "hearth_steps"

    has_begun = False

    def v2_playbook_on_no_hosts_matched(self) -> None:
        """Ansible accepts a limit that names only other hosts of the site's inventory."""
        if not self.has_begun:
            say("Error: --limit names no host of this cluster; use the names of their directories", is_error=True)
            sys.exit(1)

    def v2_playbook_on_task_start(self, task: Any, is_conditional: bool) -> None:
        """Begins no further task once nsctl was killed: the next run may have begun."""
        self.has_begun = True
        try:
            os.kill(int(os.environ.get("NSCTL_APPLY_PID", os.getpid())), 0)
        except ProcessLookupError:
            sys.exit(1)

    def v2_runner_on_ok(self, result: Any) -> None:
        task = part(result, "task")
        if task.action.endswith("debug"):
            say("\n".join(part(result, "result")["msg"]))
        elif "hearth_says" in task.vars:
            say(task.vars["hearth_says"].format(host=part(result, "host").name))

    def v2_runner_on_failed(self, result: Any, ignore_errors: bool = False) -> None:
        task, told = part(result, "task"), part(result, "result")
        if "hearth_is_quiet" in task.vars or (ignore_errors and "hearth_says" not in task.vars):
            return
        told = next((it for it in told.get("results", []) if it.get("failed") or it.get("unreachable")), told)
        keys = ["stderr"] if told.get("stderr") else ["msg", "module_stdout", "module_stderr"]
        text = "\n".join(str(told[key]).strip() for key in keys if told.get(key))
        # nsctl and the playbook's own messages name the host and the next step themselves.
        if not task.action.endswith("fail") and not text.startswith("Error: "):
            cure = task.vars.get("hearth_hint", "mend that, and run the command again")
            text = f"Error: {part(result, 'host').name}: {task.name[0].lower()}{task.name[1:]}: {text}\nhint: {cure}"
        if text:
            say(text, is_error=True)

    def v2_runner_on_unreachable(self, result: Any) -> None:
        self.v2_runner_on_failed(result, bool(part(result, "task").ignore_unreachable))
