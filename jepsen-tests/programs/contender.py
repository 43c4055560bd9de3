"""Contends for a name with hearth.elect, term after term.

usage: contender.py Pyro4|Pyro5 HOST:PORT,... NAME URI TTL SEED

Each line of standard output is [FROM, TO, TOKEN]: the first and the latest time in a term at which `lost` was
unset, in nanoseconds of the monotonic clock. In some terms the program stops itself until it gets SIGCONT. After
some it exits with code 0, without giving up the name.
"""

import json
import os
import random
import signal
import sys
import time

import hearth

family, servers, name, uri, ttl, seed = sys.argv[1:]
random.seed(seed)


def hold(term: hearth.Term, first: int, seconds: float) -> None:
    """Watches `lost` for a while, and prints the term as far as it was unset."""
    until = time.monotonic() + seconds
    # The time is taken first, so a delay before the look at `lost` cannot make the term seem longer.
    now, last = time.monotonic_ns(), None
    while not term.lost.is_set():
        last = now
        if time.monotonic() >= until:
            break
        time.sleep(0.005)
        now = time.monotonic_ns()
    if last is not None:
        print(json.dumps([first, last, term.token]))


ns = hearth.connect(servers, pyro=family)
while True:
    with hearth.elect(name, uri, ttl=int(ttl), ns=ns) as term:
        first = time.monotonic_ns()
        hold(term, first, 0)
        fate = random.choices(["short", "long", "stop", "exit"], [5, 1, 3, 1])[0]
        if fate == "stop":
            os.kill(os.getpid(), signal.SIGSTOP)
        hold(term, first, random.uniform(0, 3 * int(ttl) if fate == "long" else 0.5))
        if fate == "exit":
            os._exit(0)
    # The other contenders get their chance.
    time.sleep(random.uniform(0.1, 0.5))
