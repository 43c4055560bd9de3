#!/usr/bin/env python3
"""Compares the speed of this build of hearthd with that of an earlier one.

usage: scripts/measure/compare_builds.py EARLIER_HEARTHD [--rounds N] [--seconds N] [--only LOAD,...]

The loads are lookups, linearizable, registrations, one and lone. The exit code is 1 if this build is more than 3 %
slower under one of them. A build that is compared with itself shows the error of the method.

Needs the optimised binaries (`make build`; CARGO_TARGET_DIR is honoured).
"""

import argparse
import functools
import sys

import nodes
import pairs

RATIO_MIN = 0.97

# Description, kind of server, operation, and number of connections.
LOADS = {
    "lookups": ("lookups on one node", nodes.Single, "lookup", 16),
    "linearizable": ("linearizable lookups on three nodes", nodes.Hearth, "lookup", 64),
    "registrations": ("registrations on three nodes", nodes.Hearth, "register", 64),
    "one": ("registrations of one client on one node", nodes.Single, "register", 1),
    "lone": ("registrations of one client on three nodes", nodes.Hearth, "register", 1),
}


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("earlier")
    parser.add_argument("--rounds", type=int, default=10)
    parser.add_argument("--seconds", type=int, default=4)
    parser.add_argument("--only", default=",".join(LOADS))
    options = parser.parse_args()
    loads = options.only.split(",")
    if not set(loads) <= set(LOADS):
        sys.exit("unknown load in --only: expected %s" % ", ".join(LOADS))
    nodes.want(options.earlier, nodes.HEARTHD, nodes.NSCTL)
    nodes.end_cleanly()
    print(nodes.machine(), flush=True)
    is_good = True
    for what, start, *load in map(LOADS.get, loads):
        starts = [functools.partial(start, program=options.earlier), start]
        is_good &= pairs.report(what, pairs.measure(starts, options.rounds, options.seconds, *load), RATIO_MIN)
    sys.exit(0 if is_good else 1)


if __name__ == "__main__":
    main()
