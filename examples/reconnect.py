"""Keeps using an object whose server crashes and comes back at another address.

`hearth.Proxy` notices that the server is gone before it sends a call, and waits until the name leads to a new one. The
program starts a server, kills it, and starts it anew at another port. Needs a Hearth name server that Pyro finds, for
example `hearthd` on this machine.
"""

import secrets
import subprocess
import sys

import hearth

try:
    import Pyro5.api as pyro
except ImportError:
    import Pyro4 as pyro


@pyro.expose
class Thermometer:
    def __init__(self, number):
        self.number = number

    def celsius(self):
        return f"21.5, measured by server {self.number}"


def serve(number, name="lab.thermometer"):
    hearth.serve({Thermometer(number): name})  # at any free port


def main():
    name = f"example.thermometer.{secrets.token_hex(4)}"
    thermometer = hearth.Proxy(f"PYRONAME:{name}", timeout=60)
    for number in ("1", "2"):
        server = subprocess.Popen([sys.executable, __file__, "serve", number, name])
        try:
            print(thermometer.celsius(), flush=True)
        finally:
            server.kill()
            server.wait()
    hearth.connect().remove(name)  # instead of waiting for its expiry


if sys.argv[1:2] == ["serve"]:
    serve(*sys.argv[2:])
else:
    main()
