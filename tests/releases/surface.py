"""Describes what scripts and programs can use of a build, one fact a line.

The facts are commands, options, variables, Pyro methods and their arguments, routes, metrics, the keys of JSON results,
and the Python package. Some cannot be listed, only tried: options that the help hides, variables, arguments. For
those, the caller gives candidates.
"""

from __future__ import annotations

import inspect
import json
import re
import tempfile
from collections.abc import Iterable, Iterator
from pathlib import Path
from types import ModuleType
from typing import Any

from installation import Installation, Server

OBJECTS = ("Pyro.NameServer", "Hearth.Cluster", "Hearth.Registry")
OFFLINE_COMMANDS = ("verify", "dump", "recover", "restore", "man")
#: Commands of nsctl whose JSON is described.
JSON_COMMANDS = ("list", "lookup a.name", "count", "ping", "cluster status", "cluster health", "cluster members")


def commands(installation: Installation, *words: str) -> Iterator[str]:
    """Yields the options in the help of a command, and in that of its subcommands."""
    done = installation.run(*words, "--help")
    if not re.search(rf"^Usage: {words[0]}.* {words[-1]}\b|^Usage: {words[-1]}\b", done.stdout, re.MULTILINE):
        return
    command = " ".join(words)
    yield f"command {command}"
    for short, long in re.findall(r"^ {2}(?:(-\w), | {4})(--[\w-]+)", done.stdout, re.MULTILINE):
        yield from (f"option {command} {option}" for option in (short, long) if option)
    yield from (f"variable {words[0]} {name}" for name in re.findall(r"\[env: (\w+)", done.stdout))
    listed = "".join(re.findall(r"^Commands[\w ]*:\n(.*?\n)\n", done.stdout, re.MULTILINE | re.DOTALL))
    below = OFFLINE_COMMANDS if words == ("hearthd",) else re.findall(r"^  (\S+)", listed, re.M)
    for word in below:
        if word != "help":
            yield from commands(installation, *words, word)


def documented_options(installation: Installation, facts: set[str]) -> Iterator[str]:
    """Yields the options in the manual page of each command of nsctl. Its help only points to the shared ones."""
    with tempfile.TemporaryDirectory() as folder:
        installation.run("nsctl", "man", folder)
        for command in (fact.removeprefix("command ") for fact in facts if fact.startswith("command nsctl ")):
            page = Path(folder, command.replace(" ", "-") + ".1").read_text()
            for heading in re.findall(r"^\.TP\n(.*)", page.replace("\\-", "-"), re.MULTILINE):
                yield from (f"option {command} {option}" for option in re.findall(r"\\fB(-[\w-]+)", heading))


def accepts(installation: Installation, fact: str) -> bool:
    """Tries a command, an option or a variable that the help does not show."""
    kind, *words, last = fact.split()
    if kind == "command":
        return installation.run(*words, last, "--help").returncode == 0 and words != ["hearthd"]
    if kind == "option":
        # The second option makes it a usage error in any case, so nothing runs.
        errors = installation.run(*words, f"{last}=x", "--no-such-option").stderr
        return not re.search(rf"unexpected argument '{last}['=]|unrecognized sub|{last}(=x)?: (unknown|may m)", errors)
    if kind == "variable" and words == ["hearthd"]:
        done = installation.run("hearthd", "--check-config", check=False, **{last: "1"})
        said = done.stdout + done.stderr
        return last in said and "no such setting" not in said
    return False


def keys(value: Any) -> Iterator[str]:
    """Yields the paths of all keys in a result."""
    if isinstance(value, dict):
        for key, inner in value.items():
            yield f".{key}"
            yield from (f".{key}{path}" for path in keys(inner))
    elif isinstance(value, (list, tuple)):
        yield from (f"[]{path}" for inner in value for path in keys(inner))


def pyro(server: Server, words: Iterable[str]) -> Iterator[str]:
    for name in OBJECTS:
        with server.proxy(name) as proxy:
            try:
                proxy._pyroBind()
            except Exception as error:
                if "unknown object" in str(error):
                    continue
                raise
            for method in proxy._pyroMethods:
                yield f"method {name}.{method}"
                for word in words:
                    # The error names the first argument that is unknown, and nothing is carried out.
                    try:
                        proxy._pyroInvoke(method, (), {word: None, "zz_unknown": None})
                    except TypeError as error:
                        if "'zz_unknown'" in str(error):
                            yield f"argument {name}.{method} {word}"
            for method in {"status", "health", "members", "find"} & proxy._pyroMethods:
                yield from (f"result {name}.{method} {path}" for path in keys(getattr(proxy, method)()))


