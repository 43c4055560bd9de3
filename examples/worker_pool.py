"""A pool of workers that survives the death of one.

`worker_pool.py work` is one worker, with the tag `squarer`. Without `work`, the program starts three under a tag of its
own, calls any of them, and kills one, whose name then expires. Needs a Hearth name server that Pyro finds.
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


@pyro.expose
class Squarer:
    def square(self, number: int) -> int:
        return number * number


def work(tag: str = "squarer") -> None:
    hearth.serve({Squarer: f"{tag}."}, unique=True, metadata={tag})


def square(tag: str, number: int) -> int:
    """Asks any worker. Until the name of a dead one has expired, that may take several tries."""
    deadline = time.monotonic() + 60
    while True:
        try:
            with pyro.Proxy(f"PYROMETA:{tag}") as worker:
                worker._pyroTimeout = 10  # a dead machine refuses nothing
                return int(worker.square(number))
        except (errors.CommunicationError, errors.NamingError):
            if time.monotonic() > deadline:
                raise
            time.sleep(0.1)


def main() -> None:
    ns, tag = hearth.connect(), f"example.squarer.{secrets.token_hex(4)}"
    with ns.watch(tag, timeout=60) as changes:
        workers = [subprocess.Popen([sys.executable, __file__, "work", tag]) for _ in range(3)]
        try:
            for _ in workers:
                next(changes)  # its registration
            print(len(ns.list(tag)), "workers:", [square(tag, number) for number in range(5)])
            workers[0].kill()
            print("one was killed:", [square(tag, number) for number in range(5, 10)])
            print("its name expired:", next(changes)["event"])
            print(len(ns.list(tag)), "workers:", [square(tag, number) for number in range(10, 15)])
        finally:
            for worker in workers:
                worker.terminate()
                worker.wait()


if __name__ == "__main__":
    if sys.argv[1:2] == ["work"]:
        work(*sys.argv[2:])
    else:
        main()
