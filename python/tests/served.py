"""A program that uses what Pyro's manual offers to a served object, under Pyro's `serve` or Hearth's.

usage: served.py Pyro4|Pyro5 pyro|hearth DAEMON [OPTIONS]
"""

import ast
import importlib
import multiprocessing
import os
import signal
import sqlite3
import sys
import threading
import time

family, tool, kind = sys.argv[1:4]
pyro = importlib.import_module(family.replace("5", "5.api"))
database, events = sqlite3.connect(":memory:"), []


def await_file(name):
    print("called", flush=True)
    while not os.path.exists(name):
        time.sleep(0.01)


@pyro.expose
class Counter:
    count = 0

    def next(self):
        self.count += 1
        return self.count


class Resource:
    def close(self):
        events.append("resource closed")


@pyro.expose
class Thing:
    def __init__(self):
        self._level, self._resource = 1, Resource()

    @property
    def level(self):
        return self._level

    @level.setter
    def level(self, value):
        self._level = value

    def events(self):
        return sorted(set(events))

    def fail(self):
        raise ZeroDivisionError("as asked")

    def stream(self):
        yield from range(3)

    def context(self):
        context = pyro.current_context
        context.track_resource(self._resource)
        context.response_annotations = {"BACK": b"answer"}
        return context.client_sock_addr is not None, bytes(context.annotations["THER"]).decode()

    def child(self):
        self._child = Counter()
        self._pyroDaemon.register(self._child)
        return self._child

    def drop_child(self):
        self._pyroDaemon.unregister(self._child)

    def call_back(self, uri):
        return pyro.Proxy(uri).count()

    def thread(self):
        blocked = [] if sys.platform == "win32" else signal.pthread_sigmask(signal.SIG_BLOCK, [])
        return threading.current_thread() is threading.main_thread(), sorted(blocked)

    def query(self):
        return database.execute("select 7").fetchone()[0]

    def set_handler(self):
        signal.signal(signal.SIGBREAK if sys.platform == "win32" else signal.SIGUSR1, signal.SIG_IGN)

    def fork(self):
        codes = set()
        for _ in range(10):
            worker = multiprocessing.get_context("fork").Process(target=time.sleep, args=[300])
            worker.start()
            worker.terminate()
            worker.join()
            codes.add(worker.exitcode)
        return sorted(codes)

    def fork_and_exit(self):
        if not (pid := os.fork()):
            sys.exit(0)
        os.waitpid(pid, 0)

    def work(self, name):
        await_file(name)
        print("finished", flush=True)
        return name

    @pyro.oneway
    def work_oneway(self, name):
        self.work(name)

    def hang_in_c(self):
        holder, waiter = (sqlite3.connect("busy.db", timeout=300) for _ in range(2))
        holder.execute("begin exclusive")
        waiter.set_trace_callback(lambda _: print("called", flush=True))
        waiter.execute("begin exclusive")

    @pyro.oneway
    def shut_down(self):
        self._pyroDaemon.shutdown()

    def exit(self):
        sys.exit(9)


class Custom(pyro.Daemon):
    def validateHandshake(self, connection, data):
        if data == "intruder":
            raise ValueError("go away")
        return "welcome"

    def clientDisconnect(self, connection):
        events.append("disconnected")

    def annotations(self):
        return {"DAEM": b"custom"}

    def housekeeping(self):
        events.append("housekeeping")


def counter(mode, **creator):
    return pyro.behavior(instance_mode=mode, **creator)(pyro.expose(type(mode, (Counter,), {})))


def create(kind):
    made = kind()
    made.count = 10
    return made


objects = {Thing(): "thing"}
options = ast.literal_eval(sys.argv[4]) if sys.argv[4:] else {}
if not options.get("standby"):
    objects.update({counter(mode): mode for mode in ("single", "session", "percall")})
    objects[counter("single", instance_creator=create)] = "created"
objects[Counter()] = None
daemons = {
    "custom": Custom,
    "unix": lambda: pyro.Daemon(unixsocket=os.path.abspath("socket")),
    "nat": lambda: pyro.Daemon("127.0.0.1", nathost="127.0.0.1", natport=0),
}
if kind == "handler":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(7))
given = {"daemon": daemons[kind]()} if kind in daemons else {}
handlers = [signal.getsignal(number) for number in (signal.SIGTERM, signal.SIGINT)]
if tool == "hearth":
    import hearth

    hearth.serve(objects, **{"ttl": 600, **given, **options})
else:
    (pyro.serve if family == "Pyro5" else pyro.Daemon.serveSimple)(objects, verbose=False, **given)
is_restored = handlers == [signal.getsignal(number) for number in (signal.SIGTERM, signal.SIGINT)]
print("returned", is_restored, signal.set_wakeup_fd(-1), os.path.exists("socket"))