def http(server: Server) -> Iterator[str]:
    description = json.load(server.http("/openapi.json"))
    shared = description["components"].get("parameters", {})
    for path, item in description["paths"].items():
        for method, operation in item.items():
            if method != "parameters":
                route = f"{method.upper()} {path}"
                yield f"route {route}"
                for parameter in [*item.get("parameters", ()), *operation.get("parameters", ())]:
                    name = shared.get(parameter.get("$ref", "").rpartition("/")[2], parameter)["name"]
                    yield f"parameter {route} {name}"
        # The description alone proves nothing. An error status raises.
        url = path.replace("{name}", "by.http") + ("?name=by.http" if path.endswith("/history") else "")
        if "{id}" in path and "get" in item:
            url = path.replace("{id}", json.load(server.http("/api/v1/leases", "POST", {"seconds": 600}))["id"])
        for method in ("put", "get", "delete"):
            if method in item:
                body = {"uri": "PYRO:object@localhost:4001", "metadata": ["tag"]} if method == "put" else None
                with server.http(url, method.upper(), body) as answer:
                    if path.startswith("/api/") and not path.endswith("/events") and method != "delete":
                        yield from (f"result {method.upper()} {path} {key}" for key in keys(json.load(answer)))
    text = server.http("/metrics").read().decode()
    yield from (f"metric {name} {kind}" for name, kind in re.findall(r"^# TYPE (\w+) (\w+)", text, re.MULTILINE))
    for name, labels in re.findall(r"^(\w+)\{(.*)\}", text, re.MULTILINE):
        yield from (f"label {name} {label}" for label in re.findall(r'(\w+)="', labels))


def python(package: ModuleType) -> Iterator[str]:
    def describe(name: str, item: Any) -> Iterator[str]:
        yield f"python {name}"
        if inspect.isclass(item):
            yield from (f"python {name} is a {base.__name__}" for base in item.__mro__[1:-1])
            for owner in (owner for owner in item.__mro__ if owner.__module__.startswith(package.__name__)):
                for member, inner in vars(owner).items():
                    if not member.startswith("_") or member in ("__init__", "__enter__"):
                        yield from describe(f"{name}.{member}", inner)
                # Attributes of instances.
                source = inspect.getsource(owner)
                yield from (f"python {name}.{word}" for word in re.findall(r"self\.([a-zA-Z]\w*)\b[^=\n(]*= ", source))
        elif inspect.isfunction(item):
            for position, parameter in enumerate(inspect.signature(item).parameters.values()):
                yield f"python {name}({parameter.name})"
                if parameter.kind == parameter.POSITIONAL_OR_KEYWORD:
                    yield f"python {name}({parameter.name}) is at {position}"
                if parameter.default is not parameter.empty:
                    yield f"python {name}({parameter.name}) is optional"

    for name in package.__all__:
        yield from describe(f"hearth.{name}", getattr(package, name))


def describe(installation: Installation, package: ModuleType | None, words: Iterable[str]) -> set[str]:
    """Returns the facts that can be listed, with those of `words` that are arguments of Pyro methods."""
    facts = {*commands(installation, "hearthd"), *commands(installation, "nsctl")}
    facts |= set(documented_options(installation, facts))
    with tempfile.TemporaryDirectory() as folder, installation.cluster(Path(folder)) as servers:
        with servers[0].proxy("Hearth.Cluster") as cluster:
            # Some metrics are the leader's alone.
            server = servers[cluster.status()["leader"] - 1]
        installation.nsctl(server, "register", "a.name", "PYRO:object@localhost:4001")
        for command in JSON_COMMANDS:
            done = installation.run("nsctl", "-n", "127.0.0.1", "-p", str(server.port), "-o", "json", *command.split())
            if done.stdout:
                facts.update(f"result nsctl {command} {path}" for path in keys(json.loads(done.stdout)))
        if installation.has_http:
            facts.update(http(server))
        facts.update(pyro(server, sorted(words)))
    if package:
        facts.update(python(package))
    return facts


def missing(installation: Installation, package: ModuleType, promised: Iterable[str]) -> list[str]:
    """Returns the promised facts that do not hold."""
    promised = set(promised)
    found = describe(installation, package, {fact.split()[-1] for fact in promised if fact.startswith("argument ")})
    return sorted(fact for fact in promised - found if not accepts(installation, fact))
