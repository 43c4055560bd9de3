"""A callback for Ansible that kills `nsctl cluster apply` after each kind of step, once. The file KILLED lists those.

It kills in turn nsctl with Ansible, and nsctl alone. A reader of the output could be too late on a busy machine.
"""

import os
import signal
from pathlib import Path

from ansible.plugins.callback import CallbackBase


class CallbackModule(CallbackBase):
    CALLBACK_VERSION = 2.0
    CALLBACK_TYPE = "aggregate"
    CALLBACK_NAME = "killer"
    has_killed = False

    def v2_runner_on_ok(self, result):
        step = result.task.vars.get("hearth_says", ": ").split(": ")[1].split(" ")[0]
        file = Path(os.environ["KILLED"])
        seen = file.read_text().split()
        if step and step not in seen and not self.has_killed:
            self.has_killed = True
            file.write_text(" ".join([*seen, step]))
            (os.kill if len(seen) % 2 else os.killpg)(int(os.environ["NSCTL_APPLY_PID"]), signal.SIGKILL)
