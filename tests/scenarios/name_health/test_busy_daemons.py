"""Daemons that accept no connection for a while, under the health checks and the autoclean of three nodes."""

import itertools
import multiprocessing
import select
import socket
import ssl
import time

import pytest
from checked import PYRO, Cluster
from lab.processes import certify, until
from prerequisites import ENVIRONMENT

SECONDS = ENVIRONMENT.get("HEARTH_TEST_BUSY_SECONDS", 30)
CERTIFICATE, KEY = "daemon.pem", "daemon-key.pem"


def serve(pipe, family, has_tls, has_own_loop):
    """Is busy until it gets a message. In its own loop, a failed TLS handshake ends the process."""
    pyro = PYRO[family]
    pyro.config.SSL, pyro.config.SSL_SERVERCERT, pyro.config.SSL_SERVERKEY = has_tls, CERTIFICATE, KEY
    daemon = pyro.Daemon(host="127.0.0.1")
    pipe.send(daemon.locationStr)
    pipe.recv()
    if not has_own_loop:
        daemon.requestLoop()
    while True:
        daemon.events(select.select(daemon.sockets, [], [])[0])


def waiting_count(location):
    """Returns the length of a listener's queue."""
    address = f"0100007F:{int(location.split(':')[1]):04X}"
    with open("/proc/net/tcp") as table:
        row = next(row for row in map(str.split, table) if row[1] == address and row[3] == "0A")
    return int(row[4].split(":")[1], 16)


@pytest.mark.slow
def test_busy_daemons_stay_alive_and_registered_and_take_a_client_afterwards(nodes):
    certify("daemon")
    daemons, context = {}, multiprocessing.get_context("fork")
    for kind in itertools.product((4, 5), (False, True), (False, True)):
        pipe, other_end = context.Pipe()
        process = context.Process(target=serve, args=(other_end, *kind), daemon=True)
        process.start()
        daemons[kind] = (process, pipe, pipe.recv())

    with open("hearthd.toml", "w") as file:
        file.write('autoclean = 3\nautoclean-guard = "off"')
    cluster = Cluster(("--health-check", "pyro", "--health-interval", "0.2", "--config", file.name))
    node = cluster.lead_by(1)
    for kind, (_, _, location) in daemons.items():
        node.register(str(kind), f"PYRO:Pyro.Daemon@{location}")
    until("all are hidden", lambda: all(node.state(str(kind)) == "unhealthy" for kind in daemons))
    time.sleep(float(SECONDS) / 2)
    cluster.lead_by(2)
    time.sleep(float(SECONDS) / 2)

    for kind, (_, pipe, location) in daemons.items():
        assert 1 <= waiting_count(location) <= len(cluster.nodes), (kind, waiting_count(location))
        pipe.send("wake up")
    for (family, has_tls, has_own_loop), (process, _, location) in daemons.items():
        name = str((family, has_tls, has_own_loop))
        until(f"{name} is healthy", lambda name=name: node.state(name) == "healthy")
        client = socket.create_connection(location.split(":"), 30)
        with ssl._create_unverified_context().wrap_socket(client) if has_tls else client as client:
            # Pyro refuses this, and so it has served a client.
            client.sendall(bytes(40))
            assert client.recv(4) == b"PYRO", name
        assert process.is_alive(), name
