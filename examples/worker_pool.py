"""A pool of workers that survives the death of one.

Each worker publishes a name with the tag `squarer`, and the client asks for any name with that tag. The program starts
three workers and kills one, whose name then expires. Needs a Hearth name server that Pyro finds.
"""

import os
import subprocess
import sys
import time

import Pyro5.api
import Pyro5.errors

import hearth


@Pyro5.api.expose
class Squarer:
    def square(self, number: int) -> int:
        return number * number


def work() -> None:
    daemon = Pyro5.api.Daemon()
    with hearth.publish(f"squarer.{os.getpid()}", daemon.register(Squarer()), metadata={"squarer"}):
        daemon.requestLoop()


def square(number: int) -> int:
    """Asks any worker. Until the name of a dead one has expired, that may take several tries."""
    while True:
        try:
            with Pyro5.api.Proxy("PYROMETA:squarer") as worker:
                return int(worker.square(number))
        except Pyro5.errors.CommunicationError:
            time.sleep(0.1)


def main() -> None:
    ns = hearth.connect()
    workers = [subprocess.Popen([sys.executable, __file__, "work"]) for _ in range(3)]
    try:
        for worker in workers:
            ns.wait(f"squarer.{worker.pid}")
        print(len(ns.list("squarer.")), "workers:", [square(number) for number in range(5)])
        with ns.watch("squarer.") as changes:
            workers[0].kill()
            print("one was killed:", [square(number) for number in range(5, 10)])
            print("its name expired:", next(changes)["event"])
        print(len(ns.list("squarer.")), "workers:", [square(number) for number in range(10, 15)])
    finally:
        for worker in workers:
            worker.kill()
            worker.wait()
        ns.remove(prefix="squarer.")


if __name__ == "__main__":
    if sys.argv[1:] == ["work"]:
        work()
    else:
        main()
