"""A program that calls a worker through this release's `hearth.Proxy`."""

import threading

import Pyro5.api

import hearth


@Pyro5.api.expose
class Squarer:
    def square(self, number):
        return number * number


def test_a_call_goes_to_the_living_worker(hearth_ns):
    with Pyro5.api.Daemon("127.0.0.1") as daemon, Pyro5.api.locate_ns() as ns:
        threading.Thread(target=daemon.requestLoop, daemon=True).start()
        ns.register("squarer.dead", "PYRO:gone@127.0.0.1:1", metadata={"squarer"})
        with hearth.publish("squarer.alive", daemon.register(Squarer), metadata={"squarer"}, ttl=600):
            squares = [hearth.Proxy("PYROMETA:squarer", timeout=120).square(n) for n in range(6)]
        assert squares == [0, 1, 4, 9, 16, 25]
        assert list(ns.list("squarer.")) == ["squarer.dead"]
