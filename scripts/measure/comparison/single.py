"""Measurements of a single node: beside pyro4-ns and the echo server, with TLS, and with idle connections."""

# nodes.py has no type annotations.
# mypy: allow-untyped-calls

from __future__ import annotations

import math
from argparse import Namespace
from pathlib import Path

import nodes

from . import initialised, peers
from .bench import Bench, System, progress, run_json
from .tables import Figures

# pyro4-ns syncs each registration of a batch, so more names would take it long to register.
DURABLE_NAME_COUNT = 1000


def _initialised(bench: Bench) -> initialised.Initialised:
    return initialised.Initialised(bench.folder(), ["127.0.0.1"])


def lookups(options: Namespace, operation: str, clients: int) -> dict[str, Figures]:
    with Bench(options) as bench:
        systems = {
            "Hearth": bench.start("pyro4", nodes.Single(bench.folder())),
            initialised.NAME: bench.start("pyro4", _initialised(bench)),
            "`pyro4-ns`": bench.start("pyro4", peers.Pyro4(bench.folder(), options.python, is_durable=False)),
        }
        if operation == "lookup":
            systems["TCP echo"] = System("echo", bench.enter_context(peers.Echo(bench.folder(), options.loadgen)))
        return bench.compare(systems, operation, clients)


def registrations(options: Namespace, clients: int) -> dict[str, Figures]:
    with Bench(options) as bench:
        folder = bench.folder()
        pyro4 = peers.Pyro4(folder, options.python, is_durable=True)
        systems = {
            "Hearth": bench.start("pyro4", nodes.Single(folder), DURABLE_NAME_COUNT),
            initialised.NAME: bench.start("pyro4", _initialised(bench), DURABLE_NAME_COUNT),
            "`pyro4-ns -s sql:`": bench.start("pyro4", pyro4, DURABLE_NAME_COUNT),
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
