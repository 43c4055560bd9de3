#!/usr/bin/env python3
"""Measures what health checks, leases and watchers cost a node.

usage: measure_liveness.py [--only health leases pings watchers] [--nodes 1] [--seconds 60]

  health    100,000 names on 1,000 Pyro5 daemons, checked every 30 s: processor time, and new log entries
  leases    10,000 leases of 10 s with one name each, renewed every 3.3 s: processor time, and new log entries
  pings     the same with longer leases, and a ping in place of each renewal: what the calls alone cost
  watchers  5,000 watchers of one node, each with its own prefix, at 1,000 changes a second: delays, and memory

Needs Pyro5, 8,000 open files, and the optimised binaries (`make build`; CARGO_TARGET_DIR is honoured).
"""

# nodes.py has no type annotations.
# mypy: allow-untyped-calls

import argparse
import asyncio
import functools
import itertools
import json
import multiprocessing
import resource
import signal
import statistics
import struct
import subprocess
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable
from multiprocessing.connection import Connection
from typing import Any

import nodes
import Pyro5.api

DAEMON_COUNT, NAMES_PER_DAEMON, CHECK_SECONDS = 1000, 100, 30
LEASE_COUNT, LEASE_SECONDS, RENEWER_COUNT = 10_000, 10, 100
WATCHER_COUNT, CHANGES_PER_SECOND, WRITER_COUNT = 5000, 1000, 20

HEADER = struct.Struct("!4sHBBHHii16sHH")
CONNECT, INVOKE, JSON, EXCEPTION = 1, 4, 3, 1


