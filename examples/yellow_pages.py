"""Finds objects by their tags instead of their names.

Serves three lamps, each registered with tags, and switches off those of one room. Needs a Hearth name server that Pyro
finds, for example `hearthd` on this machine.
"""

import logging
import secrets
import subprocess
import sys

import hearth

try:
    import Pyro5.api as pyro
except ImportError:
    import Pyro4 as pyro


@pyro.expose
class Lamp:
    def __init__(self, name):
        self.name = name

    def off(self):
        return f"{self.name} is off"


ROOMS = {"lab.lamp.1": "room.12", "lab.lamp.2": "room.12", "lab.lamp.3": "room.13"}


def serve(name, kind):
    logging.basicConfig()  # Only warnings: the three servers' "serving" lines would come in any order.
    hearth.serve({Lamp(name): f"{kind}.{name}"}, metadata={kind, ROOMS[name]})


def main():
    kind = f"example.{secrets.token_hex(4)}"  # in place of "lamp", so that no real lamp is switched off
    servers = [subprocess.Popen([sys.executable, __file__, name, kind]) for name in ROOMS]
    try:
        ns = hearth.connect()
        for name in ROOMS:
            ns.wait(f"{kind}.{name}")
        for _, uri in sorted(ns.yplookup(meta_all={kind, "room.12"}, return_metadata=False).items()):
            with pyro.Proxy(uri) as lamp:
                print(lamp.off())
    finally:
        for server in servers:
            server.terminate()
            server.wait()


if sys.argv[1:]:
    serve(*sys.argv[1:])
else:
    main()
