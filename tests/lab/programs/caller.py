"""Unchanged Pyro programs that look a name up ten times a second. Like most, they have no timeout.

usage: caller.py Pyro4|Pyro5 WAY...

A WAY is KIND or KIND@HOST; without a host, the program searches as Pyro does. The kinds are `kept` (one proxy from
`locate_ns`), `retry` (the same with `MAX_RETRIES=1`) and `name` (resolves a `PYRONAME:` URI each time).

Each way makes one call. Then this prints `ready`, and waits for a line. Each later call prints a line of JSON.
"""

import gc
import importlib
import json
import random
import sys
import threading
import time

INTERVAL = 0.1

family = sys.argv[1]
pyro = importlib.import_module("Pyro4" if family == "Pyro4" else "Pyro5.api")
errors = importlib.import_module(f"{family}.errors")
locate = pyro.locateNS if family == "Pyro4" else pyro.locate_ns
connected, go = threading.Barrier(len(sys.argv[2:]) + 1), threading.Event()
# Python 3.11 can raise SystemError if it collects while two threads are in serpent.
gc.disable()


def caller(way):
    kind, at, host = way.partition("@")
    if kind == "name":
        return lambda: pyro.resolve(f"PYRONAME:lab.lamp{at}{host}")
    ns = locate(host or None)
    ns._pyroMaxRetries = int(kind == "retry")
    return lambda: ns.lookup("lab.lamp")


def connect(way):
    """On an overloaded machine, the address may move before the fault that a scene is about."""
    while True:
        try:
            call = caller(way)
            call()
            return call
        except (errors.CommunicationError, errors.NamingError):
            time.sleep(INTERVAL)


def work(way):
    try:
        call = connect(way)
    except BaseException:
        connected.abort()
        raise
    connected.wait()
    go.wait()
    time.sleep(random.uniform(0, INTERVAL))
    while True:
        begin, error = time.monotonic(), None
        try:
            call()
        except errors.PyroError as raised:
            error = f"{type(raised).__name__}: {raised}"
        end = time.monotonic()
        sys.stdout.write(json.dumps({"way": f"{family} {way}", "begin": begin, "end": end, "error": error}) + "\n")
        sys.stdout.flush()
        time.sleep(max(begin + INTERVAL - end, 0))


for way in sys.argv[2:]:
    threading.Thread(target=work, args=[way], daemon=True).start()
connected.wait()
print("ready", flush=True)
sys.stdin.readline()
go.set()
sys.stdin.readline()
