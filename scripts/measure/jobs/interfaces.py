"""The jobs that each interface offers, as functions that do the job once and check its result.

Where two interfaces have the same job under the same name, its times can be compared.
"""

# nodes.py has no type annotations.
# mypy: allow-untyped-calls

from __future__ import annotations

import contextlib
import http.client
import json
import subprocess
import sys
import urllib.parse
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

import nodes

import hearth

from . import names
from .names import COMMON_TAG, RARE_TAG, Call, name, uri
from .servers import Server

SERIALIZERS = {"Pyro5": ["serpent", "json", "marshal", "msgpack"]}
SERIALIZERS["Pyro4"] = [*SERIALIZERS["Pyro5"], "pickle"]
STOCK = [f"{pyro}-{serializer}" for pyro, serializers in SERIALIZERS.items() for serializer in serializers]
ALL = [*STOCK, "package", "proxy", "nsctl", "http"]
BATCH_LEN = 100

WANTED = name(7)
PATTERNS = {
    "pattern: plain": f".*{WANTED[-7:]}$",
    "pattern: classes": rf"\w+\.\w+\.probe-{WANTED[-7:]}\b",
    "pattern: look-ahead": f"(?!.*spare).*{WANTED[-7:]}$",
}
#: The prefix of a hundredth of the names.
NARROW = WANTED[:12]
#: The names that a removal takes are registered before it, under this prefix.
SPARE = "spare."
SPARE_PATTERN = r"spare\..*-[0-9a-f]+$"


class Job(NamedTuple):
    run: Callable[[], object]
    #: Runs before each run, and is not timed.
    prepare: Callable[[], object] = lambda: None


Jobs = dict[str, Job]


def expect(found: object, expected: object) -> None:
    if found != expected:
        sys.exit(f"a job has returned {found!r:.200} in place of {expected!r}")


def peer_of(interface: str) -> str:
    """Returns the interface through which a user of Pyro would do the same jobs."""
    return interface if interface in STOCK else "nsc" if interface == "nsctl" else "Pyro5-serpent"


def pyro_of(interface: str) -> str:
    return "Pyro4" if interface.startswith("Pyro4") else "Pyro5"


@contextlib.contextmanager
def jobs_of(interface: str, server: Server, count: int, folder: str) -> Iterator[Jobs]:
    """Connects to a server that has `count` names."""
    pyro = pyro_of(interface)
    if interface in ("nsctl", "nsc"):
        yield _command_jobs(interface, server, count, folder)
    elif interface == "http":
        with contextlib.closing(http.client.HTTPConnection(server.http)) as connection:
            yield _http_jobs(connection, count)
    elif interface == "package":
        with hearth.connect(server.endpoint) as client:
            yield _name_server_jobs(client, pyro, server, count) | _registry_jobs(client)
    else:
        endpoint, serializer = server.endpoint, interface.partition("-")[2]
        if interface == "proxy":
            endpoint, serializer = server.proxy, "serpent"

        def connect_and_look_up() -> None:
            with names.stock_proxy(pyro, endpoint, serializer) as proxy:
                proxy.lookup(WANTED)

        with names.stock_proxy(pyro, endpoint, serializer) as proxy:
            jobs = _name_server_jobs(proxy, pyro, server, count) | {"connect and look up": Job(connect_and_look_up)}
            # The marshal of both Pyros cannot send a batch.
            yield jobs if serializer == "marshal" else jobs | _batch_jobs(proxy, pyro, server)


def _register_spares(pyro: str, server: Server, count: int) -> Callable[[], None]:
    return lambda: names.register(pyro, server.endpoint, range(count), SPARE)


