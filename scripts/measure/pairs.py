"""Compares the rates of two servers, or of two clusters, on a machine whose speed changes from second to second.

A module of other scripts. Both sides are under load throughout, but only one runs at a time: the other, with its load
generator and its background threads, is stopped by SIGSTOP. Each side thus has the whole machine, pays for all of its
own work, and meets the same noise.
"""

import contextlib
import json
import math
import os
import signal
import statistics
import subprocess
import sys
import tempfile
import time

import devices
import disks
import nodes

# Far above the time of a call, and far below the election timeout.
TURN_SECONDS = 0.05
# The longest time in seconds that a load may take to begin and to end.
SLACK_SECONDS = 60
# The duration of the load in which flushes are counted.
COUNT_SECONDS = 1


def rates_in_turns(servers, seconds, arguments):
    """Returns the operations a second of `nsctl bench ARGUMENTS` on each of the servers, which runs for `seconds`."""
    def send(number, server, load):
        for pid in server.pids():
            os.kill(pid, number)
        load.send_signal(number)

    total = seconds * len(servers)
    with contextlib.ExitStack() as stack:
        sides = []
        for server in servers:
            command = [nodes.NSCTL, "-o", "json", "--endpoints", ",".join(server.endpoints), "bench", *arguments,
                       "--seconds", str(total)]
            command = nodes.ENDS_WITH_PARENT + command
            load = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, env=nodes.environment()))
            stack.callback(load.kill)
            stack.callback(send, signal.SIGCONT, server, load)
            send(signal.SIGSTOP, server, load)
            sides.append((server, load))
        granted = [0] * len(sides)
        while any(load.poll() is None for _, load in sides):
            if sum(granted) > total + SLACK_SECONDS:
                sys.exit("nsctl bench did not end within %d s" % sum(granted))
            for index, side in enumerate(sides):
                began = time.monotonic()
                send(signal.SIGCONT, *side)
                time.sleep(TURN_SECONDS)
                send(signal.SIGSTOP, *side)
                granted[index] += time.monotonic() - began
        if any(load.returncode for _, load in sides):
            sys.exit("nsctl bench %s failed" % " ".join(arguments))
        return [json.load(load.stdout)["operations_per_second"] * sum(granted) / share
                for (_, load), share in zip(sides, granted)]


def flushes_per_write(server, arguments):
    """Returns the flushes for each write and node under `nsctl bench ARGUMENTS`.

    The load runs by itself and without a warm-up, whose writes nsctl would not count.
    """
    counter = devices.FlushCounter(server.homes)
    done = nodes.nsctl("--endpoints", ",".join(server.endpoints), "bench", *arguments,
                       "--warm-up", "0", "--seconds", str(COUNT_SECONDS))
    if not done or not done.get("operations"):
        sys.exit("nsctl bench %s failed" % " ".join(arguments))
    return counter.per_write(done["operations"])


def disk_size(seconds):
    """Returns the bytes of a node's file system, for turns of `seconds` in all."""
    return disks.size_for(seconds + COUNT_SECONDS)


def measure(starts, rounds, seconds, operation, connections, node_disks=None):
    """Returns pairs of rates of the servers that the two `starts` make in a directory. Each pair has new servers.

    Also returns pairs of flushes for each write, if the load writes to `node_disks` that count them.
    """
    found, flushes = [], []
    arguments = [operation, "--connections", str(connections)]
    for number in range(rounds):
        # The side that starts first may have an advantage.
        order = -1 if number % 2 else 1
        with contextlib.ExitStack() as stack:
            folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="hearth-pairs-"))
            servers = []
            for start in starts[::order]:
                server = start(tempfile.mkdtemp(dir=folder))
                if node_disks:
                    stack.enter_context(node_disks.under(server.homes, disk_size(seconds)))
                servers.append(stack.enter_context(server))
            found.append(rates_in_turns(servers, seconds, arguments)[::order])
            if node_disks and operation == "register":
                with contextlib.suppress(devices.Uncounted):
                    flushes.append([flushes_per_write(server, arguments) for server in servers][::order])
    return found, flushes


def report_flushes(flushes):
    print("  flushes per write and node: %.3f, then %.3f" % tuple(map(statistics.median, zip(*flushes))), flush=True)


def report(what, found, ratio_min):
    """Prints a line about pairs, and returns true if the median ratio of the second rate to the first is good."""
    ratios = sorted(second / first for first, second in found)
    ratio = statistics.median(ratios)
    # The number of pairs below the true median is binomial, whatever the noise is.
    rank = max(0, math.floor(len(ratios) / 2 - 0.98 * math.sqrt(len(ratios)) - 0.5))
    print("%s: %d/s, then %d/s, ratio %.3f (median of %d pairs, %s: %.3f to %.3f)" % (
        what, *map(statistics.median, zip(*found)), ratio, len(ratios),
        "95 % confidence" if len(ratios) > 5 else "range", ratios[rank], ratios[-1 - rank]), flush=True)
    return ratio >= ratio_min