class Client:
    """A connection that speaks Pyro5 with JSON. A proxy would need a thread for each watcher."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer = reader, writer
        self.annotations = b""

    @classmethod
    async def open(cls, endpoint: str) -> "Client":
        host, port = endpoint.split(":")
        client = cls(*await asyncio.open_connection(host, int(port)))
        await client.exchange(CONNECT, {"handshake": "hello", "object": "Hearth.Registry"})
        return client

    async def exchange(self, kind: int, message: dict[str, Any]) -> tuple[int, Any]:
        data = json.dumps(message).encode()
        self.writer.write(HEADER.pack(b"PYRO", 502, kind, JSON, 0, 0, len(data), 0, b"", 0, 0x4DC5) + data)
        flags, _, data_length, annotations_length = HEADER.unpack(await self.reader.readexactly(HEADER.size))[4:8]
        self.annotations = await self.reader.readexactly(annotations_length)
        return flags, json.loads(await self.reader.readexactly(data_length))

    async def call(self, method: str, *params: Any, target: str = "Hearth.Registry") -> Any:
        message = {"object": target, "method": method, "params": params, "kwargs": {}}
        flags, result = await self.exchange(INVOKE, message)
        # The response that opens a stream is an exception with one annotation, the stream's id.
        if self.annotations.startswith(b"STRM"):
            return self.annotations[8:].decode()
        if flags & EXCEPTION:
            sys.exit(f"{method} failed: {result}")
        return result


def servers(count: int, folder: str, *arguments: str) -> Any:
    return nodes.Single(folder, *arguments) if count == 1 else nodes.Hearth(folder, count, arguments)


def ask(server: Any, *arguments: str) -> Any:
    return nodes.nsctl("--endpoints", server.endpoints[0], *arguments)


async def observe(what: str, server: Any, seconds: int) -> None:
    """Prints what the nodes do in the next seconds."""

    def applied() -> int:
        return int(max(member["last_applied"] for member in ask(server, "cluster", "status")["members"]))

    entries = await asyncio.to_thread(applied)
    began, used = time.monotonic(), [nodes.cpu_seconds([pid]) for pid in server.pids()]
    await asyncio.sleep(seconds)
    elapsed = time.monotonic() - began
    shares = [(nodes.cpu_seconds([pid]) - old) / elapsed * 100 for pid, old in zip(server.pids(), used)]
    entries = await asyncio.to_thread(applied) - entries
    shown = ", ".join(f"{share:.1f} %" for share in sorted(shares, reverse=True))
    print(f"{what}: {shown} of a core and {entries} log entries in {elapsed:.0f} s", flush=True)


@Pyro5.api.expose
class Worker:
    def work(self) -> None:
        pass


def serve_daemons(parent: Connection) -> None:
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    Pyro5.api.config.SERVERTYPE = "multiplex"
    daemons = [Pyro5.api.Daemon("127.0.0.1") for _ in range(DAEMON_COUNT)]
    parent.send([str(daemon.register(Worker())) for daemon in daemons for _ in range(NAMES_PER_DAEMON)])
    for daemon in daemons[1:]:
        daemons[0].combine(daemon)
    daemons[0].requestLoop()


async def health(count: int, folder: str, seconds: int) -> None:
    ours, theirs = multiprocessing.Pipe()
    multiprocessing.Process(target=serve_daemons, args=(theirs,), daemon=True).start()
    lines = "".join(json.dumps({"name": f"worker.{n}", "uri": uri}) + "\n" for n, uri in enumerate(ours.recv()))
    with servers(count, folder, "--health-check", "pyro", "--health-interval", str(CHECK_SECONDS)) as server:
        command = [nodes.NSCTL, "--endpoints", server.endpoints[0], "import", "-"]
        subprocess.run(command, input=lines.encode(), env=nodes.environment(), capture_output=True, check=True)
        client = await Client.open(server.endpoints[0])
        await asyncio.sleep(2 * CHECK_SECONDS + 5)
        await observe("health", server, seconds)
        for number in range(0, DAEMON_COUNT * NAMES_PER_DAEMON, NAMES_PER_DAEMON + 1):
            record = await client.call("get", f"worker.{number}")
            if record["health"] != "healthy":
                sys.exit(f"a name is not healthy: {record}")


async def leases(count: int, folder: str, seconds: int, renews: bool = True) -> None:
    async def keep(endpoint: str, number: int) -> None:
        client = await Client.open(endpoint)
        held: list[str] = []
        share = LEASE_COUNT // RENEWER_COUNT
        began = time.monotonic() + number / RENEWER_COUNT * LEASE_SECONDS / 3 / share
        for turn in itertools.count():
            await asyncio.sleep(began + turn * LEASE_SECONDS / 3 / share - time.monotonic())
            if turn < share:
                held.append(await client.call("grant_lease", LEASE_SECONDS if renews else seconds + 600))
                await client.call("register", f"leased.{number}.{turn}", "PYRO:worker@127.0.0.1:1", None, held[-1])
            elif renews:
                await client.call("renew_lease", held[turn % share])
            else:
                await client.call("ping", target="Pyro.NameServer")

    with servers(count, folder) as server:
        tasks = [asyncio.create_task(keep(server.endpoints[n % count], n)) for n in range(RENEWER_COUNT)]
        await asyncio.sleep(LEASE_SECONDS)
        await observe("leases" if renews else "pings", server, seconds)
        client = await Client.open(server.endpoints[0])
        if (found := await client.call("count", target="Pyro.NameServer") - 1) != LEASE_COUNT:
            sys.exit(f"{found} of {LEASE_COUNT} leased names are registered")
        for task in tasks:
            task.cancel()


async def watchers(count: int, folder: str, seconds: int) -> None:
    delays: list[float] = []

    async def watch(client: Client, stream: str) -> None:
        while True:
            event = await client.call("get_next_stream_item", stream, target="Pyro.Daemon")
            if event["event"] != "register":
                sys.exit(f"a watcher got {event}")
            delays.append(time.monotonic() - float(event["metadata"][0]))

    async def write(endpoint: str, first: int, stop: int) -> None:
        client, began = await Client.open(endpoint), time.monotonic()
        for number in range(first, stop, WRITER_COUNT):
            await asyncio.sleep(began + number / CHANGES_PER_SECOND - time.monotonic())
            name, sent = f"watched.{number % WATCHER_COUNT}.name", [str(time.monotonic())]
            await client.call("register", name, "PYRO:worker@127.0.0.1:1", sent)

    async def run(server: Any) -> tuple[float, float]:
        """Makes the changes, and returns their rate and the memory of the first node afterwards."""
        began, total = time.monotonic(), seconds * CHANGES_PER_SECOND
        await asyncio.gather(*(write(server.endpoints[n % count], n, total) for n in range(WRITER_COUNT)))
        return total / (time.monotonic() - began), nodes.resident_mb(server.pids()[0])

    # The changes take memory of their own, so a node without watchers is the baseline.
    with servers(count, tempfile.mkdtemp(dir=folder)) as server:
        _, baseline = await run(server)
    with servers(count, tempfile.mkdtemp(dir=folder)) as server:
        tasks = []
        for number in range(WATCHER_COUNT):
            client = await Client.open(server.endpoints[0])
            tasks.append(asyncio.create_task(watch(client, await client.call("watch", f"watched.{number}."))))
        rate, memory = await run(server)
        await asyncio.sleep(2)
        for task in tasks:
            task.cancel()
    print(
        f"watchers: {len(delays)} of {seconds * CHANGES_PER_SECOND} changes at {rate:.0f}/s; delay "
        f"{statistics.median(delays) * 1000:.0f} ms (median), {max(delays) * 1000:.0f} ms (worst); "
        f"{(memory - baseline) * 2**20 / 1000 / WATCHER_COUNT:.1f} kB a watcher"
    )


MEASUREMENTS: dict[str, Callable[[int, str, int], Awaitable[None]]] = {
    "health": health,
    "leases": leases,
    "pings": functools.partial(leases, renews=False),
    "watchers": watchers,
}


async def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--only", nargs="+", choices=MEASUREMENTS, default=list(MEASUREMENTS))
    parser.add_argument("--nodes", type=int, choices=[1, 3, 5], default=1)
    parser.add_argument("--seconds", type=int, default=60)
    options = parser.parse_args()
    nodes.want(nodes.HEARTHD, nodes.NSCTL)
    nodes.end_cleanly()
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    print(nodes.machine(), flush=True)
    for name in options.only:
        with tempfile.TemporaryDirectory(prefix="hearth-liveness-") as folder:
            await MEASUREMENTS[name](options.nodes, folder, options.seconds)


if __name__ == "__main__":
    asyncio.run(main())
