"""Counts the moves of the floating address and the false alarms of a cluster that has no fault. Needs root.

usage: PYTHONPATH=tests python -m lab.measure_busy DIRECTORY_OF_HEARTHD [MINUTES [BUSY_LOOPS]]

The cluster runs for ten minutes beside 32 busy loops, unless the arguments say otherwise. Unchanged programs keep a
proxy at the floating address. The exit code is 1 if any count but those of calls and polls is above 0.
"""

import json
import re
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path

from .lab import FLOATING, VOTERS, Callers, Lab, in_a_lab

POLL_INTERVAL = 3


def poll(lab: Lab) -> dict[str, str]:
    """Returns what is wrong, by the name of its count."""
    printed = lab.nsctl("-o json cluster health 2> /dev/null", None)
    verdict = json.loads(printed) if printed.startswith("{") else {}
    pages = {host: lab.run("bench", f"curl -s {host}:9093/metrics", None) for host in VOTERS}
    raised = re.compile(r"^hearth_alarms\{.*\} [1-9].*", re.MULTILINE)
    return {
        "unhealthy verdicts": "" if verdict.get("healthy") else printed.strip() or "no answer",
        "verdicts with alarms": "; ".join(map(str, verdict.get("alarms", []))),
        "polls with alarms in the metrics": " ".join(line for page in pages.values() for line in raised.findall(page)),
        "polls without metrics": " ".join(host for host, page in pages.items() if "hearth_" not in page),
    }


def processor_time(processes: list[subprocess.Popen[bytes]]) -> float:
    """Returns the seconds that these processes and all below them have used."""

    def ticks(pid: str) -> int:
        try:
            fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
            children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
        except OSError:
            return 0
        return sum(map(int, fields[11:15])) + sum(map(ticks, children))

    return sum(ticks(str(it.pid)) for it in processes) / 100


def main(lab):
    minutes, loop_count = float(sys.argv[2]) if sys.argv[2:] else 10, int(sys.argv[3]) if sys.argv[3:] else 32
    lab.found()
    lab.settle()
    counts: Counter[str] = Counter()
    with Callers(lab, "bench", [f"kept@{FLOATING}"]) as callers:
        keepers = list(lab.keepers.values())
        takeovers, used, begin = lab.takeovers(), processor_time(keepers), time.monotonic()
        # They end with this program's namespace.
        loops = [subprocess.Popen(["sh", "-c", "while :; do :; done"]) for _ in range(loop_count)]
        callers.go()
        poll_count = 0
        while (elapsed := time.monotonic() - begin) < 60 * minutes:
            poll_count += 1
            for name, text in poll(lab).items():
                counts[name] += bool(text)
                if text:
                    print(f"{elapsed:.0f} s, {name}: {text}")
            time.sleep(POLL_INTERVAL)
        calls = [call for way in callers.calls().values() for call in way]
        counts["moves of the address"] = lab.takeovers() - takeovers
        counts["errors of the proxies"] = sum(call["error"] is not None for call in calls)
        share = (processor_time(keepers) - used) / elapsed / len(keepers)
        for loop in loops:
            loop.kill()
    for host in VOTERS if counts["moves of the address"] else []:
        lines = [it for it in lab.log(host, "keepalived").splitlines() if "already running" not in it]
        print(f"--- keepalived on {host}", *lines[-25:], sep="\n")
    longest = max((call["end"] - call["begin"] for call in calls), default=float("inf"))
    print(f"{elapsed:.0f} s beside {loop_count} busy loops: {poll_count} polls, {len(calls)} calls")
    print(f"longest call: {longest:.2f} s\nkeepalived and its checks on one voter: {share:.2%} of a core")
    for name, count in counts.items():
        print(f"{name}: {count}")
    return any(counts.values())


sys.exit(in_a_lab(main, sys.argv[1]))
