"""A standby that takes over when the active server dies.

`standby.py LABEL` is one server, which competes for the name `lab.scheduler`. Without a label, the program starts two
under a name of its own, kills the one that holds it, and reaches the other. Needs a Hearth name server that Pyro finds.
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
class Scheduler:
    def __init__(self, label: str) -> None:
        self.label = label

    def identify(self) -> str:
        return self.label


def serve(label: str, name: str = "lab.scheduler") -> None:
    hearth.serve({Scheduler(label): name}, standby=True)


def ask(scheduler: hearth.Proxy, name: str) -> int:
    """Calls the holder, and returns its token. The call waits while no server holds the name."""
    print("served by the", scheduler.identify())
    # A database or a device that remembers the greatest token can refuse the writes of an earlier holder.
    return int(hearth.wait_for(name)["token"])


def main() -> None:
    name = f"example.scheduler.{secrets.token_hex(4)}"
    scheduler = hearth.Proxy(f"PYRONAME:{name}", timeout=60)
    servers = [subprocess.Popen([sys.executable, __file__, "first server", name])]
    try:
        first_token = ask(scheduler, name)
        servers.append(subprocess.Popen([sys.executable, __file__, "standby", name]))
        servers[0].kill()
        servers[0].wait()
        print("its token is greater:", ask(scheduler, name) > first_token)
    finally:
        for server in servers:
            server.terminate()
            server.wait()


if __name__ == "__main__":
    if sys.argv[1:]:
        serve(*sys.argv[1:])
    else:
        main()
