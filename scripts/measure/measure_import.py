#!/usr/bin/env python3
"""Measures the time and the peak memory of `nsctl import` for each format, into an empty hearthd.

usage: measure_import.py PROGRAMS [--counts 100000 1000000] [--formats csv snapshot]

PROGRAMS is the directory with hearthd and nsctl, such as target/release. Each name has two tags, except in dbm, which
has none. The server keeps its names in memory. Files go to TMPDIR; the dbm file takes 512 bytes a name.
"""

import argparse
import contextlib
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith(("PYRO", "HEARTH_", "NSCTL_"))}

# The start of a text, the text of an entry, what stands between two entries, and the end.
Layout = tuple[str, Callable[[str, str, list[str]], str], str, str]


def record(name: str, uri: str, tags: list[str]) -> str:
    return json.dumps({"name": name, "uri": uri, "metadata": tags})


TEXTS: dict[str, Layout] = {
    "json-lines": ("", record, "\n", "\n"),
    "json-array": ("[", record, ",", "]"),
    "ns-list": ("{", lambda name, uri, tags: f'"{name}": {json.dumps([uri, tags])}', ",", "}"),
    "csv": ("name,uri,tags\n", lambda name, uri, tags: f'{name},{uri},"{",".join(tags)}"', "\n", "\n"),
    "listing": (
        "--------START LIST \n",
        lambda name, uri, tags: f"{name} --> {uri}\n    metadata: {tags}",
        "\n",
        "\n--------END LIST \n",
    ),
}
FORMATS = [*TEXTS, "dbm", "sqlite", "snapshot"]


def entries(count: int) -> Iterator[tuple[str, str, list[str]]]:
    for number in range(count):
        uri = f"PYRO:obj_{number:032x}@host{number % 100}:{4000 + number % 1000}"
        yield f"lab.sensor.{number:07}", uri, ["sensor", f"room{number % 50}"]


def write_text(path: Path, layout: Layout, count: int) -> None:
    start, text_of, between, end = layout
    with path.open("w") as file:
        file.write(start)
        for number, entry in enumerate(entries(count)):
            file.write((between if number else "") + text_of(*entry))
        file.write(end)


def write_dbm(path: Path, count: int) -> None:
    """Writes the format dbm.dumb. Python's module would open both files again for each name."""
    with open(f"{path}.dat", "w") as values, open(f"{path}.dir", "w") as index:
        for number, (name, uri, _) in enumerate(entries(count)):
            values.write(uri.ljust(512, "\0"))
            index.write(f"{name!r}, ({number * 512}, {len(uri)})\n")


@contextlib.contextmanager
def server(programs: Path) -> Iterator[list[str]]:
    """Runs an empty hearthd, and yields the command line of nsctl for it."""
    command = [str(programs / "hearthd"), "-n", "127.0.0.1", "-p", "0", "--log-level", "error"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=ENVIRONMENT) as node:
        try:
            uri = next(line for line in node.stdout or [] if line.startswith("URI = "))
            yield [str(programs / "nsctl"), "-n", "127.0.0.1", "-p", uri.strip().rsplit(":", 1)[1], "--timeout", "600"]
        finally:
            node.terminate()


def measure(nsctl: list[str], path: Path, count: int) -> tuple[float, float]:
    """Imports a file. Returns the seconds, and the peak memory of nsctl in MB."""
    command = [*nsctl, "-o", "json", "import", str(path)]
    began, peak_kb = time.monotonic(), 0
    with subprocess.Popen(command, stdout=subprocess.PIPE, env=ENVIRONMENT) as process:
        # The peak that wait4 reports would include the memory of this script.
        while process.poll() is None:
            for line in Path(f"/proc/{process.pid}/status").read_text().splitlines():
                if line.startswith("VmHWM:"):
                    peak_kb = int(line.split()[1])
            time.sleep(0.01)
        seconds = time.monotonic() - began
        output = process.communicate()[0]
    if process.returncode != 0 or json.loads(output)["added"] != count:
        sys.exit(f"the import of {path.name} failed: {output.decode()}")
    return seconds, peak_kb * 1024 / 1e6


def write_files(programs: Path, folder: Path, formats: list[str], count: int) -> None:
    for name, layout in TEXTS.items():
        if name in formats or name == "json-lines":
            write_text(folder / name, layout, count)
    if "dbm" in formats:
        write_dbm(folder / "dbm", count)
    if {"sqlite", "snapshot"} & set(formats):
        with server(programs) as nsctl:
            for command in ["import", "json-lines"], ["export", "sql:sqlite"], ["snapshot", "save", "snapshot"]:
                subprocess.run([*nsctl, *command], cwd=folder, check=True, stdout=subprocess.DEVNULL, env=ENVIRONMENT)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("programs", type=Path)
    parser.add_argument("--counts", type=int, nargs="+", default=[100_000, 1_000_000])
    parser.add_argument("--formats", nargs="+", choices=FORMATS, default=FORMATS)
    arguments = parser.parse_args()
    programs = arguments.programs.resolve()
    print("| format | names | seconds | peak memory of nsctl, MB |\n|---|---:|---:|---:|")
    for count in arguments.counts:
        with tempfile.TemporaryDirectory() as folder:
            write_files(programs, Path(folder), arguments.formats, count)
            for name in arguments.formats:
                with server(programs) as nsctl:
                    seconds, megabytes = measure(nsctl, Path(folder, name), count)
                print(f"| {name} | {count:,} | {seconds:.1f} | {megabytes:.0f} |", flush=True)


if __name__ == "__main__":
    main()
