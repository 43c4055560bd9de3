"""Measurements of a single node: beside both Pyros and the echo server, with TLS, and with idle connections."""

# nodes.py has no type annotations.
# mypy: allow-untyped-calls

from __future__ import annotations

import itertools
import math
from argparse import Namespace
from pathlib import Path

import nodes

from . import initialised, peers
from .bench import NAME_COUNT, Bench, System, progress, run_json
from .tables import Figures

# Pyro syncs each registration of a batch, so more names would take it long to register.
DURABLE_NAME_COUNT = 1000


def _initialised(bench: Bench) -> initialised.Initialised:
    return initialised.Initialised(bench.folder(), ["127.0.0.1"])


def _start_pyros(bench: Bench, name_count: int, is_durable: bool) -> dict[str, System]:
    """Starts the name servers of both Pyros, each with both of its server types."""
    systems = {}
    for pyro, server_type in itertools.product(("Pyro4", "Pyro5"), peers.SERVER_TYPES):
        server = peers.Pyro(bench.folder(), bench.options.python, pyro, server_type, is_durable)
        systems[server.label] = bench.start(pyro.lower(), server, name_count)
    return systems


def lookups(options: Namespace, operation: str, clients: int) -> dict[str, Figures]:
    with Bench(options) as bench:
        systems = {
            "Hearth": bench.start("pyro4", nodes.Single(bench.folder())),
            initialised.NAME: bench.start("pyro4", _initialised(bench)),
            **_start_pyros(bench, NAME_COUNT, is_durable=False),
        }
        if operation == "lookup":
            systems["TCP echo"] = System("echo", bench.enter_context(peers.Echo(bench.folder(), options.loadgen)))
        return bench.compare(systems, operation, clients)


def registrations(options: Namespace, clients: int) -> dict[str, Figures]:
    with Bench(options) as bench:
        systems = {
            "Hearth": bench.start("pyro4", nodes.Single(bench.folder()), DURABLE_NAME_COUNT),
            initialised.NAME: bench.start("pyro4", _initialised(bench), DURABLE_NAME_COUNT),
            **_start_pyros(bench, DURABLE_NAME_COUNT, is_durable=True),
        }
        found = bench.compare(systems, "register", clients)
        return {name: {**found[name], **bench.count_flushes(system, clients)} for name, system in systems.items()}


def tls(options: Namespace) -> dict[str, dict[str, Figures]]:
    with Bench(options) as bench:
        folder = bench.folder()
        nsctl = [nodes.NSCTL, "-o", "json"]
        run_json([*nsctl, "certs", "init", "--dir", folder])
        run_json([*nsctl, "certs", "node", "127.0.0.1", "--dir", folder])
        certificate = ["--tls-cert", f"{folder}/127.0.0.1.pem", "--tls-key", f"{folder}/127.0.0.1-key.pem"]
        plain = System("pyro4", bench.launch(nodes.Single(folder)))
        secure = System("pyro4", bench.launch(nodes.Single(folder, *certificate)))

        def run(system: System) -> Figures:
            trust = ["--tls-ca", f"{folder}/ca.pem"] if system is secure else []
            load = ["bench", "lookup", "--connections", "16", "--seconds", str(math.ceil(options.seconds))]
            report = run_json([*nsctl, "--endpoints", system.servers.endpoints[0], *trust, *load])
            latencies = {f"{key}_ms": report["latency_us"][key] / 1000 for key in ("p50", "p99")}
            return {"rate": report["operations_per_second"], **latencies}

        def resolve(system: System) -> Figures:
            client = [options.python, str(Path(__file__).with_name("resolving_client.py"))]
            trust = [f"{folder}/ca.pem"] if system is secure else []
            figures: Figures = run_json([*client, system.servers.endpoints[0], str(options.seconds), *trust])
            return figures

        loads = {"`nsctl bench`, 16 open connections": run, "stock Pyro5, a new connection each time": resolve}
        return {name: bench.in_turns(name, {"plain": plain, "TLS": secure}, load) for name, load in loads.items()}


def idle_connections(options: Namespace) -> Figures:
    progress("idle connections")
    with Bench(options) as bench:
        # The limit keeps room for the clients of other machines.
        node = nodes.Single(bench.folder(), "--max-connections", str(options.connections + 100))
        system = bench.start("pyro4", node)
        return bench.loadgen("idle", target=system.target(), clients=options.connections, pid=node.pid)
