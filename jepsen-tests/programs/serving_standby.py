"""Stands by with hearth.serve, and calls its own daemon all the time.

usage: serving_standby.py Pyro4|Pyro5 SERVER NAME PORT FILE

Each call appends to the file the time at which its connection was first served. So a number there falls if a server
serves an old connection after another has begun. After each 100 calls the program stops itself until it gets SIGCONT.
"""

import contextlib
import importlib
import logging
import signal
import sys
import threading
import time

import hearth

family, server, name, port, path = sys.argv[1:]
logging.basicConfig(level=logging.INFO, format="%(relativeCreated)d ms: %(message)s")
pyro = importlib.import_module("Pyro4" if family == "Pyro4" else "Pyro5.api")
errors = importlib.import_module(f"{family}.errors")
ns = hearth.connect(server, pyro=family)


class Session:
    def __init__(self) -> None:
        self.began = time.monotonic_ns()

    def work(self) -> None:
        with open(path, "a") as file:
            file.write(f"{self.began}\n")


def call() -> None:
    while True:
        time.sleep(0.5)
        with contextlib.suppress(errors.PyroError), pyro.Proxy(uri := ns.lookup(name)) as proxy:
            proxy._pyroTimeout = 5
            while uri.port == int(port):
                for _ in range(100):
                    proxy.work()
                    time.sleep(0.1)
                # After os.kill, this thread could begin one more call before the main thread stops the process.
                signal.raise_signal(signal.SIGSTOP)


threading.Thread(target=call, daemon=True).start()
hearth.serve({pyro.expose(Session): name}, standby=True, port=int(port), ns=ns)