def _name_server_jobs(ns: Any, pyro: str, server: Server, count: int) -> Jobs:
    def listed(expected: int, call: Callable[..., Any], **arguments: object) -> Job:
        return Job(lambda: expect(len(call(**arguments)), expected))

    def tagged(expected: int, kind: str, *tags: str) -> Job:
        if pyro == "Pyro4":
            return listed(expected, ns.list, **{f"metadata_{kind}": tags})
        return listed(expected, ns.yplookup, **{f"meta_{kind}": tags})

    spare_count = count // 10
    spares = _register_spares(pyro, server, spare_count)
    return {
        "lookup": Job(lambda: expect(str(ns.lookup(WANTED)), uri(7))),
        "count": Job(lambda: expect(ns.count(), count + 1)),
        "register": Job(lambda: ns.register(WANTED, uri(7), metadata=names.tags(7))),
        "set_metadata": Job(lambda: ns.set_metadata(WANTED, names.tags(7))),
        "remove a name": Job(lambda: expect(ns.remove(SPARE), 1), lambda: ns.register(SPARE, uri(0))),
        "list all": listed(count + 1, ns.list),
        "list all with tags": listed(count + 1, ns.list, return_metadata=True),
        "list by prefix": listed(count // 100, ns.list, prefix=NARROW),
        **{label: listed(1, ns.list, regex=pattern) for label, pattern in PATTERNS.items()},
        "rare tag": tagged(20, "all", RARE_TAG),
        "common tag": tagged(count, "all", COMMON_TAG),
        "two common tags": tagged(count // 2, "all", COMMON_TAG, "east"),
        "any of two tags": tagged(count, "any", "east", "west"),
        "remove a tenth by prefix": Job(lambda: expect(ns.remove(prefix=SPARE), spare_count), spares),
        "remove a tenth by pattern": Job(lambda: expect(ns.remove(regex=SPARE_PATTERN), spare_count), spares),
    }


def _batch_jobs(proxy: Any, pyro: str, server: Server) -> Jobs:
    def batch(call: Callable[[int], Call], prepare: Callable[[], object] = lambda: None) -> Job:
        calls = [call(number) for number in range(BATCH_LEN)]
        return Job(lambda: expect(len(names.run_batch(proxy, calls)), BATCH_LEN), prepare)

    removals: list[Call] = [("remove", (SPARE + name(number),), {}) for number in range(BATCH_LEN)]
    return {
        "batch: lookup": batch(lambda it: ("lookup", (name(it),), {})),
        "batch: register": batch(lambda it: ("register", (name(it), uri(it), False, names.tags(it)), {})),
        "batch: set_metadata": batch(lambda it: ("set_metadata", (name(it), names.tags(it)), {})),
        "batch: safe register": batch(
            lambda it: ("register", (SPARE + name(it), uri(it), True, names.tags(it)), {}),
            lambda: names.run_batch(proxy, removals),
        ),
        "batch: remove": batch(removals.__getitem__, _register_spares(pyro, server, BATCH_LEN)),
    }


def _registry_jobs(client: Any) -> Jobs:
    lease = client.grant_lease(86_400)

    def watch_one() -> None:
        with client.watch(WANTED) as changes:
            client.set_metadata(WANTED, names.tags(7))
            expect(next(changes)["name"], WANTED)

    return {
        "get": Job(lambda: expect(client.get(WANTED)["uri"], uri(7))),
        "wait": Job(lambda: expect(client.wait(WANTED)["uri"], uri(7))),
        "first page": Job(lambda: expect(len(client.find({"metadata_all": [COMMON_TAG]}, limit=100)["names"]), 100)),
        "history": Job(lambda: client.history(WANTED)),
        "watch a change": Job(watch_one),
        "renew a lease": Job(lambda: client.renew_lease(lease)),
        "grant and revoke a lease": Job(lambda: client.revoke_lease(client.grant_lease(60))),
    }


def _http_jobs(connection: http.client.HTTPConnection, count: int) -> Jobs:
    def ask(method: str, path: str, body: object = None) -> bytes:
        connection.request(
            method, path, None if body is None else json.dumps(body), {"Content-Type": "application/json"}
        )
        response = connection.getresponse()
        expect(response.status // 100, 2)
        return response.read()

    def listed(expected: int, **query: object) -> Job:
        def run() -> None:
            found, after = 0, dict[str, str]()
            while True:
                text = urllib.parse.urlencode({"limit": 1000, "total": "false", **query, **after}, doseq=True)
                page = json.loads(ask("GET", f"/api/v1/names?{text}"))
                found, after = found + len(page["names"]), {"after": page["next"]}
                if page["next"] is None:
                    break
            expect(found, expected)

        return Job(run)

    wanted, spare = f"/api/v1/names/{WANTED}", f"/api/v1/names/{SPARE}"
    return {
        "lookup": Job(lambda: expect(json.loads(ask("GET", wanted))["uri"], uri(7))),
        "register": Job(lambda: ask("PUT", wanted, {"uri": uri(7), "metadata": names.tags(7)})),
        "remove a name": Job(lambda: ask("DELETE", spare), lambda: ask("PUT", spare, {"uri": uri(0)})),
        "list all with tags": listed(count),
        "list by prefix": listed(count // 100, prefix=NARROW),
        **{label: listed(1, regex=pattern) for label, pattern in PATTERNS.items()},
        "rare tag": listed(20, metadata_all=RARE_TAG),
        "common tag": listed(count, metadata_all=COMMON_TAG),
        "two common tags": listed(count // 2, metadata_all=[COMMON_TAG, "east"]),
        "any of two tags": listed(count, metadata_any=["east", "west"]),
        "metrics": Job(lambda: ask("GET", "/metrics")),
    }


def run_command(program: list[str], endpoint: str, *words: str) -> None:
    host, port = endpoint.split(":")
    command = [*program, "-n", host, "-p", port, *words]
    done = subprocess.run(
        command, input=b"y\n", stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, env=nodes.environment()
    )
    expect(done.returncode and done.stderr, 0)


def _command_jobs(interface: str, server: Server, count: int, folder: str) -> Jobs:
    program = [nodes.NSCTL] if interface == "nsctl" else [sys.executable, "-m", "Pyro5.nsc"]

    def command(*words: str, prepare: Callable[[], object] = lambda: None) -> Job:
        return Job(lambda: run_command(program, server.endpoint, *words), prepare)

    def saving(*words: str) -> Job:
        path = Path(folder, words[0])
        return command(*words, str(path), prepare=lambda: path.unlink(missing_ok=True))

    agreed = ["--yes"] if interface == "nsctl" else []
    spares = _register_spares("Pyro5", server, count // 10)
    jobs = {
        "lookup": command("lookup", WANTED),
        "set_metadata": command("setmeta", WANTED, *names.tags(7)),
        "remove a name": command("remove", SPARE + name(0), prepare=_register_spares("Pyro5", server, 1)),
        "list all with tags": command("list"),
        "list by prefix": command("list", NARROW),
        **{label: command("listmatching", pattern) for label, pattern in PATTERNS.items()},
        "rare tag": command("yplookup_all", RARE_TAG),
        "common tag": command("yplookup_all", COMMON_TAG),
        "remove a tenth by pattern": command(*agreed, "removematching", SPARE_PATTERN, prepare=spares),
    }
    if interface == "nsc":
        return jobs
    return jobs | {
        "count": command("count"),
        "wait for a common tag": command("wait", f"PYROMETA:{COMMON_TAG}"),
        "history": command("history", WANTED),
        "export": saving("export"),
        "snapshot": saving("snapshot", "save"),
    }
