"""A worker for the tests of `hearth.Proxy`. It has the tag `worker`, and answers each handshake with its process id.

usage: worker.py Pyro4|Pyro5 NAME OPTIONS

OPTIONS is a dict with arguments of `hearth.serve`, and with `key`, `rejects` and `own_loop` for the daemon. With
`upgraded`, it also has the method `added`.
"""

import ast
import gc
import importlib
import os
import select
import sys
import time

import hearth

# See `_no_collection` in conftest.py.
gc.disable()
family, name, options = sys.argv[1], sys.argv[2], ast.literal_eval(sys.argv[3])
pyro = importlib.import_module(family.replace("5", "5.api"))
handshakes, oneway_callers = [], []


def append(file, line):
    with open(file, "a") as opened:
        opened.write(f"{line}\n")


@pyro.expose
class Worker:
    def __init__(self):
        self._level, self._count = 1, 0

    def pid(self):
        return os.getpid()

    def handshakes(self):
        return handshakes

    def record(self, call, dies=False):
        """Notes that a call has run. With `dies`, the process exits instead of answering the first time."""
        if dies and os.path.exists("calls"):
            with open("calls") as calls:
                dies = call not in calls.read().split()
        append("calls", call)
        if dies:
            append("deaths", f"{os.getpid()} {time.monotonic()}")
            os._exit(1)
        time.sleep(0.002)

    def work(self, file):
        """Runs until a file exists."""
        append(f"{file}.begun", os.getpid())
        while not os.path.exists(file):
            time.sleep(0.01)
        return os.getpid()

    @pyro.oneway
    def work_later(self, file):
        oneway_callers.append(pyro.current_context.client)
        self.work(file)

    def job(self, call, seconds=0, payload=None):
        """Notes that a call begins."""
        append("jobs", f"{call} {os.getpid()}")
        time.sleep(seconds)
        return call

    @pyro.oneway
    def note(self, call):
        append("notes", call)

    def fail_without_reply(self, file):
        self.work(file)
        raise importlib.import_module(f"{family}.errors").ConnectionClosedError("as asked")

    def pid_of(self, proxy):
        return proxy.pid()

    def count(self):
        self._count += 1
        return self._count

    @pyro.oneway
    def set_later(self, value):
        self._level = value

    @property
    def level(self):
        return self._level

    @level.setter
    def level(self, value):
        self._level = value

    def length(self, value):
        return len(value)

    def fail(self):
        raise ZeroDivisionError("as asked")

    def stream(self):
        yield from range(3)

    def context(self):
        context = pyro.current_context
        context.response_annotations = {"BACK": b"answer"}
        return bytes(context.annotations.get("THER", b"")).decode(), str(context.correlation_id)

    def describe(self, proxy):
        return type(proxy) is pyro.Proxy, str(proxy._pyroUri)


class Daemon(pyro.Daemon):
    def validateHandshake(self, connection, data):
        handshakes.append(data)
        if rejects or data == "intruder":
            raise ValueError("go away")
        return os.getpid()

    def clientDisconnect(self, connection):
        if connection in oneway_callers:
            append("oneway.disconnected", os.getpid())


if options.pop("upgraded", False):
    Worker.added = Worker.pid
rejects = options.pop("rejects", False)
daemon = Daemon(options.pop("host", "localhost"), options.pop("port", 0), options.pop("unixsocket", None))
if key := options.pop("key", None):
    daemon._pyroHmacKey = key
    options["ns"] = hearth.connect(options.get("ns"), hmac_key=options.pop("ns_key", key))
if options.pop("own_loop", False):
    uri = daemon.register(Worker)
    hearth.connect(options.get("ns"), pyro=family).register(name, uri, metadata={"worker"})
    print(f"serving {name} at {uri.location}", file=sys.stderr)
    while True:
        daemon.events(select.select(daemon.sockets, [], [])[0])
hearth.serve({Worker: name}, **{"ttl": 600, "metadata": {"worker"}, "daemon": daemon, **options})
