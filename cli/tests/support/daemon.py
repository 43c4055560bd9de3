"""A Pyro daemon with one object, `lamp`. usage: daemon.py pyro4|pyro5|pickle|key"""

import sys

import Pyro4
import Pyro5.api

kind = sys.argv[1]
pyro = Pyro5.api if kind == "pyro5" else Pyro4
if kind == "pickle":
    Pyro4.config.SERIALIZERS_ACCEPTED = {"pickle"}


@pyro.expose
class Lamp:
    def on(self):
        pass


daemon = pyro.Daemon(host="127.0.0.1")
if kind == "key":
    daemon._pyroHmacKey = b"secret"
print("URI =", daemon.register(Lamp(), "lamp"))
daemon.requestLoop()
