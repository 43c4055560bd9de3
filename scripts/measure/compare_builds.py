#!/usr/bin/env python3
"""Compares the speed of this build of hearthd with that of an earlier one.

usage: scripts/measure/compare_builds.py EARLIER_HEARTHD [--rounds N] [--seconds N] [--only LOAD,...]
                                         [--file-system ext4|xfs|as-is]

The loads are lookups, linearizable, registrations, one and lone. The exit code is 1 if this build is more than 3 %
slower under one of them. A build that is compared with itself shows the error of the method.

With --file-system ext4 or xfs, which need root, each node has that file system, with a journal, on a loop device of its
own. as-is leaves the data in the temporary directory (TMPDIR), which otherwise holds the images. All three print the
flushes for each write.

Needs the optimised binaries (`make build`; CARGO_TARGET_DIR is honoured).
"""

import argparse
import functools
import sys
import tempfile

import disks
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


def prepare_disks(options):
    folder = tempfile.gettempdir()
    if nodes.file_system(folder) in ("tmpfs", "ramfs"):
        sys.exit("%s is in memory, where a sync costs nothing; set TMPDIR to a directory on a disk" % folder)
    node_disks, description = disks.prepare(folder, options.file_system, pairs.disk_size(options.seconds))
    print(description, flush=True)
    return node_disks


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("earlier")
    parser.add_argument("--rounds", type=int, default=10)
    parser.add_argument("--seconds", type=int, default=4)
    parser.add_argument("--only", default=",".join(LOADS))
    parser.add_argument("--file-system", choices=[*disks.FORMATS, disks.AS_IS])
    options = parser.parse_args()
    loads = options.only.split(",")
    if not set(loads) <= set(LOADS):
        sys.exit("unknown load in --only: expected %s" % ", ".join(LOADS))
    nodes.want(options.earlier, nodes.HEARTHD, nodes.NSCTL)
    nodes.end_cleanly()
    print(nodes.machine(), flush=True)
    node_disks = prepare_disks(options) if options.file_system else None
    is_good = True
    for what, start, *load in map(LOADS.get, loads):
        starts = [functools.partial(start, program=options.earlier), start]
        try:
            rates, flushes = pairs.measure(starts, options.rounds, options.seconds, *load, node_disks)
        except disks.DiskError as error:
            sys.exit(str(error))
        is_good &= pairs.report(what, rates, RATIO_MIN)
        if flushes:
            pairs.report_flushes(flushes)
    sys.exit(0 if is_good else 1)


if __name__ == "__main__":
    main()
