"""Autoclean in a cluster on two machines, with a program that is registered at localhost.

The leader is on this machine. The program is on the other one, where `localhost` means another place than here.
"""

import tempfile

import hearth
import Pyro5.api
from machines import ENVIRONMENT, inside, until

LOCAL = "program.local"
GONE = "program.gone"


def call(thing, method, *arguments, **keywords):
    """Calls the leader over a new connection."""
    with Pyro5.api.Proxy("PYRO:%s@10.66.0.1:9101" % thing) as proxy:
        return getattr(proxy, method)(*arguments, **keywords)


def names():
    return sorted(call("Pyro.NameServer", "list", prefix="program."))


folder = tempfile.TemporaryDirectory()
leader = hearth.Server(
    ["-n", "10.66.0.1", "-p", "9101", "-s", "rocksdb:" + folder.name, "--node-id", "1", "--insecure-peers"]
    + ["--initial-cluster", "1=10.66.0.1:9201"],
    dict(ENVIRONMENT, HEARTH_AUTOCLEAN="3", PYRO_COMMTIMEOUT="2"),
)
leader.start()
inside(
    "%s -n 10.66.0.2 -p 9102 --join 10.66.0.1:9201 --learner --peer-addr 10.66.0.2:9202 --insecure-peers >/dev/null &"
    % hearth.program("hearthd")
)
until("the other machine has a member", lambda: len(call("Hearth.Cluster", "members")) == 2)
call("Pyro.NameServer", "register", LOCAL, "PYRO:o@localhost:5000")
call("Pyro.NameServer", "register", GONE, "PYRO:o@10.66.0.2:5000")
# Nothing listens at either address as seen from here, but only the second one proves something.
until("the name of the other machine goes", lambda: GONE not in names())
assert names() == [LOCAL], names()
leader.stop()
print("all is well")
