"""An ordinary Pyro server that registers one object with a tag. It knows nothing of Hearth.

usage: worker.py Pyro4|Pyro5 HOST:PORT,... NAME TAG HOST PORT

It tries the name servers in turn, and prints "registered" when one has its name.
"""

import importlib
import itertools
import sys
import threading
import time

family, servers, name, tag, host, port = sys.argv[1:]
pyro = importlib.import_module("Pyro4" if family == "Pyro4" else "Pyro5.api")
errors = importlib.import_module(f"{family}.errors")


class Worker:
    def work(self) -> str:
        return name


daemon = pyro.Daemon(host=host, port=int(port))
uri = daemon.register(pyro.expose(Worker)(), name)
# The name may be checked long before a node under faults confirms its registration.
threading.Thread(target=daemon.requestLoop, daemon=True).start()
for server in itertools.cycle(servers.split(",")):
    try:
        with pyro.Proxy(f"PYRO:Pyro.NameServer@{server}") as ns:
            ns._pyroTimeout = 10
            ns.register(name, uri, metadata={tag})
        break
    except errors.PyroError:
        time.sleep(0.1)
print("registered")
threading.Event().wait()
