"""Keeps using an object whose server crashes and comes back at another address.

A proxy for a `PYRONAME:` URI asks the name server again whenever it connects, so repeating the call is enough. The
program starts a server, kills it, and starts it anew at another port. Needs a Hearth name server that Pyro finds, for
example `hearthd` on this machine.
"""

import secrets
import subprocess
import sys
import time

import hearth

try:
    import Pyro5.api as pyro
    from Pyro5 import errors
except ImportError:
    import Pyro4 as pyro
    from Pyro4 import errors


def call(method, *arguments, patience=30):
    """Calls a method of a proxy, and repeats the call while its server is away, for `patience` seconds.

    A call that was under way when the connection broke may have been carried out, so the method must be one that
    may run twice.
    """
    deadline = time.monotonic() + patience
    while True:
        try:
            return method(*arguments)
        except (errors.CommunicationError, errors.NamingError):
            if time.monotonic() > deadline:
                raise
            time.sleep(0.2)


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
    thermometer = pyro.Proxy(f"PYRONAME:{name}")
    thermometer._pyroTimeout = 10  # a dead machine refuses nothing
    for number in ("1", "2"):
        server = subprocess.Popen([sys.executable, __file__, "serve", number, name])
        try:
            print(call(lambda: thermometer.celsius()), flush=True)
        finally:
            server.kill()
            server.wait()
    hearth.connect().remove(name)  # instead of waiting for its expiry


if sys.argv[1:2] == ["serve"]:
    serve(*sys.argv[2:])
else:
    main()
