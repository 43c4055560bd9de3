"""Serves a thermometer, and waits for the name server if that starts later."""

import hearth

try:
    import Pyro5.api as pyro
except ImportError:
    import Pyro4 as pyro


@pyro.expose
class Thermometer:
    def celsius(self):
        return 21.5


hearth.wait_for("Pyro.NameServer")
print("ready")
hearth.serve({Thermometer: "lab.thermometer"})
