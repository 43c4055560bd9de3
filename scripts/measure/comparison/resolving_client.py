"""Resolves a PYRONAME again and again with stock Pyro5, each time on a new connection, and prints the figures as JSON.

usage: resolving_client.py HOST:PORT SECONDS [CA_FILE]
"""

from __future__ import annotations

import json
import statistics
import sys
import time

import Pyro5.api


def main(endpoint: str, seconds: str, ca_file: str = "") -> None:
    Pyro5.api.config.SSL, Pyro5.api.config.SSL_CACERTS = bool(ca_file), ca_file
    uri = Pyro5.api.URI("PYRO:object@host:1")
    with Pyro5.api.Proxy(f"PYRO:Pyro.NameServer@{endpoint}") as server:
        server.register("resolved", uri)
    times, end = [], time.monotonic() + float(seconds)
    while (began := time.monotonic()) < end:
        if Pyro5.api.resolve(f"PYRONAME:resolved@{endpoint}") != uri:
            sys.exit("the name has another URI")
        times.append((time.monotonic() - began) * 1000)
    p50, p99 = (sorted(times)[int(len(times) * share)] for share in (0.5, 0.99))
    print(json.dumps({"rate": 1000 / statistics.mean(times), "p50_ms": p50, "p99_ms": p99}))


if __name__ == "__main__":
    main(*sys.argv[1:])
