"""An unchanged Pyro program that searches by broadcast, registers and looks up: `searcher.py Pyro4|Pyro5 once|always`.

After each error it prints a line, and searches again. With `once` it exits after its first success. A third
argument is an address, which it uses instead of a broadcast.
"""

import importlib
import os
import sys
import time

family, how_often, *address = sys.argv[1:]
pyro = importlib.import_module("Pyro4" if family == "Pyro4" else "Pyro5.api")
errors = importlib.import_module(f"{family}.errors")
pyro.config.COMMTIMEOUT = 10
key = os.environb.get(b"PYRO_HMAC_KEY")


def work() -> None:
    with pyro.locateNS(*address, hmac_key=key) if family == "Pyro4" else pyro.locate_ns(*address) as ns:
        while True:
            name, uri = f"lab.{how_often}", f"PYRO:o{time.time_ns()}@pc:4002"
            ns.register(name, uri)
            if str(ns.lookup(name)) != uri:
                raise errors.NamingError(f"{name} is out of date")
            # Only the cluster has this name, and no other server that may answer in its place.
            ns.lookup("lab.lamp")
            if how_often == "once":
                return
            time.sleep(0.2)


while True:
    try:
        work()
        break
    except (errors.PyroError, OSError) as error:
        print(f"{type(error).__name__}: {error}", flush=True)
        time.sleep(0.5)
