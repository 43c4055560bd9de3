"""A standby that takes over when the active server dies.

Two servers compete for the name `lab.scheduler`. The program kills the one that holds it, and the client reaches the
other under the same name. Needs a Hearth name server that Pyro finds.
"""

import subprocess
import sys

import Pyro5.api

import hearth

NAME = "lab.scheduler"


@Pyro5.api.expose
class Scheduler:
    def __init__(self, label: str) -> None:
        self.label = label
        self.token = 0

    def identify(self) -> "tuple[str, int]":
        return self.label, self.token


def serve(label: str) -> None:
    daemon, scheduler = Pyro5.api.Daemon(), Scheduler(label)
    uri = daemon.register(scheduler)
    while True:
        with hearth.elect(NAME, uri) as term:
            # A database or a device that remembers the greatest token can refuse the writes of an earlier holder.
            scheduler.token = term.token
            daemon.requestLoop(lambda: not term.lost.is_set())


def ask() -> int:
    hearth.wait_for(NAME, timeout=30)
    with Pyro5.api.Proxy(f"PYRONAME:{NAME}") as scheduler:
        label, token = scheduler.identify()
    print("served by the", label)
    return int(token)


def main() -> None:
    servers = [subprocess.Popen([sys.executable, __file__, "first server"])]
    try:
        first_token = ask()
        servers.append(subprocess.Popen([sys.executable, __file__, "standby"]))
        with hearth.watch(NAME) as changes:
            servers[0].kill()
            next(changes)  # the removal of the name
        print("its token is greater:", ask() > first_token)
    finally:
        for server in servers:
            server.kill()
            server.wait()
        hearth.connect().remove(NAME)


if __name__ == "__main__":
    if sys.argv[1:]:
        serve(sys.argv[1])
    else:
        main()
