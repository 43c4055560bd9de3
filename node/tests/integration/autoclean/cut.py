"""Autoclean while the network between the nodes and the Pyro programs is cut.

The three nodes are on this machine, so that the leader keeps its majority. The programs are on another machine.
"""

import os
import sys
import tempfile
import time

import hearth
import Pyro5.api
from machines import ENVIRONMENT, answers, inside, until

PROGRAMS = 5
# A program, of which only the socket matters.
LISTEN = """
import socket, sys
with socket.create_server(("0.0.0.0", int(sys.argv[1]))) as listener:
    while True:
        listener.accept()[0].close()
"""

programs = []
for number in range(PROGRAMS):
    with tempfile.NamedTemporaryFile("w", suffix=".py") as script:
        script.write(LISTEN)
        script.flush()
        programs.append(inside("%s %s %d & echo $!" % (sys.executable, script.name, 5000 + number)))
        until("a program listens", lambda: answers(5000 + number))

folder = tempfile.TemporaryDirectory()
founders = ",".join("%d=127.0.0.1:%d" % (number, 9200 + number) for number in (1, 2, 3))
environment = dict(ENVIRONMENT, HEARTH_AUTOCLEAN="3", PYRO_COMMTIMEOUT="2", HEARTH_ELECTION_TIMEOUT="1000-2000")
nodes = []
for number in (1, 2, 3):
    storage = "rocksdb:" + os.path.join(folder.name, str(number))
    options = ["-p", str(9100 + number), "-s", storage, "--node-id", str(number), "--initial-cluster", founders]
    nodes.append(hearth.Server(options, environment))
    nodes[-1].launch()
for node in nodes:
    node.wait_until_ready()


def call(thing, method, *arguments, **keywords):
    """Calls a node over a new connection: an idle one is closed after COMMTIMEOUT."""
    with Pyro5.api.Proxy("PYRO:%s@localhost:9101" % thing) as proxy:
        return getattr(proxy, method)(*arguments, **keywords)


def names():
    return sorted(call("Pyro.NameServer", "list", prefix="program."))


def health():
    return call("Hearth.Cluster", "health")


for number in range(PROGRAMS):
    call("Pyro.NameServer", "register", "program.%d" % number, "PYRO:o@10.66.0.2:%d" % (5000 + number))
ALL = names()
assert len(ALL) == PROGRAMS and health()["healthy"], health()

# The cable is pulled at the other end: nothing answers.
inside("ip link set there down")
until("the guard tells of all", lambda: "5 of 5 addresses" in (health()["reason"] or ""))
reason = health()["reason"]
print(reason)
assert "autoclean removes nothing" in reason and "5 of 5 addresses" in reason, reason
assert "--autoclean-guard off" in reason, reason
alarms = [alarm for member in call("Hearth.Cluster", "status")["members"] for alarm in member["alarms"]]
assert len(alarms) == 1 and alarms[0] in reason, alarms
# Autoclean would have removed them after 20 seconds, and some rounds.
time.sleep(32)
assert names() == ALL, names()
inside("ip link set there up")
until("the guard sees that all is well again", lambda: health()["healthy"])
time.sleep(7)
assert names() == ALL, names()

# One that is really gone goes.
inside("kill " + programs[0])
killed = time.monotonic()
until("the dead one goes", lambda: names() == ALL[1:])
print("the dead one went after %.0f seconds" % (time.monotonic() - killed))
for node in nodes:
    node.stop()
print("all is well")
