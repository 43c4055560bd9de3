"""Runs `argv` on the administrator's machine, with `input` as JSON.

A task with `delegate_to` would get the site's variables for the hosts, such as those for sudo and for their Python.
"""

from __future__ import annotations

import json
import os
import subprocess
from typing import Any

from ansible.plugins.action import ActionBase


class ActionModule(ActionBase):  # type: ignore[misc]
    _requires_connection = False

    def run(self, tmp: None = None, task_vars: dict[str, Any] | None = None) -> dict[str, Any]:
        words, text = list(map(str, self._task.args["argv"])), json.dumps(self._task.args.get("input"))
        # Without nsctl, the run lasts as long as ansible-playbook, whose worker this is.
        variables = {"NSCTL_APPLY_PID": str(os.getppid()), **os.environ}
        done = subprocess.run(words, input=text, env=variables, capture_output=True, encoding="utf-8", errors="replace")
        return {"failed": done.returncode != 0, "stdout": done.stdout.strip(), "stderr": done.stderr.strip()}
