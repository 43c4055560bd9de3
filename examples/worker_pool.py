"""A pool of workers that survives the death of one.

`worker_pool.py work` is one worker, with the tag `squarer`. Without `work`, the program starts three under a tag of its
own, spreads calls over them, and kills one, whose name then expires. Needs a Hearth name server that Pyro finds.
"""

import secrets
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import hearth

try:
    import Pyro5.api as pyro
except ImportError:
    import Pyro4 as pyro


@pyro.expose
class Squarer:
    def square(self, number: int) -> int:
        return number * number


def work(tag: str = "squarer") -> None:
    hearth.serve({Squarer(): f"{tag}."}, unique=True, metadata={tag})


def squares(pool: hearth.Pool, numbers: range) -> "list[int]":
    """Each call goes to a living worker, even while the name of a dead one is still registered."""
    with ThreadPoolExecutor(4) as threads:
        return list(threads.map(pool.square, numbers))


def main() -> None:
    ns, tag = hearth.connect(), f"example.squarer.{secrets.token_hex(4)}"
    with ns.watch(tag, timeout=60) as changes, hearth.Pool(f"PYROMETA:{tag}") as pool:
        workers = [subprocess.Popen([sys.executable, __file__, "work", tag]) for _ in range(3)]
        try:
            for _ in workers:
                next(changes)  # its registration
            print(len(ns.list(tag)), "workers:", squares(pool, range(5)))
            workers[0].kill()
            workers[0].wait()
            print("one was killed:", squares(pool, range(5, 10)))
            print("its name expired:", next(changes)["event"])
            print(len(ns.list(tag)), "workers:", squares(pool, range(10, 15)))
        finally:
            for worker in workers:
                worker.terminate()
                worker.wait()


if __name__ == "__main__":
    if sys.argv[1:2] == ["work"]:
        work(*sys.argv[2:])
    else:
        main()
